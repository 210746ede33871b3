//! Balance, vouchers and history of a wallet, and the history of a merchant. All are available without a quorum, and
//! report their staleness.
//!
//! Terms
//! * A *lot* is money that came into a wallet at once, such as one purchase. Lots are spent oldest first.
//! * *Log time* is the cluster's time as of the last entry that a replica has applied.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use jangbu_client::{
    AccountFilter, AccountFilterFlags, AccountId, EVENTS_MAX, Page, Read, Transfer, TransferFlags, TransferId,
};

use crate::{
    actor::Actor,
    bank::Bank,
    chart::{Kind, code, is_foreign},
    ledger::{Ledger, StaleRead},
    rules::{Lot, Refusal, refund_chain},
    service::{CREDITS_PAGE, Failure, Purchase, Vouchers, authorize, authorize_merchant},
};

const HISTORY_LIMIT_MAX: u32 = 1_000;
/// The most transfers of a wallet that one line of its history stands for: a purchase, its mark and its post.
const TRANSFERS_PER_MOVEMENT: u32 = 3;
/// The most transfers that a page of history takes from one account. Two ids for each still fit one lookup.
const TRANSFERS_MAX: u32 = TRANSFERS_PER_MOVEMENT * HISTORY_LIMIT_MAX + 1;
/// The most reads that fill one page. It bounds the time of a history that a freezer has filled with control transfers.
const PAGES_MAX: usize = 16;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Balance {
    /// The wallet's own money: 0 if it is overdrawn.
    pub available: u128,
    /// The amount that open card payments hold.
    pub held: u128,
    /// The amount of the purchases that the bank hasn't paid yet.
    pub arriving: u128,
}

/// One line of a history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Movement {
    /// The caller's id of the operation; for an opening balance that of its lot, or 0.
    pub id: u128,
    pub kind: &'static str,
    pub is_credit: bool,
    pub amount: u128,
    /// Nanoseconds since the Unix epoch.
    pub at: u64,
    pub purchase: Option<Purchase>,
    /// The wallet or the merchant on the other side.
    pub party: Option<Party>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Party {
    pub account: AccountId,
    pub number: u128,
    /// The name of a shop. It may be empty.
    pub name: String,
}

/// A lot, and what its refund would pay now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Voucher {
    pub lot: Lot,
    /// The amount of a refund now, or why there is none. It is `None` if the lot is not a purchase.
    pub refund: Option<Result<u128, Refusal>>,
}

/// A page of movements, newest first.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct History {
    pub movements: Vec<Movement>,
    /// The cursor of the next page, if there are older transfers: the timestamp down to which this page is complete.
    pub earlier: Option<u64>,
}

impl History {
    /// Cuts movements, newest first, to a page. They must be complete down to the timestamp `complete_to`, or
    /// altogether if that is `None`.
    fn page(mut movements: Vec<Movement>, mut complete_to: Option<u64>, limit: u32) -> History {
        if let Some(complete_to) = complete_to {
            movements.retain(|movement| movement.at >= complete_to);
        }
        if movements.len() > limit as usize {
            movements.truncate(limit as usize);
            complete_to = movements.last().map(|oldest| oldest.at);
        }
        // No transfer is older than the timestamp 1.
        History { movements, earlier: complete_to.filter(|timestamp| *timestamp > 1) }
    }
}

impl<L: Ledger, B: Bank> Vouchers<L, B> {
    /// Returns a wallet's balance, or `None` if there is no such wallet.
    pub async fn balance(&self, actor: Actor, wallet: u128) -> Result<StaleRead<Option<Balance>>, Failure> {
        authorize_reader(actor, wallet)?;
        let read = self.ledger.balances(&[self.chart.wallet(wallet)]).await?;
        let account = read.value.first().map(|found| self.checked_wallet(found.clone())).transpose()?;
        let balance = account.map(|account| Balance {
            available: account.credits_posted.0.saturating_sub(account.debits_posted.0 + account.debits_pending.0),
            held: account.debits_pending.0,
            arriving: account.credits_pending.0,
        });
        Ok(StaleRead::of(&read.at, balance))
    }

    /// Returns the lots in a wallet, newest first.
    pub async fn vouchers(&self, actor: Actor, wallet: u128) -> Result<StaleRead<Vec<Voucher>>, Failure> {
        let StaleRead { age_ms, value } = self.balance(actor, wallet).await?;
        value.ok_or(Failure::NotFound)?;
        // Larger pages of credits are tried until one explains the balance.
        for limit in [CREDITS_PAGE, 16 * CREDITS_PAGE, EVENTS_MAX as u32] {
            let Some(past) = self.read_stale(self.chart.wallet(wallet), limit).await? else { continue };
            let refund = |id| {
                let transfers = past.refund(id, &self.scheme, self.today(), self.new_id());
                transfers.map(|transfers| transfers[refund_chain::REFUND].amount.0)
            };
            let value =
                past.lots.iter().map(|lot| Voucher { lot: lot.clone(), refund: lot.purchase.map(refund) }).collect();
            return Ok(StaleRead { age_ms, value });
        }
        Err(Failure::Contended)
    }

