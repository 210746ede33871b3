//! Checks that the lines of each journal entry add up to zero, in each ledger.
//!
//! A source with journals is mapped to one transfer for each line, between the line's account and a clearing account.
//! The column `journal` names the line's entry. Only the entries that don't balance so far take memory.

use std::collections::{BTreeMap, HashSet};

use super::{Problem, ProblemKind, Record};
use crate::{
    import::{
        amount::Scale,
        csv::row::{ParsedTransfer, Row},
    },
    text,
};

#[derive(Default)]
pub(super) struct Journals {
    /// The journals whose lines don't add up to zero so far, by their id and a ledger.
    open: BTreeMap<(String, u32), OpenJournal>,
    /// The journals with a line that can't be read. That line is named instead of the journal.
    incomplete: HashSet<String>,
}

struct OpenJournal {
    sum: i128,
    /// The line number of the journal's last row.
    line: u64,
    /// The id of the journal's last row, as the source writes it.
    key: String,
}

impl Journals {
    /// Adds a row's amount to its journal's sum, and forgets the journal if the sum is then zero.
    pub(super) fn add(&mut self, row: &Row, parsed: &ParsedTransfer) {
        let Some(journal) = row.journal() else { return };
        let id = (journal.to_owned(), parsed.transfer.ledger);
        let before = self.open.remove(&id).map_or(0, |open| open.sum);
        let sum = before.saturating_add(parsed.signed_amount);
        if sum != 0 {
            self.open.insert(id, OpenJournal { sum, line: row.line(), key: row.key().into() });
        }
    }

    /// Notes that a row of a journal can't be read, so that the journal's sum means nothing.
    pub(super) fn add_invalid(&mut self, row: &Row) {
        if let Some(journal) = row.journal() {
            self.incomplete.insert(journal.to_owned());
        }
    }

    /// Returns a problem for each journal and ledger that doesn't balance.
    pub(super) fn unbalanced(self, scale: &Scale) -> Vec<Problem> {
        let mut problems = Vec::new();
        for ((journal, ledger), OpenJournal { sum, line, key }) in self.open {
            if self.incomplete.contains(&journal) {
                continue;
            }
            let sum = text::decimal_text(sum, scale.of(ledger).unwrap_or_default());
            let reason = format!("journal {journal} doesn't balance: its lines in ledger {ledger} add up to {sum}");
            problems.push(Problem { kind: ProblemKind::Journal, record: Record::Transfer, line, key, reason });
        }
        problems
    }
}
