// Refunds part of an order at the platform's expense, and prints the customer's statement. Run `pay` first.
use jangbu_client::{Amount, Client, ItemAmount, RefundItem, Selection, named::StatementQuery};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let eur = Client::from_env()?.ledger("eur");
    let cold_food = RefundItem { name: "food".parse()?, amount: ItemAmount::Exactly(Amount(700)) };
    eur.with_paid_by("goodwill").refund("order:17", "case-4", Selection::Listed(vec![cold_food])).await?;

    let newest = StatementQuery { limit: 20, ..StatementQuery::default() };
    let statement = eur.statement("wallet:alice", newest).await?.expect("a name always has a statement");
    for line in statement.lines {
        println!("{}: {}, balance {}", line.counterparty_name, line.amount, line.balance_after);
    }
    Ok(())
}
