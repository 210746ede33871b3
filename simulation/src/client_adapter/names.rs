//! Makes the calls that have names. They use the generated gRPC stub, whose responses have their log positions.
//!
//! Not here: the chart (`auditor/chart.rs`).

use jangbu_client::AppliedAt;
use jangbu_ledger as product;
use jangbu_proto::{
    chart::PAYMENT_KIND,
    convert,
    convert::u128_from_wire,
    jangbu::v1::{self, ledger_client::LedgerClient},
};
use jangbu_transport::Channel;
use tonic::Status;

use super::{accounts_in, step_out, steps_answer};
use crate::auditor::{
    chart::{KINDS, Kind, NamedAccount, PAYMENT_CODE},
    records::{AccountId, Answer, Step},
};

pub type LedgerStub = LedgerClient<Channel>;

/// Returns the declaration that a ledger has at a revision.
pub fn declaration(ledger: u32, revision: u16) -> v1::Declaration {
    let account_kind = |kind: Kind| {
        let account_type = if kind.is_liability { v1::AccountType::Liability } else { v1::AccountType::Asset };
        v1::AccountKind {
            name: kind.name.into(),
            code: kind.code.into(),
            r#type: account_type.into(),
            key: "text".into(),
            must_exist: kind.must_exist,
            ..v1::AccountKind::default()
        }
    };
    let codes = u32::from(PAYMENT_CODE)..u32::from(PAYMENT_CODE + revision);
    let transfer_kind = |code| v1::TransferKind { name: transfer_kind_name(code), code, label: String::new() };
    v1::Declaration {
        name: ledger_name(ledger),
        number: ledger,
        currency: "EUR".into(),
        accounts: KINDS.map(account_kind).into(),
        transfers: codes.map(transfer_kind).collect(),
        revision: revision.into(),
        ..v1::Declaration::default()
    }
}

/// Sends the named form of a step.
pub async fn create_step(mut stub: LedgerStub, step: &Step) -> Result<Answer, Status> {
    let request = v1::CreateTransactionStepsRequest { steps: vec![named_step(step)] };
    let reply = stub.create_transaction_steps(request).await?.into_inner();
    let v1::AppliedAt { log_index, term, timestamp } = reply.applied_at.expect("a response has its position");
    let result = product::StepResult::try_from(&reply.results[0]).expect("the result is valid");
    Ok(steps_answer(AppliedAt { log_index, term, timestamp }, &[result]))
}

/// Opens an account, and returns the status.
pub async fn open_account(mut stub: LedgerStub, account: &NamedAccount) -> Result<u32, Status> {
    let request = v1::OpenNamedAccountRequest { account: Some(account_out(account)) };
    let reply = stub.open_named_account(request).await?.into_inner();
    Ok(reply.result.expect("a response has its result").status)
}

/// Reads an account by its name, and returns the response that a lookup of its id would have.
pub async fn get_account(mut stub: LedgerStub, account: &NamedAccount) -> Result<Answer, Status> {
    let request = v1::GetNamedAccountRequest { account: Some(account_out(account)), read: None };
    let reply = stub.get_named_account(request).await?.into_inner();
    let v1::ReadAt { log_index, timestamp, staleness_ns, .. } = reply.read_at.expect("a response has its position");
    let mut found = convert::accounts(reply.account.as_slice()).expect("the account is valid");
    found.retain(|account| account.timestamp != 0);
    Ok(Answer::Read { log_index, timestamp, staleness_ns, rows: accounts_in(&found), scanned_to: 0 })
}

fn account_out(account: &NamedAccount) -> v1::NamedAccount {
    v1::NamedAccount { ledger: 0, ledger_name: ledger_name(account.ledger), name: account.name.clone() }
}

/// Replaces the numbers of a step by names. Its items must be unnamed payments, because they rely on the default kind.
fn named_step(step: &Step) -> v1::Step {
    let mut wire = v1::Step::from(&step_out(step));
    wire.ledger_name = ledger_name(std::mem::take(&mut wire.ledger));
    let items = match &mut wire.action {
        Some(v1::step::Action::Pay(pay)) => &mut pay.items,
        Some(v1::step::Action::Hold(hold)) => &mut hold.items,
        _ => return wire,
    };
    for item in items {
        item.code = None;
        item.to_name = account_name(item.to.take());
        for source in &mut item.sources {
            source.account_name = account_name(source.account_id.take());
        }
        for split in &mut item.splits {
            split.account_name = account_name(split.account_id.take());
            split.kind = transfer_kind_name(std::mem::take(&mut split.code));
        }
    }
    wire
}

fn account_name(id: Option<v1::Uint128>) -> String {
    let named = NamedAccount::find(AccountId(u128_from_wire(&id)));
    named.expect("the account is in the chart").name.clone()
}

fn ledger_name(ledger: u32) -> String {
    format!("books_{ledger}")
}

fn transfer_kind_name(code: u32) -> String {
    if code == u32::from(PAYMENT_CODE) { PAYMENT_KIND.into() } else { format!("fee_{code}") }
}
