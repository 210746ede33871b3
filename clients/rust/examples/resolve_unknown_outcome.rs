// Pays, and resolves an unknown outcome: the reply was lost, and the money may have moved or not. Run `pay` before: it
// opens the accounts. To see an unknown outcome, kill all nodes while this runs, and restart them.
use std::{env, sync::Arc, time::Duration};

use jangbu_client::{
    AccountId, Amount, CertificateFiles, Client, ClientAuth, ClientConfig, ClientError, CreateTransferStatus,
    TcpTransport, TlsCredentials, TlsFiles, TlsTransport, Transfer, TransferId,
};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let own = CertificateFiles { certificate: env::var("JANGBU_CERT")?.into(), key: env::var("JANGBU_KEY")?.into() };
    let files = TlsFiles { authority: env::var("JANGBU_CA")?.into(), own: Some(own) };
    let tls = TlsTransport::to_hosts(Arc::new(TcpTransport), TlsCredentials::open(files, ClientAuth::Optional, None)?);
    let config = ClientConfig { transport: Arc::new(tls), ..ClientConfig::default() };
    let client = Client::connect(env::args().skip(1), config)?;
    let payment = Transfer {
        id: TransferId(client.next_id()),
        debit_account_id: AccountId(1),
        credit_account_id: AccountId(2),
        amount: Amount(50_000),
        ledger: 700,
        code: 1,
        ..Transfer::default()
    };
    println!("{}", if pay(&client, payment).await? { "paid" } else { "not paid" });
    Ok(())
}

/// Returns whether the payment was made. An error means that it certainly was not, and never will be.
async fn pay(client: &Client, payment: Transfer) -> Result<bool, ClientError> {
    let mut in_doubt = false;
    loop {
        match client.create_transfers(std::slice::from_ref(&payment)).await {
            Ok(created) => {
                let status = created.results[0].status;
                return Ok(matches!(status, CreateTransferStatus::Created | CreateTransferStatus::Exists));
            }
            Err(error) if error.nothing_was_done() && !in_doubt => return Err(error),
            // From the first unknown outcome on, only a result resolves the payment: a later error says nothing of the
            // first attempt.
            Err(error) => {
                in_doubt = true;
                println!("{error}");
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        }
    }
}
