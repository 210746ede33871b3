//! Adds names to the records in gRPC replies.
//!
//! Not here: finding the names (`service/naming.rs`).

use jangbu_ledger::AccountId;
use jangbu_proto::{CLIENT_REPLY_BYTES_MAX, batch::EVENTS_MAX, convert::u128_from_wire, jangbu::v1};
use prost::Message as _;

use crate::service::Namer;

/// A message that is, or contains, an account, a transfer or the refusal of a step.
pub(super) trait AddNames {
    fn add_names(&mut self, namer: &mut Namer<'_>);
}

fn account_id(id: &Option<v1::Uint128>) -> AccountId {
    AccountId(u128_from_wire(id))
}

impl AddNames for v1::Account {
    fn add_names(&mut self, namer: &mut Namer<'_>) {
        self.names = namer.account(account_id(&self.id), self.ledger, self.code as u16, &self.reference).map(Box::new);
    }
}

impl AddNames for v1::Transfer {
    fn add_names(&mut self, namer: &mut Namer<'_>) {
        let debit = account_id(&self.debit_account_id);
        let credit = account_id(&self.credit_account_id);
        self.names = namer.transfer(self.ledger, self.code as u16, debit, credit).map(Box::new);
    }
}

impl AddNames for v1::StepRefusal {
    fn add_names(&mut self, namer: &mut Namer<'_>) {
        self.account_name = namer.account_name(Some(account_id(&self.account_id)));
    }
}

impl AddNames for v1::BalanceAfter {
    fn add_names(&mut self, namer: &mut Namer<'_>) {
        self.account_name = namer.account_name(Some(account_id(&self.account_id)));
    }
}

impl<T: AddNames> AddNames for Option<T> {
    fn add_names(&mut self, namer: &mut Namer<'_>) {
        if let Some(message) = self {
            message.add_names(namer);
        }
    }
}

impl<T: AddNames> AddNames for Vec<T> {
    fn add_names(&mut self, namer: &mut Namer<'_>) {
        for message in self {
            message.add_names(namer);
        }
    }
}

/// Implements [`AddNames`] for each message, by adding names to the listed fields.
macro_rules! add_names_to_fields {
    ($($message:ident: $($field:ident),+;)+) => {$(
        impl AddNames for v1::$message {
            fn add_names(&mut self, namer: &mut Namer<'_>) {
                $(self.$field.add_names(namer);)+
            }
        }
    )+};
}

add_names_to_fields! {
    BookedStep: legs;
    ChangeEvent: transfer, debit_account, credit_account;
    CreateTransactionStepsReply: results;
    GetAccountTransfersReply: transfers;
    GetNamedAccountReply: account;
    GetStatementReply: lines;
    GetTransactionReply: transaction, refusal;
    GetTransferReply: transfer, outcome, refunds;
    ListAccountsReply: accounts;
    LookupAccountsReply: accounts;
    LookupRefusalsReply: refusals;
    LookupTransfersReply: transfers;
    PendingOutcome: by;
    QueryAccountsReply: accounts;
    QueryTransfersReply: transfers;
    Refusal: transfer, chain;
    StatementLine: transfer;
    StepResult: legs, balances, refusal;
    Transaction: steps, refusal;
}

impl AddNames for v1::GetChangeEventsReply {
    fn add_names(&mut self, namer: &mut Namer<'_>) {
        self.events.add_names(namer);
        shorten_to_fit(self);
    }
}

/// Shortens a page that exceeds the size of a reply, which takes the longest authors and names together. Half of the
/// events always fit. The page ends between two linked chains, unless its first chain is longer than that.
fn shorten_to_fit(page: &mut v1::GetChangeEventsReply) {
    const FITTING_COUNT: usize = EVENTS_MAX / 2;
    if page.events.len() <= FITTING_COUNT || page.encoded_len() <= CLIENT_REPLY_BYTES_MAX {
        return;
    }
    let chain_end = page.events[..FITTING_COUNT].iter().rposition(|event| !event.continues);
    let last = chain_end.unwrap_or(FITTING_COUNT - 1);
    page.events.truncate(last + 1);
    page.cursor = Some(v1::Cursor { number: page.events[last].number, timestamp: page.events[last].timestamp });
    page.has_more = true;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_that_exceeds_a_reply_ends_at_an_earlier_chain() {
        let event = |number: u64| v1::ChangeEvent {
            number,
            continues: number != 9,
            author: "a".repeat(CLIENT_REPLY_BYTES_MAX / EVENTS_MAX),
            ..Default::default()
        };
        let events = (0..EVENTS_MAX as u64).map(event).collect();
        let mut page = v1::GetChangeEventsReply { events, ..Default::default() };
        shorten_to_fit(&mut page);
        assert_eq!((page.events.len(), page.cursor.unwrap().number, page.has_more), (10, 9, true));
    }
}
