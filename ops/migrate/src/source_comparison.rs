//! Compares all rows and balances of a migration's source with the ledger, while both are in use.
//!
//! ```text
//!     note the ledger's position ─► take a snapshot of the source ─► read the ledger's change events from the start
//! ```
//!
//! Whatever the ledger had at that position must be in the snapshot, or it is extra. Whatever is in the snapshot must
//! reach the ledger, or it is missing. A transfer that is in neither is later than both, and is taken out of the
//! ledger's balances. So neither side needs a lock or a pause.
//!
//! Invariants
//! * A side that lags can cause a difference, but never hide one.

use std::{
    collections::{BTreeSet, HashMap},
    time::{Duration, Instant},
};

use jangbu_client::ChangeEvent;
use jangbu_formats::import::extract::{AccountRow, ControlTotals, Extract, Record, posted};
use jangbu_ledger::{Account, AccountFlags, AccountId, Cursor, EVENTS_MAX, Transfer};
use jangbu_program::{failure::Failure, progress, text};
use serde::Serialize;
use tokio::time::sleep;
use xxhash_rust::xxh3::Xxh3;

use crate::{
    compare::{self, Field, Sums, account_key, money},
    config::{Migration, Source},
    difference::{Difference, DifferenceKind},
    records::{self, closed_by},
    target::{Position, Target, each_account, each_event, events, now},
};

/// The default of `--wait`: a failover and a few polls.
pub const WAIT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// What was compared.
#[derive(Serialize)]
pub struct Manifest {
    /// The name of PostgreSQL's snapshot. A source of files has none.
    snapshot: Option<String>,
    /// The ledger's position before the snapshot.
    cursor: String,
    log_index: u64,
    control_totals: ControlTotals,
    /// XXH3-128 of a line `ID BALANCE` for each account in the order of ids: the ledger's balances, in the source's
    /// unit.
    balances_digest: String,
    /// The number of accounts that have pending transfers in the ledger.
    #[serde(skip)]
    pub accounts_with_holds: u64,
}

impl Manifest {
    pub fn pairs(&self) -> Vec<(&'static str, String)> {
        let totals = &self.control_totals;
        let mut pairs =
            vec![("accounts", text::grouped(totals.accounts)), ("transfers", text::grouped(totals.transfers))];
        for total in &totals.ledgers {
            pairs.push(("sum in ledger units", format!("{} in ledger {}", total.amount, total.ledger)));
        }
        pairs.extend(self.snapshot.clone().map(|snapshot| ("source's snapshot", snapshot)));
        pairs.extend([("ledger's cursor", self.cursor.clone()), ("digest of balances", self.balances_digest.clone())]);
        pairs
    }
}

/// Compares the whole source with the ledger. Waits for the side that lags until it has made no progress for `wait`.
/// Blocks on the source and on a quorum.
pub async fn compare(
    migration: &Migration,
    target: Target<'_>,
    wait: Duration,
) -> Result<(Manifest, Vec<Difference>), Failure> {
    let (position, log_index) = now(target).await?;
    let may_ledger_lag = wait_for_failback(migration, position, wait).await?;
    let wait = if may_ledger_lag { wait } else { Duration::ZERO };
    let (extract, snapshot) = migration.read_all().await?;
    if extract.accounts.is_empty() {
        let why = extract.problems.first().map(|problem| format!(": {problem}")).unwrap_or_default();
        return Err(Failure::usage(format!("the source has no accounts to compare{why}")));
    }

    let ledgers = records::ledgers(&extract);
    let mut comparison = Comparison::new(&extract, position.cursor.next_number());
    let cursor = compare_events(&mut comparison, target, &ledgers, position, wait).await?;
    let accounts_with_holds = scan_accounts(&mut comparison, target, &ledgers, position, cursor).await?;
    let (differences, balances_digest) = comparison.finish()?;

    let manifest = Manifest {
        snapshot,
        cursor: position.cursor.to_string(),
        log_index,
        control_totals: extract.control_totals(),
        balances_digest,
        accounts_with_holds,
    };
    Ok((manifest, differences))
}

