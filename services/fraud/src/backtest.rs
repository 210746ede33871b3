//! The commands that work on the past: `backtest` and `train`. They change nothing in the cluster.

use std::{
    collections::{BTreeMap, HashSet},
    fmt::Write as _,
    io::{BufWriter, Write as _},
    path::{Path, PathBuf},
};

use clap::Args;
use jangbu_shared::{Failure, atomic_file, failure::During as _, output::Stdout};
use serde_json::json;

use crate::{
    config::{Action, Config},
    detector::number,
    history::{self, History, Replayed},
    model::{Model, Quality},
};

#[derive(Args)]
pub(crate) struct Backtest {
    /// A model from `train`.
    #[arg(long, value_name = "FILE")]
    model: Option<PathBuf>,
    /// Writes `id,score` for each payment that is judged.
    #[arg(long, value_name = "FILE", requires = "model")]
    scores: Option<PathBuf>,
    /// Prints only the summary, and on standard output.
    #[arg(long)]
    summary: bool,
    #[command(flatten)]
    history: History,
}

#[derive(Args)]
pub(crate) struct Train {
    /// It learns from the payments before this day, and is tested on the others: a date, or a duration back from now.
    #[arg(long, value_name = "DAY")]
    until: String,
    /// Where to write the model, as JSON.
    #[arg(long, value_name = "FILE")]
    out: PathBuf,
    #[command(flatten)]
    history: History,
}

impl Backtest {
    pub(crate) async fn run(self, config: &Config) -> Result<(), Failure> {
        let model = self.model.as_deref().map(|path| Model::read(path, config)).transpose()?;
        let mut by_rule: BTreeMap<String, u64> = config.rules.iter().map(|rule| (rule.name.clone(), 0)).collect();
        let (mut accounts, mut alerted, mut frozen) = (HashSet::new(), HashSet::new(), HashSet::new());
        let (mut payments_count, mut scored, mut scores) = (0_u64, Vec::new(), String::from("id,score\n"));
        let mut stdout = BufWriter::new(Stdout);
        let replay = self.history.replay(config, model.as_ref(), |Replayed { event, finding, is_fraud }| {
            let Some(finding) = finding else { return Ok(()) };
            payments_count += 1;
            accounts.extend([event.payer, event.payee].iter().filter(|it| config.is_customer(it)).map(|it| it.id));
            if let Some(score) = finding.score {
                scored.push((score, is_fraud));
                // Writing to a String can't fail.
                self.scores.is_some().then(|| writeln!(scores, "{},{score}", event.transfer.id));
            }
            for alert in finding.alerts {
                alerted.insert(alert.account);
                frozen.extend((alert.action == Action::Freeze).then_some(alert.account));
                if !self.summary {
                    writeln!(stdout, "{}", json!(alert))?;
                }
                *by_rule.entry(alert.rule).or_default() += 1;
            }
            Ok(())
        });
        replay.await?;
        if accounts.is_empty() {
            return Err(Failure::usage("no customer's payment was judged")
                .advise("check --since, and `ledger`, `payments` and `customers` in the rules"));
        }
        self.scores.map(|path| write(&path, &scores)).transpose()?;
        let summary = json!({
            "payments": payments_count,
            "accounts": accounts.len(),
            "alerts": by_rule,
            "alerts_per_1000_accounts": number(1e3 * by_rule.values().sum::<u64>() as f64 / accounts.len().max(1) as f64),
            "accounts_alerted": alerted.len(),
            "accounts_to_freeze": frozen.len(),
            "model": model.map(|_| Quality::of(scored)),
        });
        match self.summary {
            true => writeln!(stdout, "{summary:#}")?,
            false => stdout.flush().map(|()| eprintln!("{summary:#}"))?,
        }
        Ok(stdout.flush()?)
    }
}

impl Train {
    pub(crate) async fn run(self, config: &Config) -> Result<(), Failure> {
        let (until, mut earlier, mut later) =
            (history::moment("--until", &self.until, config)?, Vec::new(), Vec::new());
        let replay = self.history.replay(config, None, |Replayed { event, finding, is_fraud }| {
            let rows = if event.transfer.timestamp < until { &mut earlier } else { &mut later };
            rows.extend(finding.map(|finding| (finding.features, is_fraud)));
            Ok(())
        });
        replay.await?;
        if earlier.is_empty() {
            return Err(Failure::usage("no payment was made between --since and --until")
                .advise("a model needs days to learn from and later days to be tested on, both with verdicts"));
        }
        eprintln!("training on {} payments", earlier.len());
        let model = Model::train(config, &earlier)?;
        write(&self.out, &model.json()?)?;
        let trained =
            json!({"payments": earlier.len(), "frauds": earlier.iter().filter(|(_, is_fraud)| *is_fraud).count()});
        if !later.iter().any(|(_, is_fraud)| *is_fraud) {
            eprintln!("warning: the model is untested: no payment from --until on is a fraud");
        }
        let tested = Quality::of(later.iter().map(|(features, is_fraud)| (model.score(features), *is_fraud)).collect());
        Ok(writeln!(Stdout, "{:#}", json!({"trained": trained, "tested": tested}))?)
    }
}

fn write(path: &Path, text: &str) -> Result<(), Failure> {
    atomic_file::write_output(path, text.as_bytes(), 0o644).during(|| path.display().to_string())
}