    /// Returns up to `limit` movements of a wallet, newest first. `before` is the `earlier` of the previous page.
    pub async fn history(
        &self,
        actor: Actor,
        wallet: u128,
        limit: u32,
        before: Option<u64>,
    ) -> Result<StaleRead<History>, Failure> {
        authorize_reader(actor, wallet)?;
        let history = self.history_of(self.chart.wallet(wallet), limit, before).await?;
        self.with_parties(history).await
    }

    /// Returns up to `limit` movements of a merchant's three accounts, newest first: its sales, its payouts, and the
    /// returns that were advanced for it. `before` is the `earlier` of the previous page.
    pub async fn merchant_history(
        &self,
        actor: Actor,
        number: u128,
        limit: u32,
        before: Option<u64>,
    ) -> Result<StaleRead<History>, Failure> {
        authorize_merchant(actor, number)?;
        let mut age_ms = 0;
        let mut complete_to = None;
        let mut movements = Vec::new();
        for kind in Kind::OF_MERCHANT {
            let part = self.history_of(kind.beside(self.chart.merchant(number)), limit, before).await?;
            age_ms = age_ms.max(part.age_ms);
            // The merged history is complete only as far back as each of its parts is.
            complete_to = part.value.earlier.max(complete_to);
            for movement in part.value.movements {
                // A repayment is listed already as a debit of the merchant's sales.
                let is_repayment = kind == Kind::MerchantDebt && movement.is_credit;
                if !is_repayment {
                    movements.push(movement);
                }
            }
        }

        movements.sort_by_key(|movement| Reverse(movement.at));
        self.with_parties(StaleRead { age_ms, value: History::page(movements, complete_to, limit) }).await
    }

    /// Looks up the number and the name of each movement's party. A party whose account isn't found is left out.
    async fn with_parties(&self, mut history: StaleRead<History>) -> Result<StaleRead<History>, Failure> {
        let movements = &mut history.value.movements;
        let ids: BTreeSet<AccountId> =
            movements.iter().filter_map(|movement| Some(movement.party.as_ref()?.account)).collect();
        if !ids.is_empty() {
            let found = self.ledger.balances(&Vec::from_iter(ids)).await?.value;
            let found: BTreeMap<AccountId, _> = found.iter().map(|account| (account.id, account)).collect();
            for movement in movements {
                let found = movement.party.as_ref().and_then(|party| found.get(&party.account));
                movement.party = found.map(|account| Party {
                    account: account.id,
                    number: account.user_data_128,
                    name: account.text.memo().into(),
                });
            }
        }
        Ok(history)
    }

    /// Returns up to `limit` movements of an account that are older than `before`, without their parties' numbers and
    /// names. They come from at most `TRANSFERS_MAX` transfers, not counting control transfers.
    async fn history_of(
        &self,
        account_id: AccountId,
        limit: u32,
        before: Option<u64>,
    ) -> Result<StaleRead<History>, Failure> {
        if !(1..=HISTORY_LIMIT_MAX).contains(&limit) {
            return Err(Failure::Invalid { field: "limit", reason: "must be 1 to 1,000" });
        }
        if before.is_some_and(|before| !(2..1 << 63).contains(&before)) {
            return Err(Failure::Invalid { field: "before", reason: "must be the `earlier` of a response" });
        }

        let flags = [AccountFilterFlags::DEBITS, AccountFilterFlags::CREDITS, AccountFilterFlags::REVERSED];
        let mut filter = AccountFilter {
            account_id,
            timestamp_max: before.map_or(0, |before| before - 1),
            limit: TRANSFERS_PER_MOVEMENT * limit + 1,
            flags: flags.into_iter().collect(),
            ..AccountFilter::default()
        };
        loop {
            let read = self.page_without_controls(&filter).await?;
            let resolved =
                if before.is_some() { self.resolved_holds(&read.value.items).await? } else { BTreeSet::new() };
            let movements = self.movements(filter.account_id, &read.value.items, resolved, read.at.timestamp);
            let is_page_full = read.value.items.len() == filter.limit as usize;
            // Holds and purchases that came to nothing fill a page and give no line. The larger page starts at the
            // newest transfer again, because another replica, with another state, may answer it.
            if is_page_full && movements.len() <= limit as usize && filter.limit < TRANSFERS_MAX {
                filter.limit = (4 * filter.limit).min(TRANSFERS_MAX);
                continue;
            }

            let complete_to = match read.value.items.last() {
                Some(oldest) if is_page_full => Some(oldest.timestamp),
                // The ledger has ended its scan early.
                _ if read.value.scanned_to > 0 => Some(read.value.scanned_to),
                _ => None,
            };
            return Ok(StaleRead::of(&read.at, History::page(movements, complete_to, limit)));
        }
    }

