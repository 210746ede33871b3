// Pays, and resolves an unknown outcome: the reply was lost, and the money may have moved or not. Run `pay` before: it
// opens the accounts. To see an unknown outcome, kill all nodes while this runs, and restart them.
use std::{env, sync::Arc, time::Duration};

use jangbu_client::{
    AccountId, Amount, CertificateFiles, Client, ClientAuth, ClientConfig, Item, ItemAmount, Source, StepError,
    TcpTransport, TlsCredentials, TlsFiles, TlsTransport, Transactions,
};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let own = CertificateFiles { certificate: env::var("JANGBU_CERT")?.into(), key: env::var("JANGBU_KEY")?.into() };
    let files = TlsFiles { ca: env::var("JANGBU_CA")?.into(), own: Some(own) };
    let tls = TlsTransport::to_hosts(Arc::new(TcpTransport), TlsCredentials::open(files, ClientAuth::Optional, None)?);
    let config = ClientConfig { transport: Arc::new(tls), ..ClientConfig::default() };
    let client = Client::connect(env::args().skip(1), config)?;

    let coffee = Item {
        name: "coffee".parse()?,
        amount: ItemAmount::Exactly(Amount(5_000)),
        code: Some(1),
        sources: vec![Source::new(AccountId(1))],
        to: Some(AccountId(2)),
        splits: Vec::new(),
    };
    pay(&client.transactions(700), "order-1044", coffee).await?;
    println!("paid");
    Ok(())
}

/// Repeats a payment until its outcome is known. An error means that this payment has moved no money, and never will.
async fn pay(orders: &Transactions, order_id: &str, item: Item) -> Result<(), StepError> {
    let mut in_doubt = false;
    loop {
        match orders.pay(order_id, [item.clone()]).await {
            Ok(_) => return Ok(()),
            // From the first unknown outcome on, only the ledger's answer resolves the payment: a later error says
            // nothing of the first request.
            Err(StepError::Client(error)) if in_doubt || !error.nothing_was_done() => {
                in_doubt = true;
                println!("{error}");
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
            Err(error) => return Err(error),
        }
    }
}
