//! Finishes the operations that a crash or an outage has interrupted.
//!
//! Each operation that involves the bank keeps a hold open until the bank has responded. So the open holds of three
//! accounts are exactly the unfinished operations, and recovery needs no state of its own:
//!
//! | account | open hold | recovery |
//! |---|---|---|
//! | `trust` | a purchase | gives the purchase up |
//! | `reversing` | the reversal of a purchase | has the bank reverse the withdrawal |
//! | `payable` | a refund that is owed | has the bank pay the refund |
//!
//! Each step is idempotent, so all instances of the service may recover at the same time.

use futures_util::future::join_all;
use jangbu_client::{AccountFilter, AccountFilterFlags, AccountId, EVENTS_MAX, Transfer};

use crate::{
    bank::Bank,
    chart::Kind,
    ledger::{Freshness, Ledger},
    service::{Failure, Vouchers},
    transaction::{Memo, id_of, number_of, operation},
};

/// The age, in nanoseconds, from which no caller waits for an operation any more.
pub const ABANDONED_AFTER: u64 = 30_000_000_000;

/// The number of operations that are finished at once, and share requests to the ledger: an outage leaves hundreds.
const AT_ONCE: usize = 32;

/// What a pass has done.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Recovered {
    pub given_up: usize,
    pub paid_out: usize,
    /// The number of operations that stay open, as the bank doesn't respond or the ledger holds something unexpected.
    pub waiting: usize,
}

impl<L: Ledger, B: Bank> Vouchers<L, B> {
    /// Makes one pass over the open holds that are older than `age_ns`. Blocks on a quorum and on the bank.
    pub async fn recover(&self, age_ns: u64) -> Result<Recovered, Failure> {
        let until = (self.clock)().saturating_sub(age_ns);
        let mut holds = Vec::new();
        for account in [self.chart.trust, self.chart.reversing, self.chart.payable] {
            holds.extend(self.open_holds(account, until).await?);
        }

        let mut recovered = Recovered::default();
        for holds in holds.chunks(AT_ONCE) {
            // A clock that is ahead would give up the purchases that other instances have in progress.
            self.check_clock().await?;
            let results = join_all(holds.iter().map(|hold| self.finish(hold))).await;
            for (hold, result) in holds.iter().zip(results) {
                match result {
                    Ok(()) if hold.debit_account_id == self.chart.payable => recovered.paid_out += 1,
                    Ok(()) => recovered.given_up += 1,
                    // One such operation must not hold up the others.
                    Err(Failure::Bank(_)) => recovered.waiting += 1,
                    Err(error @ (Failure::Unexpected(_) | Failure::Refused(_))) => {
                        tracing::error!(%error, transaction = id_of(hold), "failed to recover an operation");
                        recovered.waiting += 1;
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(recovered)
    }

    /// Lists the open holds that debit an account, up to the timestamp `until`. Blocks on a quorum.
    async fn open_holds(&self, account: AccountId, until: u64) -> Result<Vec<Transfer>, Failure> {
        let flags = [AccountFilterFlags::DEBITS, AccountFilterFlags::OPEN, AccountFilterFlags::REVERSED];
        let all =
            AccountFilter { flags: flags.into_iter().collect(), ..AccountFilter::newest(account, EVENTS_MAX as u32) };
        let mut next = Some(all);
        let mut holds = Vec::new();
        while let Some(filter) = next {
            let page = self.ledger.account_transfers(&filter, Freshness::Linearizable).await?.value;
            next = page.next_account_filter(&filter);
            holds.extend(page.items.into_iter().filter(|hold| hold.timestamp <= until));
        }
        Ok(holds)
    }

    /// Finishes the operation of an open hold. The bank is called only if the secret derives the hold's id.
    async fn finish(&self, hold: &Transfer) -> Result<(), Failure> {
        let customer = Memo::of(hold).customer;
        for kind in [Kind::Wallet, Kind::Buyer] {
            let owner = [self.chart.account(kind, customer).id];
            let id = |operation| self.chart.id(operation, number_of(hold), &owner);
            if id_of(hold) == id(operation::PURCHASE) {
                return self.give_up_purchase(hold).await.map(drop);
            }
            if id_of(hold) == id(operation::REVERSAL) {
                return self.reverse(&id(operation::PURCHASE), id_of(hold), customer, hold.amount.0).await;
            }
            if id_of(hold) == id(operation::OWED) {
                return self.pay_out(hold).await;
            }
        }
        Err(Failure::Unexpected(format!("the service didn't create the hold {}", hold.id)))
    }
}
