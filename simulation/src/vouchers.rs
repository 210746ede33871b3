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
//! All its calls to the ledger are in the history like those of other clients, so the auditor checks them. The rest is
//! checked at the end, over all change events: by `payouts`, `responses`, `notes`, `note_expiry`, `settlement` and
//! `bank_answer`, which share no logic with the service, and by the service's audit.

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
use jangbu_node::environment::Clock;
use jangbu_vouchers::{
    audit::Audit,
    bank::file::{PayoutFile, Row},
    chart::{Chart, Kind},
    recovery::Recovered,
    secret::Secret,
    service::{Failure, Vouchers},
    terms::{Day, Scheme},
};
use tokio::time::{Instant, sleep};

use self::{
    bank::{BankBooks, ForgetfulBank},
    ledger::{Recorded, Texts},
    note_expiry::OldNote,
    notes::Note,
    requests::Exchange,
};
use crate::{
    actors::{client_address, client_config},
    auditor::{
        Books,
        records::{Account, EXPIRED},
    },
    client_adapter::transfer_out,
    environment::SimClock,
    plan::Plan,
    random::Rng,
    recorder::{Phase, Recorder},
    time::EPOCH_NS,
};

/// The merchants: one is honest, one in league with the attacker, and one has a single digital sale.
const MERCHANT: u128 = 1;
const ACCOMPLICE: u128 = 2;
const QUIET_MERCHANT: u128 = 3;
const MERCHANTS: [u128; 3] = [MERCHANT, ACCOMPLICE, QUIET_MERCHANT];

/// Numbers of the service's instances; those from 1 on serve honest people.
const OPERATOR_INSTANCE: u64 = 0;
const ATTACKER_INSTANCE: u64 = 100;
const RECOVERY_INSTANCE: u64 = 101;

const DAY_NS: i64 = 24 * 3_600 * 1_000_000_000;

/// More than faults of the nodes' clocks can move log time ahead.
const WEEK_NS: i64 = 7 * DAY_NS;

/// A pass leaves an operation open only if the bank loses a message, or by a bug.
const RECOVERY_PASSES_MAX: usize = 30;

type Service = Vouchers<Recorded, ForgetfulBank>;

/// The terms of a plan's vouchers, if it has any.
pub fn scheme(plan: &Plan) -> Option<Scheme> {
    plan.vouchers.as_ref().map(|terms| Scheme::parse(terms).expect("the terms were checked when they were read"))
}

/// What happened outside the ledger.
pub struct Record {
    scheme: Scheme,
    chart: Chart,
    bank: BankBooks,
    /// `None`: a crowd's requests aren't recorded.
    exchanges: Option<Vec<Exchange>>,
    notes: Vec<Note>,
    old_notes: Vec<OldNote>,
    payout_files: Vec<PayoutFile>,
    /// The bank's answer to the payout file.
    answer: Vec<Row>,
}

/// What all instances of the service share.
struct Platform {
    recorder: Recorder,
    seed: u64,
    nodes: usize,
    scheme: Scheme,
    secret: Secret,
    bank: ForgetfulBank,
    is_crowded: bool,
    has_duplicates: bool,
    exchanges: RefCell<Vec<Exchange>>,
    texts: Rc<Texts>,
}

impl Platform {
    fn new(recorder: Recorder, plan: &Plan, scheme: Scheme) -> Platform {
        let mut rng = Rng::new(plan.seed, "secret of the vouchers");
        Platform {
            recorder,
            seed: plan.seed,
            nodes: plan.nodes,
            // No run lasts until a later payout day.
            scheme: Scheme { settlement_days: 0, paper_keys: vec![notes::printer().public_key()], ..scheme },
            secret: Secret::new(std::array::from_fn(|_| rng.next_u64() as u8)),
            bank: ForgetfulBank::new(Rng::new(plan.seed, "bank")),
            is_crowded: plan.crowd.is_some(),
            has_duplicates: plan.needs_relay(),
            exchanges: RefCell::default(),
            texts: Rc::default(),
        }
    }

