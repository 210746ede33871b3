//! Computes the posted debits and credits of all accounts as of a time, through the client API, while writes go on.
//!
//! ```text
//!     the newest account     fixes the cut: which accounts and which transfers count
//!     pages of accounts      each page may show a different state, at or after the cut
//!     change events          from the cut to the state of the last page: they rewind what was posted after the cut
//! ```
//!
//! Posted sums only grow, and a change event holds them as they were right after it. So an account's sum at the cut is
//! the minimum of the one in its page and those right before each posting after the cut.
//!
//! Invariants
//! * The result is of one state of the ledger, that of the cut, also during an import.
//! * Reads are linearizable: no page is of an older state than an earlier one, whichever node serves it.
//! * Memory is 80 bytes and the reference per account, and one page.
//!
//! Not here: pending amounts; backdated legs (`balances/backdated.rs`); sums over accounts (`trial_balance.rs`).

mod backdated;

use futures_util::TryStreamExt as _;
use jangbu_client::{ChangeEvent, Client, Consistency, Read};
use jangbu_ledger::{
    Account, AccountId, ChangeEventsFilter, Cursor, EVENTS_MAX, EventKind, QueryFilter, QueryFilterFlags, TIMESTAMP_MAX,
};
use jangbu_program::{
    clock,
    failure::{Failure, Kind},
    text,
};

use self::backdated::Backdated;

/// The time by which a transfer counts in a report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimeBasis {
    /// Each transfer counts from its timestamp.
    Booking,
    /// Each transfer counts from its effective time, which is its timestamp unless it or its step is backdated.
    Effective,
}

/// The ledgers whose accounts are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LedgerChoice {
    All,
    Only(u32),
}

impl LedgerChoice {
    fn includes(self, ledger: u32) -> bool {
        self == LedgerChoice::All || self == LedgerChoice::Only(ledger)
    }

    /// Returns a filter that selects the accounts of these ledgers.
    fn filter(self) -> QueryFilter {
        match self {
            LedgerChoice::All => QueryFilter::default(),
            LedgerChoice::Only(ledger) => QueryFilter { ledger, ..QueryFilter::default() },
        }
    }
}

/// The accounts that existed at a time, with their posted sums then. By effective time, it also has each newer
/// account to which a leg was backdated.
#[derive(Debug)]
pub struct BalancesAsOf {
    /// Transfers count up to this timestamp, inclusive.
    pub at: u64,
    /// Log time of the state that was read. If it is before `at`, a write in progress may yet get a timestamp up to
    /// `at`.
    pub log_time: u64,
    /// Whether the sums can no longer change, not even by an import. By booking time, that is so if the state had both
    /// an account and a transfer after `at`. By effective time, the one chosen ledger must be closed up to `at`.
    pub is_closed: bool,
    /// The accounts in order of creation, which is the order of their timestamps.
    pub accounts: Vec<PostedAccount>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PostedAccount {
    pub id: AccountId,
    pub debits: u128,
    pub credits: u128,
    pub timestamp: u64,
    pub ledger: u32,
    pub code: u16,
    pub reference: Box<str>,
}

impl From<&Account> for PostedAccount {
    fn from(account: &Account) -> PostedAccount {
        let Account { id, debits_posted, credits_posted, timestamp, ledger, code, .. } = *account;
        let reference = account.text.reference().into();
        PostedAccount { id, debits: debits_posted.0, credits: credits_posted.0, timestamp, ledger, code, reference }
    }
}

impl BalancesAsOf {
    /// Reads the posted sums of accounts as of `at`, which defaults to the time of the last log entry. It needs a
    /// quorum.
    ///
    /// Passes a line to `progress` for each page. Refuses a time that isn't past, or for which there is no account:
    /// such a time is probably mistyped.
    pub async fn read(
        client: &Client,
        at: Option<u64>,
        ledgers: LedgerChoice,
        basis: TimeBasis,
        progress: impl Fn(String),
    ) -> Result<BalancesAsOf, Failure> {
        let client = client.with_consistency(Consistency::Linearizable);
        let mut newest_filter = QueryFilter { limit: 1, flags: QueryFilterFlags::REVERSED, ..ledgers.filter() };
        let newest_now = client.query_accounts(&newest_filter).await?;
        if let Some(at) = at {
            newest_filter.timestamp_max = at.clamp(1, TIMESTAMP_MAX);
        }
        let newest_at_cut = client.query_accounts(&newest_filter).await?;

        let log_time = newest_at_cut.at.timestamp;
        let at = at.unwrap_or(log_time);
        let mut balances = BalancesAsOf { at, log_time, is_closed: false, accounts: Vec::new() };
        // An idle cluster's log time doesn't advance, and a reader can't ask for its clock. So the local clock counts
        // too.
        if balances.at > log_time.max(clock::now_ns()) {
            return Err(balances.not_past());
        }
        let last_page_time = match newest_at_cut.value.first() {
            Some(account) if account.timestamp <= at => {
                let filter =
                    QueryFilter { timestamp_max: account.timestamp, limit: EVENTS_MAX as u32, ..ledgers.filter() };
                balances.read_accounts(&client, filter, &progress).await?
            }
            // Transfers may have been backdated to a time before the first account.
            _ if basis == TimeBasis::Effective => log_time,
            _ => return Err(balances.no_account(ledgers)),
        };

        let mut has_later_transfer = false;
        let mut backdated = Backdated::default();
        let see_later = |event: &ChangeEvent| {
            has_later_transfer = true;
            if basis == TimeBasis::Effective && ledgers.includes(event.transfer.ledger) {
                backdated.see(event, at);
            }
        };
        balances.rewind_to_cut(&client, last_page_time, see_later, &progress).await?;
        backdated.add_to(&mut balances.accounts);
        if balances.accounts.is_empty() {
            return Err(balances.no_account(ledgers));
        }

        let has_later_account = newest_now.value.first().is_some_and(|account| account.timestamp > at);
        balances.is_closed = match basis {
            TimeBasis::Booking => has_later_account && has_later_transfer,
            TimeBasis::Effective => match ledgers {
                LedgerChoice::Only(ledger) => backdated.is_closed(ledger),
                // A payment can always be backdated in a ledger that has no account yet.
                LedgerChoice::All => false,
            },
        };
        Ok(balances)
    }

