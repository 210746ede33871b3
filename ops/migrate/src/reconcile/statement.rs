//! Reconciles one account with a bank's statement, for a period of whole days.
//!
//! The statement's rows and the account's posted transfers become items: a key, a signed amount and a time. Both sides
//! are read for the period and the grace around it, because a bank books earlier or later than the ledger. They are
//! read for a second grace beyond that, where an item within the first may have its real partner.
//!
//! Terms
//! * The *grace* is the number of days by which the bank may book earlier or later than the ledger.
//! * An item's *key* is the id or the reference by which it is matched. Its *label* is the key as a report shows it.
//! * An item is *in transit* if one side has booked it by the end of the period, and the other may still follow within
//!   the grace.
//! * The *extract* is the statement as the importer has parsed it. The *scale* is the number of an amount's decimal
//!   places.
//!
//! Invariants
//! * Days are calendar days in the statement's time zone, also if they have 23 or 25 hours.
//! * The days of a pair are at most the grace apart.
//! * Two items match only if neither has another candidate, except that n equal rows match n equal transfers of their
//!   day.
//! * An item's age counts from the end of the period, so the result doesn't depend on when the command runs.
//! * Sums wrap on overflow. So a sum is exact whenever its result fits an `i128`, even if a partial sum doesn't.

use std::{fs::File, ops::Range, path::Path, time::Duration};

use clap::Args;
use futures_util::TryStreamExt as _;
use jangbu_client::Client;
use jangbu_formats::import::{
    csv,
    extract::{Extract, NO_ROWS, Origin, posted, text_id},
};
use jangbu_ledger::{
    AccountFilter, AccountFilterFlags, AccountId, EVENTS_MAX, LegRole, TIMESTAMP_MAX, Transfer, TransferFlags,
};
use jangbu_program::{
    failure::{Failure, Kind},
    output, text,
    time_zone::{TimeZone, parse_day},
};
use jiff::civil::Date;
use serde::Serialize;

use crate::{
    difference::{Difference, DifferenceKind},
    records::parse_id,
    target::RETRY_TIMEOUT,
};

/// The distance between two consecutive dates. It is never added to a timestamp, because local days differ in length.
const DAY: Duration = Duration::from_secs(86_400);
/// The line of an item that comes from the ledger. The lines of a statement count from 1.
const NO_LINE: u64 = 0;
/// The most invalid rows that an error lists. A wrong option makes every row invalid, and one screen shows that.
const INVALID_ROWS_SHOWN_MAX: usize = 20;

#[derive(Debug, Args)]
#[group(id = "statement")]
pub struct Options {
    /// Compare this account with a bank statement. Rows are matched to transfers by id (--map id=COLUMN or --id-from),
    /// otherwise by reference (--map reference=COLUMN), and otherwise by amount and day.
    #[arg(long, value_name = "ID", value_parser = parse_id)]
    pub account: Option<u128>,
    /// The day to compare, such as 2026-12-24, in the time zone set by --time-zone.
    #[arg(long, value_name = "DAY", value_parser = parse_day, requires = "account")]
    #[arg(conflicts_with_all = ["since", "until"])]
    pub day: Option<Date>,
    /// The first day of a longer period.
    #[arg(long, value_name = "DAY", value_parser = parse_day, requires = "account")]
    pub since: Option<Date>,
    /// The last day of that period.
    #[arg(long, value_name = "DAY", value_parser = parse_day, requires = "account")]
    pub until: Option<Date>,
    /// How much earlier or later the bank may book an item, in whole days, such as 2d. An unmatched item that is no
    /// older than this at the end of the period is reported as `in_transit`, which is not an error. To find items that
    /// are stuck in transit, compare a period longer than the grace period.
    #[arg(long, value_name = "DURATION", value_parser = whole_days, default_value = "0d", requires = "account")]
    pub grace: Duration,
    /// Treat money that the bank receives as a debit to the ledger account, as for an asset. By default, it is a
    /// credit.
    #[arg(long, requires = "account")]
    pub debit_normal: bool,
}

/// Parses a duration that is a whole number of days.
fn whole_days(written: &str) -> Result<Duration, String> {
    let duration = text::duration(written)?;
    if !duration.as_millis().is_multiple_of(DAY.as_millis()) {
        return Err("must be a whole number of days, such as 2d".into());
    }
    Ok(duration)
}

#[derive(Debug)]
pub struct Compared {
    pub differences: Vec<Difference>,
    pub summary: Summary,
}

