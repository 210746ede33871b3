//! Carries out the orders to freeze: freezes the account, and later lifts the freeze, or leaves it to a person.
//!
//! ```text
//! ordered ─► frozen ─┬─ its time is over, or its alerts are clear ─► lifted
//!    │               ├─ the verdict is fraud, or `take-over` runs ─► kept
//!    │               └─ a person has unfrozen the account since ───► taken_over
//!    └─ the account is frozen already ─────────────────────────────► taken_over
//! ```
//!
//! Freezing and unfreezing are *control transfers*. Each freeze can be lifted with only one transfer id. Keeping the
//! freeze uses that id up, in a chain that unfreezes and freezes again, so a lift that is still on its way does
//! nothing.
//!
//! The ledger can't make a lift depend on other clients' freezes. If a person bypasses `take-over`, and unfreezes and
//! freezes the account between the last read and the lift, the lift ends that person's freeze. The account's history
//! shows this afterwards, and the person's freeze is restored at once.
//!
//! Terms
//! * A *case* is an alert with what followed it: an order to freeze, a verdict, and the end of the freeze.
//! * A *verdict* is a reviewer's decision on an alert: it confirms a fraud, or *clears* the alert as harmless.
//! * An *order* is the recorded decision to freeze an account. To *lift* the freeze is to unfreeze the account.
//!
//! Invariants
//! * Each step has a derived id and may be repeated, by any instance. A case has no end until its last step is done.
//! * A freeze is sent before its case ends, so no freeze arrives later and stays.

use jangbu_client::{
    AccountFilterFlags, AccountFlags, AccountId, Client, CreateTransferStatus as Status, Text, Transfer, TransferFlags,
    TransferId,
};
use jangbu_program::{Failure, connection, failure::Kind};

use crate::{
    cases::{self, Case, Cases, FreezeEnd, Verdict, create_chain, is_there},
    config::Config,
};

const FREEZING: TransferFlags = TransferFlags::FREEZING;
const UNFREEZING: TransferFlags = TransferFlags::UNFREEZING;

/// The control transfers that can be sent for a case.
#[derive(Clone, Copy)]
enum Step {
    Freeze,
    Lift,
    /// Freezes the account without an end, after the verdict fraud or for `take-over`.
    Keep,
    /// Freezes the account again, after a lift has ended another client's freeze.
    Restore,
}

impl Step {
    /// Returns the id of this step's transfer for a case.
    ///
    /// The id depends on the alert's timestamp. A restore from a backup frees ids that every reader has seen and could
    /// take, so an alert that is raised again needs new ids.
    fn id(self, cases: &Cases, case: &Case) -> TransferId {
        let purpose = match self {
            Step::Freeze => "freeze",
            Step::Lift => "lift",
            Step::Keep => "keep",
            Step::Restore => "restore",
        };
        cases.derive(purpose, case.id, case.raised_at)
    }

    fn flags(self) -> TransferFlags {
        match self {
            Step::Freeze | Step::Keep | Step::Restore => FREEZING,
            Step::Lift => UNFREEZING,
        }
    }
}

/// Whether a freeze may be lifted because its time is over.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Expiry {
    /// All payments so far are judged, so none of them can still extend the freeze.
    Allowed,
    /// A payment that isn't judged yet might extend the freeze.
    Deferred,
}

/// Sends control transfers to the watched ledger. Each `async` method blocks on a quorum.
pub(crate) struct Freezer<'a> {
    client: Client,
    config: &'a Config,
    /// The credit account of the control transfers.
    against: AccountId,
}

