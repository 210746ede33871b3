//! Callers that send linked chains again, with the same body and with another.
//!
//! The ledger answers `linked_event_failed` to most events of a repeated chain, and the node corrects that on every
//! protocol (`node/src/service/repeated_chain.rs`). One caller uses HTTP and one the library. Their ids are known to no
//! other client.
//!
//! Not here: the check of the responses (`auditor.rs`).

use std::time::Duration;

use futures_util::future::{join, join_all};
use jangbu_client::Client;
use tokio::time::sleep;

use super::{CallerConfig, MERCHANT, ask, small_payment};
use crate::{
    auditor::records::{account_flags as af, transfer_flags as tf, *},
    http_adapter,
    random::Rng,
    recorder::{Phase, Recorder},
    time::now_ns,
    workload::{VAULTS, text},
};

/// Runs both callers, numbered from `config.number`, until the load ends.
pub async fn callers(recorder: Recorder, config: CallerConfig) {
    let library = Protocol::Library(config.connect(config.client_config()));
    let run = |number: u32, protocol| {
        let rng = Rng::new(config.seed, &format!("chains {number}"));
        Caller { recorder: &recorder, config: &config, number, protocol, rng, last_id: u128::from(number) << 64 }.run()
    };
    recorder.data().callers_running += 1;
    join(run(config.number, Protocol::Http), run(config.number + 1, library)).await;
    recorder.data().callers_running -= 1;
}

enum Protocol {
    Http,
    Library(Client),
}

struct Caller<'a> {
    recorder: &'a Recorder,
    config: &'a CallerConfig,
    number: u32,
    protocol: Protocol,
    rng: Rng,
    last_id: u128,
}

