//! The results of a drill, and the targets that they must meet.
//!
//! Not here: how it is shown (`report.rs`).

use std::{ops::Range, time::Duration};

use jangbu_cli::{
    common::verdict::{Check, Verdict},
    development::load::tally::{ClassSummary, Tally},
};
use jangbu_program::text;

use super::{
    books::Books,
    people::{Ask, ByAsk, Experience},
    plan::{Phase, Plan, What},
    shops::{CHECK, Notes, REDEMPTION},
    stage::Refusals,
    status::{Change, DELAY_MAX, FUNCTIONS, State},
    timeline::Sample,
};
use crate::results::Spread;

pub struct Outcome {
    pub plan: Plan,
    pub has_overload_control: bool,
    /// The capacity in requests per second, split according to the plan's mix of requests.
    pub capacity: ByAsk<f64>,
    /// The payment rates of all runs at the peak, as shares of the capacity. It is set if too many runs were discarded.
    pub paid_shares: Option<Spread>,
    pub experience: Experience,
    /// The shops' checks and redemptions.
    pub shops: Tally,
    /// Whether the status of each instance became ok after the load.
    pub has_status_recovered: bool,
    pub happened: Vec<Happened>,
    pub books: Books,
    /// Rules of the vouchers that were broken, as the service's audit of the whole ledger found.
    pub breaches: Vec<String>,
    /// What `jangbu verify --audit` found wrong.
    pub problems: Vec<String>,
    pub refusals: Refusals,
    pub machine: String,
    pub timeline: Vec<Sample>,
}

/// An event of the plan.
pub struct Happened {
    pub what: What,
    pub from: Duration,
    pub until: Duration,
    /// In a sentence; or why it failed.
    pub result: Result<String, String>,
}

/// The targets.
pub const SERVED_SHARE_MIN: f64 = 0.99;
const RECOVERY_SECONDS: usize = 10;
const PAID_SHARE_MIN: f64 = 0.8;
const PAUSE_MAX: Duration = Duration::from_secs(3);
const P99_MS_MAX: f64 = 1_000.0;

/// How long after a failure has ended it may still be felt.
const AFTERMATH: Duration = Duration::from_secs(5);

impl Outcome {
    pub fn seconds(&self) -> usize {
        self.plan.lasts().as_secs() as usize
    }

    /// The phases, and the seconds that each lasts.
    pub fn phases(&self) -> impl Iterator<Item = (&Phase, Range<usize>)> {
        self.plan.phase.iter().scan(0, |end, phase| {
            let begin = *end;
            *end += phase.lasts.as_secs() as usize;
            Some((phase, begin..*end))
        })
    }

    pub fn highest_phase(&self) -> (&Phase, Range<usize>) {
        self.phases().max_by(|(one, _), (other, _)| one.load.total_cmp(&other.load)).expect("a plan has phases")
    }

    pub fn summary(&self, ask: Ask, seconds: Range<usize>) -> ClassSummary {
        self.experience.tally.summary(ask as usize, seconds)
    }

    /// The longest time without an answer that touches this one.
    pub fn longest_pause(&self, ask: Ask, from: Duration, until: Duration) -> Duration {
        let tally = &self.experience.tally;
        let mut answers = tally.answers(|answer| answer.class == ask as usize);
        answers.until = tally.began + self.plan.lasts();
        let touching =
            answers.pauses().filter(|(at, length)| *at + *length > tally.began + from && *at < tally.began + until);
        touching.map(|(_, length)| length).max().unwrap_or_default()
    }

    /// The longest time in which nobody could pay.
    pub fn payment_pause(&self) -> Duration {
        self.longest_pause(Ask::Payment, Duration::ZERO, self.plan.lasts())
    }

    /// The number of seconds in which people asked, and none was answered.
    pub fn seconds_unserved(&self, ask: Ask) -> usize {
        let seconds = (0..self.seconds()).map(|second| self.summary(ask, second..second + 1));
        seconds.filter(|second| second.offered > 0 && second.answered == 0).count()
    }

    /// How long people waited for the next answer because of an event.
    pub fn felt(&self, ask: Ask, happened: &Happened) -> Duration {
        self.longest_pause(ask, happened.from, happened.until + AFTERMATH)
    }

