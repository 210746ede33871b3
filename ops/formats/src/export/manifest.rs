//! The manifest of an export: which cluster and log entry it is of, its files, and their sums. Written last.
//!
//! Invariants
//! * The sums can be recomputed from the tables.
//! * The digest of balances can be computed by anyone who has the accounts: it contains no internal field.
//! * Field names are JSON keys: a renamed field keeps its key with `#[serde(rename)]`.
//!
//! Not here: the files (`table.rs`).

use std::{collections::BTreeMap, fs, path::Path};

use aws_lc_rs::digest::{Context, SHA256};
use jangbu_ledger::{Account, Sum, Totals, Transfer};
use jangbu_proto::jangbu::v1::Declaration;
use serde::Serialize;

use super::{
    columns::Expiry,
    table::{Format, Written},
};
use crate::{
    failure::{Failure, IoContext as _},
    text,
};

pub const FILE_NAME: &str = "manifest.json";

pub const FORMAT_VERSION: u32 = 7;

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Manifest {
    /// The [`FORMAT_VERSION`] of the binary that wrote the export.
    pub format_version: u32,
    pub format: Format,
    pub cluster_id: String,
    /// The last log entry that the export includes.
    pub log_index: u64,
    /// The log time of the last included entry, as RFC 3339.
    pub time: String,
    /// The log time of the last included entry, in nanoseconds since 1970.
    pub timestamp: String,
    /// The digest of the whole state at `log_index`. The replicas keep it, and it is recomputed from what was written.
    pub state_digest: String,
    /// The time of the export, by the clock of the exporting machine.
    pub exported_at: String,
    pub pendings_open_count: u64,
    /// The number of open pending transfers that have a timeout.
    pub pendings_expiring_count: u64,
    #[serde(flatten)]
    pub sums: Sums,
    pub files: Vec<Written>,
    /// The ledgers that were declared at `log_index`.
    pub declarations: Vec<DeclaredLedger>,
}

/// What is needed to read a declared ledger's amounts and times, which the tables have in minor units and in UTC.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct DeclaredLedger {
    pub ledger: u32,
    pub name: String,
    pub currency: String,
    pub decimals: u32,
    /// The IANA time zone of the ledger's days. It is empty if the declaration has none.
    pub time_zone: String,
}

impl From<&Declaration> for DeclaredLedger {
    fn from(declaration: &Declaration) -> DeclaredLedger {
        let Declaration { number, name, currency, decimals, time_zone, .. } = declaration.clone();
        DeclaredLedger { ledger: number, name, currency, decimals, time_zone }
    }
}

/// Counts and sums over the rows of the tables.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Sums {
    pub accounts_count: u64,
    pub transfers_count: u64,
    pub expiries_count: u64,
    /// The SHA-256, in hexadecimal, of one line per account in order of creation, each ended by a line feed:
    /// `id,ledger,debits_pending,debits_posted,credits_pending,credits_posted`.
    pub balances_digest: String,
    pub ledgers: Vec<LedgerSums>,
}

/// The counts and sums of one ledger. The sums are decimal text, because they can exceed 128 bits.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct LedgerSums {
    pub ledger: u32,
    pub accounts_count: u64,
    pub debits_pending: String,
    pub debits_posted: String,
    pub credits_pending: String,
    pub credits_posted: String,
    pub transfers_count: u64,
    /// The sum of all transfers' amounts, whatever their kind.
    pub transfers_amount: String,
}

impl Manifest {
    pub fn write(&self, directory: &Path) -> Result<(), Failure> {
        let path = directory.join(FILE_NAME);
        let json = serde_json::to_string_pretty(self).map_err(std::io::Error::other)?;
        fs::write(&path, json + "\n").during(|| path.display().to_string())?;
        fs::File::open(&path).and_then(|file| file.sync_all()).during(|| path.display().to_string())
    }
}

/// Sums up the rows of the tables.
pub struct Tally {
    ledgers: BTreeMap<u32, LedgerTally>,
    /// The running hash that becomes `Sums::balances_digest`.
    balances: Context,
    sums: Sums,
    /// A buffer for one account's line, which is reused.
    line: String,
}

/// The running sums of one ledger.
#[derive(Default)]
struct LedgerTally {
    totals: Totals,
    transfers_count: u64,
    transfers_amount: Sum,
}

impl Default for Tally {
    fn default() -> Tally {
        Tally { ledgers: BTreeMap::new(), balances: Context::new(&SHA256), sums: Sums::default(), line: String::new() }
    }
}

impl Tally {
    /// Adds an account to the sums and to the digest of balances. Accounts must be added in order of creation.
    pub fn account(&mut self, account: &Account) {
        use std::fmt::Write as _;
        self.sums.accounts_count += 1;
        self.ledgers.entry(account.ledger).or_default().totals.add(account);

        self.line.clear();
        // Writing to a String cannot fail.
        let _ = writeln!(
            self.line,
            "{},{},{},{},{},{}",
            account.id,
            account.ledger,
            account.debits_pending,
            account.debits_posted,
            account.credits_pending,
            account.credits_posted
        );
        self.balances.update(self.line.as_bytes());
    }

    pub fn transfer(&mut self, transfer: &Transfer) {
        self.sums.transfers_count += 1;
        let tally = self.ledgers.entry(transfer.ledger).or_default();
        tally.transfers_count += 1;
        tally.transfers_amount.add(transfer.amount);
    }

    pub fn expiry(&mut self, _: &Expiry) {
        self.sums.expiries_count += 1;
    }

    /// Returns the sums of all rows that were added, as the manifest stores them.
    pub fn finish(self) -> Sums {
        let mut ledgers = Vec::new();
        for (ledger, LedgerTally { totals, transfers_count, transfers_amount }) in self.ledgers {
            ledgers.push(LedgerSums {
                ledger,
                accounts_count: totals.accounts as u64,
                debits_pending: totals.debits_pending.to_string(),
                debits_posted: totals.debits_posted.to_string(),
                credits_pending: totals.credits_pending.to_string(),
                credits_posted: totals.credits_posted.to_string(),
                transfers_count,
                transfers_amount: transfers_amount.to_string(),
            });
        }
        Sums { balances_digest: text::hex(self.balances.finish().as_ref()), ledgers, ..self.sums }
    }
}

#[cfg(test)]
mod tests {
    use jangbu_ledger::{AccountId, Amount};

    use super::*;

    #[test]
    fn the_digest_of_balances_matches_sha256sum() {
        let mut tally = Tally::default();
        for id in 1..=2u128 {
            let debits_posted = Amount(id);
            let credits_posted = Amount(3 - id);
            let account = Account { id: AccountId(id), ledger: 7, debits_posted, credits_posted, ..Account::default() };
            tally.account(&account);
        }
        // printf '1,7,0,1,0,2\n2,7,0,2,0,1\n' | sha256sum
        let sums = tally.finish();
        assert_eq!(sums.balances_digest, "7cea2c757ede68c8e4a7b50f5eab2db3a7b35aed6d61da14d3b2b1c30a4a7660");
        assert_eq!((sums.ledgers.len(), &*sums.ledgers[0].debits_posted), (1, "3"));
    }
}