    fn chart(&self) -> Chart {
        Chart::new(self.scheme.ledger, &self.secret)
    }

    fn service(&self, instance: u64) -> Service {
        self.service_with_clock_offset(instance, 0)
    }

    /// Returns an instance whose clock is ahead by `offset_ns`, or behind if that is negative.
    fn service_with_clock_offset(&self, instance: u64, offset_ns: i64) -> Service {
        let (clock, entropy) = (SimClock::default(), self.config(instance, "ids").entropy);
        let clock = Arc::new(move || clock.wall_ns().saturating_add_signed(offset_ns));
        // Faults move log time far ahead, and `note_expiry.rs` sells notes in the past.
        Vouchers::new(self.ledger(instance), self.bank.clone(), self.scheme.clone(), &self.secret, clock, entropy)
            .without_clock_check()
    }

    fn ledger(&self, instance: u64) -> Recorded {
        let first = instance as usize % self.nodes;
        let addresses = (first..self.nodes).chain(0..first).map(client_address);
        Recorded {
            recorder: self.recorder.clone(),
            client: Client::connect(addresses, self.config(instance, "vouchers")).expect("addresses"),
            number: ledger::client_number(instance),
            retries: self.retries(instance),
            texts: self.texts.clone(),
            stalls: (!self.is_crowded).then(|| RefCell::new(Rng::new(self.seed, &format!("stalls {instance}")))),
        }
    }

    fn config(&self, instance: u64, name: &str) -> ClientConfig {
        let deadline = Duration::from_secs(if self.is_crowded { 2 } else { 1 });
        let attempts_max = if self.retries(instance) { ClientConfig::default().attempts_max } else { 1 };
        client_config(self.seed, &format!("{name} {instance}"), deadline, attempts_max)
    }

    /// Whether an instance's client retries, as in production. Without retries the auditor knows each attempt's
    /// outcome.
    fn retries(&self, instance: u64) -> bool {
        self.is_crowded || instance % 2 == 1
    }

    /// Whether the load has yet to end.
    fn is_running(&self) -> bool {
        self.recorder.phase() == Phase::Load
    }
}

/// Uses the service through all nodes until the load ends, settles what is left, and fills in `record`.
pub async fn people(recorder: Recorder, plan: Plan, scheme: Scheme, record: Rc<RefCell<Option<Record>>>) {
    recorder.data().callers_running += 1;
    while recorder.phase() == Phase::Founding {
        sleep(Duration::from_millis(20)).await;
    }
    let (began, platform) = (Instant::now(), Rc::new(Platform::new(recorder.clone(), &plan, scheme)));
    // Its clock is ahead of log time, so that the last recovery takes every operation for abandoned.
    let operator = platform.service_with_clock_offset(OPERATOR_INSTANCE, WEEK_NS);
    let (mut notes, mut old_notes) = (Vec::new(), Vec::new());
    let (mut payout_files, mut answer) = (Vec::new(), Vec::new());
    if let Err(failure) = repeat(async || operator.set_up(&MERCHANTS).await).await {
        recorder.violation("the_cluster_heals", format!("the vouchers could not be set up: {failure}"));
    } else if let Some(crowd) = plan.crowd {
        crowd::run(platform.clone(), crowd, began).await;
    } else {
        // Boxed: their futures are large.
        let paper = join(Box::pin(notes::run(&platform)), Box::pin(note_expiry::run(&platform)));
        let settling = Box::pin(pay_merchants(&platform));
        let (races, attacks) = (races::run(&platform), attacker::run(&platform));
        (_, _, _, (notes, old_notes), (payout_files, answer)) =
            join5(races, attacks, recover_under_load(&platform), paper, settling).await;
    }
    for _ in 0..RECOVERY_PASSES_MAX {
        if !repeat(async || operator.recover(0).await).await.is_ok_and(|done| done != Recovered::default()) {
            break;
        }
    }
    let exchanges = (!platform.is_crowded).then(|| platform.exchanges.take());
    let (scheme, chart, bank) = (platform.scheme.clone(), platform.chart(), platform.bank.books());
    *record.borrow_mut() = Some(Record { scheme, chart, bank, exchanges, notes, old_notes, payout_files, answer });
    recorder.data().callers_running -= 1;
}

