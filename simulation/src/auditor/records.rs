//! The records of a history: accounts, transfers, calls and answers.
//!
//! Some plain types are re-exported from `ledger/`. The model reads their fields, but must not call a method that
//! implements a rule, because a mistake in that method would then be on both sides of the comparison.
//!
//! The auditor has its own type for each record that contains text or a name. It stores the string as a number
//! (`text.rs`), so accounts, transfers and legs are `Copy`, unlike the ledger's.

mod transactions;

use std::{fmt, ops::Range};

pub use jangbu_ledger::{
    AccountFilter, AccountFilterFlags, AccountId, Amount, Balances, Condition, ItemAmount, LegRole, Portion,
    Requirement, SignedAmount, Source, Split, TransactionState,
};
pub use transactions::*;

/// The response `created`.
pub const CREATED: u32 = u32::MAX;

/// The largest amount.
pub const AMOUNT_MAX: u128 = u128::MAX;

/// The numbers of the callers that share one client, and therefore one name.
pub const SHARING_CALLERS: Range<u32> = 6_000..7_000;

/// The client that has created an account or a transfer, by its number. Its name is as in the trace, such as `c3`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Author(pub u32);

impl Author {
    pub fn of_client(number: u32) -> Author {
        if SHARING_CALLERS.contains(&number) { Author(SHARING_CALLERS.start) } else { Author(number) }
    }
}

impl fmt::Display for Author {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "c{}", self.0)
    }
}

/// A reference and a memo, each by its number; 0 means none. The rules only compare text, and `text.rs` spells it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Text {
    pub reference: u32,
    pub memo: u32,
}

impl Text {
    /// The highest number that a workload draws. It stands for the longest text that is allowed.
    pub const LONGEST: u32 = 16;
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Account {
    pub id: u128,
    pub debits_pending: u128,
    pub debits_posted: u128,
    pub credits_pending: u128,
    pub credits_posted: u128,
    pub user_data_128: u128,
    pub user_data_64: u64,
    pub user_data_32: u32,
    pub reserved: u32,
    pub ledger: u32,
    pub code: u16,
    pub flags: u16,
    pub timestamp: u64,
    /// The overdraft limit.
    pub limit: u128,
    pub text: Text,
    /// An account in a request or in a change event has no author.
    pub author: Option<Author>,
}

impl Account {
    pub fn balances(&self) -> Balances {
        Balances {
            debits_pending: Amount(self.debits_pending),
            debits_posted: Amount(self.debits_posted),
            credits_pending: Amount(self.credits_pending),
            credits_posted: Amount(self.credits_posted),
        }
    }

    /// Returns the posted and pending debits. The rules ensure that their sum fits into 128 bits.
    pub fn all_debits(&self) -> u128 {
        self.debits_posted + self.debits_pending
    }

