//! Builds the JSON views of records with their names.
//!
//! Not here: finding the names (`service/naming.rs`).

use jangbu_ledger::{Account, Step, StepRefusal, StepResult, StepStatus, Transfer};
use jangbu_proto::{
    convert::ChangeEvent,
    json::{AccountView, ChangeEventView, StepRefusalView, StepResultView, TransferView},
};

use crate::service::Namer;

impl Namer<'_> {
    pub(super) fn account_view(&mut self, account: &Account) -> AccountView {
        self.with_account_names(account.into(), account)
    }

    pub(super) fn account_views(&mut self, accounts: &[Account]) -> Vec<AccountView> {
        accounts.iter().map(|account| self.account_view(account)).collect()
    }

    pub(super) fn transfer_view(&mut self, transfer: &Transfer) -> TransferView {
        self.with_transfer_names(transfer.into(), transfer)
    }

    pub(super) fn transfer_views(&mut self, transfers: &[Transfer]) -> Vec<TransferView> {
        transfers.iter().map(|transfer| self.transfer_view(transfer)).collect()
    }

    pub(super) fn event_view(&mut self, event: &ChangeEvent) -> ChangeEventView {
        let view = ChangeEventView::from(event);
        ChangeEventView {
            transfer: self.with_transfer_names(view.transfer, &event.transfer),
            debit_account: self.with_account_names(view.debit_account, &event.debit_account),
            credit_account: self.with_account_names(view.credit_account, &event.credit_account),
            ..view
        }
    }

    pub(super) fn result_view(&mut self, step: &Step, result: &StepResult) -> StepResultView {
        let mut view = StepResultView::new(step, result);
        view.legs = view.legs.map(|legs| self.with_leg_names(legs, &result.legs));
        for (balance, (id, _)) in view.balances.iter_mut().flatten().zip(&result.balances) {
            balance.account_name = self.account_name(Some(*id));
        }
        view.refusal = result.refusal.as_ref().map(|refusal| self.refusal_view(result.status, refusal));
        view
    }

    pub(super) fn refusal_view(&mut self, status: StepStatus, refusal: &StepRefusal) -> StepRefusalView {
        StepRefusalView::new(status, refusal, self.account_name(refusal.account_id))
    }

    /// Adds names to the `views` of these legs.
    pub(super) fn with_leg_names(&mut self, views: Vec<TransferView>, legs: &[Transfer]) -> Vec<TransferView> {
        views.into_iter().zip(legs).map(|(view, leg)| self.with_transfer_names(view, leg)).collect()
    }

    fn with_account_names(&mut self, view: AccountView, account: &Account) -> AccountView {
        match self.account(account.id, account.ledger, account.code, account.text.reference()) {
            Some(names) => view.with_names(names),
            None => view,
        }
    }

    fn with_transfer_names(&mut self, view: TransferView, transfer: &Transfer) -> TransferView {
        match self.transfer(transfer.ledger, transfer.code, transfer.debit_account_id, transfer.credit_account_id) {
            Some(names) => view.with_names(names),
            None => view,
        }
    }
}