/// Compares the change events from the start up to `position`. Then continues until the ledger has all rows of the
/// source, or has got none of them for `wait`. Returns the cursor after the last event read.
async fn compare_events(
    comparison: &mut Comparison<'_>,
    target: Target<'_>,
    ledgers: &BTreeSet<u32>,
    position: Position,
    wait: Duration,
) -> Result<Cursor, Failure> {
    let extract = comparison.extract;
    let bar = progress::bar("comparing", extract.len() as u64);
    let mut cursor = Cursor::START;
    let mut left = usize::MAX;
    let mut progressed = Instant::now();
    loop {
        let filter = events(ledgers, cursor);
        let page = target.client.get_change_events(&filter).await?.value;
        for event in &page.events {
            if ledgers.contains(&event.transfer.ledger) {
                comparison.event(event)?;
            }
        }
        bar.set_position((extract.len() - comparison.unseen_count) as u64);
        cursor = page.cursor;
        if page.has_more && cursor.next_number() < position.cursor.next_number() {
            continue;
        }

        comparison.look_up_accounts(target).await?;
        let now_left = comparison.unseen_count + comparison.unseen_accounts.len();
        if now_left < left {
            left = now_left;
            progressed = Instant::now();
        }
        if left == 0 || progressed.elapsed() >= wait {
            break;
        }
        if !page.has_more {
            sleep(POLL_INTERVAL).await;
        }
    }
    bar.finish_and_clear();
    Ok(cursor)
}

/// Finds the ledger's accounts up to `position` that the source lacks, or wrongly lists as open. The comparison has
/// seen the change events up to `cursor`. Returns the number of accounts with pending transfers.
async fn scan_accounts(
    comparison: &mut Comparison<'_>,
    target: Target<'_>,
    ledgers: &BTreeSet<u32>,
    position: Position,
    cursor: Cursor,
) -> Result<u64, Failure> {
    let extract = comparison.extract;
    let listed = rows_by_id(extract);
    let mut closed = Vec::new();
    let mut accounts_with_holds = 0;
    each_account(target, ledgers, 1..=position.log_time, |account| {
        accounts_with_holds += u64::from(has_holds(&account));
        match listed.get(&account.id) {
            None => comparison.differences.push(of_account(DifferenceKind::Extra, extract, account.id)),
            Some(row) if account.flags.without(row.account.flags).contains(AccountFlags::CLOSED) => {
                closed.push(account.id)
            }
            Some(_) => {}
        }
    })
    .await?;

    // An account that no transfer has closed was created closed, and its row must still say so.
    if !closed.is_empty() && extract.account_fields.contains("flags") {
        each_event(target, ledgers, cursor, |event| {
            comparison.closed_by_transfer.extend(closed_by(&event.transfer));
            Ok(())
        })
        .await?;
        for id in closed.into_iter().filter(|id| !comparison.closed_by_transfer.contains(id)) {
            let field = Field { name: "flags", source: "open".into(), ledger: "closed".into() };
            comparison.differences.push(with_field(of_account(DifferenceKind::Different, extract, id), field));
        }
    }
    Ok(accounts_with_holds)
}

/// Compares the transfers of `extract`, and those of the ledger after `cursor`. The extract must have all rows that
/// were copied since that cursor. Returns the position up to which it has compared. Blocks on a quorum.
pub async fn compare_since(
    extract: &Extract,
    target: Target<'_>,
    cursor: Cursor,
) -> Result<(Position, Vec<Difference>), Failure> {
    let mut comparison = Comparison::new(extract, u64::MAX);
    let ledgers = records::ledgers(extract);
    let position = each_event(target, &ledgers, cursor, |event| comparison.event(event)).await?;

    let earlier: Vec<usize> = (0..extract.len()).filter(|index| !comparison.seen[*index]).collect();
    for indexes in earlier.chunks(EVENTS_MAX) {
        let ids =
            indexes.iter().map(|index| Ok(extract.row(*index)?.transfer.id)).collect::<Result<Vec<_>, Failure>>()?;
        let found = target.client.lookup_transfers(&ids).await?.value;
        for transfer in &found {
            if ledgers.contains(&transfer.ledger) {
                comparison.transfer(transfer, true)?;
            }
        }
    }
    comparison.add_missing_transfers()?;
    Ok((position, comparison.differences))
}