    /// Adds the accounts that `filter` selects, with their current sums. Returns the log time of the last page.
    async fn read_accounts(
        &mut self,
        client: &Client,
        filter: QueryFilter,
        progress: &impl Fn(String),
    ) -> Result<u64, Failure> {
        let mut pages = client.account_pages(filter);
        let mut last_page_time = self.log_time;
        while let Some(page) = pages.try_next().await? {
            self.accounts.extend(page.value.iter().map(PostedAccount::from));
            last_page_time = last_page_time.max(page.at.timestamp);
            progress(format!("reading accounts: {}", text::grouped(self.accounts.len() as u64)));
        }
        Ok(last_page_time)
    }

    /// Takes the postings between the cut and the log time `end` out of the accounts.
    ///
    /// Passes to `see_later` each event of the state at `self.log_time` whose transfer was booked after `self.at`.
    async fn rewind_to_cut(
        &mut self,
        client: &Client,
        end: u64,
        mut see_later: impl FnMut(&ChangeEvent),
        progress: &impl Fn(String),
    ) -> Result<(), Failure> {
        // An imported transfer's timestamp precedes the last event of its request, but may follow its own event.
        // So reading starts before the cut, by as many timestamps as one request can use.
        let start = self.at.min(self.log_time).saturating_sub(EVENTS_MAX as u64);
        let since = text::timestamp_text(self.at);
        let progress_line = |reached: u64| {
            let percent = u128::from(reached.saturating_sub(start)) * 100 / u128::from(end - start + 1);
            format!("reading change events: {percent}% of the time since {since}")
        };
        progress(progress_line(start));

        let filter = ChangeEventsFilter { timestamp_min: start, ..ChangeEventsFilter::after(Cursor::START) };
        let mut pages = client.change_event_pages(filter);
        while let Some(Read { value: page, .. }) = pages.try_next().await? {
            for event in &page.events {
                self.rewind(event)?;
                if event.timestamp <= self.log_time && event.transfer.timestamp > self.at {
                    see_later(event);
                }
            }
            if page.cursor.timestamp >= end {
                break;
            }
            progress(progress_line(page.cursor.timestamp));
        }
        Ok(())
    }

