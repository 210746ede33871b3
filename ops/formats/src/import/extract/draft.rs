//! A draft holds the rows of a source before their ids are final.
//!
//! Some rows and keys of a file have other ids besides their spelling id (`csv/ids.rs`). The caller looks up all of
//! them in the cluster. Each row and key gets the id that exists, so nothing is created again under another id.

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
        ids::{OtherIds, repeated_spelling_id, repeated_value_id},
    },
};

/// The rows of a source, with their spelling ids.
pub struct Draft {
    extract: Extract,
    alternatives: Alternatives,
    /// The line that is reported if a file has no rows.
    first_line: u64,
}

/// The other ids of a source's rows and keys.
#[derive(Default)]
pub(super) struct Alternatives {
    /// The other ids of accounts, by their spelling ids.
    pub(super) accounts: HashMap<u128, OtherIds>,
    /// The other ids of transfers, by their spelling ids.
    pub(super) transfers: HashMap<u128, OtherIds>,
    /// The other ids that each row derives, in the source's order, until equal rows are numbered.
    pub(super) derived: Vec<OtherIds>,
}

/// The ids of accounts and of transfers.
#[derive(Default)]
pub struct Ids {
    pub accounts: HashSet<AccountId>,
    pub transfers: HashSet<TransferId>,
}

/// Which id a row or key gets if the cluster has none of its ids.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum NewIds {
    ByValue,
    BySpelling,
}

/// The outcome for the spelling ids that aren't kept.
#[derive(Default)]
struct Choices {
    /// The ids that replace spelling ids.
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
        let mut alternatives = Alternatives::default();
        if let Some(accounts) = accounts {
            let table = Table { record: Record::Account, origin, reading: &reading.for_accounts() };
            extract.read_accounts(accounts, table, &mut alternatives)?;
        }
        let table = Table { record: Record::Transfer, origin, reading: &reading.for_transfers() };
        extract.read_transfers(transfers, table, &mut alternatives)?;
        if reading.newest_first {
            extract.entries.reverse();
            alternatives.derived.reverse();
        }

        let mut draft = Draft { extract, alternatives, first_line: reading.skip_lines.saturating_add(1) };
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
            accounts: all_ids(&self.alternatives.accounts).map(AccountId).collect(),
            transfers: all_ids(&self.alternatives.transfers).map(TransferId).collect(),
        }
    }

    /// Gives each row and key its id, and checks the rows against each other. Blocks on the disk.
    ///
    /// `existing` has the candidates that the cluster has. With `is_whole_history`, an account's balance before its
    /// first row is 0. Otherwise the first balance that is recorded for an account isn't checked.
    pub fn finish(self, existing: &Ids, new_ids: NewIds, is_whole_history: bool) -> Result<Extract, Failure> {
        let Draft { mut extract, alternatives, first_line } = self;
        let accounts = choose(alternatives.accounts, new_ids, |id| existing.accounts.contains(&AccountId(id)));
        let transfers = choose(alternatives.transfers, new_ids, |id| existing.transfers.contains(&TransferId(id)));
        extract.remove_refused(&accounts.refused, &transfers.refused).during(temporary_file_failed)?;
        extract.replace_ids(accounts.replaced, transfers.replaced);
        extract.check_rows(is_whole_history, first_line).during(temporary_file_failed)?;
        Ok(extract)
    }

    /// Gives rows that derive the same id different ids, by counting them from the oldest.
    fn number_equal_rows(&mut self) {
        let mut spelling_counts = HashMap::new();
        let mut value_counts = HashMap::new();
        for (entry, mut others) in self.extract.entries.iter_mut().zip(mem::take(&mut self.alternatives.derived)) {
            let mut occurrence = count(&mut spelling_counts, entry.id());
            let spelling_id = repeated_spelling_id(entry.id(), occurrence);
            if let Ok(value_id) = &mut others.value {
                occurrence = count(&mut value_counts, *value_id);
                *value_id = repeated_value_id(*value_id, occurrence);
            }
            // Rows with equal values had one spelling in an earlier file.
            for id in &mut others.respelled {
                *id = repeated_spelling_id(*id, occurrence);
            }
            entry.id = spelling_id.to_ne_bytes();
            self.alternatives.transfers.insert(spelling_id, others);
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

fn choose(alternatives: HashMap<u128, OtherIds>, new_ids: NewIds, exists: impl Fn(u128) -> bool) -> Choices {
    let mut choices = Choices::default();
    for (spelling_id, others) in alternatives {
        if exists(spelling_id) {
            continue;
        }
        if let Some(respelled_id) = others.respelled.into_iter().find(|id| exists(*id)) {
            choices.replaced.insert(spelling_id, respelled_id);
            continue;
        }
        match others.value {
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

fn all_ids(alternatives: &HashMap<u128, OtherIds>) -> impl Iterator<Item = u128> {
    let others = alternatives.values().flat_map(|others| others.respelled.iter().chain(&others.value));
    alternatives.keys().chain(others).copied()
}

/// Counts an occurrence of `id`, and returns its number, from 1.
fn count(counts: &mut HashMap<u128, u64>, id: u128) -> u64 {
    let count = counts.entry(id).or_default();
    *count += 1;
    *count
}