#[derive(Debug, Serialize)]
pub struct Summary {
    /// The number of rows in the statement.
    pub rows: usize,
    pub rows_outside_period: usize,
    /// The number of the account's posted transfers in the period.
    pub transfers: usize,
    /// The number of pairs with equal amounts that have a side in the period, or one side before and one after it.
    pub matched: usize,
    /// The statement's balance at the end of the period, if the statement has rows and a balance column.
    pub closing_balance: Option<String>,
    pub unused_columns: Vec<String>,
}

impl Summary {
    pub fn pairs(&self) -> Vec<(&'static str, String)> {
        let unused = if self.unused_columns.is_empty() { "none".into() } else { self.unused_columns.join(", ") };
        vec![
            ("rows in the statement", self.rows.to_string()),
            ("rows outside the period", self.rows_outside_period.to_string()),
            ("transfers in the period", self.transfers.to_string()),
            ("matched", self.matched.to_string()),
            ("closing balance", self.closing_balance.clone().unwrap_or_else(|| "not compared".into())),
            ("unused columns", unused),
        ]
    }
}

/// Reads the statement and the account's transfers, and lists their differences. Blocks on the disk and the cluster.
pub async fn compare(
    options: &Options,
    file: &Path,
    mut csv_options: csv::CsvOptions,
    client: &Client,
) -> Result<Compared, Failure> {
    let account = AccountId(options.account.ok_or_else(|| Failure::usage("a statement requires --account"))?);
    let period = Period::of(options, &csv_options)?;
    let match_by = MatchBy::of(&csv_options);
    add_defaults(&mut csv_options, account, match_by);
    let extract = read_statement(file, csv_options).await?;
    let scale = extract.scale_of_account(account);
    check_columns(&extract, account, &period)?;

    let rows = row_items(&extract, account, match_by, &period)?;
    check_dates(&rows, &extract, &period)?;
    let rows_outside_period = rows.iter().filter(|row| !period.contains(row)).count();
    let bank_balance = bank_balance_at_end(&rows, &extract, account, &period);

    let history = read_ledger(client, account, &period).await?;
    let sign: i128 = if options.debit_normal { -1 } else { 1 };
    let mut items = rows;
    for item in transfer_items(&history.transfers, account, match_by) {
        items.push(Item { amount: sign * item.amount, ..item });
    }
    items.retain(|item| item.amount != 0);
    let in_ledger = || items.iter().filter(|item| !item.is_row());
    let change_until_end = sum(in_ledger().filter(|item| item.time < period.end));
    let ledger_balance = history.opening_balance.wrapping_mul(sign).wrapping_add(change_until_end);

    let Matched { mut differences, pairs_count, in_transit } = match_items(&items, &period, scale);
    // A row is unbalanced if the balance that it states doesn't follow from the statement's own rows.
    differences.extend(extract.unbalanced.iter().map(|problem| Difference {
        key: if match_by == MatchBy::Id { problem.key.clone() } else { String::new() },
        ..Difference::unbalanced(problem)
    }));
    if let Some(bank_balance) = bank_balance {
        differences.extend(balance_difference(account, bank_balance, ledger_balance, in_transit, scale));
    }

    let summary = Summary {
        rows: extract.len(),
        rows_outside_period,
        transfers: in_ledger().filter(|item| period.contains(item)).count(),
        matched: pairs_count,
        closing_balance: bank_balance.map(|balance| text::decimal_text(balance, scale)),
        unused_columns: extract.unused_columns.clone(),
    };
    if pairs_count == 0 && matches_with_negated_rows(items, &period, scale) {
        let with = if options.debit_normal { "without" } else { "with" };
        output::note(format!("the rows differ only in their sign: try {with} --debit-normal"));
    }
    Ok(Compared { differences, summary })
}

/// What serves as the key of the items.
#[derive(Clone, Copy, PartialEq, Eq)]
enum MatchBy {
    Id,
    Reference,
    /// The items have no key.
    AmountAndDay,
}

impl MatchBy {
    fn of(csv_options: &csv::CsvOptions) -> MatchBy {
        if csv_options.map.contains_key("id") || !csv_options.id_from.is_empty() {
            MatchBy::Id
        } else if csv_options.map.contains_key("reference") {
            MatchBy::Reference
        } else {
            MatchBy::AmountAndDay
        }
    }
}

/// Returns whether the statement has a column with the balance after each row.
fn has_balances(extract: &Extract) -> bool {
    extract.transfer_fields.iter().any(|field| field.ends_with("_balance_after"))
}

