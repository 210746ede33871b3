//! Options that queries share (consistency, time range, limit, text), and how accounts and transfers are shown.

use std::time::Duration;

use clap::Args;
use futures_util::TryStreamExt as _;
use jangbu_client::{Client, Consistency, Pages, Timestamped};
use jangbu_cluster::connection::GlobalOptions;
use jangbu_ledger::{
    Account, AccountFlags, AccountId, Amount, EVENTS_MAX, QueryFilter, QueryFilterFlags, Text, TransferId,
};
use jangbu_migrate::records::parse_id;
use jangbu_program::{
    charts::LedgerArgument,
    failure::Failure,
    output::{self, Output},
    text,
};
use jangbu_proto::json::{LegView, TransferView, difference};
use serde::Serialize;

use super::{named_options::ledger_number, notation::Notation};

/// The consistency of a read.
#[derive(Clone, Copy, Debug, Args)]
pub struct ReadConsistency {
    /// Read consistency: linearizable (sees every acknowledged write), local (reads the node's own state, even without
    /// a quorum), or a maximum staleness such as 500ms.
    #[arg(long, value_name = "CONSISTENCY", default_value = "linearizable", value_parser = consistency)]
    pub read: Consistency,
}

fn consistency(text: &str) -> Result<Consistency, String> {
    match text {
        "linearizable" => Ok(Consistency::Linearizable),
        "local" => Ok(Consistency::Local),
        bound => {
            let max = text::duration(bound).map_err(|_| {
                format!("`{bound}`: expected linearizable, local, or a maximum staleness such as 500ms")
            })?;
            if max < Duration::from_millis(1) || max > Duration::from_secs(3_600) {
                return Err("the maximum staleness must be between 1ms and 1h".into());
            }
            Ok(Consistency::BoundedStaleness(max))
        }
    }
}

impl ReadConsistency {
    pub fn client(&self, global: &GlobalOptions) -> Result<Client, Failure> {
        Ok(global.client()?.with_consistency(self.read))
    }
}

/// Application data of a record: set when it is created, and filtered by in lists.
#[derive(Clone, Copy, Debug, Args)]
pub struct UserData {
    /// 128 bits of application data; 0 means none. Filtering by this field requires a scan, because only the reference
    /// is indexed.
    #[arg(long, value_parser = text::id, default_value = "0", hide_default_value = true)]
    pub user_data_128: u128,
    /// 64 bits of application data.
    #[arg(long, default_value_t = 0, hide_default_value = true)]
    pub user_data_64: u64,
    /// 32 bits of application data.
    #[arg(long, default_value_t = 0, hide_default_value = true)]
    pub user_data_32: u32,
}

/// The text of a new record.
#[derive(Clone, Debug, Args)]
pub struct TextArgs {
    /// Your own identifier, such as an order number, which you can use to filter lists. At most 64 bytes.
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    reference: String,
    /// A human-readable description of at most 255 bytes. Text can never be erased, so don't include personal data.
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    memo: String,
}

impl TextArgs {
    /// Returns the reference and the memo, if they are valid. They are checked here, because clap's errors quote the
    /// value.
    pub fn checked(&self) -> Result<Text, Failure> {
        Text::new(&self.reference, &self.memo).map_err(|invalid| Failure::usage(format!("--{invalid}")))
    }
}

/// A time range and a maximum number of results.
#[derive(Clone, Debug, Args)]
pub struct Window {
    /// Start of the time range, inclusive (RFC 3339, or nanoseconds since 1970).
    #[arg(long, value_name = "TIME", value_parser = text::timestamp, default_value = "0", hide_default_value = true)]
    pub since: u64,
    /// End of the time range, inclusive.
    #[arg(long, value_name = "TIME", value_parser = upper_bound)]
    pub until: Option<u64>,
    /// Maximum number of results.
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..))]
    pub limit: u64,
    /// List the newest results first.
    #[arg(long)]
    pub reversed: bool,
}

