//! The voucher service on the simulated cluster: its workloads, and the checks of what they did.
//!
//! ```text
//!     races, attacker ─► requests ─► instances of the service ─► ledger ─► the cluster
//!     crowd, notes, settlement ────►           └───────────────► bank
//!
//!     responses: checked against the ledger
//!     payouts:   the bank's books
//! ```
//!
//! The service's calls to the ledger are in the history like those of other clients, so the auditor checks them. The
//! rest is checked at the end, over all change events: by `payouts`, `responses`, `notes`, `note_expiry`, `settlement`
//! and `bank_answer`, which share no rules with the service, and by the service's audit.
//!
//! An *instance* is one process of the service. It keeps its state in the ledger, so the simulation crashes an instance
//! by dropping the future of its operation.

mod attacker;
mod bank;
mod bank_answer;
mod crowd;
mod ledger;
mod note_expiry;
mod notes;
mod payouts;
mod races;
mod requests;
mod responses;
mod settlement;

use std::{cell::RefCell, rc::Rc, sync::Arc, time::Duration};

use futures_util::future::{join, join5};
use jangbu_client::{Client, ClientConfig};
use jangbu_node::clock::Clock;
use jangbu_vouchers::{
    audit::Audit,
    bank::file::{PayoutFile, Row},
    chart::{Chart, Kind},
    recovery::Recovered,
    secret::Secret,
    service::{Failure, Vouchers},
    terms::{Day, Scheme},
    transaction::{self, Memo},
};
use tokio::time::{Instant, sleep};

pub use self::ledger::is_instance;
use self::{
    bank::{BankBooks, UnreliableBank},
    ledger::RecordingLedger,
    note_expiry::OldNote,
    notes::Note,
    requests::Exchange,
};
use crate::{
    actors::{client_address, client_config, named},
    auditor::{
        Books,
        records::{Account, ChangeEvent, EXPIRED, Transfer},
    },
    client_adapter::stored_transfer_out,
    environment::SimClock,
    plan::Plan,
    random::Rng,
    recorder::{Phase, Recorder},
    time::{EPOCH_NS, NS_PER_DAY},
};

/// The merchant of the honest workloads.
const MERCHANT: u128 = 1;
/// The merchant who colludes with the attacker.
const ACCOMPLICE: u128 = 2;
/// The merchant who has a single digital sale (`settlement.rs`).
const QUIET_MERCHANT: u128 = 3;
const MERCHANTS: [u128; 3] = [MERCHANT, ACCOMPLICE, QUIET_MERCHANT];

/// An instance's number selects its random streams and its first node. The other workloads have numbers of their own.
const OPERATOR_INSTANCE: u64 = 0;
const ATTACKER_INSTANCE: u64 = 100;
const RECOVERY_INSTANCE: u64 = 101;

/// Faults of the nodes' clocks move log time ahead by less than a week.
const WEEK_NS: i64 = 7 * NS_PER_DAY as i64;

/// A pass leaves an operation open only if the bank loses a message, or by a bug.
const RECOVERY_PASSES_MAX: usize = 30;

/// The ages from which a recovery pass under load treats an operation as abandoned. Each pass draws one.
const RECOVERY_AGES_NS: [u64; 3] = [0, 50_000_000, 1_000_000_000];

/// An operation is retried for at least a minute, which is longer than the load of a random plan.
const RETRIES_MAX: usize = 600;
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// How often a waiting task checks the phase of the run.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How many violations of one invariant are recorded. Further violations mostly have the same cause.
const VIOLATIONS_MAX: usize = 5;

type Service = Vouchers<RecordingLedger, UnreliableBank>;

/// Returns the terms of a plan's vouchers, or `None` if the plan doesn't use the service.
pub fn scheme(plan: &Plan) -> Option<Scheme> {
    plan.vouchers.as_ref().map(|terms| Scheme::parse(terms).expect("the terms were checked when they were read"))
}

