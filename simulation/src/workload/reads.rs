//! Draws the reads of the habits `Lookup`, `Query` and `Stale`, and the small reads that a client batches.
//!
//! Filters use the same few values as the writes, so that they match some rows. In a filter, 0 matches any value.

use super::{ACCOUNT_CODE, FIRST_FUNDING_ID, Generator, MAIN_LEDGER, Request, draw_text_number};
use crate::auditor::records::{AccountFilterFlags as Flags, *};

/// The lengths of the time windows of queries: 1 ms, 300 ms and 5 s.
const WINDOWS_NS: [u64; 3] = [1_000_000, 300_000_000, 5_000_000_000];

/// The bounds of a filter's timestamps. A bound of 0 is open.
struct TimeRange {
    min: u64,
    max: u64,
}

impl Generator {
    /// Draws a lookup or a query that may return stale data.
    pub(super) fn stale_read(&mut self) -> Request {
        let level = match self.rng.below(3) {
            0 => Level::Bounded { max_ms: *self.rng.pick(&[50, 500, 5_000]) },
            _ => Level::Local,
        };
        let op = if self.rng.percent(60) { self.lookup() } else { self.query() };
        Request { op, level }
    }

    /// Draws a read by id: of a few accounts, of one transfer with its refunds, or of a few transfers.
    pub(super) fn lookup(&mut self) -> Op {
        if self.rng.percent(50) {
            let count = self.rng.range(1, 6);
            return Op::LookupAccounts((0..count).map(|_| self.any_account()).collect());
        }

        let id_of = |transfer: Option<Transfer>| transfer.map_or(FIRST_FUNDING_ID, |transfer| transfer.id);
        if self.rng.percent(25) {
            let transfer = if self.rng.percent(25) { self.recent_transfer() } else { self.original() };
            return Op::GetTransfer(id_of(transfer));
        }

        let count = self.rng.range(1, 6);
        Op::LookupTransfers((0..count).map(|_| id_of(self.recent_transfer())).collect())
    }

    /// Draws a lookup of up to three accounts, some of which don't exist.
    pub(super) fn small_lookup(&mut self) -> Op {
        let mut ids = Vec::new();
        for _ in 0..self.rng.range(1, 3) {
            let id = if self.rng.percent(80) { self.any_account() } else { self.new_id() };
            ids.push(id);
        }
        Op::LookupAccounts(ids)
    }

    /// Draws a query for the last few transfers of an account.
    pub(super) fn newest_transfers_query(&mut self) -> Op {
        let account_id = AccountId(self.any_account());
        let limit = self.rng.range(1, 4) as u32;
        Op::AccountTransfers(AccountFilter::newest(account_id, limit))
    }

    /// Draws a query for one page of an account's transfers. Most ask for the newest, which a client batches.
    pub fn history_query(&mut self) -> Op {
        let limit = *self.rng.pick(&[1, 3, 10, 100]);
        if self.rng.percent(20) {
            return Op::AccountTransfers(self.account_filter(&TimeRange { min: 0, max: 0 }, limit));
        }
        let account_id = AccountId(self.any_account());
        Op::AccountTransfers(AccountFilter::newest(account_id, limit))
    }

    /// Draws a read of history: accounts, transfers, change events or balances, mostly by a filter.
    pub(super) fn query(&mut self) -> Op {
        let log_time = self.workload.borrow().log_time;
        let window_ns = *self.rng.pick(&WINDOWS_NS);
        let window_start = log_time.saturating_sub(window_ns);
        let times = match self.rng.below(4) {
            0 => TimeRange { min: 0, max: 0 },
            1 => TimeRange { min: window_start, max: 0 },
            2 => TimeRange { min: 0, max: window_start },
            _ => TimeRange { min: window_start.saturating_sub(window_ns), max: window_start },
        };

        let limit = *self.rng.pick(&[1, 10, 100]);
        let account_filter = self.account_filter(&times, limit);
        let query_filter = self.query_filter(&account_filter);
        match self.rng.below(8) {
            0 => {
                // The filter was drawn with a transfer's code, which no account has.
                let code = if query_filter.code == 0 { 0 } else { ACCOUNT_CODE };
                Op::QueryAccounts(QueryFilter { code, ..query_filter })
            }
            1 | 2 => Op::QueryTransfers(query_filter),
            3 => Op::ChangeEvents(EventsFilter {
                number_min: 0,
                timestamp_min: times.min,
                timestamp_max: times.max,
                limit,
            }),
            4 => Op::AccountBalances(account_filter),
            5 => Op::BalanceAt { account_id: account_filter.account_id.0, at: window_start.max(1) },
            _ => Op::AccountTransfers(account_filter),
        }
    }

    /// Draws a filter for the transfers or balances of one account.
    fn account_filter(&mut self, times: &TimeRange, limit: u32) -> AccountFilter {
        let sides = *self.rng.pick(&[Flags::DEBITS, Flags::CREDITS, Flags::DEBITS.with(Flags::CREDITS)]);
        AccountFilter {
            account_id: AccountId(self.any_account()),
            user_data_128: self.value_or_any(1),
            user_data_64: self.value_or_any(2),
            user_data_32: self.value_or_any(1),
            code: self.value_or_any(2),
            timestamp_min: times.min,
            timestamp_max: times.max,
            limit,
            flags: sides.with(self.flag_or_none(Flags::CONTROL, 10)).with(self.flag_or_none(Flags::REVERSED, 50)),
        }
    }

    /// Draws the reference and the ledger of a filter over all accounts, and takes its other fields from `base`.
    fn query_filter(&mut self, base: &AccountFilter) -> QueryFilter {
        QueryFilter {
            reference: if self.rng.percent(60) { draw_text_number(&mut self.rng) } else { 0 },
            ledger: self.value_or_any(MAIN_LEDGER),
            user_data_128: base.user_data_128,
            user_data_64: base.user_data_64,
            user_data_32: base.user_data_32,
            code: base.code,
            timestamp_min: base.timestamp_min,
            timestamp_max: base.timestamp_max,
            limit: base.limit,
            reversed: base.flags.contains(Flags::REVERSED),
        }
    }

    /// Returns `flag` with a probability of `percent`, and otherwise no flag.
    fn flag_or_none(&mut self, flag: Flags, percent: u64) -> Flags {
        if self.rng.percent(percent) { flag } else { Flags::NONE }
    }

    /// Draws a field of a filter: sometimes `value`, and mostly 0, which matches any value.
    fn value_or_any<T: Default>(&mut self, value: T) -> T {
        if self.rng.percent(20) { value } else { T::default() }
    }
}
