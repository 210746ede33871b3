//! The declaration and the requests of the stage `named_order`.

use jangbu_ledger::{Account, AccountId};
use jangbu_proto::chart::Charts;
use jangbu_proto::jangbu::v1::{self, AccountKind, AccountType, Declaration, TransferKind};
use jangbu_proto::names::{NamedAccount, Resolver};
use jangbu_raft_store::StateReader;

/// The kinds of transfer with the codes 1, 2 and 3.
const TRANSFER_KINDS: [&str; 3] = ["payment", "fee", "sale"];

/// Returns the declaration of ledger 1. Its accounts are assets, so that they have no limit, as in the other stages.
pub(crate) fn charts() -> Charts {
    let asset = |name: &str, code: u32, key: &str| AccountKind {
        name: name.into(),
        code,
        r#type: AccountType::Asset.into(),
        key: key.into(),
        ..AccountKind::default()
    };
    let accounts = vec![asset("clearing", 1, ""), asset("fees", 2, ""), asset("customer", 3, "text")];
    let transfer = |(name, code): (&str, u32)| TransferKind { name: name.into(), code, label: String::new() };
    let transfers = TRANSFER_KINDS.into_iter().zip(1..).map(transfer).collect();
    Charts::from_iter([Declaration { name: "eur".into(), number: 1, accounts, transfers, ..Declaration::default() }])
}

/// Returns the named form of the first `count` accounts.
pub(crate) fn accounts(charts: &Charts, count: u64) -> Vec<Account> {
    let mut resolver = Resolver::new(charts, None);
    resolver.select_ledger(1, "").expect("it has no name to resolve");
    for number in 0..count {
        resolver.account(&name_of(number)).expect("its kind is declared");
    }
    resolver.into_accounts().iter().map(NamedAccount::to_account).collect()
}

/// Replaces each number in a request of payments by its name.
pub(crate) fn replace_numbers(request: &mut v1::CreateTransactionStepsRequest) {
    // The low half of a numeric id is the account's number plus one.
    let take_name = |id: &mut Option<v1::Uint128>| name_of(id.take().expect("it is set").low - 1);
    for step in &mut request.steps {
        step.ledger = 0;
        step.ledger_name = "eur".into();
        let Some(v1::step::Action::Pay(pay)) = &mut step.action else { unreachable!("the stage has only payments") };
        for item in &mut pay.items {
            item.code = None;
            item.to_name = take_name(&mut item.to);
            for source in &mut item.sources {
                source.account_name = take_name(&mut source.account_id);
            }
            for split in &mut item.splits {
                split.account_name = take_name(&mut split.account_id);
                split.kind = TRANSFER_KINDS[split.code as usize - 1].into();
                split.code = 0;
            }
        }
    }
}

/// Looks up a request's named accounts and compares them with their kinds, as the node does before it proposes steps.
pub(crate) async fn look_up(reader: &StateReader, named: &[NamedAccount]) {
    let ids: Vec<AccountId> = named.iter().map(|account| account.id).collect();
    let found = reader.lookup_accounts(ids).await.expect("accounts are in memory").value;
    assert_eq!(found.len(), named.len(), "all accounts are open");
    assert!(named.iter().zip(&found).all(|(account, existing)| account.matches(existing)));
}

fn name_of(number: u64) -> String {
    match number {
        0 => "clearing".to_owned(),
        1 => "fees".to_owned(),
        _ => format!("customer:{number}"),
    }
}
