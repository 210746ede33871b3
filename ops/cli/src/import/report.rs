//! Result of an import: control totals, what was created or refused, and balances that differ.

use std::collections::BTreeMap;

use jangbu_archive::import::plan::{ControlTotals, EndBalance, File, Plan, RefusedRow, Sums};
use serde::Serialize;

use super::Arguments;
use crate::{
    error::{Failure, Kind},
    output, text,
};

#[derive(Debug, Serialize)]
pub struct Report {
    pub file: String,
    pub dry_run: bool,
    pub control_totals: ControlTotals,
    /// Rows that can't be imported. With any, nothing is created.
    pub rows_refused: Vec<RefusedRow>,
    /// Columns of the transfers that aren't loaded.
    pub unused_columns: Vec<String>,
    /// An id with leading zeros, if there is one: the ledger's ids are numbers.
    pub padded_id: Option<String>,
    /// Accounts whose recorded balance isn't the ledger's after the import. Of a dry run: isn't the sum of their transfers.
    pub end_balances_that_differ: EndBalances,
    /// `None` of a dry run, or if rows were refused.
    pub loaded: Option<Loaded>,
}

/// The result of comparing the recorded balances. In JSON a list, or null.
#[derive(Debug, Serialize)]
#[serde(untagged)]
pub enum EndBalances {
    Compared(Vec<EndBalance>),
    NotCompared(#[serde(skip)] &'static str),
}

impl EndBalances {
    /// `differing`: `None` if the balances aren't known.
    pub fn of(plan: &Plan, differing: Option<Vec<EndBalance>>) -> EndBalances {
        match differing {
            _ if plan.recorded.is_empty() => Self::NotCompared("not compared: --accounts gives no `balance`"),
            Some(differing) => Self::Compared(differing),
            None => Self::NotCompared("not compared: they can't be computed from the file alone"),
        }
    }

    pub fn differing(&self) -> &[EndBalance] {
        match self {
            Self::Compared(differing) => differing,
            Self::NotCompared(_) => &[],
        }
    }
}

/// What was created.
#[derive(Debug, Default, Serialize)]
pub struct Loaded {
    pub seconds: f64,
    pub accounts_created: u64,
    pub accounts_already_there: u64,
    pub transfers_created: u64,
    pub transfers_already_there: u64,
    pub refused: Vec<RefusedEvent>,
    /// Accounts whose sums were compared: what the ledger posted during the import with what the import created.
    pub balances_compared: u64,
    pub balances_different: Vec<DifferentBalance>,
}

#[derive(Debug, Serialize)]
pub struct RefusedEvent {
    pub file: File,
    pub line: u64,
    pub id: String,
    pub status: &'static str,
}

/// An account to which the ledger posted less than the import created.
#[derive(Debug, Serialize)]
pub struct DifferentBalance {
    pub account_id: String,
    pub ledger_debits: String,
    pub ledger_credits: String,
    pub file_debits: String,
    pub file_credits: String,
}

impl Loaded {
    /// Everything in the file is in the ledger, with the same sums.
    pub fn is_complete(&self) -> bool {
        self.refused.is_empty() && self.balances_different.is_empty()
    }
}

impl Report {
    pub fn of(plan: &Plan, arguments: &Arguments) -> Report {
        let differ = |sums: BTreeMap<_, Sums>| plan.end_balances_that_differ(&sums);
        Report {
            file: arguments.file.display().to_string(),
            dry_run: arguments.dry_run,
            control_totals: plan.control_totals(),
            rows_refused: plan.refused.clone(),
            unused_columns: plan.unused_columns.clone(),
            padded_id: plan.padded_id.clone(),
            end_balances_that_differ: EndBalances::of(plan, plan.sums().map(differ)),
            loaded: None,
        }
    }

    pub fn check(&self) -> Result<(), Failure> {
        if !self.rows_refused.is_empty() {
            let count = self.rows_refused.len();
            return Err(Failure::usage(format!("{count} row(s) are invalid; nothing was created"))
                .advise("correct the rows listed above, then repeat the import"));
        }
        match &self.loaded {
            Some(loaded) if !loaded.is_complete() => {
                Err(Failure::new(Kind::Conflict, "the ledger doesn't contain everything as the file has it")
                    .advise("see the rows and accounts listed above; what was created stays"))
            }
            _ => Ok(()),
        }
    }

