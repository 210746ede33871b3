//! Callers that share one client, so that it batches their calls (`clients/rust/src/client/batching.rs`).
//!
//! They call at nearly the same moments, with different deadlines and consistencies, and cancel some calls. Each call
//! is recorded by itself, so the auditor checks its results as if it had been sent alone. What the auditor can't see is
//! checked here.
//!
//! Invariants
//! * A call ends by its own deadline, and isn't timed out by a much shorter one of another call.
//! * An unknown outcome names the ids of its own call.
//! * A call with a step or a group is refused as malformed exactly if one of its own steps is malformed.
//! * A read with bounded staleness shows all that the client had seen before.

use std::{cell::Cell, time::Duration};

use futures_util::{
    FutureExt as _,
    future::{join, join_all},
};
use jangbu_client::{Client, ClientError};
use tokio::time::{sleep, timeout};

use super::{CallerConfig, Retries, burst, small_payment};
use crate::{
    auditor::{call_text, records::*},
    client_adapter,
    plan::{ClientPlan, Habit},
    random::Rng,
    recorder::{Phase, Recorder},
    time::{NS_PER_MS, now_ns},
    workload::{Generator, Request, SharedWorkload},
};

/// The length of a beat. All callers begin their calls within a few milliseconds after the start of each beat.
const BEAT_MS: u64 = 300;

/// The callers send steps in every fifth beat and in the beat after it. So some of these beats have short deadlines.
const STEPS_EVERY_BEATS: u64 = 5;

/// In one of this many beats, deadlines are about as long as a response takes, and similar enough to share a batch.
const SHORT_DEADLINES_EVERY_BEATS: u64 = 6;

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
    seen_index: Cell<u64>,
}

/// Runs `count` callers, numbered from `config.number`, until the load ends.
pub async fn callers(recorder: Recorder, config: CallerConfig, count: u32, workload: SharedWorkload) {
    let client = config.client();
    let numbers = config.number..config.number + count;
    let callers = Callers { recorder, config, workload, client, seen_index: Cell::new(0) };

    callers.recorder.data().callers_running += 1;
    join_all(numbers.map(|number| callers.run(number))).await;
    callers.recorder.data().callers_running -= 1;
}

impl Callers {
    /// Runs one caller, which sends either steps or other small requests in each beat.
    async fn run(&self, number: u32) {
        let plan = ClientPlan { habits: HABITS.into(), think_ms: 0, events_max: 3, data_center: None };
        let mut generator = Generator::new(number, plan, self.config.seed, self.workload.clone());
        let mut rng = Rng::new(self.config.seed, &format!("sharing {number}"));

        while self.recorder.phase() <= Phase::Load {
            let late_ms = *rng.pick(&[0, 0, 1, 4]);
            sleep(Duration::from_millis(until_next_beat_ms() + late_ms)).await;

            let is_beat_for_steps = current_beat() % STEPS_EVERY_BEATS < 2;
            if is_beat_for_steps && self.recorder.is_under_load() {
                self.send_steps(number, &mut generator, &mut rng).await;
            } else {
                self.send_small_requests(number, &mut generator, &mut rng).await;
            }
        }
    }

    /// Makes one or two calls in sequence. A few are replaced by a burst, by a payment that is cancelled
    /// immediately, or by concurrent history reads.
    async fn send_small_requests(&self, number: u32, generator: &mut Generator, rng: &mut Rng) {
        for _ in 0..rng.range(1, 2) {
            if !self.recorder.is_under_load() {
                break;
            }
            match rng.below(50) {
                0 => burst(&self.recorder, &self.client, &self.config, generator, &self.workload).await,
                1 => self.cancel_at_once(number, Op::CreateTransfers(vec![small_payment(generator.new_id())])),
                2..6 => self.read_histories(number, generator, rng).await,
                _ => self.call(number, generator.small_request(), rng).await,
            }
        }
    }

    /// Reads several histories concurrently, each with its own account, filter and limit.
    async fn read_histories(&self, number: u32, generator: &mut Generator, rng: &mut Rng) {
        let mut calls = Vec::new();
        for _ in 0..rng.range(2, 4) {
            let request = Request::linearizable(generator.history_query());
            let mut call_rng = Rng::new(rng.next_u64(), "history");
            calls.push(async move { self.call(number, request, &mut call_rng).await });
        }
        join_all(calls).await;
    }

    /// Makes several concurrent calls, each with one step or one group.
    async fn send_steps(&self, number: u32, generator: &mut Generator, rng: &mut Rng) {
        if let Some(op) = generator.missing_accounts() {
            return self.call(number, Request::linearizable(op), rng).await;
        }

        let mut calls = Vec::new();
        for steps in generator.concurrent_steps() {
            calls.push(self.send_step_or_group(number, steps, Rng::new(rng.next_u64(), "step")));
        }

        // In a batch, this step would be linked to the step of another caller.
        let open_link =
            if rng.percent(25) { Some(Step { linked: true, ..generator.new_payment_or_hold() }) } else { None };
        let send_open_link = async {
            if let Some(step) = open_link {
                self.send_malformed(vec![step]).await;
            }
        };
        join(send_open_link, join_all(calls)).await;
    }

    /// Sends a step or a group. A few are cancelled immediately, or made malformed by an empty transaction id.
    async fn send_step_or_group(&self, number: u32, mut steps: Vec<Step>, mut rng: Rng) {
        match rng.below(30) {
            0 => self.cancel_at_once(number, Op::CreateSteps(steps)),
            1 => {
                steps[0].transaction.name = 0;
                self.send_malformed(steps).await;
            }
            _ => self.call(number, Request::linearizable(Op::CreateSteps(steps)), &mut rng).await,
        }
    }