/// Fails if the options miss something that the comparison needs: the rows' dates, their direction or the last balance.
fn check_columns(extract: &Extract, account: AccountId, period: &Period) -> Result<(), Failure> {
    let needs_dates = period.first_day != period.last_day || !period.grace.is_zero();
    if needs_dates && !extract.transfer_fields.contains("timestamp") {
        return Err(Failure::usage("--grace and multi-day periods require a date for each row")
            .advise("--map timestamp=COLUMN"));
    }
    let is_side = |name: &&String| matches!(name.to_lowercase().as_str(), "debit_account_id" | "credit_account_id");
    if let Some(name) = extract.unused_columns.iter().find(is_side) {
        return Err(Failure::usage(format!("column `{name}` specifies the direction, but isn't mapped"))
            .advise("--map debit_account_id=COLUMN --map credit_account_id=COLUMN"));
    }
    if has_balances(extract) && !extract.closing_balances.contains_key(&account) && !extract.is_empty() {
        return Err(Failure::usage(format!("the statement's last row has no balance for account {account}")).advise(
            "use the same options as for the import, including --set: they determine the direction and which account \
             the balance belongs to",
        ));
    }
    Ok(())
}

/// Checks the statement's rows, and converts them to items. A row without a date gets the start of the period.
fn row_items(extract: &Extract, account: AccountId, match_by: MatchBy, period: &Period) -> Result<Vec<Item>, Failure> {
    let mut items = Vec::new();
    for row in extract.rows() {
        let row = row?;
        check_row(&row.transfer, row.line, account)?;

        let has_date = row.date != 0;
        let time = if has_date { row.date } else { period.start };
        let mut item = Item { time, line: row.line, ..Item::of_transfer(&row.transfer, account, match_by) };
        if match_by == MatchBy::Id {
            item.label = row.key;
        } else {
            // The row's id was made up (`add_defaults`), so no difference shows it.
            item.id.clear();
        }
        items.push(item);
    }
    Ok(items)
}

/// Converts the account's transfers to items. A bank sees one payment where several sources of a transaction's item
/// have paid it, so their legs become one item, unless rows are matched by id.
fn transfer_items(transfers: &[Transfer], account: AccountId, match_by: MatchBy) -> Vec<Item> {
    let is_one_payment = |one: &Transfer, next: &Transfer| {
        let (Some(leg), Some(next_leg)) = (one.text.leg(), next.text.leg()) else { return false };
        let is_same_item = leg.step_key(one.ledger) == next_leg.step_key(next.ledger) && leg.item == next_leg.item;
        let are_sources = leg.role == LegRole::Source && next_leg.role == LegRole::Source;
        match_by != MatchBy::Id && is_same_item && are_sources
    };
    let mut items = Vec::new();
    for payment in transfers.chunk_by(is_one_payment) {
        let mut item = Item::of_transfer(&payment[0], account, match_by);
        for leg in &payment[1..] {
            item.amount = item.amount.saturating_add(Item::of_transfer(leg, account, match_by).amount);
        }
        items.push(item);
    }
    items
}

/// Fails if the rows' dates seem to be misread: all lie outside the period and its grace, or a statement with balances
/// goes back in time across the end of the period.
fn check_dates(rows: &[Item], extract: &Extract, period: &Period) -> Result<(), Failure> {
    let reach = period.with_graces(1);
    if !rows.is_empty() && !rows.iter().any(|row| reach.contains(&row.time)) {
        return Err(Failure::usage("all rows in the statement are outside the period, including the grace period")
            .advise("check the period, --date-order and --time-zone"));
    }
    let returns_into_period = |pair: &&[Item]| pair[0].time >= period.end && pair[1].time < period.end;
    if has_balances(extract)
        && let Some(pair) = rows.windows(2).find(returns_into_period)
    {
        let message = format!("line {}: dated after the period, but the next row isn't", pair[0].line);
        return Err(Failure::usage(message).advise("check its date, --date-order and --newest-first"));
    }
    Ok(())
}

/// Returns the statement's last balance less the rows after the period, or `None` if the statement has no balance.
fn bank_balance_at_end(rows: &[Item], extract: &Extract, account: AccountId, period: &Period) -> Option<i128> {
    let last_balance = extract.closing_balances.get(&account).copied()?;
    let after_period = sum(rows.iter().filter(|row| row.time >= period.end));
    Some(last_balance.wrapping_sub(after_period))
}

/// Returns a difference unless the bank's balance is the ledger's plus the amount in transit.
///
/// The result shows both balances as they are. Its field `difference` is only the part of the gap between them that the
/// amount in transit doesn't explain.
fn balance_difference(
    account: AccountId,
    bank_balance: i128,
    ledger_balance: i128,
    in_transit: i128,
    scale: u32,
) -> Option<Difference> {
    let expected = ledger_balance.wrapping_add(in_transit);
    if bank_balance == expected {
        return None;
    }
    Some(Difference {
        kind: DifferenceKind::Balance,
        record: "account",
        key: account.to_string(),
        id: account.to_string(),
        field: "balance".into(),
        recorded: text::decimal_text(bank_balance, scale),
        ledger: text::decimal_text(ledger_balance, scale),
        difference: text::decimal_text(bank_balance.wrapping_sub(expected), scale),
        ..Difference::default()
    })
}

