//! Clients that declare ledgers, and pay with names and with numbers, each time through a random node.
//!
//! They begin before the cluster's version has names. An operator keeps adding kinds, and the clients use each kind as
//! soon as it is acknowledged, so a lagging node must catch up before it calls a name unknown.
//!
//! Not here: the requests (`workload/names.rs`), and the checks of their results (`auditor/openings.rs`).

use std::{
    cell::{Cell, RefCell},
    sync::Arc,
    time::Duration,
};

use jangbu_client::Client;
use jangbu_proto::{
    cluster::v1::{DeclareLedger, DeclareLedgerRequest},
    jangbu::v1::ListLedgersRequest,
    reason,
};
use jangbu_transport::channel;
use tokio::time::{sleep, timeout};
use tonic::{Code, Status};

use super::{
    CallerConfig, Retries, client_address,
    operator_api::{OperatorApi, Stub, nothing_was_done},
    recorded_call, transport_of,
};
use crate::{
    auditor::{
        chart::{LEDGERS, NAMING_CLIENT, OPENING_CLIENT, SHOP},
        codes, openings,
        records::*,
    },
    client_adapter::names::{self, LedgerStub, declaration},
    environment::{SimTransport, http2},
    marks,
    recorder::{Phase, Recorder},
    time::now_ns,
    workload::NamesGenerator,
};

/// The number of the client that sends the numeric requests.
pub const NUMBER: u32 = 8_630;

pub const DECLARATIONS_ARE_KNOWN: &str = "declarations_are_known";

/// The longest pause between two requests of a caller.
const PAUSE_MS_MAX: u64 = 80;

/// The longest pause between two declarations.
const DECLARATION_PAUSE_MS_MAX: u64 = 600;

/// Runs the operator and two callers until the load ends. The callers race to open the same accounts.
pub async fn callers(recorder: Recorder, config: CallerConfig) {
    let users = Users {
        recorder: &recorder,
        config: &config,
        numeric_clients: config.single_node_clients(),
        naming_stubs: stubs_of(&config, NAMING_CLIENT),
        opening_stubs: stubs_of(&config, OPENING_CLIENT),
        generator: RefCell::new(NamesGenerator::new(config.seed)),
        revisions: Cell::default(),
    };
    recorder.data().callers_running += 1;
    tokio::join!(
        users.repeat(DECLARATION_PAUSE_MS_MAX, Users::declare),
        users.repeat(PAUSE_MS_MAX, Users::send_request),
        users.repeat(PAUSE_MS_MAX, Users::send_request),
    );
    recorder.data().callers_running -= 1;
}

/// Creates a stub for each node, by the node's index, whose writes have the client `number` as their author.
fn stubs_of(config: &CallerConfig, number: u32) -> Vec<LedgerStub> {
    let transport = Arc::new(SimTransport { relay: config.relay(), ..transport_of(number) });
    let connect = |node| channel(transport.clone(), &client_address(node), &http2()).expect("the address is valid");
    (0..config.nodes.len()).map(connect).map(LedgerStub::new).collect()
}

struct Users<'a> {
    recorder: &'a Recorder,
    config: &'a CallerConfig,
    numeric_clients: Vec<Client>,
    naming_stubs: Vec<LedgerStub>,
    opening_stubs: Vec<LedgerStub>,
    generator: RefCell<NamesGenerator>,
    /// The highest revision of each ledger that a response has shown, or 0.
    revisions: Cell<[u16; 2]>,
}

