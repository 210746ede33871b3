//! The reviewer's commands: `alerts` and `resolve`.

use std::cmp::Reverse;

use clap::{ArgGroup, Args};
use jangbu_client::system_clock;
use jangbu_shared::{Failure, failure::Kind, program, text};
use serde_json::{Value, json};

use crate::{
    Access,
    cases::{Case, Cases, Verdict},
    config::{Action, Config},
    freezer::Freezer,
    window::SECOND_NS,
};

#[derive(Args)]
pub(crate) struct Alerts {
    /// Also those that have a verdict.
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    access: Access,
}

#[derive(Args)]
#[command(group(ArgGroup::new("verdict").required(true)))]
pub(crate) struct Resolve {
    /// The alert's id.
    #[arg(value_parser = text::id)]
    alert: u128,
    /// It is a fraud. The account's automatic freeze becomes yours, and has no end.
    #[arg(long, group = "verdict")]
    fraud: bool,
    /// It is none. The freeze is lifted when all alerts that asked for it are clear, and for 30 days this rule doesn't freeze the account.
    #[arg(long, group = "verdict")]
    clear: bool,
    /// Who decided, and why; at most 255 bytes. It can never be erased, so name no customer.
    #[arg(long, default_value = "")]
    note: String,
    #[command(flatten)]
    access: Access,
}

impl Alerts {
    pub(crate) async fn run(self, config: &Config) -> Result<(), Failure> {
        let cases = Cases::read(&self.access, config).await?;
        let mut listed: Vec<&Case> = cases.all().filter(|case| self.all || case.verdict.is_none()).collect();
        listed.sort_by_key(|case| (Reverse(case.alert.at_risk), case.raised_at));
        listed.iter().copied().try_for_each(show)?;
        eprintln!("{} alert(s); {} automatic freeze(s) stand", listed.len(), cases.freezing.len());
        match cases.all().filter(|case| is_overdue(case, config, system_clock()())).count() {
            0 => Ok(()),
            count => Err(Failure::new(Kind::Unhealthy, format!("{count} automatic freeze(s) should have ended"))
                .advise("start `jangbu-fraud watch --enforce`, which lifts them")),
        }
    }
}

impl Resolve {
    pub(crate) async fn run(self, config: &Config) -> Result<(), Failure> {
        let (mut cases, verdict) =
            (Cases::read(&self.access, config).await?, if self.fraud { Verdict::Fraud } else { Verdict::Clear });
        let unknown =
            || Failure::usage(format!("there is no alert {}", self.alert)).advise("`jangbu-fraud alerts` lists them");
        let account = cases.get(self.alert).ok_or_else(unknown)?.alert.account;
        let freezer = match cases.of_account(account).any(|case| case.until.is_some()) {
            true => Some(Freezer::new(self.access.cluster.client()?, config).await?),
            false => None,
        };
        cases.resolve(self.alert, verdict, &self.note).await?;
        if cases.get(self.alert).and_then(|case| case.verdict).is_none_or(|(recorded, _)| recorded != verdict) {
            return Err(Failure::new(Kind::Conflict, "the alert has the other verdict, which can't be changed")
                .advise("freeze or unfreeze the account with `jangbu account freeze` or `unfreeze`"));
        }
        let mut is_frozen = None;
        if let Some(freezer) = freezer {
            // Fraud brings back a freeze that has ended since the alert, perhaps a moment ago.
            let raised_at = cases.get(self.alert).map(|case| case.raised_at);
            let is_due = |case: &&Case| case.end.is_none() || self.fraud && case.until > raised_at;
            let ordered: Vec<Case> =
                cases.of_account(account).filter(|case| case.until.is_some()).filter(is_due).cloned().collect();
            let enforce = async {
                for case in &ordered {
                    freezer.advance(&mut cases, case, false).await?;
                }
                freezer.is_frozen(account).await
            };
            is_frozen = Some(enforce.await.map_err(|failure| {
                Failure::new(
                    Kind::OutcomeUnknown,
                    format!("the verdict is recorded, and the freeze may not follow it yet: {failure}"),
                )
                .advise("run the command again")
            })?);
        }
        show(cases.get(self.alert).ok_or_else(unknown)?)?;
        let standing: Vec<&Case> = cases.of_account(account).filter(|it| cases.freezing.contains(&it.id)).collect();
        match is_frozen {
            Some(true) if standing.is_empty() => {
                eprintln!("account {account} is frozen, until `jangbu account unfreeze`")
            }
            Some(true) => eprintln!("account {account} is frozen, and that automatic freeze will end"),
            Some(false) if self.fraud => {
                eprintln!("account {account} isn't frozen; `jangbu account freeze` freezes it")
            }
            Some(false) => eprintln!("account {account} isn't frozen"),
            None => eprintln!("account {account} had no automatic freeze; `jangbu account freeze` freezes it"),
        }
        for open in cases.of_account(account).filter(|case| case.verdict.is_none()) {
            match standing.iter().any(|case| cases.holding(case).any(|other| other.id == open.id)) {
                true => eprintln!("alert {} asks for the freeze, and has no verdict", open.id),
                false => eprintln!("alert {} of this account has no verdict, and keeps no freeze in place", open.id),
            }
        }
        Ok(())
    }
}

pub(crate) fn is_overdue(case: &Case, config: &Config, now: u64) -> bool {
    case.end.is_none() && case.until.is_some_and(|until| until + (config.freeze.overdue_after.as_nanos() as u64) < now)
}

/// The alert's fields, and the state of its case.
pub(crate) fn json(case: &Case) -> Value {
    let mut line = json!(case.alert);
    line["id"] = case.id.to_string().into();
    line["freeze"] = json!(case.until.map(|until| json!({"until": text::timestamp_text(until), "end": case.end})));
    line["verdict"] = json!(case.verdict.map(|(verdict, _)| verdict));
    line["note"] = case.note.as_str().into();
    line
}

fn show(case: &Case) -> Result<(), Failure> {
    let alert = &case.alert;
    let freeze = match (case.until, &case.end) {
        (Some(_), Some(end)) => end.replace('_', " "),
        (Some(until), None) => format!("until {}", text::timestamp_text(until / SECOND_NS * SECOND_NS)),
        (None, _) if alert.action == Action::Freeze => "asked for, but not ordered by this alert".into(),
        (None, _) => "none by this alert".into(),
    };
    let reasons: Vec<String> = alert.reasons.iter().map(|(name, value)| format!("{name} = {value}")).collect();
    let verdict = case.verdict.map_or("none".into(), |(verdict, _)| format!("{verdict:?}").to_lowercase());
    let owner =
        if alert.user_data_128 == 0 { String::new() } else { format!(" (user_data_128 {})", alert.user_data_128) };
    let lines = format!(
        "alert {}: {} on {}\n  account   {}{owner}\n  at risk   {} at that time\n  transfer  {} at {}\n  because   {}\n  freeze    {freeze}\n  verdict   {verdict} {}\n",
        case.id,
        alert.rule,
        alert.day,
        alert.account,
        text::grouped(alert.at_risk),
        alert.transfer,
        alert.at,
        reasons.join("\n            "),
        case.note,
    );
    program::print(&json(case), &lines)
}
