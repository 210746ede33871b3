//! A draft holds the rows of a source before their ids are final.
//!
//! Some rows and keys of a file have both a spelling id and a value id (`csv/ids.rs`). The caller looks up both in the
//! cluster. Each row and key gets the id that exists, so nothing is created again under its other id.

use std::{
    collections::{HashMap, HashSet},
    io, mem,
};

use jangbu_ledger::{AccountId, TransferId};

use super::{Extract, Origin, ProblemKind, Record, temporary_file_failed};
use crate::{
    failure::{Failure, IoContext},
    import::csv::{
        CsvOptions, Table,
        ids::{ValueId, repeated_spelling_id, repeated_value_id},
    },
};

/// The rows of a source, with their spelling ids.
pub struct Draft {
    extract: Extract,
    value_ids: ValueIds,
    /// The line that is reported if a file has no rows.
    first_line: u64,
}

/// The value ids of a source's rows and keys.
#[derive(Default)]
pub(super) struct ValueIds {
    /// The value ids of accounts, by their spelling ids.
    pub(super) accounts: HashMap<u128, ValueId>,
    /// The value ids of transfers, by their spelling ids.
    pub(super) transfers: HashMap<u128, ValueId>,
    /// The value id that each row derives, in the source's order, until equal rows are numbered.
    pub(super) derived: Vec<ValueId>,
}

/// The ids of accounts and of transfers.
#[derive(Default)]
pub struct Ids {
    pub accounts: HashSet<AccountId>,
    pub transfers: HashSet<TransferId>,
}

/// Which id a row or key gets if the cluster has neither.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum NewIds {
    ByValue,
    BySpelling,
}

/// The outcome for the spelling ids that aren't kept.
#[derive(Default)]
struct Choices {
    /// The value ids that replace spelling ids.
    replaced: HashMap<u128, u128>,
    /// The reasons why spelling ids can't be used.
    refused: HashMap<u128, String>,
}

impl Draft {
    /// Reads the tables of a source. Blocks on the disk. Each table is read once, so it can be a pipe.
    ///
    /// Fails on an I/O error, on a file that isn't UTF-8, and on options that contradict each other. An invalid row is
    /// not a failure: it is listed in the extract's `problems`.
    pub fn read(
        transfers: impl io::Read,
        accounts: Option<impl io::Read>,
        reading: &CsvOptions,
        origin: Origin,
    ) -> Result<Draft, Failure> {
        reading.check()?;
        let mut extract = Extract::new(reading, origin)?;
        let mut value_ids = ValueIds::default();
        if let Some(accounts) = accounts {
            let table = Table { record: Record::Account, origin, reading: &reading.for_accounts() };
            extract.read_accounts(accounts, table, &mut value_ids)?;
        }
        let table = Table { record: Record::Transfer, origin, reading: &reading.for_transfers() };
        extract.read_transfers(transfers, table, &mut value_ids)?;
        if reading.newest_first {
            extract.entries.reverse();
            value_ids.derived.reverse();
        }

        let mut draft = Draft { extract, value_ids, first_line: reading.skip_lines.saturating_add(1) };
        draft.number_equal_rows();
        Ok(draft)
    }

    /// Returns what has been read. It has no totals, no index and no checked balances yet.
    pub fn unfinished(&self) -> &Extract {
        &self.extract
    }

    /// Returns the ids that must be looked up for [`Draft::finish`].
    pub fn candidates(&self) -> Ids {
        Ids {
            accounts: both_ids(&self.value_ids.accounts).map(AccountId).collect(),
            transfers: both_ids(&self.value_ids.transfers).map(TransferId).collect(),
        }
    }

    /// Gives each row and key its id, and checks the rows against each other. Blocks on the disk.
    ///
    /// `existing` has the candidates that the cluster has. With `is_whole_history`, an account's balance before its
    /// first row is 0. Otherwise the first balance that is recorded for an account isn't checked.
    pub fn finish(self, existing: &Ids, new_ids: NewIds, is_whole_history: bool) -> Result<Extract, Failure> {
        let Draft { mut extract, value_ids, first_line } = self;
        let accounts = choose(value_ids.accounts, new_ids, |id| existing.accounts.contains(&AccountId(id)));
        let transfers = choose(value_ids.transfers, new_ids, |id| existing.transfers.contains(&TransferId(id)));
        extract.remove_refused(&accounts.refused, &transfers.refused).during(temporary_file_failed)?;
        extract.replace_ids(accounts.replaced, transfers.replaced);
        extract.check_rows(is_whole_history, first_line).during(temporary_file_failed)?;
        Ok(extract)
    }

