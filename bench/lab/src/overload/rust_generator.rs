//! The load generator for the Rust library. The generators in `bench/lab/rides/` do the same in their languages.

use std::time::Duration;

use jangbu_client::{
    AccountId, Amount, Client, ClientConfig, ClientError, Item, ItemAmount, Name, Portion, Selection, Source, Split,
    StepError, Transactions,
};
use jangbu_program::{credentials::Credentials, failure::Failure};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep_until},
};

use super::{
    access::Access,
    rides::{LEDGER, NOT_TRIED, OK, OUTCOME_UNKNOWN, OVERLOADED, OVERLOADED_LOCALLY, Ride, RideResult},
};

const FARE: ItemAmount = ItemAmount::Exactly(Amount(2_000));

/// The timeout of a hold is so long that no hold expires during a later run.
const HOLD_SECONDS: u32 = 3_600;

/// Makes the clients, and returns each client's handle of the ledger.
pub fn connect(access: &Access, clients_count: u32) -> Result<Vec<Transactions>, Failure> {
    let credentials =
        Credentials { ca: Some(access.ca.clone()), token: Some(access.token.clone()), ..Credentials::default() };
    let mut ledgers = Vec::new();
    for nodes in &access.addresses(clients_count) {
        let transport = credentials.transport()?.expect("the credentials have a CA");
        let config = ClientConfig { transport, learns_cluster_id: true, ..ClientConfig::default() };
        let client = Client::connect(nodes, config).map_err(|error| Failure::general(error.to_string()))?;
        ledgers.push(client.transactions(LEDGER));
    }
    Ok(ledgers)
}

/// Starts each ride when it is due, and returns the results when all rides have ended.
pub async fn run(ledgers: &[Transactions], plan: &[Ride]) -> Vec<RideResult> {
    let began = Instant::now();
    let mut rides = JoinSet::new();
    for ride in plan {
        sleep_until(began + Duration::from_millis(u64::from(ride.due_ms))).await;
        let ledger = ledgers[ride.client_index].clone();
        // The box frees the large future when the ride ends. The task itself stays until it is joined.
        rides.spawn(Box::pin(book(ledger, *ride, began)));
    }
    rides.join_all().await
}

async fn book(ledger: Transactions, ride: Ride, began: Instant) -> RideResult {
    let started_ms = began.elapsed().as_millis() as u32;
    let id = ride.transaction_id();
    let hold = match ledger.hold(&id, [held_item(&ride)], HOLD_SECONDS).await {
        Ok(_) => OK,
        Err(error) => error_name(&error),
    };
    let mut capture = NOT_TRIED;
    if hold == OK {
        capture = match ledger.capture(&id, Selection::Listed(vec![captured_item()])).await {
            Ok(_) => OK,
            Err(error) => error_name(&error),
        };
    }
    let ended_ms = began.elapsed().as_millis() as u32;
    RideResult { due_ms: ride.due_ms, started_ms, ended_ms, hold: hold.to_owned(), capture: capture.to_owned() }
}

fn held_item(ride: &Ride) -> Item {
    Item {
        name: Name::EMPTY,
        amount: FARE,
        code: Some(1),
        to: Some(AccountId(ride.driver.into())),
        sources: vec![Source::new(AccountId(ride.rider.into()))],
        splits: Vec::new(),
    }
}

fn captured_item() -> Item {
    let fee = Split { account_id: AccountId(1), code: 2, portion: Portion::Amount(Amount(400)) };
    let tax = Split { account_id: AccountId(2), code: 3, portion: Portion::Amount(Amount(100)) };
    Item { name: Name::EMPTY, amount: FARE, code: None, to: None, sources: Vec::new(), splits: vec![fee, tax] }
}

/// Returns the name that the other libraries give to this error.
fn error_name(error: &StepError) -> &'static str {
    match error {
        StepError::Refused { .. } => "StepRefused",
        StepError::AlreadyBooked(_) => "AlreadyBooked",
        StepError::HoldEnded(_) => "HoldEnded",
        StepError::Client(error) => match error {
            ClientError::InvalidRequest(_) => "InvalidRequest",
            ClientError::Overloaded { is_local: true, .. } => OVERLOADED_LOCALLY,
            ClientError::Overloaded { is_local: false, .. } => OVERLOADED,
            ClientError::Unavailable { .. } => "Unavailable",
            ClientError::NotAllowed { .. } => "NotAllowed",
            ClientError::HistoryChanged { .. } => "HistoryChanged",
            ClientError::OutcomeUnknown { .. } | ClientError::InvalidReply(_) => OUTCOME_UNKNOWN,
        },
    }
}
