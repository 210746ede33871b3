// Holds an amount for an hour, then posts part of it; the rest is released. Run `pay` before: it opens the accounts.
use std::{env, sync::Arc};

use jangbu_client::{
    AccountId, Amount, CertificateFiles, Client, ClientAuth, ClientConfig, CreateTransferStatus, TcpTransport,
    TlsCredentials, TlsFiles, TlsTransport, Transfer, TransferFlags, TransferId,
};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let own = CertificateFiles { certificate: env::var("JANGBU_CERT")?.into(), key: env::var("JANGBU_KEY")?.into() };
    let files = TlsFiles { authority: env::var("JANGBU_CA")?.into(), own: Some(own) };
    let tls = TlsTransport::to_hosts(Arc::new(TcpTransport), TlsCredentials::open(files, ClientAuth::Optional, None)?);
    let config = ClientConfig { transport: Arc::new(tls), ..ClientConfig::default() };
    let client = Client::connect(env::args().skip(1), config)?;

    let hold = Transfer {
        id: TransferId(client.next_id()),
        debit_account_id: AccountId(1),
        credit_account_id: AccountId(2),
        amount: Amount(50_000),
        timeout: 3_600, // seconds; a hold that is neither posted nor voided by then expires
        ledger: 700,
        code: 1,
        flags: TransferFlags::PENDING,
        ..Transfer::default()
    };
    let post = Transfer {
        id: TransferId(client.next_id()),
        pending_id: hold.id,
        amount: Amount(30_000),
        ledger: 700, // a client that is granted some ledgers must name it
        flags: TransferFlags::POST_PENDING_TRANSFER,
        ..Transfer::default() // accounts and code are those of the hold
    };
    for (name, transfer) in [("hold", hold), ("post", post)] {
        match client.create_transfers(&[transfer]).await?.results[0].status {
            CreateTransferStatus::Created | CreateTransferStatus::Exists => println!("{name}: done"),
            refused => return Err(format!("{name}: {refused}").into()),
        }
    }
    Ok(())
}
