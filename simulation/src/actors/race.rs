//! The customers and the final calls of a plan whose clients only race. They send only what the outside checker knows.
//!
//! Not here: the requests of the racing clients (`workload/race.rs`).

use std::collections::BTreeMap;

use futures_util::future::join_all;
use jangbu_client::Client;
use tokio::time::{sleep, timeout};

use super::{
    HEALING_MAX, MERCHANT, call_until_served,
    customer::{Customer, PAYMENT_INTERVAL},
    wait_for_load,
};
use crate::{
    auditor::records::*,
    recorder::{Phase, Recorder},
    workload::{
        SharedWorkload,
        race::{Movement, SHOP},
    },
};

/// The number of the client that makes the final calls.
pub(super) const FINAL_CALLER_NUMBER: u32 = 4_000;

/// How many writes of each client are repeated at the end. Repeating all writes would double the length of a run.
const REPEATS_PER_CLIENT: usize = 4;

/// Pays through each node until the load ends, so that some payment waits in every pause (`payments_go_on.rs`).
pub async fn customers(recorder: Recorder, seed: u64, nodes: usize, workload: SharedWorkload) {
    recorder.data().callers_running += 1;
    wait_for_load(&recorder).await;
    join_all((0..nodes).map(|node| customer(&recorder, seed, node, (node + 1) % nodes, &workload))).await;
    recorder.data().callers_running -= 1;
}

/// Pays one unit through one node, and reads the wallet from another. A payment is repeated until it is answered.
async fn customer(recorder: &Recorder, seed: u64, pays_at: usize, reads_at: usize, workload: &SharedWorkload) {
    let customer = Customer::new(recorder, seed, pays_at, reads_at);
    let wallets = workload.borrow().race.wallet_ids();
    let wallet = wallets[pays_at % wallets.len()];
    let read = Op::LookupAccounts(vec![wallet]);
    let new_payment = || Op::CreateTransfers(vec![workload.borrow_mut().race.transfer(wallet, SHOP, 1)]);

    // The first read opens the connection, so that later reads follow their payments closely.
    customer.read(read.clone(), Level::Linearizable).await;
    customer.stagger_start().await;

    let mut payment = new_payment();
    while recorder.phase() == Phase::Load {
        let next_is_due = sleep(PAYMENT_INTERVAL);
        let answer = customer.pay(payment.clone()).await;
        if matches!(answer, Answer::Written { .. }) {
            customer.read(read.clone(), Level::Linearizable).await;
            payment = new_payment();
        }
        next_is_due.await;
    }
}

/// Repeats each client's oldest writes, between two reads of all wallets. So the history itself shows a write that was
/// lost or booked twice, and an id that was forgotten.
pub(super) async fn final_calls(recorder: &Recorder, client: &Client, workload: &SharedWorkload) -> Result<(), String> {
    let mut wallets = workload.borrow().race.wallet_ids();
    wallets.push(MERCHANT);
    let mut ops = vec![Op::LookupAccounts(wallets.clone())];
    ops.extend(oldest_writes(&recorder.data().history));
    ops.push(Op::LookupAccounts(wallets));

    for op in ops {
        let answered = timeout(HEALING_MAX, call_until_served(recorder, client, FINAL_CALLER_NUMBER, &op)).await;
        answered.map_err(|_| format!("{} was not answered within {HEALING_MAX:?}", op.name()))?;
    }
    Ok(())
}

/// Returns the first few acknowledged writes that each client has made in the race.
fn oldest_writes(history: &[Call]) -> Vec<Op> {
    let mut counts_by_client: BTreeMap<u32, usize> = BTreeMap::new();
    let mut writes = Vec::new();
    for call in history.iter().filter(|call| Movement::of(&call.op).is_some()) {
        let count = counts_by_client.entry(call.client).or_default();
        if *count < REPEATS_PER_CLIENT && matches!(call.answer, Answer::Written { .. }) {
            *count += 1;
            writes.push(call.op.clone());
        }
    }
    writes
}
