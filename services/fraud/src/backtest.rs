//! The commands that work on the past: `backtest` and `train`. They change nothing in the cluster.

use std::{
    collections::{BTreeMap, HashSet},
    fmt::Write as _,
    io::{BufWriter, Write as _},
    path::{Path, PathBuf},
};

use clap::Args;
use jangbu_client::AccountId;
use jangbu_program::{Failure, atomic_file, failure::IoContext as _, output::Stdout};
use serde_json::{Value, json};

use crate::{
    config::{Action, Config},
    detector::{Finding, json_number},
    features::Event,
    history::{self, History, Replayed},
    model::{Model, Quality, Sample},
};

#[derive(Args)]
pub(crate) struct Backtest {
    /// A model file created by `train`.
    #[arg(long, value_name = "FILE")]
    model: Option<PathBuf>,
    /// Write `id,score` to this file for each evaluated payment.
    #[arg(long, value_name = "FILE", requires = "model")]
    scores: Option<PathBuf>,
    /// Print only the summary, to standard output.
    #[arg(long)]
    summary: bool,
    #[command(flatten)]
    history: History,
}

#[derive(Args)]
pub(crate) struct Train {
    /// Train on the payments before this day, and test on the rest. Specify a date, or a duration before now.
    #[arg(long, value_name = "DAY")]
    until: String,
    /// Where to write the model, as JSON.
    #[arg(long, value_name = "FILE")]
    out: PathBuf,
    #[command(flatten)]
    history: History,
}

impl Backtest {
    /// Replays the history, and prints the alerts that would have been raised, and a summary.
    pub(crate) async fn run(self, config: &Config) -> Result<(), Failure> {
        let model = self.model.as_deref().map(|path| Model::read(path, config)).transpose()?;
        let mut summary = Summary::new(config);
        let mut scored = Vec::new();
        let mut scores_csv = String::from("id,score\n");
        let mut stdout = BufWriter::new(Stdout);

        let replay = self.history.replay(config, model.as_ref(), |Replayed { event, finding, is_fraud }| {
            let Some(finding) = finding else { return Ok(()) };
            if let Some(score) = finding.score {
                scored.push((score, is_fraud));
                if self.scores.is_some() {
                    writeln!(scores_csv, "{},{score}", event.transfer.id).expect("writing to a String cannot fail");
                }
            }
            if !self.summary {
                for alert in &finding.alerts {
                    writeln!(stdout, "{}", json!(alert))?;
                }
            }
            summary.add(config, event, finding);
            Ok(())
        });
        replay.await?;
        if summary.accounts.is_empty() {
            return Err(Failure::usage("no customer payments were evaluated")
                .advise("check --since, and the `ledger`, `payments` and `customers` settings in the rules file"));
        }

        if let Some(path) = &self.scores {
            write(path, &scores_csv)?;
        }
        let quality = if model.is_some() { Some(Quality::of(scored)) } else { None };
        let summary = summary.json(quality);
        if self.summary {
            writeln!(stdout, "{summary:#}")?;
        } else {
            stdout.flush()?;
            eprintln!("{summary:#}");
        }
        Ok(stdout.flush()?)
    }
}

/// The counts that a backtest reports at its end.
#[derive(Default)]
struct Summary {
    payments_count: u64,
    alerts_by_rule: BTreeMap<String, u64>,
    /// The customers' accounts that have made or received a payment that was judged.
    accounts: HashSet<AccountId>,
    accounts_alerted: HashSet<u128>,
    accounts_to_freeze: HashSet<u128>,
}

impl Summary {
    /// Returns an empty summary that lists every rule, so that a rule without alerts is reported too.
    fn new(config: &Config) -> Summary {
        let alerts_by_rule = config.rules.iter().map(|rule| (rule.name.clone(), 0)).collect();
        Summary { alerts_by_rule, ..Summary::default() }
    }

    /// Counts a payment, its accounts and its alerts.
    fn add(&mut self, config: &Config, event: Event<'_>, finding: Finding) {
        self.payments_count += 1;
        for account in [event.payer, event.payee] {
            if config.is_customer(account) {
                self.accounts.insert(account.id);
            }
        }
        for alert in finding.alerts {
            self.accounts_alerted.insert(alert.account);
            if alert.action == Action::Freeze {
                self.accounts_to_freeze.insert(alert.account);
            }
            *self.alerts_by_rule.entry(alert.rule).or_default() += 1;
        }
    }

    fn json(&self, model_quality: Option<Quality>) -> Value {
        let alerts_count: u64 = self.alerts_by_rule.values().sum();
        json!({
            "payments": self.payments_count,
            "accounts": self.accounts.len(),
            "alerts": self.alerts_by_rule,
            "alerts_per_1000_accounts": json_number(1e3 * alerts_count as f64 / self.accounts.len().max(1) as f64),
            "accounts_alerted": self.accounts_alerted.len(),
            "accounts_to_freeze": self.accounts_to_freeze.len(),
            "model": model_quality,
        })
    }
}

impl Train {
    /// Trains a model on the payments before `--until`, writes it, and prints its quality on the later payments.
    pub(crate) async fn run(self, config: &Config) -> Result<(), Failure> {
        let until = history::parse_day("--until", &self.until, config)?;
        let mut training_set = Vec::new();
        let mut test_set = Vec::new();
        let replay = self.history.replay(config, None, |Replayed { event, finding, is_fraud }| {
            let Some(finding) = finding else { return Ok(()) };
            let sample = Sample { features: finding.features, is_fraud };
            if event.transfer.timestamp < until {
                training_set.push(sample);
            } else {
                test_set.push(sample);
            }
            Ok(())
        });
        replay.await?;
        if training_set.is_empty() {
            return Err(Failure::usage("no payments were made between --since and --until")
                .advise("a model needs a training period and a later test period, both with verdicts"));
        }

        eprintln!("training on {} payments", training_set.len());
        let model = Model::train(config, &training_set)?;
        write(&self.out, &model.json()?)?;

        let frauds_count = training_set.iter().filter(|sample| sample.is_fraud).count();
        let trained = json!({"payments": training_set.len(), "frauds": frauds_count});
        if !test_set.iter().any(|sample| sample.is_fraud) {
            eprintln!("warning: the model is untested: there are no fraudulent payments on or after --until");
        }
        let scored = test_set.iter().map(|sample| (model.score(&sample.features), sample.is_fraud)).collect();
        let tested = Quality::of(scored);
        Ok(writeln!(Stdout, "{:#}", json!({"trained": trained, "tested": tested}))?)
    }
}

fn write(path: &Path, text: &str) -> Result<(), Failure> {
    atomic_file::write_output(path, text.as_bytes(), 0o600).during(|| path.display().to_string())
}
