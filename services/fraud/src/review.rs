//! The reviewer's commands: `alerts`, `resolve` and `take-over`.
//!
//! Terms
//! * An *alert* reports a suspicious payment of an account. A rule raises at most one for an account and a day.
//! * A *verdict* is a reviewer's decision on an alert: it confirms a fraud, or *clears* the alert as harmless.
//! * A *case* is an alert with what followed it: an order to freeze, a verdict, and the end of the freeze.

use std::cmp::Reverse;

use clap::{ArgGroup, Args};
use jangbu_client::system_clock;
use jangbu_program::{Failure, failure::Kind, program, text};
use serde_json::{Value, json};

use crate::{
    access::Access,
    cases::{Case, Cases, FreezeEnd, Verdict},
    config::{Action, Config},
    freezer::{Expiry, Freezer},
    window::SECOND_NS,
};

#[derive(Args)]
pub(crate) struct Alerts {
    /// Include alerts that already have a verdict.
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
    /// Mark the alert as fraud. You take over the account's automatic freeze, which then no longer expires.
    #[arg(long, group = "verdict")]
    fraud: bool,
    /// Mark the alert as not fraud. The freeze is lifted once all alerts that requested it are cleared, and this rule
    /// won't freeze the account again for 30 days.
    #[arg(long, group = "verdict")]
    clear: bool,
    /// Who made the decision and why, in at most 255 bytes. The note can never be erased, so don't identify customers
    /// in it.
    #[arg(long, default_value = "")]
    note: String,
    #[command(flatten)]
    access: Access,
}

const TAKE_OVER_HELP: &str = "\
The account can't be debited at any point during the takeover, and stays frozen until you run
`jangbu account unfreeze`. The command is safe to repeat. It exits with code 7 if the account has no automatic freeze,
for example because the freeze has already ended.

Examples:
  jangbu-fraud take-over 17
  jangbu-fraud take-over 17 -o json";

#[derive(Args)]
#[command(after_help = TAKE_OVER_HELP)]
pub(crate) struct TakeOver {
    /// The account's id, as shown by `jangbu-fraud alerts`.
    #[arg(value_parser = text::id)]
    account: u128,
    #[command(flatten)]
    access: Access,
}

impl Alerts {
    /// Prints the alerts, the largest amount at risk first. Fails afterwards if a freeze is overdue.
    pub(crate) async fn run(self, config: &Config) -> Result<(), Failure> {
        let cases = Cases::read(&self.access, config).await?;
        let mut listed: Vec<&Case> = cases.all().filter(|case| self.all || case.verdict().is_none()).collect();
        listed.sort_by_key(|case| (Reverse(case.alert.at_risk), case.raised_at));
        for case in &listed {
            show(case)?;
        }
        eprintln!("{} alert(s); {} active automatic freeze(s)", listed.len(), cases.open_freezes.len());

        match cases.all().filter(|case| is_overdue(case, config, system_clock()())).count() {
            0 => Ok(()),
            count => Err(Failure::new(Kind::Unhealthy, format!("{count} automatic freeze(s) should have ended"))
                .advise("start `jangbu-fraud watch --enforce` to lift them")),
        }
    }
}

impl Resolve {
    /// Records the verdict, applies it to the account's automatic freezes, and prints the result.
    pub(crate) async fn run(self, config: &Config) -> Result<(), Failure> {
        let mut cases = Cases::read(&self.access, config).await?;
        let account = self.case(&cases)?.alert.account;
        // The freezer checks the credential, which must happen before the verdict is recorded for good.
        let freezer = if cases.of_account(account).any(Case::has_order) {
            Some(Freezer::new(self.access.cluster.client()?, config).await?)
        } else {
            None
        };

        let verdict = if self.fraud { Verdict::Fraud } else { Verdict::Clear };
        cases.resolve(self.alert, verdict, &self.note).await?;
        if self.case(&cases)?.verdict() != Some(verdict) {
            return Err(Failure::new(
                Kind::Conflict,
                "the alert already has the opposite verdict, which can't be changed",
            )
            .advise("freeze or unfreeze the account with `jangbu account freeze` or `unfreeze`"));
        }

        let state = match &freezer {
            Some(freezer) => self.enforce(freezer, &mut cases, account).await.map_err(|failure| {
                let message =
                    format!("the verdict was recorded, but may not have been applied to the freeze yet: {failure}");
                Failure::new(Kind::OutcomeUnknown, message).advise("run the command again")
            })?,
            None => AccountState::NoFreezeOrdered,
        };
        show(self.case(&cases)?)?;
        self.report_account(&cases, account, state);
        Ok(())
    }

