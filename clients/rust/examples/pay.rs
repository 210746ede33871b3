// Tops up a wallet and pays for an order, in the ledger that `eur.toml` declares.
//
//     jangbu dev start
//     eval "$(jangbu dev env)"
//     jangbu ledger apply clients/rust/examples/eur.toml
//     cargo run --release -p jangbu-client --example pay
use jangbu_client::{
    Client, StepError,
    named::{Error, Item, Split},
};

#[tokio::main]
async fn main() -> Result<(), Error> {
    let eur = Client::from_env()?.ledger("eur");
    eur.pay("top-up-1", [Item::new("", 5_000).from("bank").to("wallet:alice")]).await?;

    let fee = Split::share("fees", 10, 100).kind("fee");
    let meal = Item::new("food", 1_200).from("wallet:alice").to("restaurant:luigi").split(fee);
    // The id is your own. A second run finds the order paid, and moves no money.
    match eur.pay("order:17", [meal]).await {
        Ok(_) => println!("paid"),
        Err(Error { error: StepError::Refused { cause, .. }, .. }) => println!("refused: {cause}"),
        Err(error) => return Err(error),
    }
    Ok(())
}
