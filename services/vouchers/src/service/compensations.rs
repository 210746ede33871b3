//! Compensations: money from the public budget for people and merchants, as after an outage.

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use jangbu_client::{AccountId, StepStatus as Status};

use super::{
    AT_ONCE, DIFFERENT_BODY, Failure, Vouchers, authorize,
    booking::{require_booked, require_paid},
    check_amount,
};
use crate::{
    actor::Actor,
    bank::Bank,
    chart::code,
    ledger::Ledger,
    lots,
    rules::{self, Refusal},
    transaction::{Memo, item, operation},
};

/// The most recipients of one compensation. It bounds the time of the call.
const RECIPIENTS_MAX: usize = 10_000;

/// The wallet or merchant with this number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Recipient {
    Wallet(u128),
    /// A merchant's compensation is paid out like a sale.
    Merchant(u128),
}

impl<L: Ledger, B: Bank> Vouchers<L, B> {
    /// Pays each recipient once for this id. Returns the recipients that were refused; a repetition tries them again.
    pub async fn compensate(
        &self,
        actor: Actor,
        id: u128,
        recipients: &[Recipient],
        amount: u128,
    ) -> Result<Vec<(Recipient, Refusal)>, Failure> {
        authorize(actor == Actor::Operator, "only the operator can pay compensation")?;
        check_amount(amount)?;
        let digest = self.digest_campaign(recipients, amount)?;
        self.check_clock().await?;

        // This record binds the id to the amount and the recipients.
        let steps = self.steps.with_text(Memo { digest, ..Memo::default() }.text(""));
        let campaign = steps.pay(&self.chart.id(operation::CAMPAIGN, id, &[]), [self.chart.record()])?;
        let result = self.insist_on(actor, vec![campaign]).await?;
        if result.status == Status::ExistsWithDifferentBody {
            return Err(DIFFERENT_BODY);
        }
        require_booked(&result)?;

        let refusals = stream::iter(recipients.iter().copied()).map(async |recipient| {
            match self.pay_gift(id, recipient, amount).await {
                Ok(()) => Ok(None),
                Err(Failure::Refused(refusal)) => Ok(Some((recipient, refusal))),
                // Other recipients may have been paid.
                Err(failure) => Err(failure.partly_done()),
            }
        });
        refusals.buffered(AT_ONCE).try_filter_map(async |refused| Ok(refused)).try_collect().await
    }

    /// Pays one recipient of a compensation, unless it was paid before. Blocks on a quorum.
    async fn pay_gift(&self, campaign: u128, recipient: Recipient, amount: u128) -> Result<(), Failure> {
        let account = self.account_of(recipient);
        let mut steps = self.steps.with_legs();
        if let Recipient::Wallet(_) = recipient {
            let today = self.today();
            let lot = Memo { day: today.0, ..Memo::default() }.text(&lots::reference(account));
            steps = steps.with_text(lot).with_conditions([rules::holding_cap(account, self.scheme.on(today))]);
        }
        let gift = [item("gift", amount, code::COMPENSATION, self.chart.subsidy, account)];
        let step = steps.pay(&self.chart.id(operation::GIFT, campaign, &[account]), gift)?;
        require_paid(&self.insist_on(Actor::Operator, vec![step]).await?, account, amount)
    }

    /// Checks the recipients of a compensation, and returns a digest of its body that doesn't depend on their order.
    fn digest_campaign(&self, recipients: &[Recipient], amount: u128) -> Result<u128, Failure> {
        let invalid = |reason| Err(Failure::Invalid { field: "wallets and merchants", reason });
        if !(1..=RECIPIENTS_MAX).contains(&recipients.len()) {
            return invalid("must list 1 to 10,000 recipients");
        }
        let mut accounts: Vec<u128> = recipients.iter().map(|recipient| self.account_of(*recipient).0).collect();
        accounts.sort_unstable();
        if accounts.windows(2).any(|pair| pair[0] == pair[1]) {
            return invalid("must not list a recipient twice");
        }
        let body: Vec<u8> = [amount].into_iter().chain(accounts).flat_map(u128::to_be_bytes).collect();
        Ok(self.chart.digest("recipients", &body))
    }

    fn account_of(&self, recipient: Recipient) -> AccountId {
        match recipient {
            Recipient::Wallet(number) => self.chart.wallet(number),
            Recipient::Merchant(number) => self.chart.merchant(number),
        }
    }
}