/// Fails unless a statement's row has the account on exactly one side, and no flags.
fn check_row(transfer: &Transfer, line: u64, account: AccountId) -> Result<(), Failure> {
    if ![transfer.debit_account_id, transfer.credit_account_id].contains(&account) {
        return Err(Failure::usage(format!("line {line}: neither side is account {account}")));
    }
    if transfer.debit_account_id == transfer.credit_account_id {
        return Err(Failure::usage(format!("line {line}: both sides are account {account}")));
    }
    if transfer.backdated_to().is_some() {
        return Err(Failure::usage(format!("line {line}: a statement row can't have effective_at"))
            .advise("ignore the column: --set effective_at="));
    }
    if transfer.flags != TransferFlags::default() {
        return Err(Failure::usage(format!("line {line}: a statement row can't have flags"))
            .advise("ignore the column: --set flags="));
    }
    Ok(())
}

/// Returns whether the statement would agree with the ledger if each row had the opposite sign.
fn matches_with_negated_rows(mut items: Vec<Item>, period: &Period, scale: u32) -> bool {
    for row in items.iter_mut().filter(|item| item.is_row()) {
        row.amount = -row.amount;
    }
    let negated = match_items(&items, period, scale);
    negated.pairs_count > 0 && negated.differences.iter().all(|difference| difference.kind == DifferenceKind::InTransit)
}

/// Sets the fields that the importer requires and a statement lacks. A positive amount credits the account, unless the
/// options make it the debit account.
fn add_defaults(csv_options: &mut csv::CsvOptions, account: AccountId, match_by: MatchBy) {
    // `--account` reads `012` and `text:12` as 12, but the parser of rows doesn't. Such a value still counts as the
    // account here, so that its rows are refused instead of being read with their sides swapped.
    let names_account = |id: &String| text_id(id.trim()) == account.0 || parse_id(id.trim()) == Ok(account.0);
    let is_account = |field: &str| csv_options.set.get(field).map(names_account);
    let (own, other) = match (is_account("debit_account_id"), is_account("credit_account_id")) {
        (Some(true), _) | (None, Some(false)) => ("debit_account_id", "credit_account_id"),
        _ => ("credit_account_id", "debit_account_id"),
    };
    let any_other_account = if account.0 == 1 { 2 } else { 1 };
    for (field, value) in [(own, account.0), (other, any_other_account), ("ledger", 1), ("code", 1)] {
        if !csv_options.map.contains_key(field) {
            csv_options.set.entry(field.into()).or_insert_with(|| value.to_string());
        }
    }
    if match_by != MatchBy::Id {
        // The importer numbers rows whose cells of `id_from` are equal. These ids aren't compared. A set `id` leaves a
        // bank's own column `ID` unused.
        csv_options.id_from.push("(constant)".into());
        csv_options.set.extend(["id", "(constant)"].map(|field| (field.to_owned(), "1".to_owned())));
    }
}

/// Reads the statement's file. Fails if any row is invalid. Blocks on the disk.
async fn read_statement(path: &Path, csv_options: csv::CsvOptions) -> Result<Extract, Failure> {
    let file = File::open(path).map_err(|error| Failure::unreadable(path, &error))?;
    let reader =
        tokio::task::spawn_blocking(move || Extract::read(file, None::<File>, &csv_options, Origin::File, false));
    let extract = reader.await.map_err(|error| Failure::general(error.to_string()))??;
    // The statement of a quiet day has no rows.
    if extract.problems.iter().all(|problem| problem.reason == NO_ROWS) {
        return Ok(extract);
    }
    let shown: Vec<String> = extract.problems.iter().take(INVALID_ROWS_SHOWN_MAX).map(ToString::to_string).collect();
    let path = path.display();
    let count = extract.problems.len();
    Err(Failure::usage(format!("{path} has invalid rows ({count}); nothing was compared:\n{}", shown.join("\n"))))
}

/// What the ledger has of the account, for the period and two graces at each end.
struct AccountHistory {
    /// The posted credits less the posted debits before `transfers`.
    opening_balance: i128,
    transfers: Vec<Transfer>,
}

