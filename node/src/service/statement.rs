//! Serves an account's statement, with one line for each step.
//!
//! The node reads the account's postings, newest first, until it has a page of complete lines. A page is bounded by
//! time and not by postings, so no step is split between two pages.
//!
//! Invariants
//! * The pages of a statement contain each line exactly once, whatever their sizes.
//! * An account in another ledger is reported as not found.
//!
//! Not here: how postings become lines (`proto/src/statement.rs`).

use jangbu_ledger::{AccountFilter, AccountFilterFlags, AccountId, LEGS_MAX, TIMESTAMP_MAX};
use jangbu_proto::{
    Malformed,
    convert::Consistency,
    names::NamedAccount,
    statement::{LINES_MAX, Line, Posting, Statement, lines_of},
};
use jangbu_raft_store::{Read, StoreError};

use super::{CallContext, LedgerService};
use crate::{error::CallError, group::read_index::ReadAt, service::admission::QUERY_ITEMS};

/// A page ends once it has read this many postings, which is about as many as other queries may return.
const POSTINGS_MAX: usize = 8_000;

/// The account whose statement is read.
#[derive(Debug)]
pub enum StatementAccount {
    /// A named account has an empty statement until it is opened.
    Named(NamedAccount),
    Numeric {
        ledger: u32,
        id: AccountId,
    },
}

impl StatementAccount {
    pub fn id(&self) -> AccountId {
        match self {
            Self::Named(named) => named.id,
            Self::Numeric { id, .. } => *id,
        }
    }
}

/// Selects a page of a statement. The bounds are inclusive, and 0 means no bound.
#[derive(Debug, Clone, Copy)]
pub struct StatementQuery {
    pub since: u64,
    pub until: u64,
    pub limit: u32,
}

impl StatementQuery {
    fn validate(&self) -> Result<(), Malformed> {
        if !(1..=LINES_MAX).contains(&self.limit) {
            return Err(Malformed::new("limit", "must be from 1 to 1,000"));
        }
        for (field, time) in [("since", self.since), ("until", self.until)] {
            if time > TIMESTAMP_MAX {
                return Err(Malformed::new(field, "must be less than 2^63"));
            }
        }
        if self.until != 0 && self.until < self.since {
            return Err(Malformed::new("until", "must not be earlier than `since`"));
        }
        Ok(())
    }
}

impl LedgerService {
    /// Returns a page of an account's statement with its names, or `None` if the ledger has no account with the id.
    pub async fn get_step_statement(
        &self,
        call: &CallContext,
        consistency: Consistency,
        account: &StatementAccount,
        query: StatementQuery,
    ) -> Result<(ReadAt, Option<Statement>), CallError> {
        query.validate()?;
        let id = account.id();
        let (ledger, if_absent) = match account {
            StatementAccount::Named(named) => (named.ledger, Some(Statement::default())),
            StatementAccount::Numeric { ledger, .. } => (*ledger, None),
        };
        let read = async {
            let Read { at, value: found } = self.granted_account(&call.caller, id).await?;
            if found.is_none_or(|account| account.ledger != ledger) {
                return Ok(Read { at, value: if_absent });
            }
            let Read { at, value: statement } = self.read_statement(id, query).await?;
            Ok(Read { at, value: Some(statement) })
        };
        let (at, mut statement) = self.read(call, consistency, QUERY_ITEMS, read).await?;

        let mut namer = self.namer(&call.caller, &[]);
        for line in statement.iter_mut().flat_map(|statement| &mut statement.lines) {
            line.counterparty_name = namer.account_name(Some(line.counterparty_id));
            for part in &mut line.by_kind {
                part.kind = namer.transfer_kind(ledger, part.code);
            }
        }
        Ok((at, statement))
    }

    /// Reads postings until they make more lines than the page holds, or until the range or the budget is exhausted.
    async fn read_statement(&self, id: AccountId, query: StatementQuery) -> Result<Read<Statement>, StoreError> {
        let limit = query.limit as usize;
        let until = if query.until == 0 { TIMESTAMP_MAX } else { query.until };
        let sides = AccountFilterFlags::DEBITS.with(AccountFilterFlags::CREDITS);
        let mut filter = AccountFilter {
            account_id: id,
            timestamp_min: query.since,
            // A step that begins at `until` has its other legs after that time.
            timestamp_max: (until + LEGS_MAX as u64).min(TIMESTAMP_MAX),
            limit: query.limit + 1,
            flags: sides.with(AccountFilterFlags::POSTED_ONLY).with(AccountFilterFlags::REVERSED),
            ..AccountFilter::default()
        };

        let mut postings: Vec<Posting> = Vec::new();
        let mut first_read_at = None;
        loop {
            let Read { at, value: page } = self.state.get_account_statement(filter).await?;
            // Later reads only go further back in the history, so the statement is that of the first read.
            let at = *first_read_at.get_or_insert(at);
            let is_cut_short = page.scanned_to != 0;
            // All postings from this time on have been read.
            let read_from = match page.items.last() {
                _ if is_cut_short => page.scanned_to,
                Some((oldest, _)) if page.items.len() == filter.limit as usize => oldest.timestamp,
                _ => query.since,
            };
            postings.extend(page.items);

            let is_complete = |line: &Line| (read_from..=until).contains(&line.timestamp);
            let mut lines: Vec<Line> = lines_of(id, &postings).filter(is_complete).take(limit + 1).collect();
            let next_until = if lines.len() > limit {
                lines.pop().map(|first_of_next_page| first_of_next_page.timestamp)
            } else if read_from <= query.since.max(1) {
                None
            } else if is_cut_short || postings.len() >= POSTINGS_MAX {
                Some(read_from - 1)
            } else {
                filter.timestamp_max = read_from - 1;
                // Doubling keeps the work linear in the number of postings.
                filter.limit = postings.len().min(POSTINGS_MAX - postings.len()) as u32;
                continue;
            };
            return Ok(Read { at, value: Statement { lines, next_until } });
        }
    }
}