/// What happened outside the ledger. The final checks compare it with the ledger.
pub struct Record {
    scheme: Scheme,
    chart: Chart,
    bank: BankBooks,
    /// The requests with their responses. It is `None` for a crowd, whose requests aren't recorded.
    exchanges: Option<Vec<Exchange>>,
    results: WorkloadResults,
}

/// What the workloads return for the final checks.
#[derive(Default)]
struct WorkloadResults {
    notes: Vec<Note>,
    old_notes: Vec<OldNote>,
    payouts: MerchantPayouts,
}

#[derive(Default)]
struct MerchantPayouts {
    /// The payout file of each run of the settlement.
    files: Vec<PayoutFile>,
    /// The bank's answer to the first file.
    answer: Vec<Row>,
}

/// What all instances of the service share.
struct Platform {
    recorder: Recorder,
    seed: u64,
    nodes: usize,
    scheme: Scheme,
    secret: Secret,
    bank: UnreliableBank,
    /// Whether the load comes from `crowd.rs`, and not from the other workloads.
    is_crowded: bool,
    exchanges: RefCell<Vec<Exchange>>,
}

impl Platform {
    fn new(recorder: Recorder, plan: &Plan, scheme: Scheme) -> Platform {
        let mut rng = Rng::new(plan.seed, "secret of the vouchers");
        Platform {
            recorder,
            seed: plan.seed,
            nodes: plan.nodes,
            // No run lasts until a later payout day.
            scheme: Scheme { settlement_days: 0, paper_keys: vec![notes::printer_key().public_key()], ..scheme },
            secret: Secret::new(std::array::from_fn(|_| rng.next_u64() as u8)),
            bank: UnreliableBank::new(Rng::new(plan.seed, "bank")),
            is_crowded: plan.crowd.is_some(),
            exchanges: RefCell::default(),
        }
    }

    /// Returns the chart of accounts, from which the service derives all its ids.
    fn chart(&self) -> Chart {
        Chart::new(self.scheme.ledger, &self.secret)
    }

    /// Returns an instance with a correct clock.
    fn service(&self, instance: u64) -> Service {
        self.service_with_clock_offset(instance, 0)
    }

    /// Returns an instance whose clock is ahead by `offset_ns`, or behind if that is negative.
    fn service_with_clock_offset(&self, instance: u64, offset_ns: i64) -> Service {
        let entropy = self.config(instance, "ids").entropy;
        let clock = SimClock::default();
        let clock = Arc::new(move || clock.wall_ns().saturating_add_signed(offset_ns));
        // Faults move log time far ahead, and `note_expiry.rs` sells notes in the past.
        Vouchers::new(self.ledger(instance), self.bank.clone(), self.scheme.clone(), &self.secret, clock, entropy)
            .without_clock_check()
    }

    /// Returns an instance's client of the ledger. Instances with consecutive numbers try different nodes first.
    fn ledger(&self, instance: u64) -> RecordingLedger {
        let first_node = instance as usize % self.nodes;
        let addresses = (first_node..self.nodes).chain(0..first_node).map(client_address);
        let stalls = RefCell::new(Rng::new(self.seed, &format!("stalls {instance}")));
        RecordingLedger {
            recorder: self.recorder.clone(),
            client: Client::connect(addresses, self.config(instance, "vouchers")).expect("the addresses are valid"),
            number: ledger::client_number(instance),
            retries: self.retries(instance),
            stalls: if self.is_crowded { None } else { Some(stalls) },
        }
    }

    /// Returns the configuration of an instance's client. `name` selects the client's random stream.
    fn config(&self, instance: u64, name: &str) -> ClientConfig {
        let deadline = Duration::from_secs(if self.is_crowded { 2 } else { 1 });
        let attempts_max = if self.retries(instance) { ClientConfig::default().attempts_max } else { 1 };
        let config = client_config(self.seed, &format!("{name} {instance}"), deadline, attempts_max);
        named(ledger::client_number(instance), config)
    }