/// Returns the account's credits less debits two graces before the period, and its transfers until two graces after it.
/// Fails unless every sum of these fits an `i128`.
async fn read_ledger(client: &Client, account: AccountId, period: &Period) -> Result<AccountHistory, Failure> {
    let client = client.with_retry_timeout(RETRY_TIMEOUT);
    if client.lookup_accounts(&[account]).await?.value.is_empty() {
        return Err(Failure::general(format!("account {account} not found")));
    }

    let reach = period.with_graces(2);
    // The opening balance is read at `since - 1`. That must be at least 1, because to a node 0 means "no timestamp".
    let since = reach.start.max(2);
    // The range excludes its end, but a filter includes it.
    let until = reach.end.min(TIMESTAMP_MAX) - 1;
    let opening = client.get_balance_at(account, since - 1).await?.value;
    let credits = opening.as_ref().map_or(0, |sums| sums.credits_posted.0);
    let debits = opening.as_ref().map_or(0, |sums| sums.debits_posted.0);

    let flags = AccountFilterFlags::DEBITS.with(AccountFilterFlags::CREDITS);
    let filter = AccountFilter {
        account_id: account,
        timestamp_min: since,
        timestamp_max: until,
        limit: EVENTS_MAX as u32,
        flags,
        ..AccountFilter::default()
    };
    let mut transfers: Vec<Transfer> = Vec::new();
    let mut pages = client.account_transfer_pages(filter);
    while let Some(page) = pages.try_next().await? {
        transfers.extend(page.value);
    }

    if transfers.iter().map(posted).fold(credits.abs_diff(debits), u128::saturating_add) >= i128::MAX as u128 {
        let why = format!("the amounts in account {account} are too large to compare: they add up to 2^127 or more");
        return Err(Failure::new(Kind::Unhealthy, why).advise("check the account's history for these amounts"));
    }
    Ok(AccountHistory { opening_balance: credits.wrapping_sub(debits) as i128, transfers })
}

/// Whole days in the statement's time zone.
struct Period {
    first_day: Date,
    last_day: Date,
    /// The first timestamp of the period.
    start: u64,
    /// The first timestamp after the period.
    end: u64,
    /// The grace is a multiple of `DAY`.
    grace: Duration,
    zone: TimeZone,
}

impl Period {
    fn of(options: &Options, csv_options: &csv::CsvOptions) -> Result<Period, Failure> {
        let days = options.day.or(options.since).zip(options.day.or(options.until));
        let (first, last) = days
            .filter(|(first, last)| first <= last)
            .ok_or_else(|| Failure::usage("specify the period: --day DAY, or --since FIRST_DAY --until LAST_DAY"))?;
        let zone = csv_options.time_zone.clone().ok_or_else(|| {
            Failure::usage("the statement's time zone is unknown")
                .advise("specify it, for example: --time-zone Asia/Seoul")
        })?;
        Ok(Period::new(first, last, options.grace, zone))
    }

    fn new(first_day: Date, last_day: Date, grace: Duration, zone: TimeZone) -> Period {
        let start = zone.start_of_day(first_day);
        let end = zone.start_of_day(last_day.saturating_add(DAY));
        Period { first_day, last_day, start, end, grace, zone }
    }

    fn contains(&self, item: &Item) -> bool {
        (self.start..self.end).contains(&item.time)
    }

    /// Returns the period, extended by `count` graces at each end.
    fn with_graces(&self, count: u32) -> Range<u64> {
        let margin = self.grace * count;
        let start = self.zone.start_of_day(self.first_day.saturating_sub(margin));
        let end = self.zone.start_of_day(self.last_day.saturating_add(margin + DAY));
        start..end
    }

    /// Returns the grace that ends with the period. An unmatched item of this time may be in transit.
    fn last_grace(&self) -> Range<u64> {
        let day_after = self.last_day.saturating_add(DAY);
        self.zone.start_of_day(day_after.saturating_sub(self.grace))..self.end
    }

    /// Returns the item's local day.
    fn day(&self, item: &Item) -> Date {
        self.zone.day(item.time)
    }
}

/// A row of the statement, or a posted transfer.
#[derive(Debug, Default)]
struct Item {
    /// The id or the reference that it is matched by; empty if it has none.
    key: String,
    /// The amount, which is positive if the bank receives it for the account.
    amount: i128,
    time: u64,
    /// The row's line in the statement, or `NO_LINE` if the item is a transfer.
    line: u64,
    /// The key as the statement writes it.
    label: String,
    /// The transfer's id, if it is known.
    id: String,
}

impl Item {
    /// Converts a transfer to an item, whose amount is positive if the transfer credits the account.
    fn of_transfer(transfer: &Transfer, account: AccountId, match_by: MatchBy) -> Item {
        let magnitude = i128::try_from(posted(transfer)).unwrap_or(i128::MAX);
        let amount = if transfer.credit_account_id == account { magnitude } else { -magnitude };
        let id = transfer.id.to_string();
        let key = match match_by {
            MatchBy::Id => id.clone(),
            MatchBy::Reference => transfer.text.reference().to_owned(),
            MatchBy::AmountAndDay => String::new(),
        };
        Item { label: key.clone(), key, amount, time: transfer.timestamp, line: NO_LINE, id }
    }

