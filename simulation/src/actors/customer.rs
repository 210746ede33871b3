//! Customers: clients that pay through one node at a steady rate, and read from another node after each payment.
//!
//! Each initial member has a customer. So whenever no payment is acknowledged, some payment is waiting
//! (`invariants/payments_go_on.rs`), and replicas are read right after writes elsewhere.
//!
//! Not here: what the customers send in a plan whose clients only race (`race.rs`).

use std::time::Duration;

use jangbu_client::Client;
use tokio::time::{MissedTickBehavior, interval, sleep};

use super::{
    Retries, balance_inquiry, client_config, connect, first_id, named, next_payment, recorded_call, small_payment,
    wait_for_load,
};
use crate::{
    auditor::records::{Answer, Level, Op, Transfer},
    recorder::{Phase, Recorder},
};

/// The first customer's number among the clients.
const FIRST_NUMBER: u32 = 5_000;

/// How often a customer pays. Together the customers pay several times a second, which slows a run by a few percent.
pub(super) const PAYMENT_INTERVAL: Duration = Duration::from_millis(500);

/// The delay between the starts of two customers. It spreads the customers of five nodes evenly over the interval.
const STAGGER: Duration = Duration::from_millis(100);

const PAYMENT_DEADLINE: Duration = Duration::from_secs(1);

/// Two reads from a replica that doesn't answer must not delay the next payment.
const READ_DEADLINE: Duration = Duration::from_millis(250);

/// Returns the number of the customer that pays through this node.
pub fn customer_number(node: usize) -> u32 {
    FIRST_NUMBER + node as u32
}

/// Returns whether the client with this number is a customer. A cluster has at most five initial members.
pub fn is_customer(number: u32) -> bool {
    (FIRST_NUMBER..customer_number(5)).contains(&number)
}

/// Returns the first payment of a customer. To recognize a repeated old payment, a node reads its state from the disk,
/// which is where applying can block.
pub(super) fn old_payment() -> Transfer {
    small_payment(first_id(customer_number(0)))
}

/// Pays through the node `pays_at` and reads from the node `reads_at`, until the load ends.
pub async fn customer(recorder: Recorder, seed: u64, pays_at: usize, reads_at: usize) {
    let customer = Customer::new(&recorder, seed, pays_at, reads_at);
    let mut ids = first_id(customer_number(pays_at))..;
    recorder.data().callers_running += 1;
    wait_for_load(&recorder).await;
    customer.stagger_start().await;

    let mut due = interval(PAYMENT_INTERVAL);
    due.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        due.tick().await;
        if recorder.phase() != Phase::Load {
            break;
        }
        if recorder.data().is_quiet {
            // No other client sends requests, so the customers measure pauses more finely.
            due.reset_after(PAYMENT_INTERVAL / 2);
            let id = ids.next().expect("the range has no end");
            customer.pay(Op::CreateTransfers(vec![small_payment(id), old_payment()])).await;
            continue;
        }
        let answer = customer.pay(next_payment(&mut ids)).await;
        if matches!(answer, Answer::Written { .. }) {
            // For the first read, the replica asks the leader how stale it is. The second read relies on that answer.
            customer.read(balance_inquiry(), Level::Bounded { max_ms: 100 }).await;
            customer.read(balance_inquiry(), Level::Local).await;
        }
    }
    recorder.data().callers_running -= 1;
}

/// The two clients of a customer. Each knows a single node, and doesn't retry.
pub(super) struct Customer {
    recorder: Recorder,
    pays_at: usize,
    reader: Client,
    payer: Client,
}

impl Customer {
    pub(super) fn new(recorder: &Recorder, seed: u64, pays_at: usize, reads_at: usize) -> Self {
        let client_of = |node: usize, deadline: Duration| {
            let name = format!("customer {pays_at} at {node}");
            connect([node], named(customer_number(pays_at), client_config(seed, &name, deadline, 1)))
        };
        let payer = client_of(pays_at, PAYMENT_DEADLINE);
        let reader = client_of(reads_at, READ_DEADLINE);
        Self { recorder: recorder.clone(), pays_at, reader, payer }
    }

    /// Waits for this customer's turn to start, so that some payment is due soon whenever a leader is back.
    pub(super) async fn stagger_start(&self) {
        sleep(STAGGER * self.pays_at as u32).await;
    }

    pub(super) async fn pay(&self, payment: Op) -> Answer {
        let number = customer_number(self.pays_at);
        recorded_call(&self.recorder, &self.payer, number, payment, Level::Linearizable, Retries::Off).await
    }

    /// Makes a read and records it. Only the auditor looks at the response.
    pub(super) async fn read(&self, op: Op, level: Level) {
        let number = customer_number(self.pays_at);
        recorded_call(&self.recorder, &self.reader, number, op, level, Retries::Off).await;
    }
}
