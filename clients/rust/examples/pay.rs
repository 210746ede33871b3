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
    Account, AccountId, Amount, CertificateFiles, Client, ClientAuth, ClientConfig, CreateTransferStatus, TcpTransport,
    Text, TlsCredentials, TlsFiles, TlsTransport, Transfer, TransferId,
};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let own = CertificateFiles { certificate: env::var("JANGBU_CERT")?.into(), key: env::var("JANGBU_KEY")?.into() };
    let files = TlsFiles { authority: env::var("JANGBU_CA")?.into(), own: Some(own) };
    let tls = TlsTransport::to_hosts(Arc::new(TcpTransport), TlsCredentials::open(files, ClientAuth::Optional, None)?);
    let config = ClientConfig { transport: Arc::new(tls), ..ClientConfig::default() };
    let client = Client::connect(env::args().skip(1), config)?;

    let account = |id| Account { id: AccountId(id), ledger: 700, code: 1, ..Account::default() };
    client.create_accounts(&[account(1), account(2)]).await?;

    let payment = Transfer {
        // Store the id with your order before you pay: whatever happens then, a retry with it never moves money twice.
        id: TransferId(client.next_id()),
        debit_account_id: AccountId(1),
        credit_account_id: AccountId(2),
        amount: Amount(50_000),
        ledger: 700,
        code: 1,
        text: Text::new("order-1042", "Two coffees")?, // a reference to find it by, and a memo
        ..Transfer::default()
    };
    let created = client.create_transfers(&[payment]).await?;
    match created.results[0].status {
        CreateTransferStatus::Created | CreateTransferStatus::Exists => println!("paid"),
        refused => println!("refused: {refused}"),
    }
    Ok(())
}