/// Parses `--until`. It refuses 0, which a filter would take for no bound.
pub fn upper_bound(text: &str) -> Result<u64, String> {
    match text::timestamp(text)? {
        0 => Err("must be later than the Unix epoch".into()),
        until => Ok(until),
    }
}

/// What a query has found.
pub struct Found<T> {
    pub items: Vec<T>,
    /// The arguments that list the next part, if there are more results than the limit.
    next: Option<String>,
}

impl<T> Found<T> {
    /// Shows the items in the form of `V`, which `add_names` completes, and whether there are more.
    pub fn show<V: Serialize + for<'a> From<&'a T>>(
        &self,
        output: Output,
        add_names: impl Fn(&mut V),
        table: impl FnOnce(&[V]) -> String,
    ) -> Result<(), Failure> {
        let mut views: Vec<V> = self.items.iter().map(V::from).collect();
        views.iter_mut().for_each(add_names);
        output::show(output, &views, |views| table(views))?;
        if views.is_empty() && output == Output::Table {
            output::note("no matching results");
        }
        if let Some(next) = &self.next {
            output::note_more(output, &format!("the list was truncated at --limit {}", views.len()), next);
        }
        Ok(())
    }
}

impl Window {
    /// Returns the end of the time range as a filter has it: 0 if there is no end.
    pub fn timestamp_max(&self) -> u64 {
        self.until.unwrap_or(0)
    }

    /// Returns how many items to read in one call. One more than the limit shows whether the list ends at the limit.
    pub fn page_size(&self) -> u32 {
        self.limit.saturating_add(1).min(EVENTS_MAX as u64) as u32
    }

    /// Reads pages until the limit is exceeded or the list ends.
    pub async fn collect<T: Timestamped>(&self, mut pages: Pages<Vec<T>>) -> Result<Found<T>, Failure> {
        let mut items: Vec<T> = Vec::new();
        while items.len() as u64 <= self.limit {
            let Some(page) = pages.try_next().await? else { break };
            items.extend(page.value);
        }
        Ok(self.truncate(items))
    }

    /// Keeps the items up to the limit. If there were more, the result says how to list them.
    pub fn truncate<T: Timestamped>(&self, mut items: Vec<T>) -> Found<T> {
        let is_more = items.len() as u64 > self.limit;
        items.truncate(usize::try_from(self.limit).unwrap_or(usize::MAX));
        let next = match items.last() {
            Some(last) if is_more && self.reversed => Some(format!("--until {}", last.timestamp() - 1)),
            Some(last) if is_more => Some(format!("--since {}", last.timestamp() + 1)),
            _ => None,
        };
        Found { items, next }
    }
}

pub fn account_id(text: &str) -> Result<AccountId, String> {
    parse_id(text).map(AccountId).map_err(|why| format!("{why}; to search: jangbu account list --reference TEXT"))
}

pub fn transfer_id(text: &str) -> Result<TransferId, String> {
    parse_id(text).map(TransferId).map_err(|why| format!("{why}; to search: jangbu transfer list --reference TEXT"))
}

/// Returns how much more the account's limited side can take, its overdraft included. `None`: no side is limited.
pub fn available(account: &Account) -> Option<Amount> {
    let limits_debits = account.flags.contains(AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS);
    let (cover, posted, pending) = if limits_debits {
        (account.credits_posted, account.debits_posted, account.debits_pending)
    } else if account.flags.contains(AccountFlags::CREDITS_MUST_NOT_EXCEED_DEBITS) {
        (account.debits_posted, account.credits_posted, account.credits_pending)
    } else {
        return None;
    };
    // A freeze stops only debits.
    if account.flags.contains(AccountFlags::CLOSED) || (limits_debits && account.flags.contains(AccountFlags::FROZEN)) {
        return Some(Amount::ZERO);
    }
    Some(cover.saturating_add(account.limit).saturating_sub(posted).saturating_sub(pending))
}

