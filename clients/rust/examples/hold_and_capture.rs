// Holds an amount for an hour, captures a part, and keeps the rest reserved. Run `pay` first: it tops up the wallet.
use jangbu_client::{
    Client, Selection,
    named::{Action, Item},
};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let client = Client::from_env()?;
    let eur = client.ledger("eur");
    let food = |amount| Item::new("food", amount).from("wallet:alice").to("restaurant:luigi");

    // A hold succeeds only while its money is reserved, so a second run stops here with `AlreadyBooked`.
    eur.hold("order:18:1", [food(2_000)], 3_600).await?;
    println!("held");

    // A capture releases what it doesn't use. Linked to it, the new hold takes that money before any other payment can.
    let delivered = Selection::Listed(vec![Item::new("food", 1_500)]);
    let capture = eur.step("order:18:1", Action::Capture { items: delivered })?;
    let hold = eur.step("order:18:2", Action::Hold { items: vec![food(500)], timeout: 3_600 })?;
    client.together_named([capture, hold]).await?;
    println!("captured a part");
    Ok(())
}