    fn is_row(&self) -> bool {
        self.line != NO_LINE
    }

    /// Returns what the item adds to the bank's balance less the ledger's.
    fn excess(&self) -> i128 {
        if self.is_row() { self.amount } else { -self.amount }
    }
}

/// Adds up the items' amounts. The sum wraps, so it is exact whenever the result fits.
fn sum<'a>(items: impl Iterator<Item = &'a Item>) -> i128 {
    items.fold(0, |sum: i128, item| sum.wrapping_add(item.amount))
}

struct Matched {
    differences: Vec<Difference>,
    pairs_count: usize,
    /// The amount by which the bank's balance exceeds the ledger's at the end of the period, because one side books
    /// later.
    in_transit: i128,
}

/// Returns the difference for a row, a transfer, or a pair of them.
fn describe(
    kind: DifferenceKind,
    row: Option<&Item>,
    transfer: Option<&Item>,
    period: &Period,
    scale: u32,
) -> Difference {
    let excess = row.map_or(0, Item::excess).saturating_add(transfer.map_or(0, Item::excess));
    let amount = |item: Option<&Item>| item.map_or_else(String::new, |item| text::decimal_text(item.amount, scale));
    let day = |item: &Item| period.day(item).to_string();
    let label = |item: &Item| if item.label.is_empty() { day(item) } else { item.label.clone() };
    Difference {
        kind,
        record: "transfer",
        key: row.or(transfer).map(label).unwrap_or_default(),
        id: transfer.or(row).map(|item| item.id.clone()).unwrap_or_default(),
        line: row.map_or(NO_LINE, |row| row.line),
        // With the day, an accepted difference doesn't hide a later one of the same key and amount.
        field: format!("amount on {}", row.or(transfer).map(day).unwrap_or_default()),
        source: amount(row),
        ledger: amount(transfer),
        difference: text::decimal_text(excess, scale),
        ..Difference::default()
    }
}

/// Pairs rows with transfers, and lists the differences. Each of three passes takes the items that are left:
/// 1. by key and amount, on the same day;
/// 2. by key and amount, within the grace;
/// 3. by key alone, within the grace.
fn match_items(items: &[Item], period: &Period, scale: u32) -> Matched {
    let alone = |kind, item: &Item| {
        if item.is_row() {
            describe(kind, Some(item), None, period, scale)
        } else {
            describe(kind, None, Some(item), period, scale)
        }
    };
    let mut differences = Vec::new();
    let mut pairs_count = 0;
    let mut in_transit: i128 = 0;

    let reach = period.with_graces(2);
    let mut open: Vec<&Item> = items.iter().filter(|item| reach.contains(&item.time)).collect();
    for (by_amount, apart_max) in [(true, Duration::ZERO), (true, period.grace), (false, period.grace)] {
        let amount = |item: &Item| by_amount.then_some(item.amount);
        open.sort_by(|a, b| (&a.key, amount(a), a.time).cmp(&(&b.key, amount(b), b.time)));
        let are_candidates = |a: &&Item, b: &&Item| {
            let is_near = period.day(a).duration_until(period.day(b)).unsigned_abs() <= apart_max;
            is_near && a.key == b.key && amount(a) == amount(b) && (by_amount || !a.key.is_empty())
        };
        let mut left = Vec::new();
        for group in open.chunk_by(are_candidates) {
            let (rows, transfers): (Vec<&Item>, Vec<&Item>) = group.iter().copied().partition(|item| item.is_row());
            if rows.is_empty() || transfers.is_empty() {
                left.extend_from_slice(group);
            } else if group.len() == 2 || (rows.len() == transfers.len() && by_amount && apart_max.is_zero()) {
                for (row, transfer) in rows.into_iter().zip(transfers) {
                    let (earlier, later) = if row.time < transfer.time { (row, transfer) } else { (transfer, row) };
                    if earlier.time >= period.end || later.time < period.start {
                        continue;
                    }
                    if later.time >= period.end {
                        in_transit = in_transit.wrapping_add(earlier.excess());
                    }
                    if row.amount == transfer.amount {
                        pairs_count += 1;
                    } else {
                        differences.push(describe(DifferenceKind::Different, Some(row), Some(transfer), period, scale));
                    }
                }
            } else {
                let listed = group.iter().copied().filter(|item| period.contains(item));
                differences.extend(listed.map(|item| alone(DifferenceKind::Ambiguous, item)));
            }
        }
        open = left;
    }

    // Before the statement's first day, a transfer without a row proves nothing.
    let first_day = items.iter().filter(|item| item.is_row()).map(|row| period.day(row)).min().unwrap_or(Date::MAX);
    let last_grace = period.last_grace();
    for item in open {
        let is_young = last_grace.contains(&item.time);
        if is_young && (period.contains(item) || period.day(item) >= first_day) {
            in_transit = in_transit.wrapping_add(item.excess());
            differences.push(alone(DifferenceKind::InTransit, item));
        } else if period.contains(item) {
            let kind = if item.is_row() { DifferenceKind::Missing } else { DifferenceKind::Extra };
            differences.push(alone(kind, item));
        }
    }
    differences.sort_by_key(|difference| difference.line);
    Matched { differences, pairs_count, in_transit }
}

