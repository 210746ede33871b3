//! Serializes accounts, transfers and change events to JSON.

use jangbu_ledger::{Account, AccountBalance, AccountId, Author, EventKind, Leg, Name, PendingState, Transfer};
use serde::Serialize;

use crate::{
    convert::{ChangeEvent, PendingOutcome, PostedBalance},
    jangbu::v1::{AccountNames, TransferNames},
};

/// The JSON form of an account.
#[derive(Debug, Serialize)]
pub struct AccountView {
    pub id: String,
    pub debits_pending: String,
    pub debits_posted: String,
    pub credits_pending: String,
    pub credits_posted: String,
    /// The posted credits less the posted debits, which may be negative.
    pub balance: String,
    pub user_data_128: String,
    pub user_data_64: String,
    pub user_data_32: u32,
    pub ledger: u32,
    pub code: u16,
    pub flags: Vec<&'static str>,
    pub timestamp: String,
    /// The overdraft limit. The accounts of a change event have none, because events don't record it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<String>,
    pub reference: String,
    pub memo: String,
    /// The authenticated name that created the account. The accounts of a change event have none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub author: Option<String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub ledger_name: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub kind: String,
}

impl AccountView {
    /// Adds the names that the account has in its declared ledger.
    pub fn with_names(self, AccountNames { ledger_name, name, kind }: AccountNames) -> AccountView {
        AccountView { ledger_name, name, kind, ..self }
    }
}

impl From<&Account> for AccountView {
    fn from(account: &Account) -> AccountView {
        AccountView {
            id: account.id.to_string(),
            debits_pending: account.debits_pending.to_string(),
            debits_posted: account.debits_posted.to_string(),
            credits_pending: account.credits_pending.to_string(),
            credits_posted: account.credits_posted.to_string(),
            balance: difference(account.credits_posted.0, account.debits_posted.0),
            user_data_128: account.user_data_128.to_string(),
            user_data_64: account.user_data_64.to_string(),
            user_data_32: account.user_data_32,
            ledger: account.ledger,
            code: account.code,
            flags: account.flags.names().collect(),
            timestamp: account.timestamp.to_string(),
            limit: Some(account.limit.to_string()),
            reference: account.text.reference().to_owned(),
            memo: account.text.memo().to_owned(),
            author: author_name(&account.author),
            ledger_name: String::new(),
            name: String::new(),
            kind: String::new(),
        }
    }
}

/// The JSON form of an account's balances after one of its transfers.
#[derive(Debug, Serialize)]
pub struct BalanceView {
    pub timestamp: String,
    pub debits_pending: String,
    pub debits_posted: String,
    pub credits_pending: String,
    pub credits_posted: String,
}

impl From<&AccountBalance> for BalanceView {
    fn from(balance: &AccountBalance) -> BalanceView {
        BalanceView {
            timestamp: balance.timestamp.to_string(),
            debits_pending: balance.balances.debits_pending.to_string(),
            debits_posted: balance.balances.debits_posted.to_string(),
            credits_pending: balance.balances.credits_pending.to_string(),
            credits_posted: balance.balances.credits_posted.to_string(),
        }
    }
}

/// The JSON form of an account's posted balance as of a time.
#[derive(Debug, Serialize)]
pub struct BalanceAtView {
    pub id: String,
    pub at: String,
    pub debits_posted: String,
    pub credits_posted: String,
    /// The posted credits less the posted debits, which may be negative.
    pub balance: String,
}

impl BalanceAtView {
    pub fn new(id: AccountId, at: u64, posted: PostedBalance) -> BalanceAtView {
        BalanceAtView {
            id: id.to_string(),
            at: at.to_string(),
            debits_posted: posted.debits_posted.to_string(),
            credits_posted: posted.credits_posted.to_string(),
            balance: difference(posted.credits_posted.0, posted.debits_posted.0),
        }
    }
}

/// Returns `a - b` in decimal digits. The difference may be negative, and need not fit into 128 signed bits.
pub fn difference(a: u128, b: u128) -> String {
    if a >= b { (a - b).to_string() } else { format!("-{}", b - a) }
}

/// The JSON form of a transfer.
#[derive(Debug, Serialize)]
pub struct TransferView {
    pub id: String,
    pub debit_account_id: String,
    pub credit_account_id: String,
    pub amount: String,
    pub pending_id: String,
    pub original_id: String,
    /// The new overdraft limit, which only a transfer with `setting_limit` has.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<String>,
    /// The end of the closed period, which only a transfer with `closing_period` has.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub closed_until: Option<String>,
    /// The time at which the transfer counts in reports, which only a transfer with `backdated` has.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub effective_at: Option<String>,
    pub user_data_128: String,
    pub user_data_64: String,
    pub user_data_32: u32,
    pub timeout: u32,
    pub ledger: u32,
    pub code: u16,
    pub flags: Vec<&'static str>,
    pub timestamp: String,
    pub reference: String,
    pub memo: String,
    /// The transfer's place in its transaction, if a step booked it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leg: Option<Box<LegView>>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub ledger_name: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub kind: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub debit_account_name: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub credit_account_name: String,
}

impl TransferView {
    /// Adds the names that the transfer has in its declared ledger.
    pub fn with_names(self, names: TransferNames) -> TransferView {
        let TransferNames { ledger_name, kind, debit_account_name, credit_account_name } = names;
        TransferView { ledger_name, kind, debit_account_name, credit_account_name, ..self }
    }
}