    /// Of the phase with the highest load: how many people paid in a second, and which part that is of what is
    /// possible.
    pub fn peak(&self) -> (f64, f64) {
        let (phase, seconds) = self.highest_phase();
        let paid = self.summary(Ask::Payment, seconds.clone()).answered as f64 / seconds.len() as f64;
        (paid, paid / (self.capacity[Ask::Payment as usize] * phase.load.min(1.0)).max(f64::MIN_POSITIVE))
    }

    /// Returns whether the ledger and the service's rules are intact, which no drift of the machine's speed excuses.
    pub fn is_correct(&self) -> bool {
        let Books { lost, duplicated, altered, notes, .. } = &self.books;
        let errors_count = lost + duplicated + altered + notes.duplicated + notes.wrong;
        errors_count == 0 && self.breaches.is_empty() && self.problems.is_empty()
    }

    fn paid_at_peak(&self) -> Check {
        let (_, share) = self.peak();
        let (found, lowest) = match self.paid_shares {
            Some(Spread { min, max, .. }) => (format!("{:.0} to {:.0} % of capacity", 100.0 * min, 100.0 * max), min),
            None => (format!("{:.0} % of capacity", 100.0 * share), share),
        };
        Check { what: "payment rate at peak load", found, passed: lowest >= PAID_SHARE_MIN }
    }

    /// In each phase below the capacity, all functions must be served. After an overload, they may take
    /// [`RECOVERY_SECONDS`] to recover.
    fn served_below_capacity(&self) -> Check {
        let mut found = Vec::new();
        let mut passed = true;
        let mut recovered_at = 0;
        for (phase, seconds) in self.phases() {
            let measured = seconds.start.max(recovered_at)..seconds.end;
            if phase.load >= 1.0 {
                recovered_at = seconds.end + RECOVERY_SECONDS;
            } else if !measured.is_empty() {
                let (_, share) = self.experience.least_served(measured.clone());
                found.push(format!("{:.1} % from {} to {} s", 100.0 * share, measured.start, measured.end));
                passed &= share >= SERVED_SHARE_MIN;
            }
        }
        let found = if found.is_empty() { "no such phase".into() } else { found.join("; ") };
        Check { what: "least served function below capacity", found, passed }
    }

    /// In each silence of the leader's data centre, some checks of notes must be answered.
    fn checks_in_silence(&self) -> Check {
        let silences = self.happened.iter().filter(|happened| happened.what == What::SilenceLeader);
        let seconds = silences.map(|silence| silence.from.as_secs() as usize..silence.until.as_secs() as usize);
        let checks: Vec<ClassSummary> = seconds.map(|seconds| self.shops.summary(CHECK, seconds)).collect();
        let found: Vec<String> = checks.iter().map(|it| format!("{} of {}", it.answered, it.offered)).collect();
        Check {
            what: "note checks during a data centre outage",
            found: if found.is_empty() { "no outage".into() } else { found.join("; ") },
            passed: checks.iter().all(|it| it.answered > 0 || it.offered == 0),
        }
    }