    /// Returns whether an instance's client retries, as in production. Every other client doesn't, so that the auditor
    /// knows the outcome of each attempt.
    fn retries(&self, instance: u64) -> bool {
        self.is_crowded || instance % 2 == 1
    }

    /// Returns whether the run is still in its load phase.
    fn is_running(&self) -> bool {
        self.recorder.phase() == Phase::Load
    }
}

/// Uses the service through all nodes until the load ends, recovers the open operations, and fills in `record`.
pub async fn run(recorder: Recorder, plan: Plan, scheme: Scheme, record: Rc<RefCell<Option<Record>>>) {
    recorder.data().callers_running += 1;
    while recorder.phase() == Phase::Bootstrap {
        sleep(POLL_INTERVAL).await;
    }

    let began = Instant::now();
    let platform = Rc::new(Platform::new(recorder.clone(), &plan, scheme));
    // The operator's clock is ahead of log time, so that the last recovery treats every operation as abandoned.
    let operator = platform.service_with_clock_offset(OPERATOR_INSTANCE, WEEK_NS);
    let setup = retry(async || operator.set_up(&MERCHANTS).await).await;

    let mut results = WorkloadResults::default();
    if let Err(failure) = setup {
        recorder.violation("the_cluster_heals", format!("the vouchers could not be set up: {failure}"));
    } else if let Some(crowd) = plan.crowd {
        crowd::run(platform.clone(), crowd, began).await;
    } else {
        results = Box::pin(run_workloads(&platform)).await;
    }
    Box::pin(recover_all(&operator)).await;

    *record.borrow_mut() = Some(Record {
        scheme: platform.scheme.clone(),
        chart: platform.chart(),
        bank: platform.bank.books(),
        exchanges: if platform.is_crowded { None } else { Some(platform.exchanges.take()) },
        results,
    });
    recorder.data().callers_running -= 1;
}

/// Runs all workloads but the crowd concurrently. The largest futures are boxed.
async fn run_workloads(platform: &Platform) -> WorkloadResults {
    let races = races::run(platform);
    let attacks = attacker::run(platform);
    let recovery = recover_under_load(platform);
    let paper = join(Box::pin(notes::run(platform)), Box::pin(note_expiry::run(platform)));
    let payouts = Box::pin(pay_merchants(platform));

    let ((), (), (), (notes, old_notes), payouts) = join5(races, attacks, recovery, paper, payouts).await;
    WorkloadResults { notes, old_notes, payouts }
}

/// Settles the day, and books the bank's answer to the payout file.
async fn pay_merchants(platform: &Platform) -> MerchantPayouts {
    let files = settlement::run(platform).await;
    let answer = match files.first() {
        Some(file) => bank_answer::run(platform, file).await,
        None => Vec::new(),
    };
    MerchantPayouts { files, answer }
}

/// Runs recovery far earlier than the service does, so that it also meets operations that are still in progress.
async fn recover_under_load(platform: &Platform) {
    let service = platform.service(RECOVERY_INSTANCE);
    let mut rng = Rng::new(platform.seed, "recovery");
    while platform.is_running() {
        sleep(Duration::from_millis(rng.range(100, 1_000))).await;
        let age_ns = *rng.pick(&RECOVERY_AGES_NS);
        // If this pass fails, the next pass does its work.
        let _ = service.recover(age_ns).await;
    }
}

/// Runs recovery over operations of any age, until a pass fails or finds nothing to do.
async fn recover_all(operator: &Service) {
    for _ in 0..RECOVERY_PASSES_MAX {
        let pass = retry(async || operator.recover(0).await).await;
        let has_progressed = pass.is_ok_and(|recovered| recovered != Recovered::default());
        if !has_progressed {
            return;
        }
    }
}

