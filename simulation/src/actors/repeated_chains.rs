//! Callers that send linked chains again, with the same body and with another.
//!
//! The ledger answers `linked_event_failed` to most events of a repeated chain, and the node corrects that
//! (`node/src/service/repeated_chain.rs`). One caller sends each call to a random node, whose replica may be behind.
//! The other caller has an ordinary client that retries. Their ids are known to no other client.
//!
//! Not here: the check of the responses (`auditor.rs`).

use std::time::Duration;

use futures_util::future::{join, join_all};
use jangbu_client::Client;
use tokio::time::sleep;

use super::{CallerConfig, Retries, first_id, recorded_call, small_payment};
use crate::{
    auditor::records::{account_flags as af, transfer_flags as tf, *},
    random::Rng,
    recorder::{Phase, Recorder},
    workload::{MAIN_LEDGER, MERCHANTS, VAULTS, draw_text},
};

/// Runs both callers, numbered from `config.number`, until the load ends.
pub async fn callers(recorder: Recorder, config: CallerConfig) {
    let direct_caller = Caller::new(&recorder, &config, config.number, Route::RandomNode(config.single_node_clients()));
    let retrying = CallerConfig { number: config.number + 1, ..config.clone() };
    let retrying_caller = Caller::new(&recorder, &config, retrying.number, Route::Retrying(retrying.client()));
    recorder.data().callers_running += 1;
    join(direct_caller.run(), retrying_caller.run()).await;
    recorder.data().callers_running -= 1;
}

/// How a caller reaches the cluster.
enum Route {
    /// Each call goes to a random node, and isn't retried. There is one client for each node.
    RandomNode(Vec<Client>),
    /// One client chooses the node, and retries.
    Retrying(Client),
}

struct Caller<'a> {
    recorder: &'a Recorder,
    config: &'a CallerConfig,
    number: u32,
    route: Route,
    rng: Rng,
    last_id: u128,
}

impl<'a> Caller<'a> {
    fn new(recorder: &'a Recorder, config: &'a CallerConfig, number: u32, route: Route) -> Self {
        let rng = Rng::new(config.seed, &format!("chains {number}"));
        Self { recorder, config, number, route, rng, last_id: first_id(number) }
    }

    /// Sends one new chain after another until the load ends, and repeats each a few times, mostly with a change.
    async fn run(mut self) {
        let mut chain = Op::CreateTransfers(Vec::new());
        let mut repetitions_left = 0;
        while self.recorder.phase() <= Phase::Load {
            sleep(Duration::from_millis(*self.rng.pick(&[1, 100, 500]))).await;
            if !self.recorder.is_under_load() {
                continue;
            }

            if repetitions_left == 0 {
                chain = if self.rng.percent(80) { self.transfer_chains().await } else { self.account_chain() };
                repetitions_left = self.rng.range(2, 5);
                // If two copies are sent at once, the second meets a replica that may not have applied the first.
                let copies_count = self.rng.range(1, 2) as usize;
                self.send(vec![chain.clone(); copies_count]).await;
            } else {
                repetitions_left -= 1;
                let again = if self.rng.percent(35) { chain.clone() } else { self.changed(&chain) };
                self.send(vec![again]).await;
            }
        }
    }

    /// Sends these requests at the same time, and records them.
    async fn send(&mut self, ops: Vec<Op>) {
        let recorder = self.recorder;
        let number = self.number;
        let mut calls = Vec::new();
        for op in ops {
            let op = self.with_single_event(op);
            let (client, retries) = self.draw_client();
            calls.push(async move { recorded_call(recorder, &client, number, op, Level::Linearizable, retries).await });
        }
        join_all(calls).await;
    }

    /// Returns the client for the next call, and whether that client retries.
    fn draw_client(&mut self) -> (Client, Retries) {
        match &self.route {
            Route::Retrying(client) => (client.clone(), Retries::On),
            Route::RandomNode(clients) => {
                let client = self.rng.pick(clients.as_slice());
                // A short deadline may pass between the write and the node's lookup of the repeated chain.
                let short = Duration::from_millis(self.rng.range(4, 30));
                let deadline = if self.rng.percent(20) { short } else { self.config.deadline };
                (client.with_deadline(deadline), Retries::Off)
            }
        }
    }

    /// Adds a new event before or after the chain, so that the chain is only a part of its request.
    fn with_single_event(&mut self, mut op: Op) -> Op {
        let index = if self.rng.percent(50) { 0 } else { op.events_count() };
        match &mut op {
            Op::CreateTransfers(events) => events.insert(index, self.payment()),
            Op::CreateAccounts(events) => events.insert(index, self.account()),
            _ => unreachable!("a chain is a write"),
        }
        op
    }

    fn new_id(&mut self) -> u128 {
        self.last_id += 1;
        self.last_id
    }

    fn payment(&mut self) -> Transfer {
        Transfer {
            amount: self.rng.range(2, 9).into(),
            user_data_128: self.rng.below(3).into(),
            user_data_64: self.rng.below(3),
            user_data_32: self.rng.below(3) as u32,
            text: draw_text(&mut self.rng),
            ..small_payment(self.new_id())
        }
    }

    /// Draws a transfer that freezes or unfreezes a vault, or sets its limit.
    fn control(&mut self) -> Transfer {
        let flags = *self.rng.pick(&[tf::FREEZING, tf::UNFREEZING, tf::SETTING_LIMIT]);
        Transfer { flags, debit_account_id: VAULTS[1], amount: 0, ..self.payment() }
    }

