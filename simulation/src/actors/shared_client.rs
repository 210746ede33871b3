//! Callers that share one client, so that it batches their calls (`clients/rust/src/client/batching.rs`).
//!
//! They call at nearly the same moments, with different deadlines and consistencies, and cancel some calls. Each call
//! is recorded by itself, so the auditor checks its results as if it had been sent alone. What the auditor can't see is
//! checked here.
//!
//! Invariants
//! * A call ends by its own deadline, and isn't timed out by a much shorter one of another call.
//! * An unknown outcome names the ids of its own call.
//! * A call with one step is refused as malformed exactly if that step is malformed.
//! * A read with bounded staleness shows all that the client had seen before.

use std::{cell::Cell, time::Duration};

use futures_util::{
    FutureExt as _,
    future::{join, join_all},
};
use jangbu_client::{Client, ClientError};
use tokio::time::{sleep, timeout};

use super::{CallerConfig, burst, small_payment};
use crate::{
    auditor::records::*,
    client_adapter, marks,
    plan::{ClientPlan, Habit},
    random::Rng,
    recorder::{Phase, Recorder},
    time::now_ns,
    workload::{Generator, SharedWorkload},
};

/// All callers begin their calls within a few milliseconds after each multiple of this.
const BEAT_MS: u64 = 300;

/// The callers send steps in every fifth beat and in the beat after it. So some of these beats have short deadlines.
const STEPS_EVERY_BEATS: u64 = 5;

/// Timers and the simulated clock have steps of a millisecond.
const SLACK: Duration = Duration::from_millis(2);

const HABITS: &[Habit] = &[
    Habit::Pay,
    Habit::Pay,
    Habit::TwoPhase,
    Habit::TwoPhase,
    Habit::Chain,
    Habit::Balance,
    Habit::Import,
    Habit::Conflict,
    Habit::Nonsense,
    Habit::Control,
    Habit::Refund,
];

struct Callers {
    recorder: Recorder,
    config: CallerConfig,
    workload: SharedWorkload,
    client: Client,
    /// The highest log index in a response so far.
    seen: Cell<u64>,
    /// When the last write was answered, and its log index.
    last_written: Cell<(u64, u64)>,
}

/// Runs `count` callers, numbered from `config.number`, until the load ends.
pub async fn callers(recorder: Recorder, config: CallerConfig, count: u32, workload: SharedWorkload) {
    let client = config.connect(config.client_config());
    let numbers = config.number..config.number + count;
    let (seen, last_written) = Default::default();
    let callers = Callers { recorder, config, workload, client, seen, last_written };
    callers.recorder.data().callers_running += 1;
    join_all(numbers.map(|number| callers.run(number))).await;
    callers.recorder.data().callers_running -= 1;
}

impl Callers {
    async fn run(&self, number: u32) {
        let plan = ClientPlan { habits: HABITS.into(), think_ms: 0, events_max: 3, data_center: None };
        let mut generator = Generator::new(number, plan, self.config.seed, self.workload.clone());
        let mut rng = Rng::new(self.config.seed, &format!("sharing {number}"));
        while self.recorder.phase() <= Phase::Load {
            let late_ms = *rng.pick(&[0, 0, 1, 4]);
            sleep(Duration::from_millis(BEAT_MS - now_ns() / 1_000_000 % BEAT_MS + late_ms)).await;
            let beat = now_ns() / 1_000_000 / BEAT_MS;
            if beat % STEPS_EVERY_BEATS < 2 && self.recorder.is_under_load() {
                self.send_steps(number, &mut generator, &mut rng).await;
                continue;
            }
            for _ in 0..rng.range(1, 2) {
                if !self.recorder.is_under_load() {
                    break;
                }
                match rng.below(50) {
                    0 => burst(&self.recorder, &self.client, &self.config, &mut generator, &self.workload).await,
                    1 => self.cancel_at_once(number, Op::CreateTransfers(vec![small_payment(generator.id())])),
                    _ => self.call(number, generator.small_request(), &mut rng).await,
                }
            }
        }
    }

    /// Makes several calls at once, each with one step. The client has a queue for each kind of step, so it takes more
    /// calls to form a batch than with transfers.
    async fn send_steps(&self, number: u32, generator: &mut Generator, rng: &mut Rng) {
        if let Some(op) = generator.missing_accounts() {
            return self.call(number, (op, Level::Linearizable), rng).await;
        }
        let mut calls = Vec::new();
        for step in generator.concurrent_steps() {
            calls.push(self.send_step(number, step, Rng::new(rng.next_u64(), "step")));
        }
        // In a batch, this step would be linked to the step of another caller.
        let open_link = rng.percent(25).then(|| Step { linked: true, ..generator.new_payment_or_hold() });
        let send_open_link = async {
            if let Some(step) = open_link {
                self.send_malformed(step).await;
            }
        };
        join(send_open_link, join_all(calls)).await;
    }

    async fn send_step(&self, number: u32, step: Step, mut rng: Rng) {
        match rng.below(30) {
            0 => self.cancel_at_once(number, Op::CreateSteps(vec![step])),
            1 => self.send_malformed(Step { transaction: TransactionId { name: 0, ..step.transaction }, ..step }).await,
            _ => self.call(number, (Op::CreateSteps(vec![step]), Level::Linearizable), &mut rng).await,
        }
    }