/// Returns a table of accounts. Columns for limits and text appear only if an account has a value in them.
pub fn accounts_text(accounts: &[Account], notation: &Notation) -> String {
    let rows = accounts.iter().map(|account| {
        let amount = |amount: Amount| notation.amount(account.ledger, amount);
        let is_named = notation.account_names.contains_key(&account.id);
        [
            notation.account(account.id),
            notation.ledger(account.ledger),
            notation.account_kind(account.ledger, account.code),
            amount(account.debits_posted),
            amount(account.credits_posted),
            notation.amount(account.ledger, difference(account.credits_posted.0, account.debits_posted.0)),
            amount(account.debits_pending),
            amount(account.credits_pending),
            account.flags.names().collect::<Vec<_>>().join("|"),
            text::timestamp_text(account.timestamp),
            available(account).map_or_else(String::new, |_| amount(account.limit)),
            available(account).map_or_else(String::new, amount),
            notation.label(account),
            if is_named { String::new() } else { account.text.reference().to_owned() },
            account.text.memo().to_owned(),
        ]
    });
    let always = [
        "id",
        "ledger",
        "code",
        "debits",
        "credits",
        "balance",
        "debits pending",
        "credits pending",
        "flags",
        "created",
    ];
    sparse_table(&always, &["limit", "available", "label", "reference", "memo"], rows.collect())
}

pub fn transfers_text(transfers: &[TransferView], notation: &Notation) -> String {
    statement_text(transfers.iter().map(|transfer| (transfer, String::new())), notation)
}

/// Returns a table of transfers, each with the balance after it, unless that is empty.
pub fn statement_text<'a>(lines: impl Iterator<Item = (&'a TransferView, String)>, notation: &Notation) -> String {
    let rows = lines.map(|(transfer, balance)| {
        let if_flag = |flag, value: &str| if transfer.flags.contains(&flag) { value.to_owned() } else { String::new() };
        let of_leg = |cell: fn(&LegView) -> String| transfer.leg.as_deref().map(cell).unwrap_or_default();
        [
            transfer.id.clone(),
            notation.account(&transfer.debit_account_id),
            notation.account(&transfer.credit_account_id),
            notation.amount(transfer.ledger, &transfer.amount),
            notation.ledger(transfer.ledger),
            notation.transfer_kind(transfer.ledger, transfer.code),
            transfer.flags.join("|"),
            time_text(&transfer.timestamp),
            balance,
            if_flag("post_pending_transfer", &transfer.pending_id)
                + &if_flag("void_pending_transfer", &transfer.pending_id),
            if_flag("refund", &transfer.original_id),
            transfer.limit.as_ref().map(|limit| notation.amount(transfer.ledger, limit)).unwrap_or_default(),
            transfer.closed_until.as_deref().map(time_text).unwrap_or_default(),
            of_leg(|leg| leg.transaction_id.clone()),
            of_leg(step_text),
            of_leg(|leg| leg.item.clone()),
            backdated_to(transfer).map(time_text).unwrap_or_default(),
            transfer.reference.clone(),
            transfer.memo.clone(),
        ]
    });
    let always = ["id", "debit", "credit", "amount", "ledger", "code", "flags", "time"];
    let optional = [
        "balance",
        "hold",
        "original",
        "new limit",
        "closed until",
        "transaction",
        "step",
        "item",
        "effective",
        "reference",
        "memo",
    ];
    sparse_table(&always, &optional, rows.collect())
}

fn time_text(nanoseconds: &str) -> String {
    text::timestamp_text(nanoseconds.parse().unwrap_or(0))
}

fn step_text(leg: &LegView) -> String {
    match &leg.refund_id {
        Some(refund_id) => format!("{} {refund_id}", leg.step),
        None => leg.step.to_owned(),
    }
}

/// Returns the effective time of a backdated transfer, or of a leg whose step was booked later than that time.
fn backdated_to(transfer: &TransferView) -> Option<&str> {
    let Some(leg) = transfer.leg.as_deref() else { return transfer.effective_at.as_deref() };
    let timestamp: u64 = transfer.timestamp.parse().ok()?;
    let effective_at: u64 = leg.effective_at.parse().ok()?;
    let step_booked_at = timestamp.saturating_sub(leg.index.into());
    if effective_at < step_booked_at { Some(&leg.effective_at) } else { None }
}

