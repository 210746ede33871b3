// Pays, and resolves an unknown outcome: the reply was lost, and the money may have moved or not. Run `pay` first: it
// tops up the wallet. To see an unknown outcome, kill all nodes while this runs, and restart them.
use std::time::Duration;

use jangbu_client::{
    Client, NamedLedger, StepError,
    named::{Error, Item},
};

#[tokio::main]
async fn main() -> Result<(), Error> {
    let eur = Client::from_env()?.ledger("eur");
    let meal = Item::new("food", 900).from("wallet:alice").to("restaurant:luigi");
    pay(&eur, "order:19", meal).await?;
    println!("paid");
    Ok(())
}

/// Repeats a payment until its outcome is known.
async fn pay(eur: &NamedLedger, order_id: &str, item: Item) -> Result<(), Error> {
    let mut in_doubt = false;
    loop {
        match eur.pay(order_id, [item.clone()]).await {
            Ok(_) => return Ok(()),
            // From the first unknown outcome on, only the ledger's answer resolves the payment: a later error says
            // nothing of the first request.
            Err(Error { error: StepError::Client(error), .. }) if in_doubt || !error.nothing_was_done() => {
                in_doubt = true;
                println!("{error}");
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
            Err(error) => return Err(error),
        }
    }
}
