//! Whether each function of the service works on this instance, and the operator's notices.
//!
//! Time is cut into rounds. A round's verdict rests on the results of the callers' requests in it, and on one probe, so
//! that an outage shows without traffic too. Any caller can cause a refusal without the ledger, so refusals count as
//! work only if the probe succeeds.
//!
//! Invariants
//! * Reading the status asks neither the ledger nor the bank.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use serde::Serialize;

use crate::notices::{Notice, Notices};

/// The length of a round. With a probe's two seconds, an outage shows within eight seconds.
pub const ROUND: Duration = Duration::from_secs(3);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Function {
    Payment,
    /// Purchases, refunds, compensations, and sales of paper.
    Purchase,
    /// Reads of balances and histories, and checks of notes.
    Inquiry,
    /// Redemptions of notes.
    Paper,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum State {
    Ok,
    /// More than a tenth of the requests fail, or the probe fails.
    Degraded,
    /// At least nine tenths of the requests fail.
    #[default]
    Down,
}

#[derive(Debug, Clone, Copy)]
pub enum Outcome {
    Worked,
    /// The request was invalid, or the rules said no.
    Refused,
    Failed,
    /// The request was refused for overload.
    Shed(Layer),
}

/// Where a request was refused for overload.
#[derive(Debug, Clone, Copy)]
pub enum Layer {
    /// The request exceeded its function's concurrency limit, and wasn't begun.
    Service,
    /// A call to the ledger waited too long in the client library's queue.
    Library,
    Node,
}

#[derive(Debug, Clone, Serialize)]
pub struct Report {
    pub payment: State,
    pub purchase: State,
    pub inquiry: State,
    pub paper: State,
    pub notice: Option<Notice>,
    /// The time since the end of the last round.
    pub age_ms: u64,
}

/// Whether each dependency has answered its probe.
#[derive(Debug, Clone, Copy, Default)]
pub struct Probes {
    pub quorum: bool,
    pub replica: bool,
    pub bank: bool,
}

#[derive(Default)]
pub struct Status(Mutex<Rounds>);

#[derive(Default)]
struct Rounds {
    /// The results of the present round, indexed by `Function`.
    results: [Results; 4],
    /// The verdicts of the last round, indexed by `Function`.
    states: [State; 4],
    ended: Option<Instant>,
    notices: Arc<Notices>,
}

#[derive(Clone, Copy, Default)]
struct Results {
    worked: u64,
    refused: u64,
    failed: u64,
}

impl Status {
    pub fn record(&self, function: Function, outcome: Outcome) {
        let results = &mut self.lock().results[function as usize];
        match outcome {
            Outcome::Worked => results.worked += 1,
            Outcome::Refused => results.refused += 1,
            Outcome::Failed | Outcome::Shed(_) => results.failed += 1,
        }
    }

    pub fn end_round(&self, Probes { quorum, replica, bank }: Probes) {
        let mut rounds = self.lock();
        let results = std::mem::take(&mut rounds.results);
        // The order is that of `Function`: payment, purchase, inquiry, paper.
        let probes = [quorum, quorum && bank, replica, quorum];
        rounds.states = std::array::from_fn(|index| results[index].state(probes[index]));
        rounds.ended = Some(Instant::now());
    }

    pub fn set_notices(&self, notices: Notices) {
        self.lock().notices = Arc::new(notices);
    }

    pub fn notices(&self) -> Arc<Notices> {
        self.lock().notices.clone()
    }

    pub fn report(&self) -> Report {
        let rounds = self.lock();
        let [payment, purchase, inquiry, paper] = rounds.states;
        let age_ms = rounds.ended.map_or(0, |ended| ended.elapsed().as_millis() as u64);
        Report { payment, purchase, inquiry, paper, notice: rounds.notices.current().cloned(), age_ms }
    }

    fn lock(&self) -> MutexGuard<'_, Rounds> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Results {
    /// Returns a function's verdict. The probe counts as one request, and refusals count only if the probe has worked.
    fn state(self, has_probe_worked: bool) -> State {
        let failed = self.failed + u64::from(!has_probe_worked);
        let worked = if has_probe_worked { self.worked + self.refused + 1 } else { self.worked };
        let all = failed + worked;
        if 10 * failed >= 9 * all {
            State::Down
        } else if 10 * failed > all || !has_probe_worked {
            State::Degraded
        } else {
            State::Ok
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{State::*, *};

    fn round(status: &Status, payments: [u32; 3], probes: Probes) -> [State; 4] {
        for (count, outcome) in payments.into_iter().zip([Outcome::Worked, Outcome::Failed, Outcome::Refused]) {
            (0..count).for_each(|_| status.record(Function::Payment, outcome));
        }
        status.end_round(probes);
        let report = status.report();
        [report.payment, report.purchase, report.inquiry, report.paper]
    }

    #[test]
    fn a_verdict_rests_on_the_results_and_the_probes_of_one_round() {
        let status = Status::default();
        let healthy = Probes { quorum: true, replica: true, bank: true };
        assert_eq!(status.report().payment, Down);
        assert_eq!(round(&status, [95, 5, 0], healthy), [Ok; 4]);
        assert_eq!(round(&status, [50, 50, 0], healthy), [Degraded, Ok, Ok, Ok]);
        assert_eq!(round(&status, [0, 50, 0], healthy), [Down, Ok, Ok, Ok]);
        assert_eq!(round(&status, [0, 0, 0], Probes { bank: false, ..healthy }), [Ok, Down, Ok, Ok]);
        assert_eq!(round(&status, [99, 0, 0], Probes { quorum: false, ..healthy }), [Degraded, Down, Ok, Down]);
        assert_eq!(round(&status, [0, 50, 950], healthy), [Ok; 4], "few of a flood of forgeries are shed");
        assert_eq!(round(&status, [0, 0, 950], Probes::default()), [Down; 4]);
    }
}
