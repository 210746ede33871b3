//! Checks real-time order: a request that began after another was answered must not come before it in the log.
//!
//! One sweep over all calls by start time, with the newest log time in any response up to then.
//!
//! Invariants
//! * A write that began after a response has a later log time than that answer.
//! * A linearizable read sees every write acknowledged, and every read answered, before it began.
//! * A stale read sees all that was acknowledged before its stated staleness, and keeps the bound that it was given.

use super::{
    TimedWrite, Violation,
    records::{Answer, Call, Level},
};
use crate::time::NS_PER_MS;

/// Checks all calls, and then the attempts that were applied without a response.
pub(super) fn check(history: &[Call], responses: &Responses, unacknowledged: &[TimedWrite]) -> Vec<Violation> {
    let mut checker = Checker { history, responses, violations: Vec::new() };
    for (index, call) in history.iter().enumerate() {
        match call.answer {
            Answer::Written { timestamp, log_index, .. } => {
                checker.check_write(index, LogPosition { timestamp, log_index });
            }
            Answer::Read { timestamp, log_index, staleness_ns, .. } => match call.level {
                Level::Linearizable => checker.check_linearizable_read(index, LogPosition { timestamp, log_index }),
                Level::Bounded { .. } | Level::Local => checker.check_stale_read(index, timestamp, staleness_ns),
            },
            _ => {}
        }
    }
    for write in unacknowledged {
        checker.check_unacknowledged_write(*write);
    }
    checker.violations
}

/// Collects the violations. Its methods name a call by its index in `history`.
struct Checker<'a> {
    history: &'a [Call],
    responses: &'a Responses,
    violations: Vec<Violation>,
}

impl Checker<'_> {
    fn check_write(&mut self, call: usize, written: LogPosition) {
        let known = self.responses.newest_before(self.history[call].invoked_ns);
        if written.timestamp <= known.timestamp {
            let text = format!(
                "written at log index {}, log time {}; {} had been answered before it began",
                written.log_index, written.timestamp, known.timestamp
            );
            self.violate("a_write_comes_after_what_was_answered", call, text);
        }
    }

    fn check_unacknowledged_write(&mut self, write: TimedWrite) {
        let known = self.responses.newest_before(self.history[write.call].invoked_ns);
        if write.timestamp <= known.timestamp {
            let text = format!(
                "took effect at log time {}; {} had been answered before it began",
                write.timestamp, known.timestamp
            );
            self.violate("a_write_comes_after_what_was_answered", write.call, text);
        }
    }

    fn check_linearizable_read(&mut self, call: usize, read: LogPosition) {
        let known = self.responses.newest_before(self.history[call].invoked_ns);
        if read.timestamp < known.timestamp || read.log_index < known.log_index {
            let text = format!(
                "read at log index {}, log time {}; index {} and time {} had been answered before it began",
                read.log_index, read.timestamp, known.log_index, known.timestamp
            );
            self.violate("a_linearizable_read_sees_what_was_answered", call, text);
        }
    }

    /// Checks that the staleness which a response states is true, and is within the bound of its request.
    fn check_stale_read(&mut self, call: usize, timestamp: u64, staleness_ns: u64) {
        let fresh_at_ns = self.history[call].invoked_ns.saturating_sub(staleness_ns);
        let known = self.responses.newest_before(fresh_at_ns);
        if timestamp < known.timestamp {
            let text = format!(
                "read at log time {timestamp}, reported as at most {staleness_ns} ns stale; \
                 that long before it began, {} had been answered",
                known.timestamp
            );
            self.violate("a_stale_read_is_no_staler_than_it_says", call, text);
        }

        if let Level::Bounded { max_ms } = self.history[call].level
            && staleness_ns > u64::from(max_ms) * NS_PER_MS
        {
            let text = format!("{staleness_ns} ns stale, the bound was {max_ms} ms");
            self.violate("a_stale_read_is_within_its_bound", call, text);
        }
    }

    fn violate(&mut self, invariant: &'static str, call: usize, text: String) {
        self.violations.push(Violation { invariant, text, call: Some(call) });
    }
}

/// A log time and a log index.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct LogPosition {
    pub(super) timestamp: u64,
    log_index: u64,
}

/// Tells for each simulated time how far the clients knew the log from their responses.
pub(super) struct Responses {
    /// The responses in the order of their arrival.
    by_time: Vec<Response>,
}

struct Response {
    answered_ns: u64,
    /// The highest log time and the highest log index of this response and all earlier responses.
    newest: LogPosition,
}

impl Responses {
    pub(super) fn new(history: &[Call]) -> Self {
        let mut calls: Vec<&Call> = history.iter().collect();
        calls.sort_by_key(|call| call.answered_ns);

        let mut by_time = Vec::new();
        let mut newest = LogPosition::default();
        for call in calls {
            if let Answer::Written { log_index, timestamp, .. } | Answer::Read { log_index, timestamp, .. } =
                call.answer
            {
                newest.timestamp = newest.timestamp.max(timestamp);
                newest.log_index = newest.log_index.max(log_index);
                by_time.push(Response { answered_ns: call.answered_ns, newest });
            }
        }
        Self { by_time }
    }

    /// Returns the highest log time and log index of the responses that arrived strictly before `at_ns`, or zeros.
    pub(super) fn newest_before(&self, at_ns: u64) -> LogPosition {
        let earlier_count = self.by_time.partition_point(|response| response.answered_ns < at_ns);
        match self.by_time[..earlier_count].last() {
            Some(response) => response.newest,
            None => LogPosition::default(),
        }
    }
}