/// Retries an operation after each transient failure, at most `RETRIES_MAX` times. Returns the last result.
async fn retry<T>(operation: impl AsyncFn() -> Result<T, Failure>) -> Result<T, Failure> {
    for _ in 0..RETRIES_MAX {
        match operation().await {
            Err(failure) if is_transient(&failure) => sleep(RETRY_PAUSE).await,
            outcome => return outcome,
        }
    }
    operation().await
}

fn is_transient(failure: &Failure) -> bool {
    matches!(failure, Failure::Ledger(_) | Failure::Bank(_) | Failure::PartlyDone(_))
}

impl Record {
    /// Checks the invariants of the vouchers against the final state of the ledger.
    pub fn check(&self, books: &Books, recorder: &Recorder) {
        let mut events: Vec<ChangeEvent> = books.events.clone();
        events.retain(|event| event.transfer.ledger == self.scheme.ledger);

        let chart = &self.chart;
        report(recorder, "the_bank_pays_only_what_is_due", payouts::overpaid(&self.bank, chart, &events));
        report(recorder, "the_bank_agrees_with_the_ledger", payouts::differences(&self.bank, chart, &events));

        let wrong_notes = self.results.notes.iter().filter_map(|note| note.check(&events));
        report(recorder, notes::INVARIANT, wrong_notes);
        let wrong_old_notes = self.results.old_notes.iter().filter_map(|note| note.check(chart, &events));
        report(recorder, note_expiry::INVARIANT, wrong_old_notes);

        let wrong_files = self.results.payouts.files.iter().filter_map(|file| settlement::check(file, chart, &events));
        report(recorder, settlement::INVARIANT, wrong_files);
        let wrong_bookings = bank_answer::check(&self.results.payouts.answer, chart, &events);
        report(recorder, bank_answer::INVARIANT, wrong_bookings);

        report(recorder, "vouchers_keep_their_terms", self.audit(&events));
        if let Some(exchanges) = &self.exchanges {
            let wrong_responses = responses::check(exchanges, &events, &self.bank, chart, &self.scheme);
            report(recorder, "voucher_responses_are_true", wrong_responses);
        }

        races::mark_cancels_above_cap(&events, &self.scheme, recorder);
    }

    /// Runs the service's own audit over all transfers and the bank's statement. Returns the breaches of the terms.
    fn audit(&self, events: &[ChangeEvent]) -> Vec<String> {
        let mut audit = Audit::new(&self.scheme, &self.chart);
        for event in events.iter().filter(|event| event.kind != EXPIRED) {
            audit.transfer(&stored_transfer_out(&event.transfer));
        }

        let mut statement = self.bank.statement();
        statement.paid_out += bank_answer::paid_sum(&self.results.payouts.answer);
        audit.finish(Some(statement)).breaches
    }
}

/// Records the first few violations of an invariant.
fn report(recorder: &Recorder, invariant: &str, violations: impl IntoIterator<Item = String>) {
    for text in violations.into_iter().take(VIOLATIONS_MAX) {
        recorder.violation(invariant, text);
    }
}

/// Returns the most that a wallet may hold, by the terms of the day on which every run takes place.
fn holding_cap(scheme: &Scheme) -> u128 {
    scheme.on(Day::at(EPOCH_NS)).holding_cap.into()
}

/// Returns what a wallet holds, including its open purchases and card payments.
fn holding(wallet: &Account) -> u128 {
    wallet.credits_posted + wallet.credits_pending - wallet.debits_posted
}

/// Returns the id of the transaction that has booked a leg, such as `payment:100:b_6B4aVuIlwqHIJ`.
fn transaction_id(leg: &Transfer) -> String {
    transaction::id_of(&stored_transfer_out(leg)).to_owned()
}

/// Returns the number in the id of a leg's transaction. It is the id that the caller gave the operation.
fn caller_id(leg: &Transfer) -> u128 {
    transaction::number_of(&stored_transfer_out(leg))
}

fn memo(leg: &Transfer) -> Memo {
    Memo::of(&stored_transfer_out(leg))
}

fn is_wallet(account: &Account) -> bool {
    account.code == Kind::Wallet as u16
}