    pub fn verdict(&self) -> Verdict {
        let pause = self.payment_pause();
        let payments = self.summary(Ask::Payment, 0..self.seconds());
        let failed: Vec<String> = self.happened.iter().filter_map(|happened| happened.result.clone().err()).collect();
        let count = |what, count: u64| Check { what, found: text::grouped(count), passed: count == 0 };
        let listed = |what, wrong: &[String], right: &str| {
            let found = match wrong {
                [] => right.into(),
                [first, _, _, rest @ ..] => format!("{first}; and {} more", rest.len() + 2),
                few => few.join("; "),
            };
            Check { what, found, passed: wrong.is_empty() }
        };
        let Notes { sold, copied, paid, refused, unanswered, duplicated, wrong } = self.books.notes;
        let (outages, are_shown): (Vec<String>, Vec<bool>) = status_outages(self).into_iter().unzip();
        Verdict::of(vec![
            Check {
                what: "payments confirmed to users",
                found: text::grouped(self.books.confirmed),
                passed: self.books.confirmed > 0,
            },
            count("confirmed payments lost", self.books.lost),
            count("duplicate or unrequested payments", self.books.duplicated),
            count("payments with the wrong amount or account", self.books.altered),
            Check {
                what: "paper notes redeemed by shops",
                found: format!("{paid} of {sold}; {copied} presented twice, {refused} attempts refused"),
                passed: paid > 0,
            },
            count("duplicate or unrequested redemptions", duplicated),
            count("redemption results that contradict the ledger", wrong),
            count("redemptions without a result", unanswered),
            listed("voucher rules", &self.breaches, "no violations"),
            self.paid_at_peak(),
            self.served_below_capacity(),
            Check {
                what: "longest time without a payment",
                found: format!("{:.1} s", pause.as_secs_f64()),
                passed: pause <= PAUSE_MAX,
            },
            Check {
                what: "p99 latency of payments",
                found: format!("{:.0} ms", payments.p99_ms),
                passed: payments.answered > 0 && payments.p99_ms <= P99_MS_MAX,
            },
            count("seconds with no balance inquiry served", self.seconds_unserved(Ask::Balance) as u64),
            self.checks_in_silence(),
            Check {
                what: "outages reported in time by the status",
                found: if outages.is_empty() { "no outages seen by clients".into() } else { outages.join("; ") },
                passed: !are_shown.contains(&false),
            },
            Check {
                what: "status after the load",
                found: if self.has_status_recovered { "ok".into() } else { "not ok".into() },
                passed: self.has_status_recovered,
            },
            listed("planned events", &failed, "all succeeded"),
            listed("replicas, balances and totals", &self.problems, "consistent"),
        ])
    }
}

/// Returns the timeline of the status, function by function.
pub fn status_changes(outcome: &Outcome) -> Vec<Change> {
    let mut changes: Vec<Change> = Vec::new();
    for (index, function) in FUNCTIONS.into_iter().enumerate() {
        for (second, state) in outcome.timeline.iter().map(|sample| sample.status[index]).enumerate() {
            if changes.last().is_none_or(|last| (last.function, last.state) != (function, state)) {
                changes.push(Change { function, second, state });
            }
        }
    }
    changes
}

/// The service judges rounds of three seconds, so it may miss an outage of fewer seconds than this.
const OUTAGE_MIN: usize = 8;

/// Returns a sentence for each outage, and whether the status showed it in time.
///
/// An outage is [`OUTAGE_MIN`] or more seconds in a row in each of which less than half of a function's requests were
/// answered.
fn status_outages(outcome: &Outcome) -> Vec<(String, bool)> {
    let people = &outcome.experience.tally;
    let mut outages = Vec::new();
    let [payment, purchase, inquiry] = [Ask::Payment, Ask::Purchase, Ask::Balance].map(|ask| (people, ask as usize));
    for (index, (tally, class)) in [payment, purchase, inquiry, (&outcome.shops, REDEMPTION)].into_iter().enumerate() {
        let summaries = (0..outcome.seconds()).map(|second| (second, tally.summary(class, second..second + 1)));
        let bad: Vec<usize> = summaries.filter(|(_, it)| 2 * it.answered < it.offered).map(|it| it.0).collect();
        for seconds in bad.chunk_by(|one, next| one + 1 == *next).filter(|seconds| seconds.len() >= OUTAGE_MIN) {
            let start = seconds[0];
            let end = seconds[0] + seconds.len();
            let mut samples = outcome.timeline.iter().skip(start).take(DELAY_MAX);
            let delay = samples.position(|sample| sample.status[index] > Some(State::Ok));
            let shown = delay.map_or("not reported".into(), |delay| format!("reported after {delay} s"));
            outages.push((format!("{} from {start} to {end} s: {shown}", FUNCTIONS[index]), delay.is_some()));
        }
    }
    outages
}

#[cfg(test)]
pub mod tests {
    use std::time::Instant;

    use jangbu_cli::development::load::tally;

    use super::{super::status, *};

    const PLAN: &str = r#"
title = "A morning"
about = "Nothing special."
terms = "terms.toml"
people = 1000
requests = { balance = 90, payment = 7, purchase = 2, refund = 1 }
phase = [{ name = "calm", lasts = "10s", load = 10 }]
event = [{ at = "1s", what = "silence-leader", lasts = "4s" }]
"#;