    /// Returns the card holds among these transfers that were captured or cancelled, which may be on a newer page.
    async fn resolved_holds(&self, transfers: &[Transfer]) -> Result<BTreeSet<TransferId>, Failure> {
        let mut ids = Vec::new();
        for transfer in transfers {
            if transfer.code == code::PAYMENT && transfer.flags.contains(TransferFlags::PENDING) {
                ids.extend([self.chart.post_id(transfer.id), self.chart.void_id(transfer.id)]);
            }
        }
        let found = if ids.is_empty() { Vec::new() } else { self.ledger.stale_transfers(&ids).await?.value };
        Ok(found.iter().map(|resolution| resolution.pending_id).collect())
    }

    /// Reads a page, newest first, without control transfers such as freezes. Older transfers take their places, from
    /// up to `PAGES_MAX` reads. If the page stays short, its `scanned_to` says how far back it is complete.
    async fn page_without_controls(&self, filter: &AccountFilter) -> Result<Read<Page<Transfer>>, Failure> {
        let Read { at, value: mut page } = self.ledger.statement(filter).await?;
        let mut items = Vec::new();
        let mut limit = filter.limit;
        let mut pages_count = 1;
        let scanned_to = loop {
            let last_of_full_page = page.items.get(limit as usize - 1).map(|oldest| oldest.timestamp);
            items.extend(page.items.into_iter().filter(|transfer| !transfer.flags.intersects(TransferFlags::CONTROL)));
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

    /// Turns an account's transfers, newest first, into the lines of its history. Marks, voids, and holds that have
    /// ended give no line. `resolved` has the holds that a newer page has posted or voided.
    fn movements(
        &self,
        account: AccountId,
        transfers: &[Transfer],
        mut resolved: BTreeSet<TransferId>,
        log_time: u64,
    ) -> Vec<Movement> {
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

            let is_credit = transfer.credit_account_id == account;
            let other = if is_credit { transfer.debit_account_id } else { transfer.credit_account_id };
            let party = match Kind::of(other) {
                Some(Kind::Wallet | Kind::Merchant) => Some(other),
                Some(Kind::MerchantDebt) if transfer.code == code::RETURN => Some(Kind::Merchant.beside(other)),
                _ => None,
            };
            let is_purchase = transfer.code == code::PURCHASE && !is_foreign(transfer);
            movements.push(Movement {
                id: transfer.user_data_128,
                kind,
                is_credit,
                amount: transfer.amount.0,
                at: transfer.timestamp,
                purchase: if is_purchase { Some(Purchase::of(transfer, false)) } else { None },
                // `with_parties` fills in the number and the name.
                party: party.map(|account| Party { account, number: 0, name: String::new() }),
            });
        }
        movements
    }
}

fn authorize_reader(actor: Actor, wallet: u128) -> Result<(), Failure> {
    let is_allowed = actor == Actor::Person(wallet) || actor == Actor::Operator;
    authorize(is_allowed, "only its holder or the operator reads a wallet")
}

/// Returns the name under which a history shows a transfer, or `None` if it doesn't show the transfer.
fn kind(transfer: &Transfer, is_pending: bool) -> Option<&'static str> {
    Some(match transfer.code {
        _ if is_foreign(transfer) && transfer.amount.is_zero() => return None,
        _ if is_foreign(transfer) => "correction",
        // An open purchase is not the person's money yet.
        code::PURCHASE if is_pending => return None,
        code::PURCHASE => "purchase",
        code::PAYMENT if is_pending => "held",
        code::PAYMENT => "payment",
        code::REFUND => "refund",
        code::DISCOUNT => "discount_returned",
        code::OPENING => "opening_balance",
        code::COMPENSATION => "compensation",
        code::RETURN => "return",
        code::REDEMPTION => "paper",
        code::PAYOUT if !transfer.amount.is_zero() => "payout",
        code::PAYOUT_REJECTED => "payout_rejected",
        code::REPAYMENT => "debt_repaid",
        _ => return None,
    })
}