/// Returns a table with the columns `always`, then those of `optional` in which some row has a value.
pub fn sparse_table<const N: usize>(always: &[&str], optional: &[&str], rows: Vec<[String; N]>) -> String {
    let names = [always, optional].concat();
    let is_shown = |column: &usize| *column < always.len() || rows.iter().any(|row| !row[*column].is_empty());
    let shown: Vec<usize> = (0..N).filter(is_shown).collect();
    let heading: Vec<&str> = shown.iter().map(|column| names[*column]).collect();
    output::table(&heading, rows.iter().map(|row| shown.iter().map(move |column| row[*column].clone())))
}

#[derive(Debug, Args)]
pub struct ListArgs {
    /// Filter by the name or number of a ledger.
    #[arg(long)]
    pub ledger: Option<LedgerArgument>,
    /// Filter by reference (exact match, indexed).
    #[arg(long, value_name = "TEXT", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    reference: Option<String>,
    /// Filter by code.
    #[arg(long, default_value_t = 0, hide_default_value = true)]
    code: u16,
    #[command(flatten)]
    user_data: UserData,
    #[command(flatten)]
    pub window: Window,
    #[command(flatten)]
    pub consistency: ReadConsistency,
}

impl ListArgs {
    pub async fn filter(&self, client: &Client) -> Result<QueryFilter, Failure> {
        Ok(QueryFilter {
            reference: self.reference.clone().unwrap_or_default(),
            user_data_128: self.user_data.user_data_128,
            user_data_64: self.user_data.user_data_64,
            user_data_32: self.user_data.user_data_32,
            ledger: ledger_number(self.ledger.as_ref(), client).await?.unwrap_or(0),
            code: self.code,
            timestamp_min: self.window.since,
            timestamp_max: self.window.timestamp_max(),
            limit: self.window.page_size(),
            flags: if self.window.reversed { QueryFilterFlags::REVERSED } else { QueryFilterFlags::default() },
        })
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{StreamExt as _, stream};
    use jangbu_client::{Read, ReadAt};

    use super::*;

    fn window(limit: u64, reversed: bool) -> Window {
        Window { since: 0, until: None, limit, reversed }
    }

    /// Collects the even timestamps up to 10, from pages of two.
    async fn pages(window: Window) -> (Vec<u64>, Option<String>) {
        let timestamps = [2, 4, 6, 8, 10].into_iter().filter(|timestamp| *timestamp >= window.since);
        let mut accounts: Vec<_> = timestamps.map(|timestamp| Account { timestamp, ..Account::default() }).collect();
        if window.reversed {
            accounts.reverse();
        }
        let pages: Vec<_> =
            accounts.chunks(2).map(|page| Ok(Read { at: ReadAt::default(), value: page.to_vec() })).collect();
        let found = window.collect(stream::iter(pages).boxed()).await.unwrap();
        (found.items.iter().map(|account| account.timestamp).collect(), found.next)
    }

    #[tokio::test]
    async fn pages_are_joined_until_the_end_or_the_limit() {
        assert_eq!(pages(window(100, false)).await, (vec![2, 4, 6, 8, 10], None));
        assert_eq!(pages(window(100, true)).await, (vec![10, 8, 6, 4, 2], None));
        assert_eq!(pages(window(5, false)).await.1, None, "the limit, and nothing behind it");
    }

    #[tokio::test]
    async fn a_truncated_list_shows_how_to_continue() {
        assert_eq!(pages(window(2, false)).await, (vec![2, 4], Some("--since 5".into())));
        assert_eq!(pages(window(2, true)).await, (vec![10, 8], Some("--until 7".into())));
        let next = Window { since: 5, ..window(2, false) };
        assert_eq!(pages(next).await, (vec![6, 8], Some("--since 9".into())));
    }
}