    /// Sends steps that the client must refuse. The call isn't recorded, so any effect is a phantom to the auditor.
    async fn send_malformed(&self, steps: Vec<Step>) {
        let op = Op::CreateSteps(steps);
        let answer = client_adapter::call(&self.client, &op, Level::Linearizable).await;
        if !matches!(answer, Answer::Malformed(_)) {
            let text =
                format!("a malformed step was not refused as malformed; the call was {}", call_text::request(&op));
            self.recorder.violation("a_call_has_its_own_errors", text);
        }
    }

    /// Polls a call once, which queues it, and drops it. Such a call must never be sent, so it is recorded as "nothing
    /// was done", which the auditor checks.
    fn cancel_at_once(&self, number: u32, op: Op) {
        let level = Level::Linearizable;
        let answer = client_adapter::call(&self.client, &op, level).now_or_never();
        let answer = answer.unwrap_or_else(|| Answer::Unavailable("cancelled before it was sent".into()));
        self.record(number, op, level, now_ns(), answer);
    }

    /// Makes a call with a random deadline, checks how it ends, and records it. A few calls are cancelled on the way.
    async fn call(&self, number: u32, request: Request, rng: &mut Rng) {
        let Request { op, level } = request;
        let deadline = self.draw_deadline(rng);
        let is_cancelled = rng.percent(4);
        let wait_max = if is_cancelled { Duration::from_millis(rng.range(1, 10)) } else { deadline + SLACK };

        let invoked_ns = now_ns();
        let seen_index = self.seen_index.get();
        let client = self.client.with_deadline(deadline);
        let answer = match timeout(wait_max, client_adapter::try_call(&client, &op, level)).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(error)) => {
                self.check_error(&op, &error, Duration::from_nanos(now_ns() - invoked_ns), deadline);
                client_adapter::answer_of_error(error)
            }
            Err(_) if is_cancelled => Answer::Unknown("cancelled".into()),
            Err(_) => {
                let text = format!("{} is still open after its deadline of {deadline:?}", op.name());
                self.recorder.violation("a_call_has_its_own_deadline", text);
                Answer::Unknown("abandoned".into())
            }
        };

        if matches!(level, Level::Bounded { .. }) {
            self.check_monotone(&op, &answer, seen_index);
        }
        self.record(number, op, level, invoked_ns, answer);
    }

    /// Draws mostly the deadline that suits the current beat, and otherwise a much shorter or longer deadline.
    fn draw_deadline(&self, rng: &mut Rng) -> Duration {
        let follows_beat = rng.percent(75);
        if !follows_beat {
            Duration::from_millis(*rng.pick(&[20, 60, 300, 3_000]))
        } else if current_beat().is_multiple_of(SHORT_DEADLINES_EVERY_BEATS) {
            Duration::from_millis(rng.range(4, 16))
        } else {
            self.config.deadline
        }
    }

    /// Checks that a read is not older than `seen_index`, which the client had seen before the call.
    fn check_monotone(&self, op: &Op, answer: &Answer, seen_index: u64) {
        if let Answer::Read { log_index, .. } = answer
            && *log_index < seen_index
        {
            let text = format!("{} read at log index {log_index}; its client had seen {seen_index}", op.name());
            self.recorder.violation("a_session_is_monotone", text);
        }
    }

    /// Checks that an error belongs to this call, and not to another call of the same batch.
    fn check_error(&self, op: &Op, error: &ClientError, took: Duration, deadline: Duration) {
        // A batch ends at the earliest deadline of its calls, which have between half and twice the time of the newest.
        if error.to_string().contains("no reply in time") && took + SLACK < deadline / 4 {
            let text = format!("{} timed out after {took:?} of {deadline:?}", op.name());
            self.recorder.violation("a_call_has_its_own_deadline", text);
        }

        let own_ids: Vec<u128> = (0..op.events_count()).map(|index| op.event_id(index)).collect();
        match error {
            ClientError::OutcomeUnknown { ids, .. } if op.is_write() && *ids != own_ids => {
                let text = format!("an unknown outcome names the ids {ids:?}; the call was {}", call_text::request(op));
                self.recorder.violation("a_call_has_its_own_errors", text);
            }
            ClientError::InvalidRequest(why) if has_only_valid_steps(op) => {
                let text =
                    format!("a valid step was refused as malformed: {why}; the call was {}", call_text::request(op));
                self.recorder.violation("a_call_has_its_own_errors", text);
            }
            _ => {}
        }
    }

    /// Records a call that has just ended, and shares its response with the generators.
    fn record(&self, number: u32, op: Op, level: Level, invoked_ns: u64, answer: Answer) {
        let answered_ns = now_ns();
        if let Answer::Written { log_index, .. } | Answer::Read { log_index, .. } = answer {
            self.seen_index.set(self.seen_index.get().max(log_index));
        }
        self.workload.borrow_mut().learn(&op, &answer);

        let retried = self.config.retries() == Retries::On;
        let call = Call { client: number, op, level, invoked_ns, answered_ns, answer, retried };
        self.recorder.call(call);
    }
}

fn current_beat() -> u64 {
    now_ns() / NS_PER_MS / BEAT_MS
}

fn until_next_beat_ms() -> u64 {
    let now_ms = now_ns() / NS_PER_MS;
    BEAT_MS - now_ms % BEAT_MS
}

fn has_only_valid_steps(op: &Op) -> bool {
    let Op::CreateSteps(steps) = op else { return false };
    steps.iter().all(|step| client_adapter::step_out(step).validate().is_ok())
}
