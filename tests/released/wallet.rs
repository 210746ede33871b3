//! A wallet application in Rust, written from the released documents. See README.md before you change it.

use std::{collections::HashMap, error::Error, path::PathBuf, sync::Arc};

use jangbu_client::{
    Account, AccountFlags, AccountId, Amount, CertificateFiles, Client, ClientAuth, ClientConfig, Item, ItemAmount,
    Portion, RefundItem, Selection, Source, Split, StepError, StepStatus, TcpTransport, TlsCredentials, TlsFiles,
    TlsTransport, TransactionState, account_id,
};

const LEDGER: u32 = 805;
const SECRET: &[u8] = b"0123456789abcdef";

/// Runs the application. `env` has the variables that `jangbu dev env` prints.
pub(crate) async fn run(env: &HashMap<&str, String>) -> Result<(), Box<dyn Error>> {
    let path = |name: &str| PathBuf::from(&env[name]);
    let own = CertificateFiles { certificate: path("JANGBU_CERT"), key: path("JANGBU_KEY") };
    let files = TlsFiles { ca: path("JANGBU_CA"), own: Some(own) };
    let tls = TlsTransport::to_hosts(Arc::new(TcpTransport), TlsCredentials::open(files, ClientAuth::Optional, None)?);
    let cluster_id = Some(env["JANGBU_CLUSTER_ID"].parse()?);
    let config = ClientConfig { cluster_id, transport: Arc::new(tls), ..ClientConfig::default() };
    let client = Client::connect(env["JANGBU_GRPC_ENDPOINTS"].split(','), config)?;

    let bank = account_id(SECRET, LEDGER, "bank")?;
    let shop = account_id(SECRET, LEDGER, "shop")?;
    let fees = account_id(SECRET, LEDGER, "fees")?;
    let wallet = account_id(SECRET, LEDGER, "wallet")?;
    assert_eq!(wallet, AccountId(244265743326968013472517780941509259017));
    let account = |id| Account { id, ledger: LEDGER, code: 1, ..Account::default() };
    let no_overdraft = Account { flags: AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS, ..account(wallet) };
    client.create_accounts(&[account(bank), account(shop), account(fees), no_overdraft]).await?;

    let orders = client.transactions(LEDGER);
    let top_up = item("top-up", 5_000, bank, wallet)?;
    orders.pay("deposit:1", [top_up.clone()]).await?;
    assert_eq!(orders.pay("deposit:1", [top_up]).await?.status, StepStatus::Exists);

    let reserved = orders.hold("order:1", [item("goods", 2_000, wallet, shop)?], 3_600).await?;
    assert_eq!(reserved.state, Some(TransactionState::Held));
    let fee = Split { account_id: fees, code: 3, portion: Portion::Share { numerator: 10, denominator: 100 } };
    let delivered = Item { sources: Vec::new(), splits: vec![fee], ..item("goods", 1_800, wallet, shop)? };
    orders.capture("order:1", Selection::Listed(vec![delivered])).await?;
    let returned = RefundItem { name: "goods".parse()?, amount: ItemAmount::Exactly(Amount(500)) };
    orders.refund("order:1", "case-4", Selection::Listed(vec![returned])).await?;

    match orders.pay("order:2", [item("goods", 4_000, wallet, shop)?]).await {
        Err(StepError::Refused { cause, .. }) => assert_eq!(cause, StepStatus::ExceedsCredits),
        other => panic!("expected a refusal, got {other:?}"),
    }

    let accounts = client.lookup_accounts(&[wallet, fees]).await?.value;
    let balance = |account: &Account| account.credits_posted.0 - account.debits_posted.0;
    assert_eq!(balance(&accounts[0]), 3_700, "the wallet's balance");
    assert_eq!(balance(&accounts[1]), 130, "the fees' balance");
    Ok(())
}

fn item(name: &str, amount: u128, from: AccountId, to: AccountId) -> Result<Item, Box<dyn Error>> {
    Ok(Item {
        name: name.parse()?,
        amount: ItemAmount::Exactly(Amount(amount)),
        code: Some(1),
        sources: vec![Source::new(from)],
        to: Some(to),
        splits: Vec::new(),
    })
}
