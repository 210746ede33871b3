//! The customers and the final calls of a plan whose clients only race. They send only what the outside checker knows.
//!
//! Not here: the requests of the racing clients (`workload/race.rs`).

use std::{collections::BTreeMap, time::Duration};

use futures_util::future::join_all;
use jangbu_client::Client;
use tokio::time::{sleep, timeout};

use super::{CUSTOMERS_PAY_EVERY, HEALING_MAX, MERCHANT, ask, client_address, client_config};
use crate::{
    auditor::records::*,
    recorder::{Phase, Recorder},
    workload::{
        SharedWorkload,
        race::{Movement, SHOP},
    },
};

const FIRST_CUSTOMER: u32 = 5_000;
const FINAL_CALLER: u32 = 4_000;

/// How many writes of each client are repeated at the end. Repeating all writes would double the length of a run.
const REPEATS_PER_CLIENT: usize = 4;

/// Pays through each node until the load ends, so that some payment waits in every pause (`payments_go_on.rs`).
pub async fn customers(recorder: Recorder, seed: u64, nodes: usize, workload: SharedWorkload) {
    recorder.data().callers_running += 1;
    while recorder.phase() == Phase::Founding {
        sleep(Duration::from_millis(20)).await;
    }
    join_all((0..nodes).map(|node| customer(&recorder, seed, node, (node + 1) % nodes, &workload))).await;
    recorder.data().callers_running -= 1;
}

/// Pays one unit through one node, and reads the wallet from another. A payment is repeated until it is answered.
async fn customer(recorder: &Recorder, seed: u64, pays_at: usize, reads_at: usize, workload: &SharedWorkload) {
    let client_of = |node: usize, deadline_ms| {
        let name = format!("customer {pays_at} at {node}");
        let config = client_config(seed, &name, Duration::from_millis(deadline_ms), 1);
        Client::connect([client_address(node)], config).expect("the address is valid")
    };
    let payer = client_of(pays_at, 1_000);
    let reader = client_of(reads_at, 250);
    let number = FIRST_CUSTOMER + pays_at as u32;
    let wallets = workload.borrow().race.wallet_ids();
    let wallet = wallets[pays_at % wallets.len()];
    let read = Op::LookupAccounts(vec![wallet]);
    let new_payment = || Op::CreateTransfers(vec![workload.borrow_mut().race.transfer(wallet, SHOP, 1)]);

    // The first read opens the connection, so that later reads follow their payments closely.
    ask(recorder, &reader, number, read.clone(), Level::Linearizable, false).await;
    sleep(CUSTOMERS_PAY_EVERY / 5 * pays_at as u32).await;
    let mut payment = new_payment();
    while recorder.phase() == Phase::Load {
        let next_is_due = sleep(CUSTOMERS_PAY_EVERY);
        let answer = ask(recorder, &payer, number, payment.clone(), Level::Linearizable, false).await;
        if matches!(answer, Answer::Written { .. }) {
            ask(recorder, &reader, number, read.clone(), Level::Linearizable, false).await;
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
        let answered = timeout(HEALING_MAX, ask_until_answered(recorder, client, &op)).await;
        answered.map_err(|_| format!("{} was not answered within {HEALING_MAX:?}", op.name()))?;
    }
    Ok(())
}

fn oldest_writes(history: &[Call]) -> Vec<Op> {
    let mut counts: BTreeMap<u32, usize> = BTreeMap::new();
    let mut writes = Vec::new();
    for call in history.iter().filter(|call| Movement::of(&call.op).is_some()) {
        let count = counts.entry(call.client).or_default();
        if *count < REPEATS_PER_CLIENT && matches!(call.answer, Answer::Written { .. }) {
            *count += 1;
            writes.push(call.op.clone());
        }
    }
    writes
}

async fn ask_until_answered(recorder: &Recorder, client: &Client, op: &Op) {
    loop {
        let answer = ask(recorder, client, FINAL_CALLER, op.clone(), Level::Linearizable, true).await;
        if matches!(answer, Answer::Written { .. } | Answer::Read { .. }) {
            return;
        }
        sleep(Duration::from_millis(100)).await;
    }
}