    /// Returns the case of the alert that the command line names.
    fn case<'a>(&self, cases: &'a Cases) -> Result<&'a Case, Failure> {
        cases.get(self.alert).ok_or_else(|| {
            Failure::usage(format!("alert {} not found", self.alert))
                .advise("run `jangbu-fraud alerts` to list the alerts")
        })
    }

    /// Keeps or lifts the account's automatic freezes as the verdicts require, and returns the account's state
    /// afterwards.
    async fn enforce(&self, freezer: &Freezer<'_>, cases: &mut Cases, account: u128) -> Result<AccountState, Failure> {
        let raised_at = self.case(cases)?.raised_at;
        let mut affected = Vec::new();
        for case in cases.of_account(account) {
            let is_open = case.has_order() && case.end.is_none();
            // The verdict fraud also brings back a freeze that has ended, if its time ran beyond the alert.
            let is_brought_back = self.fraud && case.expires_after(raised_at);
            if is_open || is_brought_back {
                affected.push(case.clone());
            }
        }

        for case in &affected {
            freezer.advance(cases, case, Expiry::Deferred).await?;
        }
        let is_frozen = freezer.is_frozen(account).await?;
        Ok(if is_frozen { AccountState::Frozen } else { AccountState::NotFrozen })
    }

    /// Tells the reviewer whether the account is frozen, and which of its alerts still lack a verdict.
    fn report_account(&self, cases: &Cases, account: u128, state: AccountState) {
        let open_freezes: Vec<&Case> =
            cases.of_account(account).filter(|case| cases.open_freezes.contains(&case.id)).collect();
        let description = match state {
            AccountState::Frozen if open_freezes.is_empty() => "is frozen until you run `jangbu account unfreeze`",
            AccountState::Frozen => "is frozen by an automatic freeze, which will expire",
            AccountState::NotFrozen if self.fraud => "isn't frozen; run `jangbu account freeze` to freeze it",
            AccountState::NotFrozen => "isn't frozen",
            AccountState::NoFreezeOrdered => "had no automatic freeze; run `jangbu account freeze` to freeze it",
        };
        eprintln!("account {account} {description}");

        let asking: Vec<&Case> = open_freezes.iter().flat_map(|case| cases.asking_for_freeze(case)).collect();
        for unresolved in cases.of_account(account).filter(|case| case.verdict().is_none()) {
            if asking.iter().any(|case| case.id == unresolved.id) {
                eprintln!("alert {} requests the freeze and has no verdict yet", unresolved.id);
            } else {
                eprintln!(
                    "alert {} on this account has no verdict yet, but isn't keeping a freeze in place",
                    unresolved.id
                );
            }
        }
    }
}

impl TakeOver {
    /// Takes over the account's automatic freezes, and prints the result. Fails unless the account is then frozen by
    /// the freeze without an end.
    pub(crate) async fn run(self, config: &Config) -> Result<(), Failure> {
        let account = self.account;
        let mut cases = Cases::read(&self.access, config).await?;
        let freezer = Freezer::new(self.access.cluster.client()?, config).await?;

        let open: Vec<Case> =
            cases.of_account(account).filter(|case| cases.open_freezes.contains(&case.id)).cloned().collect();
        for case in &open {
            freezer.take_over(&mut cases, case).await.map_err(|failure| {
                let message = format!("the freeze may or may not have been taken over: {failure}");
                Failure::new(Kind::OutcomeUnknown, message).advise("run the command again")
            })?;
        }

        for case in cases.of_account(account).filter(|case| case.has_order()) {
            if freezer.is_kept(&cases, case).await? {
                let json = json!({"account": account.to_string(), "alert": case.id.to_string()});
                return program::print(
                    &json,
                    &format!("account {account} is frozen until you run `jangbu account unfreeze`"),
                );
            }
        }

        let (state, advice) = if freezer.is_frozen(account).await? {
            ("is frozen", "run `jangbu account history --debits --control` to see what froze it")
        } else {
            ("isn't frozen", "run `jangbu account freeze` to freeze it")
        };
        let message = format!("there was no automatic freeze to take over, and account {account} {state}");
        Err(Failure::new(Kind::Conflict, message).advise(advice))
    }
}

/// The state of an alert's account after a verdict.
enum AccountState {
    Frozen,
    NotFrozen,
    /// The account never had an automatic freeze, so its state wasn't read.
    NoFreezeOrdered,
}

/// Returns whether a case's freeze is still open, more than `freeze.overdue_after` after it has expired.
pub(crate) fn is_overdue(case: &Case, config: &Config, now: u64) -> bool {
    let grace_ns = config.freeze.overdue_after.as_nanos() as u64;
    case.end.is_none() && case.expires_at.is_some_and(|expires_at| expires_at + grace_ns < now)
}

/// Returns a case as JSON: the alert's fields, with its id, its freeze and its verdict.
pub(crate) fn json(case: &Case) -> Value {
    let mut line = json!(case.alert);
    line["id"] = case.id.to_string().into();
    line["freeze"] = match case.expires_at {
        Some(expires_at) => json!({"until": text::timestamp_text(expires_at), "end": case.end.map(FreezeEnd::name)}),
        None => Value::Null,
    };
    line["verdict"] = json!(case.verdict());
    line["note"] = case.note().into();
    line
}

/// Prints a case, as text or as JSON.
fn show(case: &Case) -> Result<(), Failure> {
    let alert = &case.alert;
    let freeze = match (case.expires_at, case.end) {
        (Some(_), Some(end)) => end.name().replace('_', " "),
        (Some(until), None) => format!("until {}", text::timestamp_text(until / SECOND_NS * SECOND_NS)),
        (None, _) if alert.action == Action::Freeze => "requested, but not applied by this alert".into(),
        (None, _) => "none from this alert".into(),
    };
    let reasons: Vec<String> = alert.reasons.iter().map(|(name, value)| format!("{name} = {value}")).collect();
    let verdict = match case.verdict() {
        Some(Verdict::Fraud) => "fraud",
        Some(Verdict::Clear) => "clear",
        None => "none",
    };
    let owner =
        if alert.user_data_128 == 0 { String::new() } else { format!(" (user_data_128 {})", alert.user_data_128) };

    let lines = [
        format!("alert {}: {} on {}\n", case.id, alert.rule, alert.day),
        format!("  account   {}{owner}\n", alert.account),
        format!("  at risk   {} at that time\n", text::grouped(alert.at_risk)),
        format!("  transfer  {} at {}\n", alert.transfer, alert.at),
        format!("  because   {}\n", reasons.join("\n            ")),
        format!("  freeze    {freeze}\n"),
        format!("  verdict   {verdict} {}\n", case.note()),
    ];
    program::print(&json(case), &lines.concat())
}
