//! Finds the new rows of a statement that the ledger already has under other ids.
//!
//! A row derives another id if the bank changes its text, if a spreadsheet drops a part of it, or if the options
//! change.
//!
//! A *twin* of a new row is a transfer with the same accounts and amount whose id no row of the file has. A statement
//! contains complete days, so it accounts for each earlier import of those days. A row counts as repeated if:
//! * A twin was imported with the row's time.
//! * A twin's id may have been derived from the same row: see [`may_be_same_row`].
//! * Each new row whose date depends on `--date-order` has a twin on the date that the other order gives.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use futures_util::TryStreamExt as _;
use jangbu_formats::import::extract::{Derivation, Extract, Problem, ProblemKind, TransferRow, posted};
use jangbu_ledger::{AccountFilter, AccountFilterFlags, AccountId, EVENTS_MAX, Transfer, TransferFlags, TransferId};
use jangbu_program::{clock, failure::Failure};

use super::plan::{DATES_SLACK, Plan};
use crate::{compare::Sums, target::Target};

const DAY: u64 = 86_400_000_000_000;

/// How many days apart two dates of one row can be, such as its booking date and its value date.
const DAYS_APART_MAX: u16 = 7;

/// What a row and its twin have in common.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Payment {
    debit_account_id: u128,
    credit_account_id: u128,
    amount: u128,
}

impl Payment {
    fn of(transfer: &Transfer) -> Payment {
        Payment {
            debit_account_id: transfer.debit_account_id.0,
            credit_account_id: transfer.credit_account_id.0,
            amount: transfer.amount.0,
        }
    }
}

/// A row whose id isn't in the ledger. `index` is its index in the extract.
struct NewRow {
    index: usize,
    payment: Payment,
    date: u64,
    derivation: Derivation,
    /// The derivation with the other `--date-order`, if that gives another date.
    swapped: Option<Derivation>,
}

/// The ids of the twins.
#[derive(Default)]
struct Twins {
    /// The twins that were imported with a time.
    by_time: BTreeMap<(Payment, u64), TransferId>,
    /// The twins that have derived value ids.
    derived: BTreeMap<Payment, BTreeMap<Derivation, TransferId>>,
}

/// Returns a problem for each new row with a derived id that counts as repeated. Blocks on a quorum and on the disk.
pub(super) async fn find(extract: &Extract, plan: &Plan, target: Target<'_>) -> Result<Vec<Problem>, Failure> {
    if !extract.has_derived_ids || plan.transfers.is_empty() {
        return Ok(Vec::new());
    }
    let mut rows = Vec::new();
    for &index in &plan.transfers {
        let TransferRow { transfer, date, .. } = extract.row(index)?;
        if let Some(derivation) = Derivation::of(transfer.id) {
            let swapped = derivation.with_day_and_month_swapped();
            let swapped = swapped.filter(|swapped| extract.has_date_order && *swapped != derivation);
            rows.push(NewRow { index, payment: Payment::of(&transfer), date, derivation, swapped });
        }
    }

    let mut problems = Vec::new();
    let mut changes: HashMap<AccountId, Sums> = HashMap::new();
    for (index, twin) in Twins::read(extract, &rows, target).await?.repeated(&rows) {
        let row = extract.row(index)?;
        for (id, sums) in Sums::postings(&row.transfer, posted(&row.transfer)) {
            let change = changes.entry(id).or_default();
            *change = change.plus(sums);
        }
        let reason = format!("repeats transfer {twin}, which has the same accounts and amount");
        problems.push(row.problem(ProblemKind::Repeated, reason));
    }

    // The rows are new after all if a recorded balance can't be reached without them.
    let changes_balance = |id: &AccountId| changes.get(id).is_some_and(|change| change.debits != change.credits);
    if plan.reaches_closing_balances(extract) && extract.closing_balances.keys().any(changes_balance) {
        problems.clear();
    }
    Ok(problems)
}

/// Returns whether two different ids may have been derived from one row.
fn may_be_same_row(one: Derivation, other: Derivation) -> bool {
    let has_same_columns = one.columns == other.columns;
    match (one.day, other.day) {
        (Some(day), Some(other_day)) if has_same_columns => day == other_day,
        (Some(day), Some(other_day)) => day.abs_diff(other_day) <= DAYS_APART_MAX,
        // Without a date, only the other values tell equal payments apart.
        (None, None) => !has_same_columns,
        (Some(_), None) | (None, Some(_)) => true,
    }
}

