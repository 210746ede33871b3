//! Measures a spike of sign-ups, in which every payment opens an account, beside payments to accounts that exist.
//!
//! The three loads run in a closed loop, one after the other on the same cluster. Each payment has one leg.

use std::time::{Duration, Instant};

use jangbu_client::{AccountId, Amount, Client, Item, ItemAmount, Name, Source, named};
use jangbu_proto::cluster::v1::{DeclareLedger, DeclareLedgerRequest};
use jangbu_tests::{Cluster, DEADLINE, LEDGER, Settings, Sizes, library_client};
use tokio::task::JoinSet;

use super::Metric;
use crate::{
    declaration::{LEDGER_NAME, PAYMENT_CODE, declaration},
    results::Spread,
};

const AMOUNT: u128 = 100;

/// The callers share one client, as the tasks of a service do. Each has a wallet that exists.
const CALLERS_COUNT: usize = 256;

const LOAD_DURATION: Duration = Duration::from_secs(10);

#[derive(Clone, Copy)]
enum Load {
    Numeric,
    Named,
    SignUp,
}

pub async fn measure() -> Vec<Metric> {
    let mut cluster = Cluster::start_with(Settings { sizes: Sizes::Shipped, ..Settings::default() }).await;
    let leader = cluster.leader().await;
    let declare = Some(DeclareLedger { declaration: Some(declaration()), correct: false });
    let mut admin = cluster.client(leader).admin();
    admin.declare_ledger(DeclareLedgerRequest { declare }).await.expect("the declaration is valid");
    let client = library_client(&cluster, &[leader], DEADLINE);
    // This load opens the callers' wallets, and warms the nodes up.
    run(&client, Load::Named).await;

    let mut metrics = Vec::new();
    for (load, rate_name, latency_name) in [
        (Load::Numeric, "numeric_payments_per_second", "numeric_payment_median_ms"),
        (Load::Named, "named_payments_per_second", "named_payment_median_ms"),
        (Load::SignUp, "sign_up_payments_per_second", "sign_up_payment_median_ms"),
    ] {
        let began = Instant::now();
        let latencies_ms = run(&client, load).await;
        metrics.push((rate_name, latencies_ms.len() as f64 / began.elapsed().as_secs_f64()));
        metrics.push((latency_name, Spread::of(latencies_ms).expect("each caller has paid").median));
    }
    metrics
}

/// Runs one load, and returns the latency of each payment in milliseconds.
async fn run(client: &Client, load: Load) -> Vec<f64> {
    let end = Instant::now() + LOAD_DURATION;
    let mut callers = JoinSet::new();
    for caller in 0..CALLERS_COUNT {
        callers.spawn(pay_until(client.clone(), load, format!("wallet:{caller}"), end));
    }
    callers.join_all().await.concat()
}

async fn pay_until(client: Client, load: Load, wallet: String, end: Instant) -> Vec<f64> {
    let numeric_item = Item {
        name: Name::EMPTY,
        amount: ItemAmount::Exactly(Amount(AMOUNT)),
        code: Some(PAYMENT_CODE),
        to: Some(AccountId::named(LEDGER, &wallet)),
        sources: vec![Source::new(AccountId::named(LEDGER, "bank"))],
        splits: Vec::new(),
    };
    let item_to = |wallet: &str| vec![named::Item::new("", AMOUNT).from("bank").to(wallet)];
    let numeric_ledger = client.transactions(LEDGER);
    let named_ledger = client.ledger(LEDGER_NAME);

    let mut latencies_ms = Vec::new();
    while Instant::now() < end {
        let id = client.next_id().to_string();
        let began = Instant::now();
        match load {
            Load::Numeric => numeric_ledger.pay(&id, vec![numeric_item.clone()]).await.expect("it is booked"),
            Load::Named => named_ledger.pay(&id, item_to(&wallet)).await.expect("it is booked"),
            Load::SignUp => named_ledger.pay(&id, item_to(&format!("wallet:{id}"))).await.expect("it is booked"),
        };
        latencies_ms.push(began.elapsed().as_secs_f64() * 1e3);
    }
    latencies_ms
}