    /// Gives rows that derive the same id different ids, by counting them from the oldest.
    fn number_equal_rows(&mut self) {
        let mut spelling_counts = HashMap::new();
        let mut value_counts = HashMap::new();
        for (entry, value_id) in self.extract.entries.iter_mut().zip(mem::take(&mut self.value_ids.derived)) {
            let spelling_id = repeated_spelling_id(entry.id(), count(&mut spelling_counts, entry.id()));
            let value_id = value_id.map(|id| repeated_value_id(id, count(&mut value_counts, id)));
            entry.id = spelling_id.to_ne_bytes();
            self.value_ids.transfers.insert(spelling_id, value_id);
        }
    }
}

impl Extract {
    /// Turns each row that has or names a refused id into a problem.
    fn remove_refused(
        &mut self,
        accounts: &HashMap<u128, String>,
        transfers: &HashMap<u128, String>,
    ) -> io::Result<()> {
        if accounts.is_empty() && transfers.is_empty() {
            return Ok(());
        }
        for row in mem::take(&mut self.accounts) {
            match accounts.get(&row.account.id.0) {
                Some(reason) => self.problems.push(row.problem(ProblemKind::Invalid, reason)),
                None => self.accounts.push(row),
            }
        }
        for index in 0..self.len() {
            let row = self.row(index)?;
            let reasons = [
                transfers.get(&row.transfer.id.0),
                accounts.get(&row.transfer.debit_account_id.0),
                accounts.get(&row.transfer.credit_account_id.0),
                transfers.get(&row.transfer.pending_id.0),
            ];
            if let Some(reason) = reasons.into_iter().flatten().next() {
                self.problems.push(row.problem(ProblemKind::Invalid, reason));
                self.entries[index].is_invalid = true;
            }
        }
        self.entries.retain(|entry| !entry.is_invalid);
        Ok(())
    }

    /// Replaces spelling ids in memory, and keeps the replacements for the rows in the temporary file.
    fn replace_ids(&mut self, accounts: HashMap<u128, u128>, transfers: HashMap<u128, u128>) {
        for row in &mut self.accounts {
            row.account.id.0 = replaced(&accounts, row.account.id.0);
        }
        for (&spelling_id, &value_id) in &accounts {
            if let Some(key) = self.account_keys.remove(&AccountId(spelling_id)) {
                self.account_keys.entry(AccountId(value_id)).or_insert(key);
            }
            if let Some(ledger) = self.account_ledgers.remove(&AccountId(spelling_id)) {
                self.account_ledgers.entry(AccountId(value_id)).or_insert(ledger);
            }
        }
        for entry in &mut self.entries {
            entry.id = replaced(&transfers, entry.id()).to_ne_bytes();
        }
        self.replaced_accounts = accounts;
        self.replaced_transfers = transfers;
    }
}

pub(super) fn replaced(replacements: &HashMap<u128, u128>, id: u128) -> u128 {
    replacements.get(&id).copied().unwrap_or(id)
}

fn choose(value_ids: HashMap<u128, ValueId>, new_ids: NewIds, exists: impl Fn(u128) -> bool) -> Choices {
    let mut choices = Choices::default();
    for (spelling_id, value_id) in value_ids {
        if exists(spelling_id) {
            continue;
        }
        match value_id {
            Ok(value_id) if new_ids == NewIds::ByValue || exists(value_id) => {
                choices.replaced.insert(spelling_id, value_id);
            }
            Ok(_) => {}
            Err(reason) => {
                choices.refused.insert(spelling_id, reason);
            }
        }
    }
    choices
}

fn both_ids(value_ids: &HashMap<u128, ValueId>) -> impl Iterator<Item = u128> {
    value_ids.keys().chain(value_ids.values().flatten()).copied()
}

/// Counts an occurrence of `id`, and returns its number, from 1.
fn count(counts: &mut HashMap<u128, u64>, id: u128) -> u64 {
    let count = counts.entry(id).or_default();
    *count += 1;
    *count
}