impl Caller<'_> {
    async fn run(mut self) {
        let mut chain = Op::CreateTransfers(Vec::new());
        let mut repetitions_left = 0;
        while self.recorder.phase() <= Phase::Load {
            sleep(Duration::from_millis(*self.rng.pick(&[1, 100, 500]))).await;
            if !self.recorder.is_under_load() {
                continue;
            }
            if repetitions_left == 0 {
                chain = if self.rng.percent(80) { self.transfers().await } else { self.accounts() };
                repetitions_left = self.rng.range(2, 5);
                // Twice at once, the second meets a replica that may not have applied the first.
                let copies = vec![chain.clone(); self.rng.range(1, 2) as usize];
                self.send(copies).await;
            } else {
                repetitions_left -= 1;
                let again = if self.rng.percent(35) { chain.clone() } else { self.changed(&chain) };
                self.send(vec![again]).await;
            }
        }
    }

    /// Sends these requests at the same time, over HTTP each to any node.
    async fn send(&mut self, ops: Vec<Op>) {
        let mut calls = Vec::new();
        for op in ops {
            let node = *self.rng.pick(&self.config.nodes);
            // Some end between the write and the lookup.
            let short = Duration::from_millis(self.rng.range(4, 30));
            let deadline = if self.rng.percent(20) { short } else { self.config.deadline };
            calls.push((self.with_single_event(op), node, deadline));
        }
        join_all(calls.into_iter().map(|(op, node, deadline)| self.call(op, node, deadline))).await;
    }

    async fn call(&self, op: Op, node: usize, deadline: Duration) {
        let (client, level, invoked_ns) = (self.number, Level::Linearizable, now_ns());
        match &self.protocol {
            Protocol::Library(library) => drop(ask(self.recorder, library, client, op, level, true).await),
            Protocol::Http => {
                let answer = http_adapter::create(node, &op, deadline).await;
                self.recorder.call(Call {
                    client,
                    op,
                    level,
                    invoked_ns,
                    answered_ns: now_ns(),
                    answer,
                    retried: false,
                });
            }
        }
    }

    /// Adds a new event before or after the chain: over HTTP only its timestamp shows the log time of a repetition.
    fn with_single_event(&mut self, mut op: Op) -> Op {
        let index = if self.rng.percent(50) { 0 } else { op.events_count() };
        match &mut op {
            Op::CreateTransfers(events) => events.insert(index, self.payment()),
            Op::CreateAccounts(events) => events.insert(index, self.account()),
            _ => unreachable!("a chain is a write"),
        }
        op
    }

    fn id(&mut self) -> u128 {
        self.last_id += 1;
        self.last_id
    }

    fn payment(&mut self) -> Transfer {
        Transfer {
            amount: self.rng.range(2, 9).into(),
            user_data_128: self.rng.below(3).into(),
            user_data_64: self.rng.below(3),
            user_data_32: self.rng.below(3) as u32,
            text: text(&mut self.rng),
            ..small_payment(self.id())
        }
    }

    fn control(&mut self) -> Transfer {
        let flags = *self.rng.pick(&[tf::FREEZING, tf::UNFREEZING, tf::SETTING_LIMIT]);
        Transfer { flags, debit_account_id: VAULTS[1], amount: 0, ..self.payment() }
    }

    fn refund(&mut self, original: &Transfer) -> Transfer {
        let (amount, text) = (*self.rng.pick(&[1, AMOUNT_MAX]), text(&mut self.rng));
        Transfer { id: self.id(), pending_id: original.id, flags: tf::REFUND, amount, text, ..Transfer::default() }
    }

    fn account(&mut self) -> Account {
        let (user_data_64, text) = (self.rng.below(3), text(&mut self.rng));
        Account { id: self.id(), ledger: 1, code: 12, user_data_64, text, ..Account::default() }
    }

    fn accounts(&mut self) -> Op {
        let mut events: Vec<Account> = (0..self.rng.range(2, 4)).map(|_| self.account()).collect();
        events.iter_mut().rev().skip(1).for_each(|event| event.flags |= af::LINKED);
        Op::CreateAccounts(events)
    }

    /// One chain or two. They may post or void a pending transfer of their own, or one that is sent here first, and
    /// refund a transfer of their own.
    async fn transfers(&mut self) -> Op {
        let mut pending = None;
        if self.rng.percent(40) {
            let earlier = *pending.insert(Transfer { flags: tf::PENDING, ..self.payment() });
            self.send(vec![Op::CreateTransfers(vec![earlier])]).await;
        }
        let mut events: Vec<Transfer> = Vec::new();
        for _ in 0..*self.rng.pick(&[1, 1, 2]) {
            for behind in (0..self.rng.range(2, 4)).rev() {
                let event = match (self.rng.below(6), pending) {
                    (0..3, Some(held)) => {
                        pending = None;
                        self.resolution(&held)
                    }
                    (0 | 1, None) => *pending.insert(Transfer { flags: tf::PENDING, timeout: 60, ..self.payment() }),
                    (3, _) => Transfer { flags: tf::BALANCING_DEBIT, ..self.payment() },
                    (4, _) if self.rng.percent(25) => self.control(),
                    (4 | 5, _) if self.rng.percent(50) => {
                        match events.iter().rfind(|earlier| earlier.is_refundable()) {
                            Some(original) => self.refund(original),
                            None => self.payment(),
                        }
                    }
                    _ => self.payment(),
                };
                events.push(Transfer { flags: event.flags | if behind > 0 { tf::LINKED } else { 0 }, ..event });
            }
        }
        Op::CreateTransfers(events)
    }

    fn resolution(&mut self, held: &Transfer) -> Transfer {
        let (flags, amount) = *self.rng.pick(&[(tf::POST, AMOUNT_MAX), (tf::POST, 1), (tf::VOID, 0)]);
        let user_data_64 = *self.rng.pick(&[0, 7]);
        Transfer { id: self.id(), pending_id: held.id, flags, amount, user_data_64, ..Transfer::default() }
    }

    /// The chain with one field of one event changed, or with an event less.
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

    fn change_transfer(&mut self, event: &mut Transfer) {
        match self.rng.below(16) {
            0 => event.id = self.id(),
            1 => event.debit_account_id = MERCHANT + 1,
            2 => event.credit_account_id = MERCHANT + 2,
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
            13 | 14 => event.text = text(&mut self.rng),
            _ => event.flags ^= tf::PENDING,
        }
    }

    fn change_account(&mut self, event: &mut Account) {
        match self.rng.below(9) {
            0 => event.id = self.id(),
            1 => event.user_data_128 += 1,
            2 => event.user_data_64 += 1,
            3 => event.user_data_32 += 1,
            4 => event.ledger += 1,
            5 => event.code += 1,
            6 | 7 => event.text = text(&mut self.rng),
            _ => event.flags ^= af::HISTORY,
        }
    }
}
