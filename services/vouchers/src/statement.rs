//! Balance, vouchers and history of a wallet, and the history of a merchant. All are available without a quorum, and
//! report their staleness.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use jangbu_client::{AccountFilter, AccountFilterFlags as Flags, AccountId, Transfer, TransferFlags};

use crate::{
    actor::Actor,
    bank::Bank,
    chart::{Kind, code},
    ledger::{Freshness, Ledger, StaleRead},
    lots::Lot,
    rules::{self, Refusal},
    service::{Failure, Purchase, Vouchers, authorize, authorize_merchant},
    transaction::{Memo, number_of},
};

const HISTORY_LIMIT_MAX: u32 = 1_000;

/// Selects the transfers that moved money into or out of an account.
const POSTED: Flags = Flags::POSTED_ONLY.with(Flags::DEBITS).with(Flags::CREDITS).with(Flags::REVERSED);
/// Selects open holds, once a side is added.
const OPEN: Flags = Flags::OPEN.with(Flags::REVERSED);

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
    /// The caller's id of the operation. For an opening balance it is the id of the lot, or 0. For a payout it is the
    /// payout's day.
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
        let read = self.wallet_account(wallet, Freshness::Stale).await?;
        let balance = read.value.map(|account| Balance {
            available: account.credits_posted.0.saturating_sub(account.debits_posted.0 + account.debits_pending.0),
            held: account.debits_pending.0,
            arriving: account.credits_pending.0,
        });
        Ok(StaleRead::of(&read.at, balance))
    }

    /// Returns the lots in a wallet, newest first.
    pub async fn vouchers(&self, actor: Actor, wallet: u128) -> Result<StaleRead<Vec<Voucher>>, Failure> {
        authorize_reader(actor, wallet)?;
        let read = self.read_wallet(wallet, Freshness::Stale).await?;
        let vouchers = read.value.lots.iter().map(|lot| {
            let refund = lot.purchase.map(|_| rules::refund(&read.value, lot, &self.scheme, self.today()));
            Voucher { lot: lot.clone(), refund }
        });
        Ok(StaleRead::of(&read.at, vouchers.collect()))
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
        let account = self.chart.wallet(wallet);
        // The wallet's pending credits are open purchases, which aren't the person's money yet.
        self.history_of(&[(account, POSTED), (account, OPEN.with(Flags::DEBITS))], limit, before).await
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
        let [sales, paper, debt] = Kind::OF_MERCHANT.map(|kind| kind.beside(self.chart.merchant(number)));
        // The credits of the debt are repayments, which are already listed as debits of the sales.
        let advances = POSTED.without(Flags::CREDITS);
        let sources = [(sales, POSTED), (paper, POSTED), (debt, advances), (sales, OPEN.with(Flags::CREDITS))];
        self.history_of(&sources, limit, before).await
    }

    /// Merges the transfers of several queries into one page of history.
    async fn history_of(
        &self,
        sources: &[(AccountId, Flags)],
        limit: u32,
        before: Option<u64>,
    ) -> Result<StaleRead<History>, Failure> {
        if !(1..=HISTORY_LIMIT_MAX).contains(&limit) {
            return Err(Failure::Invalid { field: "limit", reason: "must be between 1 and 1,000" });
        }
        if before.is_some_and(|before| !(2..1 << 63).contains(&before)) {
            return Err(Failure::Invalid {
                field: "before",
                reason: "must be the `earlier` value from a previous response",
            });
        }

        let mut age_ms = 0;
        let mut complete_to = None;
        let mut movements = Vec::new();
        for &(account_id, flags) in sources {
            let filter = AccountFilter {
                flags,
                // The merged history is complete only as far back as each of its sources is.
                timestamp_min: complete_to.unwrap_or(0),
                timestamp_max: before.map_or(0, |before| before - 1),
                // One more transfer shows whether there is another page.
                ..AccountFilter::newest(account_id, limit + 1)
            };
            let read = self.ledger.account_transfers(&filter, Freshness::Stale).await?;
            if let Some(older) = read.value.next_account_filter(&filter) {
                complete_to = Some(older.timestamp_max + 1);
            }
            age_ms = age_ms.max(StaleRead::of(&read.at, ()).age_ms);
            movements.extend(read.value.items.iter().filter_map(|transfer| Movement::of(transfer, account_id)));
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
            let found = self.ledger.accounts(&Vec::from_iter(ids), Freshness::Stale).await?.value;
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
}

impl Movement {
    /// Returns the line that a transfer has in the history of `account`, or `None` if its code is unknown.
    fn of(transfer: &Transfer, account: AccountId) -> Option<Movement> {
        let kind = kind(transfer)?;
        let is_credit = transfer.credit_account_id == account;
        let other = if is_credit { transfer.debit_account_id } else { transfer.credit_account_id };
        let party = match Kind::of(other) {
            Some(Kind::Wallet | Kind::Merchant) => Some(other),
            Some(Kind::MerchantDebt) if transfer.code == code::RETURN => Some(Kind::Merchant.beside(other)),
            _ => None,
        };
        let id = match transfer.code {
            code::OPENING => transfer.user_data_128,
            code::REDEMPTION => Memo::of(transfer).redemption,
            _ => number_of(transfer),
        };
        Some(Movement {
            id,
            kind,
            is_credit,
            amount: transfer.amount.0,
            at: transfer.timestamp,
            purchase: (kind == "purchase").then(|| Purchase::of(transfer)),
            // `with_parties` fills in the number and the name.
            party: party.map(|account| Party { account, number: 0, name: String::new() }),
        })
    }
}

fn authorize_reader(actor: Actor, wallet: u128) -> Result<(), Failure> {
    let is_allowed = actor == Actor::Person(wallet) || actor == Actor::Operator;
    authorize(is_allowed, "only the wallet's holder or the operator can read it")
}

/// Returns the name under which a history shows a posted transfer or an open hold.
fn kind(transfer: &Transfer) -> Option<&'static str> {
    Some(match transfer.code {
        // The service never uses the ledger's refunds, so this one was made by hand.
        _ if transfer.flags.contains(TransferFlags::REFUND) => "correction",
        code::PURCHASE => "purchase",
        code::PAYMENT if transfer.flags.contains(TransferFlags::PENDING) => "held",
        code::PAYMENT => "payment",
        code::REFUND => "refund",
        code::DISCOUNT => "discount_returned",
        code::OPENING => "opening_balance",
        code::COMPENSATION => "compensation",
        code::RETURN => "return",
        code::EXPIRY => "expiry",
        code::REDEMPTION => "paper",
        code::PAYOUT => "payout",
        code::PAYOUT_REJECTED => "payout_rejected",
        code::REPAYMENT => "debt_repaid",
        _ => return None,
    })
}