/// If the source is write-blocked, waits for `failback` to reach `goal`. Returns whether the ledger may lag behind the
/// source, which is so for a database and not for files.
async fn wait_for_failback(migration: &Migration, goal: Position, wait: Duration) -> Result<bool, Failure> {
    let Source::Postgres(postgres) = &migration.source else { return Ok(false) };
    let source = postgres.connect().await?;
    let mut last = None;
    let mut progressed = Instant::now();
    while let Some(position) = Position::read(&source, &migration.write_block).await? {
        if last != Some(position) {
            last = Some(position);
            progressed = Instant::now();
        }
        let has_arrived =
            position.cursor.next_number() >= goal.cursor.next_number() && position.log_time >= goal.log_time;
        if has_arrived || progressed.elapsed() >= wait {
            break;
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(true)
}

struct Comparison<'a> {
    extract: &'a Extract,
    /// The events before this number happened before the snapshot.
    earlier_count: u64,
    /// Whether the ledger has each row's transfer, by the index of the row.
    seen: Vec<bool>,
    unseen_count: usize,
    /// The indexes of the rows whose accounts weren't found in the ledger yet.
    unseen_accounts: Vec<usize>,
    sums: HashMap<AccountId, AccountSums>,
    closed_by_transfer: BTreeSet<AccountId>,
    differences: Vec<Difference>,
}

#[derive(Clone, Copy, Default)]
struct AccountSums {
    /// The decimal places of the account's ledger.
    scale: u32,
    /// The sums of the source's rows.
    rows: Sums,
    /// The account's sums in the ledger, after the last change event that was read.
    ledger: Sums,
    /// The part of the ledger's sums that comes from transfers after the snapshot.
    later: Sums,
}

impl<'a> Comparison<'a> {
    fn new(extract: &'a Extract, earlier_count: u64) -> Comparison<'a> {
        let no_sums = |id| AccountSums { scale: extract.scale_of_account(id), ..AccountSums::default() };
        Comparison {
            extract,
            earlier_count,
            seen: vec![false; extract.len()],
            unseen_count: extract.len(),
            unseen_accounts: (0..extract.accounts.len()).collect(),
            sums: extract.account_keys.keys().map(|id| (*id, no_sums(*id))).collect(),
            closed_by_transfer: BTreeSet::new(),
            differences: Vec::new(),
        }
    }

    fn event(&mut self, event: &ChangeEvent) -> Result<(), Failure> {
        for account in [&event.debit_account, &event.credit_account] {
            let sums = self.sums.entry(account.id).or_default();
            sums.scale = self.extract.scale_of_ledger(account.ledger);
            sums.ledger = Sums::of(account);
        }
        self.closed_by_transfer.extend(closed_by(&event.transfer));
        if event.kind.records_transfer() {
            self.transfer(&event.transfer, event.number < self.earlier_count)?;
        }
        Ok(())
    }

    /// Compares a transfer of the ledger with its row. A transfer without a row is extra if it `is_earlier` than the
    /// snapshot.
    fn transfer(&mut self, found: &Transfer, is_earlier: bool) -> Result<(), Failure> {
        match self.extract.find(found.id) {
            Some(index) => {
                let row = self.extract.row(index)?;
                self.seen[index] = true;
                self.unseen_count -= 1;
                let fields = compare::transfers(self.extract, &row.transfer, found);
                // A row that agrees counts as the ledger has booked it.
                self.post(if fields.is_empty() { found } else { &row.transfer }, |sums| &mut sums.rows);
                let different = || Difference {
                    key: row.key.clone(),
                    line: row.line,
                    ..of_transfer(DifferenceKind::Different, found)
                };
                self.differences.extend(fields.into_iter().map(|field| with_field(different(), field)));
            }
            None if is_earlier => self.differences.push(extra(self.extract, found)),
            None => self.post(found, |sums| &mut sums.later),
        }
        Ok(())
    }

    /// Adds what a transfer posts to the sums that `side` selects, for both of its accounts.
    fn post(&mut self, transfer: &Transfer, side: fn(&mut AccountSums) -> &mut Sums) {
        for (id, added) in Sums::postings(transfer, posted(transfer)) {
            let sums = side(self.sums.entry(id).or_default());
            *sums = sums.plus(added);
        }
    }

    /// Looks up the accounts that weren't found yet, and compares those that exist now.
    async fn look_up_accounts(&mut self, target: Target<'_>) -> Result<(), Failure> {
        let extract = self.extract;
        for indexes in std::mem::take(&mut self.unseen_accounts).chunks(EVENTS_MAX) {
            let found = target.accounts(indexes.iter().map(|index| extract.accounts[*index].account.id)).await?;
            for (index, row) in indexes.iter().map(|index| (*index, &extract.accounts[*index])) {
                let Some(found) = found.get(&row.account.id) else {
                    self.unseen_accounts.push(index);
                    continue;
                };
                self.differences.extend(of_fields(extract, row, found));
            }
        }
        Ok(())
    }

    fn add_missing_transfers(&mut self) -> Result<(), Failure> {
        let extract = self.extract;
        for (index, _) in std::mem::take(&mut self.seen).into_iter().enumerate().filter(|(_, is_seen)| !is_seen) {
            let row = extract.row(index)?;
            self.post(&row.transfer, |sums| &mut sums.rows);
            self.differences.push(Difference {
                key: row.key,
                line: row.line,
                field: "amount".into(),
                source: amount_text(extract, &row.transfer),
                ..of_transfer(DifferenceKind::Missing, &row.transfer)
            });
        }
        Ok(())
    }

    /// Adds what is invalid or missing, and the balances. Returns the differences, and the digest of the ledger's
    /// balances.
    fn finish(mut self) -> Result<(Vec<Difference>, String), Failure> {
        let extract = self.extract;
        self.differences.extend(extract.problems.iter().map(|problem| Difference {
            kind: DifferenceKind::Invalid,
            record: problem.record.name(),
            key: problem.key.clone(),
            line: problem.line,
            source: problem.reason.clone(),
            ..Difference::default()
        }));
        self.differences.extend(extract.unbalanced.iter().map(Difference::unbalanced));
        for row in self.unseen_accounts.iter().map(|index| &extract.accounts[*index]) {
            self.differences
                .push(Difference { line: row.line, ..of_account(DifferenceKind::Missing, extract, row.account.id) });
        }
        self.add_missing_transfers()?;

        let listed = rows_by_id(extract);
        let has_balances = extract.account_fields.contains("balance");
        let mut digest = Xxh3::new();
        let mut ids: Vec<AccountId> = self.sums.keys().copied().collect();
        ids.sort_unstable();
        for id in ids {
            let AccountSums { scale, rows, ledger, later } = self.sums[&id];
            let ledger = Sums {
                debits: ledger.debits.saturating_sub(later.debits),
                credits: ledger.credits.saturating_sub(later.credits),
            };
            let recorded = match listed.get(&id) {
                Some(row) => row.balance,
                // The source's rows name this account, but the source doesn't list it, and so records no money for it.
                None if has_balances && extract.account_keys.contains_key(&id) => Some(0),
                None => None,
            };
            let recorded = recorded.or(extract.closing_balances.get(&id).copied());
            let balances = Balances { scale, recorded, rows: Some(rows), ledger: ledger.balance() };
            self.differences.extend(balances.difference(extract, id));
            if extract.account_keys.contains_key(&id) {
                digest.update(format!("{id} {}\n", money(ledger.balance(), scale)).as_bytes());
            }
        }
        Ok((self.differences, format!("{:032x}", digest.digest128())))
    }
}

/// The three balances of an account. Which of them agree shows whose error a difference is.
pub struct Balances {
    /// The decimal places of the account's ledger.
    pub scale: u32,
    pub recorded: Option<i128>,
    /// The sums of the source's rows; `None` if they weren't read.
    pub rows: Option<Sums>,
    /// The ledger's balance, or `None` if it is beyond what a source can record.
    pub ledger: Option<i128>,
}

impl Balances {
    /// Returns a difference if the recorded balance or the sum of the rows isn't the ledger's balance.
    pub fn difference(&self, extract: &Extract, id: AccountId) -> Option<Difference> {
        let rows = self.rows.map(Sums::balance);
        let rows_differ = rows.is_some_and(|rows| rows != self.ledger);
        let recorded_differs = self.recorded.is_some() && self.recorded != self.ledger;
        if !rows_differ && !recorded_differs {
            return None;
        }

        let source_balance = self.recorded.or(rows.flatten());
        let excess = match (source_balance, self.ledger) {
            (Some(source), Some(ledger)) => source.checked_sub(ledger),
            _ => None,
        };
        let money = |amount| money(amount, self.scale);
        Some(Difference {
            source: rows.map(money).unwrap_or_default(),
            ledger: money(self.ledger),
            recorded: self.recorded.map(|recorded| money(Some(recorded))).unwrap_or_default(),
            difference: money(excess),
            ..of_account(DifferenceKind::Balance, extract, id)
        })
    }
}

pub fn has_holds(account: &Account) -> bool {
    !account.debits_pending.is_zero() || !account.credits_pending.is_zero()
}

pub fn rows_by_id(extract: &Extract) -> HashMap<AccountId, &AccountRow> {
    extract.accounts.iter().map(|row| (row.account.id, row)).collect()
}

/// Returns the difference in `debits_pending`, if the row records them. The result is meaningful only while neither
/// side is written to.
pub fn of_held(extract: &Extract, row: &AccountRow, found: &Account) -> Option<Difference> {
    let scale = extract.scale_of_ledger(row.account.ledger);
    let held =
        Balances { scale, recorded: row.debits_pending, rows: None, ledger: found.debits_pending.0.try_into().ok() };
    let difference = held.difference(extract, row.account.id)?;
    Some(Difference { kind: DifferenceKind::Held, field: "debits_pending".into(), ..difference })
}

/// Returns a difference for each field in which an account differs from its row.
pub fn of_fields(extract: &Extract, row: &AccountRow, found: &Account) -> Vec<Difference> {
    let different = || Difference { line: row.line, ..of_account(DifferenceKind::Different, extract, found.id) };
    compare::accounts(extract, &row.account, found).into_iter().map(|field| with_field(different(), field)).collect()
}

/// Returns the difference for a transfer that only the ledger has.
pub fn extra(extract: &Extract, transfer: &Transfer) -> Difference {
    Difference {
        field: "amount".into(),
        ledger: amount_text(extract, transfer),
        ..of_transfer(DifferenceKind::Extra, transfer)
    }
}

/// Returns a transfer's amount in the source's unit.
fn amount_text(extract: &Extract, transfer: &Transfer) -> String {
    money(i128::try_from(transfer.amount.0).ok(), extract.scale_of_ledger(transfer.ledger))
}

pub fn of_account(kind: DifferenceKind, extract: &Extract, id: AccountId) -> Difference {
    Difference {
        kind,
        record: Record::Account.name(),
        key: account_key(extract, id),
        id: id.to_string(),
        ..Difference::default()
    }
}

fn of_transfer(kind: DifferenceKind, transfer: &Transfer) -> Difference {
    Difference { kind, record: Record::Transfer.name(), id: transfer.id.to_string(), ..Difference::default() }
}

fn with_field(difference: Difference, Field { name, source, ledger }: Field) -> Difference {
    Difference { field: name.into(), source, ledger, ..difference }
}