#[cfg(test)]
mod tests {
    use jangbu_ledger::{Amount, Leg, Name, StepKind, Text};

    use super::*;

    const DAY_NS: u64 = 86_400 * 1_000_000_000;

    /// Returns a period whose days are counted from the Unix epoch.
    fn days_in_utc(days: Range<u64>, grace_days: u32) -> Period {
        let utc = TimeZone::default();
        Period::new(utc.day(days.start * DAY_NS), utc.day(days.end * DAY_NS - 1), DAY * grace_days, utc)
    }

    #[test]
    fn the_sources_of_one_item_are_one_payment_unless_ids_are_matched() {
        let account = AccountId(41);
        let leg = |(transaction_id, item, role): (&str, &str, LegRole)| {
            let leg = Leg {
                transaction_id: transaction_id.parse().unwrap(),
                step: StepKind::Pay,
                refund_id: Name::EMPTY,
                item: item.parse().unwrap(),
                role,
                index: 1,
                count: 9,
                effective_at: 1,
                fingerprint: None,
            };
            let text = Text::NONE.with_leg(leg).unwrap();
            Transfer { credit_account_id: account, amount: Amount(5), text, ..Transfer::default() }
        };
        use LegRole::{Source, Split};
        let legs = [("a", "x", Source), ("a", "x", Source), ("a", "y", Source), ("b", "y", Source), ("b", "y", Split)];
        let legs = legs.map(leg);
        let amounts = |by| Vec::from_iter(transfer_items(&legs, account, by).iter().map(|item| item.amount));
        assert_eq!(amounts(MatchBy::Reference), [10, 5, 5, 5]);
        assert_eq!(amounts(MatchBy::Id), [5; 5]);
    }

    fn row(key: &str, amount: i128, day: u64) -> Item {
        Item { key: key.into(), label: key.into(), amount, time: day * DAY_NS, line: 2, ..Item::default() }
    }

    fn transfer(key: &str, amount: i128, day: u64) -> Item {
        Item { time: day * DAY_NS + DAY_NS / 2, line: 0, ..row(key, amount, day) }
    }

    /// Compares days 10 to 19 with a grace of two days. Returns "KIND DIFFERENCE, …", the pairs, and the amount in
    /// transit.
    fn matched(items: &[Item]) -> (String, usize, i128) {
        let period = days_in_utc(10..20, 2);
        let matched = match_items(items, &period, 0);
        let lines = matched.differences.iter().map(|line| format!("{} {}", line.kind, line.difference));
        (lines.collect::<Vec<_>>().join(", "), matched.pairs_count, matched.in_transit)
    }

    #[test]
    fn items_of_one_key_match_or_differ_in_amount_or_direction() {
        let pair = |amount| matched(&[row("a", 5, 11), transfer("a", amount, 13)]);
        assert_eq!(pair(5), (String::new(), 1, 0));
        assert_eq!(pair(4), ("different 1".into(), 0, 0));
        assert_eq!(pair(-5), ("different 10".into(), 0, 0));
        let refunded = [row("a", 5, 11), row("a", -5, 12), transfer("a", 5, 12), transfer("a", -5, 13)];
        assert_eq!(matched(&refunded), (String::new(), 2, 0));
    }

    #[test]
    fn an_unmatched_item_is_in_transit_until_it_is_older_than_the_grace() {
        let on = |day| matched(&[row("a", 5, day), transfer("b", 7, day)]);
        assert_eq!(on(17), ("extra -7, missing 5".into(), 0, 0));
        assert_eq!(on(18), ("in_transit -7, in_transit 5".into(), 0, -2));
        assert_eq!([on(9), on(20)], [(String::new(), 0, 0), (String::new(), 0, 0)]);
    }