    /// Sends a step that the client must refuse. The call isn't recorded, so any effect is a phantom to the auditor.
    async fn send_malformed(&self, step: Step) {
        let op = Op::CreateSteps(vec![step]);
        let answer = client_adapter::call(&self.client, &op, Level::Linearizable).await;
        if !matches!(answer, Answer::Malformed(_)) {
            let text = format!("a malformed step was answered with {answer:?}; the call was {op:?}");
            self.recorder.violation("a_call_has_its_own_errors", text);
        }
    }

    /// A call that is dropped while it is queued must never be sent.
    fn cancel_at_once(&self, number: u32, op: Op) {
        let level = Level::Linearizable;
        let answer = client_adapter::call(&self.client, &op, level).now_or_never();
        let answer = answer.unwrap_or_else(|| Answer::Unavailable("cancelled before it was sent".into()));
        self.record(number, op, level, now_ns(), answer);
    }

    async fn call(&self, number: u32, (op, level): (Op, Level), rng: &mut Rng) {
        // In one beat of six, deadlines are about as long as a response takes, and similar enough to share a batch.
        let is_hurried = (now_ns() / 1_000_000 / BEAT_MS).is_multiple_of(6);
        let deadline = match rng.percent(75) {
            true if is_hurried => Duration::from_millis(rng.range(4, 16)),
            true => self.config.deadline,
            false => Duration::from_millis(*rng.pick(&[20, 60, 300, 3_000])),
        };
        let is_cancelled = rng.percent(4);
        let patience = if is_cancelled { Duration::from_millis(rng.range(1, 10)) } else { deadline + SLACK };
        let (invoked_ns, seen) = (now_ns(), self.seen.get());
        let client = self.client.with_deadline(deadline);
        let answer = match timeout(patience, client_adapter::try_call(&client, &op, level)).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(error)) => {
                self.check_error(&op, &error, Duration::from_nanos(now_ns() - invoked_ns), deadline);
                client_adapter::failed(error)
            }
            Err(_) if is_cancelled => {
                self.recorder.mark(&marks::CALL_CANCELLED);
                Answer::Unknown("cancelled".into())
            }
            Err(_) => {
                let text = format!("{} is still open after its deadline of {deadline:?}", op.name());
                self.recorder.violation("a_call_has_its_own_deadline", text);
                Answer::Unknown("abandoned".into())
            }
        };
        if let (Level::Bounded { .. }, Answer::Read { log_index, .. }) = (level, &answer)
            && *log_index < seen
        {
            let text = format!("{} read at log index {log_index}; its client had seen {seen}", op.name());
            self.recorder.violation("a_session_is_monotone", text);
        }
        self.record(number, op, level, invoked_ns, answer);
    }

    fn check_error(&self, op: &Op, error: &ClientError, took: Duration, deadline: Duration) {
        // A batch ends at the earliest deadline of its calls, which have between half and twice the time of the newest.
        if error.to_string().contains("no reply in time") && took + SLACK < deadline / 4 {
            let text = format!("{} timed out after {took:?} of {deadline:?}", op.name());
            self.recorder.violation("a_call_has_its_own_deadline", text);
        }
        let own_ids: Vec<u128> = (0..op.events_count()).map(|index| op.event_id(index)).collect();
        match error {
            ClientError::OutcomeUnknown { ids, .. } if op.is_write() && *ids != own_ids => {
                let text = format!("an unknown outcome names the ids {ids:?}; the call was {op:?}");
                self.recorder.violation("a_call_has_its_own_errors", text);
            }
            ClientError::InvalidRequest(why) if has_only_valid_steps(op) => {
                let text = format!("a valid step was refused as malformed: {why}; the call was {op:?}");
                self.recorder.violation("a_call_has_its_own_errors", text);
            }
            ClientError::Overloaded { .. } => self.recorder.mark(&marks::CALL_NOT_SENT),
            _ => {}
        }
    }

    fn record(&self, number: u32, op: Op, level: Level, invoked_ns: u64, answer: Answer) {
        let answered_ns = now_ns();
        if let Answer::Written { log_index, .. } | Answer::Read { log_index, .. } = answer {
            self.seen.set(self.seen.get().max(log_index));
            if op.is_write() && self.last_written.replace((answered_ns, log_index)) == (answered_ns, log_index) {
                match op {
                    Op::CreateSteps(_) => self.recorder.mark(&marks::STEPS_BATCHED),
                    _ => self.recorder.mark(&marks::CALLS_BATCHED),
                }
            }
        }
        self.workload.borrow_mut().learn(&op, &answer);
        let retried = self.config.attempts_max > 1;
        let call = Call { client: number, op, level, invoked_ns, answered_ns, answer, retried };
        self.recorder.call(call);
    }
}

fn has_only_valid_steps(op: &Op) -> bool {
    let Op::CreateSteps(steps) = op else { return false };
    steps.iter().all(|step| client_adapter::step_out(step).validate().is_ok())
}