    /// Draws a refund of one unit, or of all that remains of the original.
    fn refund(&mut self, original: &Transfer) -> Transfer {
        let amount = *self.rng.pick(&[1, AMOUNT_MAX]);
        let text = draw_text(&mut self.rng);
        Transfer { id: self.new_id(), pending_id: original.id, flags: tf::REFUND, amount, text, ..Transfer::default() }
    }

    fn account(&mut self) -> Account {
        let user_data_64 = self.rng.below(3);
        let text = draw_text(&mut self.rng);
        Account { id: self.new_id(), ledger: MAIN_LEDGER, code: 12, user_data_64, text, ..Account::default() }
    }

    /// Draws a chain of new accounts.
    fn account_chain(&mut self) -> Op {
        let length = self.rng.range(2, 4) as usize;
        let mut events: Vec<Account> = (0..length).map(|_| self.account()).collect();
        for event in &mut events[..length - 1] {
            event.flags |= af::LINKED;
        }
        Op::CreateAccounts(events)
    }

    /// Draws a request with one or two chains of transfers. Sometimes it first sends a pending transfer, which the
    /// chains may then post or void.
    async fn transfer_chains(&mut self) -> Op {
        let mut pending = None;
        if self.rng.percent(40) {
            let earlier = Transfer { flags: tf::PENDING, ..self.payment() };
            self.send(vec![Op::CreateTransfers(vec![earlier])]).await;
            pending = Some(earlier);
        }

        let mut events: Vec<Transfer> = Vec::new();
        let chains_count = *self.rng.pick(&[1, 1, 2]);
        for _ in 0..chains_count {
            let length = self.rng.range(2, 4);
            for position in 1..=length {
                let mut event = self.chain_member(&events, &mut pending);
                if position < length {
                    event.flags |= tf::LINKED;
                }
                events.push(event);
            }
        }
        Op::CreateTransfers(events)
    }

    /// Draws the next transfer of a chain. It may refund one of the request's `earlier` transfers. It may also resolve
    /// the open transfer in `pending`, or become that transfer.
    fn chain_member(&mut self, earlier: &[Transfer], pending: &mut Option<Transfer>) -> Transfer {
        match (self.rng.below(6), *pending) {
            (0..3, Some(held)) => {
                *pending = None;
                self.post_or_void(&held)
            }
            (0 | 1, None) => {
                let held = Transfer { flags: tf::PENDING, timeout: 60, ..self.payment() };
                *pending = Some(held);
                held
            }
            (3, _) => Transfer { flags: tf::BALANCING_DEBIT, ..self.payment() },
            (4, _) if self.rng.percent(25) => self.control(),
            (4 | 5, _) if self.rng.percent(50) => match earlier.iter().rfind(|transfer| transfer.is_refundable()) {
                Some(original) => self.refund(original),
                None => self.payment(),
            },
            _ => self.payment(),
        }
    }

    /// Draws a full post, a partial post or a void of a pending transfer.
    fn post_or_void(&mut self, held: &Transfer) -> Transfer {
        let base = Transfer { id: self.new_id(), pending_id: held.id, ..Transfer::default() };
        let resolution = match self.rng.below(3) {
            0 => Transfer { flags: tf::POST, amount: AMOUNT_MAX, ..base },
            1 => Transfer { flags: tf::POST, amount: 1, ..base },
            _ => Transfer { flags: tf::VOID, ..base },
        };
        Transfer { user_data_64: *self.rng.pick(&[0, 7]), ..resolution }
    }

    /// Returns the chain with one field of one event changed, or without one of its events.
    fn changed(&mut self, chain: &Op) -> Op {
        let mut op = chain.clone();
        let index = self.rng.below(op.events_count() as u64) as usize;
        match &mut op {
            // The last event closes the chain, so it stays.
            Op::CreateTransfers(events) if index + 1 < events.len() && self.rng.percent(10) => {
                events.remove(index);
            }
            Op::CreateTransfers(events) => self.change_transfer(&mut events[index]),
            Op::CreateAccounts(events) => self.change_account(&mut events[index]),
            _ => unreachable!("a chain is a write"),
        }
        op
    }

    /// Changes one random field of a transfer.
    fn change_transfer(&mut self, event: &mut Transfer) {
        match self.rng.below(16) {
            0 => event.id = self.new_id(),
            1 => event.debit_account_id = MERCHANTS[1],
            2 => event.credit_account_id = MERCHANTS[2],
            3 => event.amount = event.amount.wrapping_add(1),
            4 => event.amount = event.amount.wrapping_sub(1),
            // For a post, void or refund these two mean "that of the transfer that it names".
            5 => event.amount = AMOUNT_MAX,
            6 => event.user_data_64 = if event.user_data_64 == 0 { 1 } else { 0 },
            7 => event.user_data_128 += 1,
            8 => event.user_data_32 += 1,
            9 => event.pending_id += 1,
            10 => event.timeout += 1,
            11 => event.ledger += 1,
            12 => event.code += 1,
            13 | 14 => event.text = draw_text(&mut self.rng),
            _ => event.flags ^= tf::PENDING,
        }
    }

    /// Changes one random field of an account.
    fn change_account(&mut self, event: &mut Account) {
        match self.rng.below(9) {
            0 => event.id = self.new_id(),
            1 => event.user_data_128 += 1,
            2 => event.user_data_64 += 1,
            3 => event.user_data_32 += 1,
            4 => event.ledger += 1,
            5 => event.code += 1,
            6 | 7 => event.text = draw_text(&mut self.rng),
            _ => event.flags ^= af::HISTORY,
        }
    }
}