    #[test]
    fn a_partner_is_found_within_the_grace_outside_the_period() {
        assert_eq!(matched(&[row("a", 5, 10), transfer("a", 5, 8)]), (String::new(), 1, 0));
        assert_eq!(matched(&[row("a", 5, 10), transfer("a", 5, 7)]), ("missing 5".into(), 0, 0));
        assert_eq!(matched(&[row("a", 5, 19), transfer("a", 5, 21)]), (String::new(), 1, 5));
        assert_eq!(matched(&[row("a", 5, 21), transfer("a", 5, 19)]), (String::new(), 1, -5));
    }

    #[test]
    fn a_duplicate_does_not_match_an_item_whose_partner_lies_beyond_the_grace() {
        for key in ["a", ""] {
            for [real, partner, duplicate] in [[7, 8, 10], [22, 21, 19]] {
                let rows = [row(key, 5, real), transfer(key, 5, partner), row(key, 5, duplicate)];
                assert_eq!(matched(&rows), ("ambiguous 5".into(), 0, 0));
                let transfers = [transfer(key, 5, real), row(key, 5, partner), transfer(key, 5, duplicate)];
                assert_eq!(matched(&transfers), ("ambiguous -5".into(), 0, 0));
            }
        }
    }

    #[test]
    fn no_pair_is_further_apart_than_the_grace() {
        for (key, amount) in [("a", 5), ("a", 4), ("", 5)] {
            let items = [row(key, amount, 11), transfer(key, 5, 14)];
            assert_eq!(matched(&items), (format!("extra -5, missing {amount}"), 0, 0));
        }
    }

    #[test]
    fn an_unequal_pair_that_spans_the_period_is_listed() {
        let period = days_in_utc(10..11, 2);
        let differences = match_items(&[row("x", -1_000, 9), transfer("x", 1, 11)], &period, 0).differences;
        assert_eq!(differences.iter().map(|line| line.kind).collect::<Vec<_>>(), [DifferenceKind::Different]);
    }

    #[test]
    fn equal_differences_of_two_days_are_told_apart() {
        let period = days_in_utc(10..20, 0);
        let differences = match_items(&[row("fee", -5, 11), row("fee", -5, 15)], &period, 0).differences;
        let fields: Vec<&str> = differences.iter().map(|line| line.field.as_str()).collect();
        assert_eq!(fields, ["amount on 1970-01-12", "amount on 1970-01-16"]);
    }

    #[test]
    fn items_without_keys_match_only_if_unique_or_equally_many_on_one_day() {
        let of = |rows: &[u64], transfers: &[u64]| {
            let rows = rows.iter().map(|day| row("", 5, *day));
            matched(&rows.chain(transfers.iter().map(|day| transfer("", 5, *day))).collect::<Vec<_>>())
        };
        assert_eq!(of(&[11, 12], &[11, 12]), (String::new(), 2, 0));
        assert_eq!(of(&[13], &[11]), (String::new(), 1, 0));
        assert_eq!(of(&[11, 11], &[11, 11]), (String::new(), 2, 0));
        assert_eq!(of(&[11, 11], &[11]).0, "ambiguous -5, ambiguous 5, ambiguous 5");
        assert_eq!(of(&[12], &[11, 13]).0, "ambiguous -5, ambiguous -5, ambiguous 5");
    }

    #[test]
    fn an_item_before_the_period_stays_in_transit_if_the_statement_covers_its_day() {
        let period = days_in_utc(10..11, 2);
        let in_transit = |first_day| {
            let items = [row("a", 5, first_day), transfer("a", 5, first_day), transfer("b", 7, 9)];
            match_items(&items, &period, 0).in_transit
        };
        assert_eq!([in_transit(9), in_transit(10)], [-7, 0]);
    }

    #[test]
    fn a_grace_counts_calendar_days_when_the_clocks_change() {
        let at = |time: &str| text::timestamp(time).unwrap();
        let in_berlin = |day: &str| {
            let day = parse_day(day).unwrap();
            Period::new(day, day, DAY, "Europe/Berlin".parse().unwrap())
        };
        let short_day = at("2024-03-31T00:00:00+01:00")..at("2024-04-01T00:00:00+02:00");
        assert_eq!(in_berlin("2024-03-31").last_grace(), short_day);
        assert_eq!(in_berlin("2024-03-30").with_graces(1).end, short_day.end);
        assert_eq!(in_berlin("2024-04-01").with_graces(1).start, short_day.start);

        let items = [
            Item { time: at("2024-10-27T00:00:00+02:00"), ..row("a", 5, 0) },
            Item { time: at("2024-10-28T23:59:00+01:00"), ..transfer("a", 5, 0) },
        ];
        assert_eq!(match_items(&items, &in_berlin("2024-10-27"), 0).pairs_count, 1);
        assert!(whole_days("36h").is_err());
    }
}