impl Users<'_> {
    /// Calls `action` with random nodes until the load ends.
    async fn repeat(&self, pause_ms_max: u64, action: impl AsyncFn(&Self, usize)) {
        while self.recorder.phase() <= Phase::Load {
            sleep(Duration::from_millis(1 + self.draw_below(pause_ms_max))).await;
            if self.recorder.is_under_load() {
                action(self, self.draw_below(self.config.nodes.len() as u64) as usize).await;
            }
        }
    }

    fn draw_below(&self, bound: u64) -> u64 {
        self.generator.borrow_mut().rng.below(bound)
    }

    /// Reads a ledger's declaration and checks it, and then declares its next revision.
    async fn declare(&self, node: usize) {
        let index = self.draw_below(LEDGERS.len() as u64) as usize;
        let ledger = LEDGERS[index];
        let mut stub = self.opening_stubs[node].clone();
        let listing = timeout(self.config.deadline, stub.list_ledgers(ListLedgersRequest { read: None }));
        let Ok(Ok(listed)) = listing.await else { return };

        let stored = listed.into_inner().ledgers.into_iter().find(|stored| stored.number == ledger);
        let revision = stored.as_ref().map_or(0, |stored| stored.revision as u16);
        let mut revisions = self.revisions.get();
        if revision < revisions[index] || stored.is_some_and(|stored| stored != declaration(ledger, revision)) {
            let text = format!("n{} lists a wrong or outdated revision {revision} of ledger {ledger}", node + 1);
            return self.recorder.violation(DECLARATIONS_ARE_KNOWN, text);
        }

        let declare = DeclareLedger { declaration: Some(declaration(ledger, revision + 1)), correct: false };
        let operator = OperatorApi::new([node], self.config.deadline, 1);
        let declared = operator.call(Stub::declare_ledger, DeclareLedgerRequest { declare: Some(declare) }).await;
        let is_acknowledged = declared.is_ok_and(|record| record.refused.is_empty());
        revisions[index] = revision + u16::from(is_acknowledged);
        self.revisions.set(revisions);
    }

    async fn send_request(&self, node: usize) {
        let op = match self.draw_below(10) {
            0 => self.generator.borrow_mut().probe(),
            1 | 2 => Op::CreateSteps(vec![self.generator.borrow_mut().step(self.revisions.get())]),
            3 => return self.open_shop(node).await,
            _ => return self.send_named_step(node).await,
        };
        recorded_call(self.recorder, &self.numeric_clients[node], NUMBER, op, Level::Linearizable, Retries::Off).await;
    }

    async fn send_named_step(&self, node: usize) {
        let step = self.generator.borrow_mut().step(self.revisions.get());
        let call = names::create_step(self.naming_stubs[node].clone(), &step);
        self.record(NAMING_CLIENT, step.transaction.ledger, Op::CreateSteps(vec![step.clone()]), call).await;
    }

    /// Opens an account of a `must_exist` kind, and reads it by its name from the next node.
    async fn open_shop(&self, node: usize) {
        let ledger = LEDGERS[usize::from(self.draw_below(4) == 0)];
        let shop = self.generator.borrow_mut().account(ledger, SHOP);
        let opened = timeout(self.config.deadline, names::open_account(self.opening_stubs[node].clone(), &shop)).await;
        let is_open = matches!(opened, Ok(Ok(CREATED | codes::account::EXISTS)));

        let next_stub = self.opening_stubs[(node + 1) % self.opening_stubs.len()].clone();
        let lookup = Op::LookupAccounts(vec![shop.id().0]);
        let answer = self.record(OPENING_CLIENT, ledger, lookup, names::get_account(next_stub, &shop)).await;
        if is_open && matches!(answer, Answer::Read { rows, .. } if rows.count() == 0) {
            self.recorder.violation(openings::NAME, format!("{} was opened, and doesn't exist", shop.name));
        }
    }

    /// Makes a call with names of a ledger, and records it as its numeric form `op`.
    async fn record(
        &self,
        client: u32,
        ledger: u32,
        op: Op,
        call: impl Future<Output = Result<Answer, Status>>,
    ) -> Answer {
        let is_declared = self.revisions.get()[usize::from(ledger != LEDGERS[0])] > 0;
        let invoked_ns = now_ns();
        let answer = match timeout(self.config.deadline, call).await {
            Ok(result) => result.unwrap_or_else(|status| self.answer_of_error(&status, is_declared)),
            Err(_) => Answer::Unknown("no reply in time".into()),
        };
        let level = Level::Linearizable;
        let answered_ns = now_ns();
        self.recorder.call(Call { client, op, level, invoked_ns, answered_ns, answer: answer.clone(), retried: false });
        answer
    }

    /// Converts an error. It is a violation if a node has refused the names of a ledger that was already declared.
    fn answer_of_error(&self, status: &Status, is_declared: bool) -> Answer {
        let reason = reason::details(status).reason;
        let text = format!("{reason}: {}", status.message());
        let refuses_names = status.code() == Code::InvalidArgument
            || matches!(reason.as_str(), reason::WRONG_VERSION | reason::REFUSED);
        if refuses_names && is_declared {
            self.recorder.violation(DECLARATIONS_ARE_KNOWN, format!("a call with declared names was refused: {text}"));
        } else if reason == reason::WRONG_VERSION {
            self.recorder.mark(&marks::NAMES_BEFORE_UPGRADE);
        }
        if nothing_was_done(status) { Answer::Unavailable(text) } else { Answer::Unknown(text) }
    }
}