    pub fn text(&self) -> String {
        let totals = &self.control_totals;
        let mut pairs = vec![
            ("rows", text::grouped(totals.rows)),
            ("accounts", text::grouped(totals.accounts)),
            ("transfers", text::grouped(totals.transfers)),
        ];
        pairs.extend(
            totals
                .ledgers
                .iter()
                .map(|total| ("sum of amounts", format!("{} in ledger {}", total.amount, total.ledger))),
        );
        if !self.unused_columns.is_empty() {
            pairs.push(("columns not loaded", self.unused_columns.join(", ")));
        }
        if let Some(id) = &self.padded_id {
            pairs.push(("leading zeros", format!("ids are numbers: `{id}` is {}", id.trim_start_matches('0'))));
        }
        let condition = if self.dry_run { ", if the accounts are new" } else { "" };
        pairs.push(match &self.end_balances_that_differ {
            EndBalances::Compared(differing) => {
                ("end balances that differ", format!("{}{condition}", text::grouped(differing.len() as u64)))
            }
            EndBalances::NotCompared(why) => ("end balances", (*why).to_string()),
        });
        let mut lines: Vec<String> = self.rows_refused.iter().take(ROWS_SHOWN).map(RefusedRow::to_string).collect();
        lines.extend(self.end_balances_that_differ.differing().iter().take(ROWS_SHOWN).map(|account| {
            format!("account {}: the file records {}, not {}", account.account_id, account.recorded, account.balance)
        }));
        match &self.loaded {
            Some(loaded) => {
                pairs.extend(loaded.pairs());
                lines.extend(loaded.lines());
            }
            None if self.dry_run => pairs.push(("created", "nothing: this is a dry run".into())),
            None => pairs.push(("created", "nothing".into())),
        }
        let hidden =
            self.rows_refused.len().saturating_sub(ROWS_SHOWN) + self.loaded.as_ref().map_or(0, Loaded::hidden_count);
        if hidden > 0 {
            lines.push(format!("… and {hidden} more lines: -o json shows all"));
        }
        lines.insert(0, output::pairs(pairs));
        lines.join("\n")
    }
}

impl Loaded {
    fn pairs(&self) -> [(&'static str, String); 4] {
        let counted =
            |created: u64, there: u64| format!("{} ({} already there)", text::grouped(created), text::grouped(there));
        let (compared, different) = (text::grouped(self.balances_compared), self.balances_different.len());
        let sums = match self.transfers_created {
            0 => "none: no transfer was created".into(),
            _ => format!("{compared} accounts, {different} different"),
        };
        [
            ("accounts created", counted(self.accounts_created, self.accounts_already_there)),
            ("transfers created", counted(self.transfers_created, self.transfers_already_there)),
            ("sums compared", sums),
            ("took", format!("{:.2} s", self.seconds)),
        ]
    }

    /// Lines that `lines` leaves out.
    fn hidden_count(&self) -> usize {
        self.refused.len().saturating_sub(ROWS_SHOWN) + self.balances_different.len().saturating_sub(ROWS_SHOWN)
    }

    fn lines(&self) -> impl Iterator<Item = String> {
        let refused = |event: &RefusedEvent| {
            format!("{}: {} was refused: {}", event.file.line(event.line), event.id, event.status)
        };
        let different = |account: &DifferentBalance| {
            format!(
                "account {}: the ledger posted debits {} credits {}, the import created {} and {}",
                account.account_id,
                account.ledger_debits,
                account.ledger_credits,
                account.file_debits,
                account.file_credits
            )
        };
        let refused = self.refused.iter().take(ROWS_SHOWN).map(refused);
        refused.chain(self.balances_different.iter().take(ROWS_SHOWN).map(different))
    }
}

/// Enough to see the kind of problem; JSON has all.
const ROWS_SHOWN: usize = 10;