/// Returns a time before which no twin that repeats one of the rows can have been created.
fn earliest_twin_time(rows: &[NewRow]) -> u64 {
    let swapped = rows.iter().filter_map(|row| row.swapped);
    let derivations = rows.iter().map(|row| row.derivation).chain(swapped);
    let days = derivations.map(|derivation| u64::from(derivation.day.unwrap_or(0)).saturating_mul(DAY));
    let dates = rows.iter().map(|row| row.date).filter(|date| *date != 0);
    // A further day allows for time zones.
    days.chain(dates).min().unwrap_or(0).saturating_sub(u64::from(DAYS_APART_MAX + 1) * DAY)
}

impl Twins {
    /// Reads the recent transfers of the rows' accounts. Blocks on a quorum.
    async fn read(extract: &Extract, rows: &[NewRow], target: Target<'_>) -> Result<Twins, Failure> {
        let payments: BTreeSet<Payment> = rows.iter().map(|row| row.payment).collect();
        // A row may be dated in the future, and have been booked today.
        let timestamp_min = earliest_twin_time(rows).min(clock::now_ns().saturating_sub(DAY));

        let mut twins = Twins::default();
        for account_id in accounts_to_read(extract, &payments, target).await? {
            let filter = AccountFilter {
                account_id,
                timestamp_min,
                limit: EVENTS_MAX as u32,
                flags: AccountFilterFlags::DEBITS.with(AccountFilterFlags::CREDITS),
                ..AccountFilter::default()
            };
            let mut pages = target.client.account_transfer_pages(filter);
            while let Some(page) = pages.try_next().await? {
                for transfer in page.value {
                    let payment = Payment::of(&transfer);
                    if !payments.contains(&payment) || extract.find(transfer.id).is_some() {
                        continue;
                    }
                    if transfer.flags.contains(TransferFlags::IMPORTED) {
                        twins.by_time.insert((payment, transfer.timestamp), transfer.id);
                    }
                    if let Some(derivation) = Derivation::of(transfer.id) {
                        twins.derived.entry(payment).or_default().insert(derivation, transfer.id);
                    }
                }
            }
        }
        Ok(twins)
    }

    /// Returns the index of each repeated row, with the id of its twin.
    fn repeated(&self, rows: &[NewRow]) -> Vec<(usize, TransferId)> {
        let mut swappable = rows.iter().filter(|row| row.swapped.is_some());
        let had_other_order = swappable.all(|row| self.swapped_twin_of(row).is_some());
        let twin = |row: &NewRow| match self.swapped_twin_of(row) {
            Some(twin) if had_other_order => Some(twin),
            _ => self.twin_of(row),
        };
        rows.iter().filter_map(|row| Some((row.index, twin(row)?))).collect()
    }

    fn swapped_twin_of(&self, row: &NewRow) -> Option<TransferId> {
        self.derived.get(&row.payment)?.get(&row.swapped?).copied()
    }

    fn twin_of(&self, row: &NewRow) -> Option<TransferId> {
        let earliest = (row.payment, row.date.saturating_sub(DATES_SLACK));
        let latest = (row.payment, row.date + DATES_SLACK);
        if let Some((_, id)) = self.by_time.range(earliest..=latest).next() {
            return Some(*id);
        }
        let mut derived = self.derived.get(&row.payment)?.iter();
        derived.find(|(derivation, _)| may_be_same_row(row.derivation, **derivation)).map(|(_, id)| *id)
    }
}

/// Returns one account of each payment whose accounts both exist. It is the account with the lower turnover, because a
/// clearing account can have a very long history. Blocks on a quorum.
async fn accounts_to_read(
    extract: &Extract,
    payments: &BTreeSet<Payment>,
    target: Target<'_>,
) -> Result<BTreeSet<AccountId>, Failure> {
    let accounts = target.accounts(extract.account_keys.keys().copied()).await?;
    let mut chosen = BTreeSet::new();
    for payment in payments {
        let Some(debit) = accounts.get(&AccountId(payment.debit_account_id)) else { continue };
        let Some(credit) = accounts.get(&AccountId(payment.credit_account_id)) else { continue };
        let turnovers = [debit, credit].map(|account| account.debits_posted.0.saturating_add(account.credits_posted.0));
        chosen.insert(if turnovers[0] <= turnovers[1] { debit.id } else { credit.id });
    }
    Ok(chosen)
}