    /// Returns the posted and pending credits. The rules ensure that their sum fits into 128 bits.
    pub fn all_credits(&self) -> u128 {
        self.credits_posted + self.credits_pending
    }
}

pub mod account_flags {
    pub const LINKED: u16 = 1 << 0;
    pub const DEBITS_MUST_NOT_EXCEED_CREDITS: u16 = 1 << 1;
    pub const CREDITS_MUST_NOT_EXCEED_DEBITS: u16 = 1 << 2;
    pub const HISTORY: u16 = 1 << 3;
    pub const IMPORTED: u16 = 1 << 4;
    pub const CLOSED: u16 = 1 << 5;
    pub const FROZEN: u16 = 1 << 14;
    /// The flags that a new account may have.
    pub const CREATABLE: u16 = (1 << 6) - 1;
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Transfer {
    pub id: u128,
    pub debit_account_id: u128,
    pub credit_account_id: u128,
    pub amount: u128,
    pub pending_id: u128,
    pub user_data_128: u128,
    pub user_data_64: u64,
    pub user_data_32: u32,
    /// Seconds.
    pub timeout: u32,
    pub ledger: u32,
    pub code: u16,
    pub flags: u16,
    pub timestamp: u64,
    pub text: Text,
    /// Only a transfer that a step has booked has this part.
    pub leg: Option<Leg>,
}

impl Transfer {
    /// Returns whether this is a single-phase transfer or a post, and neither a refund nor a control transfer.
    pub fn is_refundable(&self) -> bool {
        use transfer_flags::{CONTROL, PENDING, REFUND, VOID};
        self.flags & (PENDING | VOID | CONTROL | REFUND) == 0
    }
}

pub mod transfer_flags {
    pub const LINKED: u16 = 1 << 0;
    pub const PENDING: u16 = 1 << 1;
    pub const POST: u16 = 1 << 2;
    pub const VOID: u16 = 1 << 3;
    pub const BALANCING_DEBIT: u16 = 1 << 4;
    pub const BALANCING_CREDIT: u16 = 1 << 5;
    pub const CLOSING_DEBIT: u16 = 1 << 6;
    pub const CLOSING_CREDIT: u16 = 1 << 7;
    pub const IMPORTED: u16 = 1 << 8;
    pub const CLOSING_PERIOD: u16 = 1 << 10;
    pub const UNFREEZING: u16 = 1 << 11;
    pub const FREEZING: u16 = 1 << 12;
    pub const SETTING_LIMIT: u16 = 1 << 13;
    pub const REFUND: u16 = 1 << 14;
    pub const CONTROL: u16 = UNFREEZING | FREEZING | SETTING_LIMIT | CLOSING_PERIOD;
    pub const ALL: u16 = ((1 << 9) - 1) | CONTROL | REFUND;
}

/// A transfer and its refunds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Details {
    pub transfer: Transfer,
    /// The sum of all refunds.
    pub refunded: u128,
    /// The newest refunds, newest first.
    pub refunds: Vec<Transfer>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Balance {
    pub debits_pending: u128,
    pub debits_posted: u128,
    pub credits_pending: u128,
    pub credits_posted: u128,
    pub timestamp: u64,
}

/// The kind of an expiry's change event. The kinds are numbered as on the wire: 0 single-phase, 1 pending, 2 posted,
/// 3 voided, 4 expired.
pub const EXPIRED: u8 = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ChangeEvent {
    pub number: u64,
    pub timestamp: u64,
    pub kind: u8,
    /// Whether the reader's next event belongs to the same chain, step, or expiry of a hold.
    pub continues: bool,
    /// An expiry has no author.
    pub author: Option<Author>,
    pub transfer: Transfer,
    /// The account right after the event, without its limit.
    pub debit_account: Account,
    pub credit_account: Account,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EventsPage {
    pub events: Vec<ChangeEvent>,
    /// Number and timestamp of the event before the next page; zeros if there is none.
    pub cursor: (u64, u64),
    pub has_more: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct QueryFilter {
    /// As in [`Text`].
    pub reference: u32,
    pub user_data_128: u128,
    pub user_data_64: u64,
    pub user_data_32: u32,
    pub ledger: u32,
    pub code: u16,
    pub timestamp_min: u64,
    pub timestamp_max: u64,
    pub limit: u32,
    pub reversed: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct EventsFilter {
    /// The number of the first event to examine.
    pub number_min: u64,
    pub timestamp_min: u64,
    pub timestamp_max: u64,
    pub limit: u32,
}

/// The response to one event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Outcome {
    pub status: u32,
    pub timestamp: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Op {
    CreateAccounts(Vec<Account>),
    CreateTransfers(Vec<Transfer>),
    CreateSteps(Vec<Step>),
    GetTransaction(TransactionId),
    LookupAccounts(Vec<u128>),
    LookupTransfers(Vec<u128>),
    GetTransfer(u128),
    BalanceAt { account_id: u128, at: u64 },
    AccountTransfers(AccountFilter),
    AccountBalances(AccountFilter),
    QueryAccounts(QueryFilter),
    QueryTransfers(QueryFilter),
    ChangeEvents(EventsFilter),
}

impl Op {
    pub fn name(&self) -> &'static str {
        match self {
            Op::CreateAccounts(_) => "create_accounts",
            Op::CreateTransfers(_) => "create_transfers",
            Op::CreateSteps(_) => "create_steps",
            Op::GetTransaction(_) => "get_transaction",
            Op::LookupAccounts(_) => "lookup_accounts",
            Op::LookupTransfers(_) => "lookup_transfers",
            Op::GetTransfer(_) => "get_transfer",
            Op::BalanceAt { .. } => "get_balance_at",
            Op::AccountTransfers(_) => "get_account_transfers",
            Op::AccountBalances(_) => "get_account_balances",
            Op::QueryAccounts(_) => "query_accounts",
            Op::QueryTransfers(_) => "query_transfers",
            Op::ChangeEvents(_) => "get_change_events",
        }
    }

    pub fn is_write(&self) -> bool {
        matches!(self, Op::CreateAccounts(_) | Op::CreateTransfers(_) | Op::CreateSteps(_))
    }

    /// Returns the nanoseconds of log time that a request takes.
    pub fn log_time_ns(&self) -> u64 {
        match self {
            Op::CreateSteps(steps) => steps_time_ns(steps),
            _ => self.events_count() as u64,
        }
    }

    /// Returns the number of accounts or transfers to create. Steps and reads have none.
    pub fn events_count(&self) -> usize {
        match self {
            Op::CreateAccounts(events) => events.len(),
            Op::CreateTransfers(events) => events.len(),
            _ => 0,
        }
    }

    /// Returns the indexes of the chain that event `index` of a write belongs to. A lone event is a chain of one.
    pub fn chain_of(&self, index: usize) -> Range<usize> {
        let ends_chain = |index: &usize| match self {
            Op::CreateAccounts(events) => events[*index].flags & account_flags::LINKED == 0,
            Op::CreateTransfers(events) => events[*index].flags & transfer_flags::LINKED == 0,
            _ => true,
        };
        let start = match (0..index).rfind(ends_chain) {
            Some(last_of_previous_chain) => last_of_previous_chain + 1,
            None => 0,
        };
        let end = match (index..self.events_count()).find(ends_chain) {
            Some(last) => last + 1,
            None => self.events_count(),
        };
        start..end
    }

    /// Returns the id of event `index` of a write.
    pub fn event_id(&self, index: usize) -> u128 {
        match self {
            Op::CreateAccounts(events) => events[index].id,
            Op::CreateTransfers(events) => events[index].id,
            _ => 0,
        }
    }
}

/// The consistency level of a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Level {
    Linearizable,
    Bounded { max_ms: u32 },
    Local,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Rows {
    Accounts(Vec<Account>),
    Transfers(Vec<Transfer>),
    Details(Vec<Details>),
    Balances(Vec<Balance>),
    Events(EventsPage),
    Transaction(TransactionLookup),
}

impl Rows {
    pub fn count(&self) -> usize {
        match self {
            Rows::Accounts(rows) => rows.len(),
            Rows::Transfers(rows) => rows.len(),
            Rows::Details(rows) => rows.len(),
            Rows::Balances(rows) => rows.len(),
            Rows::Events(page) => page.events.len(),
            Rows::Transaction(TransactionLookup::Absent) => 0,
            Rows::Transaction(_) => 1,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    Written {
        log_index: u64,
        term: u64,
        timestamp: u64,
        /// The results of accounts or transfers.
        results: Vec<Outcome>,
        /// The results of steps.
        steps: Vec<StepResult>,
    },
    Read {
        log_index: u64,
        timestamp: u64,
        staleness_ns: u64,
        rows: Rows,
        scanned_to: u64,
    },
    /// Refused as malformed. Nothing was done.
    Malformed(String),
    /// "Nothing was done": a guarantee, and it is checked.
    Unavailable(String),
    /// It may or may not have been done.
    Unknown(String),
}

/// One call as its client saw it. Times are simulated nanoseconds of one global clock.
#[derive(Debug, Clone)]
pub struct Call {
    pub client: u32,
    pub op: Op,
    pub level: Level,
    pub invoked_ns: u64,
    pub answered_ns: u64,
    pub answer: Answer,
    /// Whether the client may have made more than one attempt.
    pub retried: bool,
}

impl Call {
    pub fn author(&self) -> Author {
        Author::of_client(self.client)
    }

    /// Returns the nanoseconds of log time that the answered attempt took. A step that a limit refuses takes none.
    pub fn log_time_ns(&self) -> u64 {
        let Answer::Written { steps, .. } = &self.answer else { return 0 };
        let refused_count = steps.iter().filter(|result| super::codes::is_limit(result.status)).count();
        self.op.log_time_ns().saturating_sub((refused_count * LEGS_MAX) as u64)
    }

    /// Returns whether an attempt of this write may have been applied without a response to its client.
    pub fn may_have_unanswered_attempt(&self) -> bool {
        match self.answer {
            Answer::Unknown(_) => true,
            Answer::Written { .. } => self.retried,
            _ => false,
        }
    }
}
