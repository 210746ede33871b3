//! Carries out the orders to freeze: freezes the account, and later lifts the freeze, or leaves it to a person.
//!
//! ```text
//! ordered ─► frozen ─┬─ its time is over, or its alerts are clear ─► lifted
//!    │               ├─ the verdict is fraud ──────────────────────► kept
//!    │               └─ a person has unfrozen the account since ───► taken_over
//!    └─ the account is frozen already ─────────────────────────────► taken_over
//! ```
//!
//! A freeze has one id with which it can be lifted. Keeping it uses that id up, in a chain that unfreezes and freezes, so a lift that is
//! still on its way does nothing. The ledger can't make a lift depend on other clients' freezes: if a person unfreezes and freezes between
//! the last read and the lift, the account's history shows it afterwards, and that freeze is restored at once.
//!
//! Invariants
//! * Each step has a derived id and may be repeated, by any instance. A case has no end until its last step is done.
//! * A freeze is sent before its case ends, so none arrives later and stays.

use jangbu_client::{
    AccountFilterFlags, AccountFlags, AccountId, Client, CreateTransferStatus as Status, Text, Transfer, TransferFlags,
    TransferId,
};
use jangbu_shared::{Failure, connection, failure::Kind};

use crate::{
    cases::{self, Case, Cases, KEPT, LIFTED, Verdict, create_chain, is_there},
    config::Config,
};

const FREEZING: TransferFlags = TransferFlags::FREEZING;
const UNFREEZING: TransferFlags = TransferFlags::UNFREEZING;

/// All its functions block on a quorum.
pub(crate) struct Freezer<'a> {
    client: Client,
    config: &'a Config,
    against: AccountId,
}

impl<'a> Freezer<'a> {
    /// Checks the account `against` and the right to freeze: a refused freeze would burn its id.
    pub(crate) async fn new(client: Client, config: &'a Config) -> Result<Freezer<'a>, Failure> {
        let invalid =
            || Failure::usage("freeze.against: must be one of the scheme's own accounts in the watched ledger");
        let against = config.freeze.against.ok_or_else(invalid)?;
        let found = client.lookup_accounts(&[against]).await.map_err(connection::failure)?.value;
        found.iter().find(|it| it.ledger == config.ledger && !config.is_customer(it)).ok_or_else(invalid)?;
        // The id 0 is refused after the check of the credential.
        create_chain(&client, vec![Transfer { ledger: config.ledger, flags: FREEZING, ..Transfer::default() }]).await?;
        Ok(Freezer { client, config, against })
    }

    pub(crate) async fn is_frozen(&self, account: u128) -> Result<bool, Failure> {
        let found = self.client.lookup_accounts(&[AccountId(account)]).await.map_err(connection::failure)?.value;
        Ok(found.iter().any(|account| account.flags.contains(AccountFlags::FROZEN)))
    }

    /// Does what is due for a case with an order. `may_expire`: all payments so far are judged, so none would extend the freeze.
    pub(crate) async fn advance(&self, cases: &mut Cases, case: &Case, may_expire: bool) -> Result<(), Failure> {
        let memo = format!("automatic freeze, by rule {}", case.alert.rule);
        let is_own = self.send(vec![self.control(cases, case, "freeze", FREEZING, &memo)]).await?;
        let outcome = match cases.verdict_on_freeze(case) {
            _ if !is_own => "taken_over",
            Some(Verdict::Fraud) => self.keep(cases, case).await?,
            None if !may_expire || !cases.has_expired(case.id).await? => return Ok(()),
            Some(Verdict::Clear) | None => self.lift(cases, case).await?,
        };
        cases.end(case.id, outcome).await
    }

    async fn keep(&self, cases: &Cases, case: &Case) -> Result<&'static str, Failure> {
        let memo = "a reviewer has confirmed the fraud: this freeze has no end";
        let keep = self.control(cases, case, "keep", FREEZING, memo);
        self.send(vec![self.control(cases, case, "lift", UNFREEZING, memo), keep.clone()]).await?;
        // If the freeze was lifted a moment or a day before.
        self.send(vec![keep]).await?;
        Ok(KEPT)
    }

    async fn lift(&self, cases: &Cases, case: &Case) -> Result<&'static str, Failure> {
        let mut lift = self.control(cases, case, "lift", UNFREEZING, "the automatic freeze ends");
        if !self.controls_since_freeze(cases, case).await?.is_empty() {
            // No account has this id. The refusal burns the lift's id, against another instance's lift that is on its way.
            lift.debit_account_id = AccountId(lift.id.0);
        }
        self.send(vec![lift.clone()]).await?;
        let controls = self.controls_since_freeze(cases, case).await?;
        match controls.iter().position(|control| control.id == lift.id) {
            Some(index) if controls[index].flags.contains(TransferFlags::LINKED) => return Ok(KEPT),
            Some(0) => return Ok(LIFTED),
            Some(_) => {
                let memo = "restores another's freeze, which the end of an automatic one has lifted";
                self.send(vec![self.control(cases, case, "restore", FREEZING, memo)]).await?;
            }
            None => {}
        }
        Ok("taken_over")
    }

    /// The account's freezes and unfreezes after this case's freeze.
    async fn controls_since_freeze(&self, cases: &Cases, case: &Case) -> Result<Vec<Transfer>, Failure> {
        let (flags, freeze) =
            (AccountFilterFlags::DEBITS.with(AccountFilterFlags::CONTROL), step_id(cases, case, "freeze"));
        let (account, mut controls) = (AccountId(case.alert.account), Vec::new());
        cases::each_transfer(&self.client, account, flags, case.raised_at, |it| controls.push(it)).await?;
        let later = controls.into_iter().skip_while(|control| control.id != freeze).skip(1);
        Ok(later.filter(|control| control.flags.intersects(FREEZING.with(UNFREEZING))).collect())
    }

    fn control(&self, cases: &Cases, case: &Case, step: &str, flags: TransferFlags, memo: &str) -> Transfer {
        Transfer {
            id: step_id(cases, case, step),
            debit_account_id: AccountId(case.alert.account),
            credit_account_id: self.against,
            ledger: self.config.ledger,
            code: self.config.freeze.transfer_code,
            flags,
            text: Text::new(&format!("alert {}", case.id), memo).unwrap_or_default(),
            ..Transfer::default()
        }
    }

    /// Returns whether the first id is used. Otherwise it is burnt, or its transfer can never succeed.
    async fn send(&self, chain: Vec<Transfer>) -> Result<bool, Failure> {
        match create_chain(&self.client, chain).await? {
            status if is_there(status) => Ok(true),
            Status::DebitAccountFrozen
            | Status::DebitAccountNotFrozen
            | Status::DebitAccountNotFound
            | Status::AccountNotFreezable
            | Status::IdAlreadyFailed => Ok(false),
            status => {
                Err(Failure::new(Kind::Conflict, format!("the watched ledger refuses a control transfer: {status}")))
            }
        }
    }
}

/// With the alert's timestamp: a restore frees ids that every reader has seen, and an alert that is raised again must not need them.
fn step_id(cases: &Cases, case: &Case, step: &str) -> TransferId {
    cases.derive(step, case.id, case.raised_at)
}