    /// Takes a posting out of its accounts if it is after the cut. Fails if the event shows that `at` wasn't past.
    fn rewind(&mut self, event: &ChangeEvent) -> Result<(), Failure> {
        let is_after_first_read = event.timestamp > self.log_time;
        if is_after_first_read && event.timestamp <= self.at {
            return Err(self.not_past());
        }
        let is_posting = matches!(event.kind, EventKind::SinglePhase | EventKind::Posted);
        if is_posting && (is_after_first_read || event.transfer.timestamp > self.at) {
            let amount = event.transfer.amount;
            if let Some(account) = self.find(&event.debit_account) {
                account.debits = account.debits.min(event.debit_account.debits_posted.saturating_sub(amount).0);
            }
            if let Some(account) = self.find(&event.credit_account) {
                account.credits = account.credits.min(event.credit_account.credits_posted.saturating_sub(amount).0);
            }
        }
        Ok(())
    }

    /// Returns the account's sums, or `None` if it is in another ledger or was created after the cut.
    fn find(&mut self, account: &Account) -> Option<&mut PostedAccount> {
        let index = self.accounts.binary_search_by_key(&account.timestamp, |known| known.timestamp).ok()?;
        self.accounts.get_mut(index)
    }

    fn no_account(&self, ledgers: LedgerChoice) -> Failure {
        let at = text::timestamp_text(self.at);
        match ledgers {
            LedgerChoice::All => Failure::general(format!("no accounts existed at {at}")),
            LedgerChoice::Only(ledger) => Failure::general(format!("no accounts existed in ledger {ledger} at {at}")),
        }
    }

    fn not_past(&self) -> Failure {
        let at = text::timestamp_text(self.at);
        let log_time = text::timestamp_text(self.log_time);
        Failure::new(
            Kind::Conflict,
            format!("{at} is not in the past yet: the cluster's last log entry was at {log_time}"),
        )
        .advise("try again after that time, or specify an earlier time")
    }
}

#[cfg(test)]
mod tests {
    use jangbu_ledger::{Amount, Transfer};

    use super::*;

    fn account(timestamp: u64, debits: u128, credits: u128) -> Account {
        Account { timestamp, debits_posted: Amount(debits), credits_posted: Amount(credits), ..Account::default() }
    }

    /// An event that debits account 1 and credits account 2 with 5, after which each has `posted`.
    fn event(kind: EventKind, log_time: u64, timestamp: u64, posted: u128) -> ChangeEvent {
        let transfer = Transfer { timestamp, amount: Amount(5), ..Transfer::default() };
        let debit_account = account(1, posted, 0);
        let credit_account = account(2, 0, posted);
        ChangeEvent {
            number: 0,
            timestamp: log_time,
            kind,
            continues: false,
            author: Default::default(),
            transfer,
            debit_account,
            credit_account,
        }
    }

    /// Returns the sum of both accounts, whose pages show 30 and were read after log time 200.
    fn rewound(at: u64, events: &[ChangeEvent]) -> Result<u128, Kind> {
        let accounts = [account(1, 30, 0), account(2, 0, 30)].iter().map(PostedAccount::from).collect();
        let mut balances = BalancesAsOf { at, log_time: 200, is_closed: false, accounts };
        events.iter().try_for_each(|event| balances.rewind(event)).map_err(|failure| failure.kind)?;
        assert_eq!(balances.accounts[0].debits, balances.accounts[1].credits);
        Ok(balances.accounts[0].debits)
    }

    #[test]
    fn postings_count_up_to_the_time_inclusive() {
        let events = [event(EventKind::SinglePhase, 100, 100, 25), event(EventKind::Posted, 101, 101, 30)];
        assert_eq!([99, 100, 101].map(|at| rewound(at, &events)), [Ok(20), Ok(25), Ok(30)]);
        assert_eq!(rewound(101, &[event(EventKind::SinglePhase, 300, 300, 40)]), Ok(30), "it is newer than the page");
    }

    #[test]
    fn holds_voids_and_expiries_post_nothing() {
        let events = [EventKind::Pending, EventKind::Voided, EventKind::Expired].map(|kind| event(kind, 300, 150, 30));
        assert_eq!(rewound(100, &events), Ok(30));
    }

    #[test]
    fn an_imported_transfer_counts_by_its_own_timestamp_if_it_precedes_the_first_read() {
        let imported = |log_time, timestamp| rewound(100, &[event(EventKind::SinglePhase, log_time, timestamp, 30)]);
        assert_eq!([imported(150, 50), imported(99, 101), imported(201, 50)], [Ok(30), Ok(25), Ok(25)]);
    }

    #[test]
    fn a_new_event_up_to_the_time_shows_that_it_was_not_past() {
        let events = [event(EventKind::SinglePhase, 250, 250, 30)];
        assert_eq!([249, 250].map(|at| rewound(at, &events)), [Ok(25), Err(Kind::Conflict)]);
    }
}
