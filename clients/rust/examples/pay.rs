// Opens two accounts and pays from one to the other.
//
//     jangbu dev start
//     jangbu cert client shop --roles writer --ledgers 700 --dir jangbu-dev/certs
//     export JANGBU_CA=jangbu-dev/certs/client-authority.crt
//     export JANGBU_CERT=jangbu-dev/certs/client-shop.crt JANGBU_KEY=jangbu-dev/certs/client-shop.key
//     cargo run --release -p jangbu-client --example pay -- HOST:PORT…
//
// The arguments are the nodes' client ports, as `jangbu cluster status` shows them.
use std::{env, sync::Arc};

use jangbu_client::{
    Account, AccountId, Amount, CertificateFiles, Client, ClientAuth, ClientConfig, Item, ItemAmount, Source,
    StepError, TcpTransport, TlsCredentials, TlsFiles, TlsTransport,
};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let own = CertificateFiles { certificate: env::var("JANGBU_CERT")?.into(), key: env::var("JANGBU_KEY")?.into() };
    let files = TlsFiles { ca: env::var("JANGBU_CA")?.into(), own: Some(own) };
    let tls = TlsTransport::to_hosts(Arc::new(TcpTransport), TlsCredentials::open(files, ClientAuth::Optional, None)?);
    let config = ClientConfig { transport: Arc::new(tls), ..ClientConfig::default() };
    let client = Client::connect(env::args().skip(1), config)?;

    let account = |id| Account { id: AccountId(id), ledger: 700, code: 1, ..Account::default() };
    client.create_accounts(&[account(1), account(2)]).await?;

    let coffee = Item {
        name: "coffee".parse()?,
        amount: ItemAmount::Exactly(Amount(5_000)),
        code: Some(1),
        sources: vec![Source::new(AccountId(1))],
        to: Some(AccountId(2)),
        splits: Vec::new(),
    };
    // The id is your own. A second run finds the order paid, and moves no money.
    match client.transactions(700).pay("order-1042", [coffee]).await {
        Ok(_) => println!("paid"),
        Err(StepError::Refused { cause, .. }) => println!("refused: {cause}"),
        Err(error) => return Err(error.into()),
    }
    Ok(())
}
