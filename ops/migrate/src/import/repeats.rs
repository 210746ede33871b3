//! Finds the new rows of a statement that the ledger already has under other ids.
//!
//! A row derives another id if the bank changes its text, or if `--id-from` names other columns. So does a row that is
//! stored under its spelling id, once a spreadsheet has saved the file.
//!
//! A *twin* of a new row is a transfer with the same accounts and amount whose id no row of the file has. Equal
//! payments are common, so rows count as repeated only in these cases:
//! * A row's twin was imported with the row's time.
//! * Several rows have twins whose ids were derived from the same day.
//! * The file has several rows, and each new row has a twin. A twin of an unknown date counts only if it was created
//!   on or after the last day of the new rows.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use futures_util::TryStreamExt as _;
use jangbu_formats::import::extract::{Extract, IdDate, Problem, ProblemKind, TransferRow, posted};
use jangbu_ledger::{AccountFilter, AccountFilterFlags, AccountId, EVENTS_MAX, Transfer, TransferFlags, TransferId};
use jangbu_program::failure::Failure;

use super::plan::{DATES_SLACK, Plan};
use crate::{compare::Sums, target::Target};

const DAY: u64 = 86_400_000_000_000;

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
    id_date: IdDate,
}

impl NewRow {
    /// Returns a time that is before the row's date in every time zone, or 0 if the row has no date.
    fn day_before(&self) -> u64 {
        let date = match self.id_date {
            IdDate::Day(day) if self.date == 0 => u64::from(day) * DAY,
            _ => self.date,
        };
        date.saturating_sub(DAY)
    }
}

/// The ids of the twins, by what is known about their dates.
#[derive(Default)]
struct Twins {
    by_time: BTreeMap<(Payment, u64), TransferId>,
    by_day: BTreeMap<(Payment, u16), TransferId>,
    undated: BTreeMap<Payment, Vec<TransferId>>,
}

/// Returns a problem for each new row with a derived id that counts as repeated. Blocks on a quorum and on the disk.
pub(super) async fn find(extract: &Extract, plan: &Plan, target: Target<'_>) -> Result<Vec<Problem>, Failure> {
    if !extract.has_derived_ids || plan.transfers.is_empty() {
        return Ok(Vec::new());
    }
    let mut rows = Vec::new();
    for &index in &plan.transfers {
        let TransferRow { transfer, date, .. } = extract.row(index)?;
        rows.push(NewRow { index, payment: Payment::of(&transfer), date, id_date: IdDate::of(transfer.id) });
    }

    let mut problems = Vec::new();
    let mut changes: HashMap<AccountId, Sums> = HashMap::new();
    for (index, twin) in Twins::read(extract, &rows, target).await?.repeated(extract, &rows) {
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

impl Twins {
    /// Reads the transfers of the rows' accounts, from the first row's day on. Blocks on a quorum.
    async fn read(extract: &Extract, rows: &[NewRow], target: Target<'_>) -> Result<Twins, Failure> {
        let payments: BTreeSet<Payment> = rows.iter().map(|row| row.payment).collect();
        let before_first_day = rows.iter().map(NewRow::day_before).min().unwrap_or(0);
        let before_last_day = rows.iter().map(NewRow::day_before).max().unwrap_or(0);
        let has_times = rows.iter().any(|row| row.date != 0);
        let has_days = rows.iter().any(|row| row.id_date != IdDate::Undated);

        let mut twins = Twins::default();
        for account_id in accounts_to_read(extract, &payments, target).await? {
            let filter = AccountFilter {
                account_id,
                timestamp_min: before_first_day,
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
                    let has_time = has_times && transfer.flags.contains(TransferFlags::IMPORTED);
                    if has_time {
                        twins.by_time.insert((payment, transfer.timestamp), transfer.id);
                    }
                    match IdDate::of(transfer.id) {
                        IdDate::Day(day) if has_days => {
                            twins.by_day.insert((payment, day), transfer.id);
                        }
                        // Both ids were derived without a date, so other values tell the payments apart.
                        IdDate::Undated if !has_days => {}
                        _ if has_time || transfer.timestamp < before_last_day => {}
                        _ => twins.undated.entry(payment).or_default().push(transfer.id),
                    }
                }
            }
        }

        // A transfer is read twice if both its accounts are read.
        for ids in twins.undated.values_mut() {
            ids.sort_unstable();
            ids.dedup();
        }
        Ok(twins)
    }

    /// Returns the index of each repeated row, with the id of its twin.
    fn repeated(mut self, extract: &Extract, rows: &[NewRow]) -> Vec<(usize, TransferId)> {
        let mut same_time = Vec::new();
        let mut same_day = Vec::new();
        let mut undated = Vec::new();
        for row in rows {
            let earliest = (row.payment, row.date.saturating_sub(DATES_SLACK));
            let latest = (row.payment, row.date + DATES_SLACK);
            if let Some((_, twin)) = self.by_time.range(earliest..=latest).next() {
                same_time.push((row.index, *twin));
            } else if let IdDate::Day(day) = row.id_date
                && let Some(twin) = self.by_day.get(&(row.payment, day))
            {
                same_day.push((row.index, *twin));
            } else if let Some(twin) = self.undated.get_mut(&row.payment).and_then(Vec::pop) {
                undated.push((row.index, twin));
            }
        }

        let is_whole_file = extract.len() > 1 && same_time.len() + same_day.len() + undated.len() == rows.len();
        let mut repeated = same_time;
        if is_whole_file || same_day.len() > 1 {
            repeated.extend(same_day);
        }
        if is_whole_file {
            repeated.extend(undated);
        }
        repeated.sort_unstable();
        repeated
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
