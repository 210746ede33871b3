//! Balance and history of a wallet. Both are available without a quorum, and report their staleness.

use std::collections::BTreeSet;

use jangbu_client::{AccountFilter, AccountFilterFlags, AccountId, EVENTS_MAX, Page, Read, Transfer, TransferFlags};

use crate::{
    actor::Actor,
    bank::Bank,
    chart::{code, is_foreign},
    ledger::Ledger,
    service::{Failure, Vouchers, authorize},
};

const HISTORY_LIMIT_MAX: u32 = 1_000;
/// The most transfers of a wallet that one line of its history stands for: a purchase, its mark and its post.
const TRANSFERS_PER_MOVEMENT: u32 = 3;
/// Bounds the time of a history that a freezer has filled with control transfers.
const PAGES_MAX: usize = 16;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Balance {
    /// The wallet's own money: 0 if it is overdrawn.
    pub available: u128,
    /// For card payments.
    pub held: u128,
    /// From purchases that the bank hasn't paid yet.
    pub arriving: u128,
}

/// One line of a history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Movement {
    /// The caller's id of the operation; for an opening balance that of its lot, or 0.
    pub id: u128,
    pub kind: &'static str,
    pub is_credit: bool,
    pub amount: u128,
    /// Nanoseconds since the Unix epoch.
    pub at: u64,
}

/// The newest movements of a wallet, newest first.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct History {
    pub movements: Vec<Movement>,
    /// The list is cut: the wallet has older transfers.
    pub has_more: bool,
}

/// With an upper bound of its age, in milliseconds.
pub struct Aged<T> {
    pub age_ms: u64,
    pub value: T,
}

impl<L: Ledger, B: Bank> Vouchers<L, B> {
    /// `None`: there is no such wallet.
    pub async fn balance(&self, actor: Actor, wallet: u128) -> Result<Aged<Option<Balance>>, Failure> {
        authorize_reader(actor, wallet)?;
        let read = self.ledger.balances(&[self.chart.wallet(wallet)]).await?;
        let account = read.value.first().map(|found| self.checked_wallet(found.clone())).transpose()?;
        let balance = account.map(|account| Balance {
            available: account.credits_posted.0.saturating_sub(account.debits_posted.0 + account.debits_pending.0),
            held: account.debits_pending.0,
            arriving: account.credits_pending.0,
        });
        Ok(Aged { age_ms: read.at.staleness_ns.div_ceil(1_000_000), value: balance })
    }

    /// Returns up to `limit` movements, from the newest `EVENTS_MAX` transfers at most, not counting control transfers.
    pub async fn history(&self, actor: Actor, wallet: u128, limit: u32) -> Result<Aged<History>, Failure> {
        authorize_reader(actor, wallet)?;
        if !(1..=HISTORY_LIMIT_MAX).contains(&limit) {
            return Err(Failure::Invalid { field: "limit", reason: "must be 1 to 1,000" });
        }
        let flags = [AccountFilterFlags::DEBITS, AccountFilterFlags::CREDITS, AccountFilterFlags::REVERSED];
        let mut filter = AccountFilter {
            account_id: self.chart.wallet(wallet),
            limit: TRANSFERS_PER_MOVEMENT * limit + 1,
            flags: flags.into_iter().collect(),
            ..AccountFilter::default()
        };
        loop {
            let read = self.page_without_controls(&filter).await?;
            let mut movements = self.movements(filter.account_id, &read.value.items, read.at.timestamp);
            let is_page_full = read.value.items.len() == filter.limit as usize;
            // Holds and purchases that came to nothing fill a page and give no line. The larger page starts at the newest transfer
            // again, because another replica, with another state, may answer it.
            if is_page_full && movements.len() <= limit as usize && filter.limit < EVENTS_MAX as u32 {
                filter.limit = (4 * filter.limit).min(EVENTS_MAX as u32);
                continue;
            }
            let has_more = is_page_full || read.value.scanned_to != 0 || movements.len() > limit as usize;
            movements.truncate(limit as usize);
            return Ok(Aged {
                age_ms: read.at.staleness_ns.div_ceil(1_000_000),
                value: History { movements, has_more },
            });
        }
    }

    /// Reads a page, newest first, and fills the places of its control transfers from older pages.
    async fn page_without_controls(&self, filter: &AccountFilter) -> Result<Read<Page<Transfer>>, Failure> {
        let Read { at, value: mut page } = self.ledger.statement(filter).await?;
        let (mut items, mut limit, mut pages_count) = (Vec::new(), filter.limit, 1);
        let scanned_to = loop {
            let last_of_full_page = page.items.get(limit as usize - 1).map(|oldest| oldest.timestamp);
            items.extend(page.items.into_iter().filter(|it| !it.flags.intersects(TransferFlags::CONTROL)));
            let Some(reached) = last_of_full_page else { break page.scanned_to };
            if items.len() >= filter.limit as usize || pages_count == PAGES_MAX {
                break reached;
            }
            limit = (4 * limit).min(EVENTS_MAX as u32);
            let older = self.ledger.statement(&AccountFilter { timestamp_max: reached - 1, limit, ..*filter }).await?;
            // A replica that lags further would leave a gap.
            if older.at.timestamp < reached {
                break reached;
            }
            page = older.value;
            pages_count += 1;
        };
        items.truncate(filter.limit as usize);
        Ok(Read { at, value: Page { items, scanned_to } })
    }

    /// `transfers`: newest first.
    fn movements(&self, wallet: AccountId, transfers: &[Transfer], log_time: u64) -> Vec<Movement> {
        let mut resolved = BTreeSet::new();
        let mut movements = Vec::new();
        for transfer in transfers {
            let is_pending = transfer.flags.contains(TransferFlags::PENDING);
            let is_void = transfer.flags.contains(TransferFlags::VOID_PENDING_TRANSFER);
            let has_expired = transfer.expires_at().is_some_and(|at| at <= log_time);
            let is_resolved = is_pending && (has_expired || resolved.contains(&transfer.id));
            if transfer.flags.intersects(TransferFlags::RESOLVING) {
                resolved.insert(transfer.pending_id);
            }
            let Some(kind) = kind(transfer, is_pending) else { continue };
            if is_void || is_resolved || transfer.debit_account_id == self.chart.marks {
                continue;
            }
            movements.push(Movement {
                id: transfer.user_data_128,
                kind,
                is_credit: transfer.credit_account_id == wallet,
                amount: transfer.amount.0,
                at: transfer.timestamp,
            });
        }
        movements
    }
}

fn authorize_reader(actor: Actor, wallet: u128) -> Result<(), Failure> {
    let is_allowed = actor == Actor::Person(wallet) || actor == Actor::Operator;
    authorize(is_allowed, "only its holder or the operator reads a wallet")
}

fn kind(transfer: &Transfer, is_pending: bool) -> Option<&'static str> {
    Some(match transfer.code {
        _ if is_foreign(transfer) && transfer.amount.is_zero() => return None,
        _ if is_foreign(transfer) => "correction",
        // An open one is not the person's money yet.
        code::PURCHASE if is_pending => return None,
        code::PURCHASE => "purchase",
        code::PAYMENT if is_pending => "held",
        code::PAYMENT => "payment",
        code::REFUND => "refund",
        code::DISCOUNT => "discount_returned",
        code::OPENING => "opening_balance",
        code::COMPENSATION => "compensation",
        code::RETURN => "return",
        _ => return None,
    })
}
