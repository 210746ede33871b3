// Holds an amount for an hour, captures a part, and keeps the rest reserved. Run `pay` before: it opens the accounts.
use std::{env, sync::Arc};

use jangbu_client::{
    AccountId, Amount, CertificateFiles, Client, ClientAuth, ClientConfig, Item, ItemAmount, Selection, Source, Steps,
    TcpTransport, TlsCredentials, TlsFiles, TlsTransport,
};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let own = CertificateFiles { certificate: env::var("JANGBU_CERT")?.into(), key: env::var("JANGBU_KEY")?.into() };
    let files = TlsFiles { ca: env::var("JANGBU_CA")?.into(), own: Some(own) };
    let tls = TlsTransport::to_hosts(Arc::new(TcpTransport), TlsCredentials::open(files, ClientAuth::Optional, None)?);
    let config = ClientConfig { transport: Arc::new(tls), ..ClientConfig::default() };
    let client = Client::connect(env::args().skip(1), config)?;

    let ordered = Item {
        name: "coffee".parse()?,
        amount: ItemAmount::Exactly(Amount(50_000)),
        code: Some(1),
        sources: vec![Source::new(AccountId(1))],
        to: Some(AccountId(2)),
        splits: Vec::new(),
    };
    let delivered = Item { amount: ItemAmount::Exactly(Amount(30_000)), sources: Vec::new(), ..ordered.clone() };
    let rest = Item { amount: ItemAmount::Exactly(Amount(20_000)), ..ordered.clone() };

    client.transactions(700).hold("order-1043:1", [ordered], 3_600).await?;
    println!("held");

    // A capture releases what it doesn't use. Linked to it, the new hold takes that money before any other payment can.
    let steps = Steps::new(700);
    let capture = steps.capture("order-1043:1", Selection::Listed(vec![delivered]))?;
    let hold = steps.hold("order-1043:2", [rest], 3_600)?;
    client.together([capture, hold]).await?;
    println!("captured a part");
    Ok(())
}