impl<'a> Freezer<'a> {
    /// Returns a freezer, after checking the account `freeze.against` and the right to freeze. The checks come first,
    /// because a refused freeze would burn its id.
    pub(crate) async fn new(client: Client, config: &'a Config) -> Result<Freezer<'a>, Failure> {
        let invalid =
            || Failure::usage("freeze.against: must be one of the scheme's own accounts in the watched ledger");
        let against = config.freeze.against.ok_or_else(invalid)?;
        let found = client.lookup_accounts(&[against]).await.map_err(connection::failure)?.value;
        if !found.iter().any(|account| account.ledger == config.ledger && !config.is_customer(account)) {
            return Err(invalid());
        }

        // This probe changes nothing: the node checks the credential, and then refuses the id 0.
        create_chain(&client, vec![Transfer { ledger: config.ledger, flags: FREEZING, ..Transfer::default() }]).await?;
        Ok(Freezer { client, config, against })
    }

    pub(crate) async fn is_frozen(&self, account: u128) -> Result<bool, Failure> {
        let found = self.client.lookup_accounts(&[AccountId(account)]).await.map_err(connection::failure)?.value;
        Ok(found.iter().any(|account| account.flags.contains(AccountFlags::FROZEN)))
    }

    /// Sends the freeze of a case with an order, which is safe to repeat. Then keeps or lifts the freeze, if a verdict
    /// or its expiry calls for that, and records the end.
    pub(crate) async fn advance(&self, cases: &mut Cases, case: &Case, expiry: Expiry) -> Result<(), Failure> {
        let freeze_exists = self.freeze(cases, case).await?;
        if !freeze_exists {
            return cases.end(case.id, FreezeEnd::TakenOver).await;
        }

        let end = match cases.verdict_on_freeze(case) {
            Some(Verdict::Fraud) => self.keep(cases, case).await?,
            Some(Verdict::Clear) => self.lift(cases, case).await?,
            None => {
                if expiry == Expiry::Deferred || !cases.has_expired(case.id).await? {
                    return Ok(());
                }
                self.lift(cases, case).await?
            }
        };
        cases.end(case.id, end).await
    }

    /// Atomically replaces the freeze of a case with an order by one without an end, and records how the freeze has
    /// ended. An account that was unfrozen first stays unfrozen.
    pub(crate) async fn take_over(&self, cases: &mut Cases, case: &Case) -> Result<(), Failure> {
        let freeze_exists = self.freeze(cases, case).await?;
        if !freeze_exists {
            return cases.end(case.id, FreezeEnd::TakenOver).await;
        }

        let memo = "a reviewer has taken the freeze over: it no longer expires";
        let chain = vec![self.control(cases, case, Step::Lift, memo), self.control(cases, case, Step::Keep, memo)];
        self.send(chain).await?;
        let end = self.conclude(cases, case).await?;
        cases.end(case.id, end).await
    }

    /// Returns whether the account is frozen by the freeze without an end that has replaced this case's freeze.
    pub(crate) async fn is_kept(&self, cases: &Cases, case: &Case) -> Result<bool, Failure> {
        let controls = self.controls_since_freeze(cases, case).await?;
        Ok(controls.last().is_some_and(|control| control.id == Step::Keep.id(cases, case)))
    }

    /// Sends a case's freeze, which is safe to repeat. Returns whether the ledger has that freeze.
    async fn freeze(&self, cases: &Cases, case: &Case) -> Result<bool, Failure> {
        let memo = format!("automatic freeze, by rule {}", case.alert.rule);
        self.send(vec![self.control(cases, case, Step::Freeze, &memo)]).await
    }

    /// Replaces a case's freeze by one without an end, and uses up the id of its lift.
    async fn keep(&self, cases: &Cases, case: &Case) -> Result<FreezeEnd, Failure> {
        let memo = "a reviewer has confirmed the fraud: this freeze doesn't expire";
        let lift = self.control(cases, case, Step::Lift, memo);
        let keep = self.control(cases, case, Step::Keep, memo);
        self.send(vec![lift, keep.clone()]).await?;
        // The chain fails if the freeze was already lifted. Then this transfer alone freezes the account again.
        self.send(vec![keep]).await?;
        Ok(FreezeEnd::Kept)
    }

    /// Lifts a case's freeze, unless the account was unfrozen or frozen since. Returns how the freeze has ended.
    async fn lift(&self, cases: &Cases, case: &Case) -> Result<FreezeEnd, Failure> {
        let mut lift = self.control(cases, case, Step::Lift, "the automatic freeze ends");
        if !self.controls_since_freeze(cases, case).await?.is_empty() {
            // The lift is made to fail, by naming an account that doesn't exist. The refusal burns the lift's id, so
            // another instance's lift that is on its way fails too.
            lift.debit_account_id = AccountId(lift.id.0);
        }
        self.send(vec![lift]).await?;
        self.conclude(cases, case).await
    }

    /// Returns how a case's freeze has ended, according to the account's history. The id of its lift must be used up.
    /// If the lift has ended another client's freeze, restores that freeze.
    async fn conclude(&self, cases: &Cases, case: &Case) -> Result<FreezeEnd, Failure> {
        let lift_id = Step::Lift.id(cases, case);
        let controls = self.controls_since_freeze(cases, case).await?;
        let Some(lift_index) = controls.iter().position(|control| control.id == lift_id) else {
            return Ok(FreezeEnd::TakenOver);
        };
        // Only `keep` and `take_over` send the lift in a chain.
        if controls[lift_index].flags.contains(TransferFlags::LINKED) {
            return Ok(FreezeEnd::Kept);
        }
        if lift_index == 0 {
            return Ok(FreezeEnd::Lifted);
        }

        // Another client unfroze and froze the account just before the lift.
        let memo = "restores a manual freeze that was lifted when an automatic freeze ended";
        self.send(vec![self.control(cases, case, Step::Restore, memo)]).await?;
        Ok(FreezeEnd::TakenOver)
    }

    /// Returns the account's freezes and unfreezes after this case's freeze, oldest first.
    async fn controls_since_freeze(&self, cases: &Cases, case: &Case) -> Result<Vec<Transfer>, Failure> {
        let account = AccountId(case.alert.account);
        let flags = AccountFilterFlags::DEBITS.with(AccountFilterFlags::CONTROL);
        let mut controls = Vec::new();
        cases::each_transfer(&self.client, account, flags, case.raised_at, |control| controls.push(control)).await?;

        let freeze_id = Step::Freeze.id(cases, case);
        let later = controls.into_iter().skip_while(|control| control.id != freeze_id).skip(1);
        Ok(later.filter(|control| control.flags.intersects(FREEZING.with(UNFREEZING))).collect())
    }

    /// Returns the control transfer for one step of a case.
    fn control(&self, cases: &Cases, case: &Case, step: Step, memo: &str) -> Transfer {
        Transfer {
            id: step.id(cases, case),
            debit_account_id: AccountId(case.alert.account),
            credit_account_id: self.against,
            ledger: self.config.ledger,
            code: self.config.freeze.transfer_code,
            flags: step.flags(),
            text: Text::new(&format!("alert {}", case.id), memo).unwrap_or_default(),
            ..Transfer::default()
        }
    }

    /// Sends control transfers as one chain. Returns true if the chain was created, or if one of its transfers already
    /// exists. Returns false if the account's state or a burnt id rules the chain out.
    async fn send(&self, chain: Vec<Transfer>) -> Result<bool, Failure> {
        match create_chain(&self.client, chain).await? {
            status if is_there(status) => Ok(true),
            Status::DebitAccountFrozen
            | Status::DebitAccountNotFrozen
            | Status::DebitAccountNotFound
            | Status::AccountNotFreezable
            | Status::IdAlreadyFailed => Ok(false),
            status => {
                Err(Failure::new(Kind::Conflict, format!("the watched ledger refused a control transfer: {status}")))
            }
        }
    }
}