    /// Ten seconds at ten times the load. Nobody is answered in these.
    pub fn outcome(silent: Range<u64>) -> Outcome {
        let mut tally = Tally::new(Instant::now());
        for ms in 0..10_000 {
            let outcome = match (silent.contains(&(ms / 1_000)), ms % 10) {
                (true, _) => tally::Outcome::NotSent,
                (false, 0) => tally::Outcome::Answered,
                (false, _) => tally::Outcome::Refused,
            };
            let due = tally.began + Duration::from_millis(ms);
            for ask in Ask::ALL {
                tally.record(ask as usize, due, Duration::from_millis(40), outcome.clone());
            }
        }
        let shops = Tally::new(tally.began);
        let mut timeline = vec![Sample::default(); 10];
        timeline.iter_mut().for_each(|sample| sample.status = [Some(State::Degraded); 4]);
        let experience = Experience { tally, payments: Vec::new() };
        Outcome {
            plan: Plan::parse(PLAN).expect("it is right"),
            has_overload_control: true,
            capacity: [100.0; 4],
            paid_shares: None,
            experience,
            shops,
            has_status_recovered: true,
            happened: vec![Happened {
                what: What::SilenceLeader,
                from: Duration::from_secs(1),
                until: Duration::from_secs(2),
                result: Ok("one server couldn't be reached".into()),
            }],
            books: Books { confirmed: 1_000, notes: Notes { paid: 50, ..Notes::default() }, ..Books::default() },
            breaches: Vec::new(),
            problems: Vec::new(),
            refusals: Refusals::default(),
            machine: "2 CPUs".into(),
            timeline,
        }
    }

    #[test]
    fn a_drill_passes_if_people_could_pay_all_the_time_and_nothing_is_lost() {
        let good = outcome(0..0);
        assert_eq!(good.verdict().text().matches("WRONG").count(), 0, "{}", good.verdict().text());
        assert!(good.peak().1 > 0.99);

        let bad = outcome(3..8);
        assert_eq!(bad.payment_pause(), Duration::from_millis(5_010));
        assert_eq!(bad.felt(Ask::Payment, &bad.happened[0]), Duration::from_millis(5_010));
        let wrong: Vec<&str> =
            bad.verdict().checks.iter().filter(|check| !check.passed).map(|check| check.what).collect();
        let expected =
            ["payment rate at peak load", "longest time without a payment", "seconds with no balance inquiry served"];
        assert_eq!(wrong, expected);

        let lost = Outcome { books: Books { lost: 1, ..outcome(0..0).books }, ..outcome(0..0) };
        assert!(!lost.verdict().passed);
        assert!(bad.is_correct() && !lost.is_correct());

        let noisy = Outcome { paid_shares: Spread::of([0.5, 1.0]), ..outcome(0..0) }.paid_at_peak();
        assert_eq!((noisy.passed, noisy.found.as_str()), (false, "50 to 100 % of capacity"));
    }

    #[test]
    fn a_drill_fails_if_requests_are_refused_below_capacity_except_just_after_an_overload() {
        let check = |phases: &str| {
            let plan = PLAN.replace(r#"{ name = "calm", lasts = "10s", load = 10 }"#, phases);
            Outcome { plan: Plan::parse(&plan).expect("it is right"), ..outcome(0..0) }.served_below_capacity()
        };
        let calm = r#"{ name = "calm", lasts = "5s", load = 0.5 }"#;
        let peak = r#"{ name = "peak", lasts = "5s", load = 3 }"#;
        let refused = check(&format!("{calm}, {peak}"));
        assert_eq!((refused.passed, refused.found.as_str()), (false, "10.0 % from 0 to 5 s"));
        assert!(check(&format!("{peak}, {calm}")).passed);
    }

    #[test]
    fn a_drill_fails_if_the_status_hides_an_outage() {
        let mut drill = outcome(0..0);
        drill.timeline[..4].iter_mut().for_each(|sample| sample.status[0] = Some(State::Ok));
        assert_eq!(status_outages(&drill)[0], (String::from("payment from 0 to 10 s: reported after 4 s"), true));
        let text = status::text(&status_changes(&drill));
        assert!(text.starts_with("status of payment: ok from 0 s, degraded from 4 s\n"), "{text}");
        drill.timeline.iter_mut().for_each(|sample| sample.status[0] = Some(State::Ok));
        assert!(!drill.verdict().passed);
    }
}
