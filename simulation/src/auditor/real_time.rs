//! Checks real-time order: a request that began after another was answered must not come before it in the log.
//!
//! One sweep over all calls by start time, with the newest log time in any response up to then.
//!
//! Invariants
//! * A write that began after a response has a later log time than that answer.
//! * A linearizable read sees every write acknowledged, and every read answered, before it began.
//! * A stale read sees all that was acknowledged before its stated staleness, and keeps the bound that it was given.

use super::{
    Violation,
    records::{Answer, Call, Level},
};

pub(super) fn check(history: &[Call], told: &Told, silent: &[(u64, usize)], violations: &mut Vec<Violation>) {
    for (index, call) in history.iter().enumerate() {
        let mut violate = |invariant, text| violations.push(Violation { invariant, text, call: Some(index) });
        let known = told.before(call.invoked_ns);
        match &call.answer {
            Answer::Written { timestamp, log_index, .. } if *timestamp <= known.timestamp => violate(
                "a_write_comes_after_what_was_answered",
                format!(
                    "written at log index {log_index}, log time {timestamp}; {} had been answered before it began",
                    known.timestamp
                ),
            ),
            Answer::Read { timestamp, log_index, staleness_ns, .. } => match call.level {
                Level::Linearizable if *timestamp < known.timestamp || *log_index < known.log_index => violate(
                    "a_linearizable_read_sees_what_was_answered",
                    format!(
                        "read at log index {log_index}, log time {timestamp}; index {} and time {} had been answered before it began",
                        known.log_index, known.timestamp
                    ),
                ),
                Level::Linearizable => {}
                Level::Bounded { .. } | Level::Local => {
                    let known = told.before(call.invoked_ns.saturating_sub(*staleness_ns));
                    if *timestamp < known.timestamp {
                        violate(
                            "a_stale_read_is_no_staler_than_it_says",
                            format!(
                                "read at log time {timestamp}, reported as at most {staleness_ns} ns stale; that long before it began, {} had been answered",
                                known.timestamp
                            ),
                        );
                    }
                    if let Level::Bounded { max_ms } = call.level
                        && *staleness_ns > u64::from(max_ms) * 1_000_000
                    {
                        violate(
                            "a_stale_read_is_within_its_bound",
                            format!("{staleness_ns} ns stale, the bound was {max_ms} ms"),
                        );
                    }
                }
            },
            _ => {}
        }
    }
    for &(timestamp, call) in silent {
        let known = told.before(history[call].invoked_ns);
        if timestamp <= known.timestamp {
            violations.push(Violation {
                invariant: "a_write_comes_after_what_was_answered",
                text: format!(
                    "took effect at log time {timestamp}; {} had been answered before it began",
                    known.timestamp
                ),
                call: Some(call),
            });
        }
    }
}

/// The newest log time and log index in any response.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Known {
    pub(super) timestamp: u64,
    log_index: u64,
}

pub(super) struct Told {
    /// (answered at, newest of all responses up to then), ascending.
    by_time: Vec<(u64, Known)>,
}

impl Told {
    pub(super) fn new(history: &[Call]) -> Self {
        let mut answers: Vec<(u64, Known)> = history
            .iter()
            .filter_map(|call| match call.answer {
                Answer::Written { log_index, timestamp, .. } | Answer::Read { log_index, timestamp, .. } => {
                    Some((call.answered_ns, Known { timestamp, log_index }))
                }
                _ => None,
            })
            .collect();
        answers.sort_by_key(|(at, _)| *at);
        let mut newest = Known::default();
        for (_, known) in &mut answers {
            newest.timestamp = newest.timestamp.max(known.timestamp);
            newest.log_index = newest.log_index.max(known.log_index);
            *known = newest;
        }
        Self { by_time: answers }
    }

    /// The newest in any response strictly before this time.
    pub(super) fn before(&self, ns: u64) -> Known {
        let next = self.by_time.partition_point(|(at, _)| *at < ns);
        next.checked_sub(1).map_or(Known::default(), |last| self.by_time[last].1)
    }
}