/// Settles the day, and books the bank's answer. Returns the file of each run of the settlement, and the rows of the
/// answer.
async fn pay_merchants(platform: &Platform) -> (Vec<PayoutFile>, Vec<Row>) {
    let files = settlement::run(platform).await;
    let answer = match files.first() {
        Some(file) => bank_answer::run(platform, file).await,
        None => Vec::new(),
    };
    (files, answer)
}

/// Runs recovery far earlier than the service does, so that it also meets operations that are still in progress.
async fn recover_under_load(platform: &Platform) {
    let (service, mut rng) = (platform.service(RECOVERY_INSTANCE), Rng::new(platform.seed, "recovery"));
    while platform.is_running() {
        sleep(Duration::from_millis(rng.range(100, 1_000))).await;
        // The next pass does what this one fails to do.
        let _ = service.recover(*rng.pick(&[0, 50_000_000, 1_000_000_000])).await;
    }
}

/// Repeats an operation until its outcome is known, within a bound.
async fn repeat<T>(operation: impl AsyncFn() -> Result<T, Failure>) -> Result<T, Failure> {
    for _ in 0..600 {
        match operation().await {
            Err(failure) if is_transient(&failure) => sleep(Duration::from_millis(100)).await,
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
        let events: Vec<_> =
            books.events.iter().filter(|event| event.transfer.ledger == self.scheme.ledger).copied().collect();
        let mut audit = Audit::new(&self.scheme, &self.chart);
        for event in events.iter().filter(|event| event.kind != EXPIRED) {
            audit.transfer(&transfer_out(&event.transfer));
        }
        let false_responses = |exchanges| responses::check(exchanges, &events, &self.bank, &self.scheme);
        let false_files = self.payout_files.iter().filter_map(|file| settlement::check(file, &events));
        let wrongly_ended = self.old_notes.iter().filter_map(|note| note.check(&self.chart, &events));
        let mut statement = self.bank.statement();
        statement.paid_out += bank_answer::paid_sum(&self.answer);
        let found = [
            ("the_bank_pays_only_what_is_due", payouts::overpaid(&self.bank, &events)),
            ("the_bank_agrees_with_the_ledger", payouts::differences(&self.bank, &events)),
            ("a_note_is_paid_once", self.notes.iter().filter_map(|note| note.check(&events)).collect()),
            (note_expiry::INVARIANT, wrongly_ended.collect()),
            ("a_day_has_one_payout_file", false_files.collect()),
            (bank_answer::INVARIANT, Vec::from_iter(bank_answer::check(&self.answer, &self.chart, &events))),
            ("vouchers_keep_their_terms", audit.finish(Some(statement)).breaches),
            ("voucher_responses_are_true", self.exchanges.as_deref().map(false_responses).unwrap_or_default()),
        ];
        for (invariant, texts) in found {
            // More say nothing new.
            texts.into_iter().take(5).for_each(|text| recorder.violation(invariant, text));
        }
        races::mark_cancels_above_cap(&events, &self.scheme, recorder);
    }
}

/// The holding cap on the day of every run.
fn holding_cap(scheme: &Scheme) -> u128 {
    scheme.on(Day::at(EPOCH_NS)).holding_cap.into()
}

/// What a wallet holds, open purchases and card payments included.
fn holding(wallet: &Account) -> u128 {
    wallet.credits_posted + wallet.credits_pending - wallet.debits_posted
}

fn is_wallet(account: &Account) -> bool {
    account.code == Kind::Wallet as u16
}