impl From<&Transfer> for TransferView {
    fn from(transfer: &Transfer) -> TransferView {
        let shared = transfer.shared_fields();
        TransferView {
            id: transfer.id.to_string(),
            debit_account_id: transfer.debit_account_id.to_string(),
            credit_account_id: transfer.credit_account_id.to_string(),
            amount: transfer.amount.to_string(),
            pending_id: shared.pending_id.to_string(),
            original_id: shared.original_id.to_string(),
            limit: shared.limit.map(|limit| limit.to_string()),
            closed_until: shared.closed_until.map(|time| time.to_string()),
            effective_at: shared.effective_at.map(|time| time.to_string()),
            user_data_128: shared.user_data_128.to_string(),
            user_data_64: shared.user_data_64.to_string(),
            user_data_32: transfer.user_data_32,
            timeout: transfer.timeout,
            ledger: transfer.ledger,
            code: transfer.code,
            flags: transfer.flags.names().collect(),
            timestamp: transfer.timestamp.to_string(),
            reference: transfer.text.reference().to_owned(),
            memo: transfer.text.memo().to_owned(),
            leg: transfer.text.leg().map(|leg| Box::new(leg.into())),
            ledger_name: String::new(),
            kind: String::new(),
            debit_account_name: String::new(),
            credit_account_name: String::new(),
        }
    }
}

/// The JSON form of a transfer's place in its transaction.
#[derive(Debug, Default, Serialize)]
pub struct LegView {
    pub transaction_id: String,
    pub step: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refund_id: Option<String>,
    pub item: String,
    pub role: &'static str,
    pub index: u8,
    pub count: u8,
    pub effective_at: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fingerprint: Option<String>,
}

impl From<&Leg> for LegView {
    fn from(leg: &Leg) -> LegView {
        LegView {
            transaction_id: leg.transaction_id.to_string(),
            step: leg.step.name(),
            refund_id: unless_empty(&leg.refund_id),
            item: leg.item.to_string(),
            role: leg.role.name(),
            index: leg.index,
            count: leg.count,
            effective_at: leg.effective_at.to_string(),
            fingerprint: leg.fingerprint.map(|fingerprint| fingerprint.to_string()),
        }
    }
}

/// Returns a refund's id for JSON, which leaves out the empty id of other steps.
pub(super) fn unless_empty(refund_id: &Name) -> Option<String> {
    if refund_id.is_empty() { None } else { Some(refund_id.to_string()) }
}

/// The outcome of a pending transfer.
#[derive(Debug, Serialize)]
pub struct PendingView {
    state: &'static str,
    /// The id of the post or void.
    #[serde(skip_serializing_if = "Option::is_none")]
    by: Option<String>,
    /// The amount that the post moved, or that the void released.
    #[serde(skip_serializing_if = "Option::is_none")]
    amount: Option<String>,
    /// The time at which the pending transfer expires, if it has a timeout.
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_at: Option<String>,
}

impl PendingView {
    pub fn new(pending: &Transfer, PendingOutcome { state, by }: &PendingOutcome) -> Self {
        Self {
            state: pending_state_name(*state),
            by: by.as_ref().map(|by| by.id.to_string()),
            amount: by.as_ref().map(|by| by.amount.to_string()),
            expires_at: pending.expires_at().map(|expires_at| expires_at.to_string()),
        }
    }
}

/// The JSON form of a change event.
#[derive(Debug, Serialize)]
pub struct ChangeEventView {
    pub cursor: String,
    pub timestamp: String,
    #[serde(rename = "type")]
    pub kind: &'static str,
    pub continues: bool,
    /// The authenticated name that created the transfer. An expiry has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub author: Option<String>,
    pub transfer: TransferView,
    pub debit_account: AccountView,
    pub credit_account: AccountView,
}

impl From<&ChangeEvent> for ChangeEventView {
    fn from(event: &ChangeEvent) -> ChangeEventView {
        ChangeEventView {
            cursor: event.cursor().to_string(),
            timestamp: event.timestamp.to_string(),
            kind: event_kind_name(event.kind),
            continues: event.continues,
            author: author_name(&event.author),
            transfer: TransferView::from(&event.transfer),
            debit_account: AccountView { limit: None, ..AccountView::from(&event.debit_account) },
            credit_account: AccountView { limit: None, ..AccountView::from(&event.credit_account) },
        }
    }
}

/// Returns an author's name for JSON, which leaves out an absent author.
fn author_name(author: &Author) -> Option<String> {
    if author.is_none() { None } else { Some(author.as_str().to_owned()) }
}

pub fn pending_state_name(state: PendingState) -> &'static str {
    match state {
        PendingState::Open => "open",
        PendingState::Posted => "posted",
        PendingState::Voided => "voided",
        PendingState::Expired => "expired",
    }
}

pub fn event_kind_name(kind: EventKind) -> &'static str {
    match kind {
        EventKind::SinglePhase => "single_phase",
        EventKind::Pending => "two_phase_pending",
        EventKind::Posted => "two_phase_posted",
        EventKind::Voided => "two_phase_voided",
        EventKind::Expired => "two_phase_expired",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_account_has_its_limit_except_in_a_change_event() {
        let account = Account::default();
        assert_eq!(serde_json::to_value(AccountView::from(&account)).unwrap()["limit"], "0");
        let transfer = Transfer::default();
        let debit_account = account.clone();
        let credit_account = account;
        let event = ChangeEvent {
            number: 0,
            timestamp: 1,
            kind: EventKind::SinglePhase,
            continues: false,
            author: Author::NONE,
            transfer,
            debit_account,
            credit_account,
        };
        assert!(!serde_json::to_string(&ChangeEventView::from(&event)).unwrap().contains("limit"));
    }

    #[test]
    fn a_balance_may_be_negative_and_wider_than_128_bits_signed() {
        assert_eq!(difference(5, 7), "-2");
        assert_eq!(difference(u128::MAX, 0), u128::MAX.to_string());
    }
}
