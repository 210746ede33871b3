//! Traces writes: adds a span for each phase (gather, then commit and apply, or forward) to the trace of each call.
//!
//! The batcher keeps a [`WriteTrace`] with each caller's requests, and an [`EntryObserver`] for each entry that it
//! sends. These two types hide the spans from the rest of the write path.
//!
//! Invariants
//! * Unless a call is being traced, this module doesn't allocate memory or read the clock.
//! * The commit and apply spans end when the entry is actually committed and applied, not when the waiting task is next
//!   scheduled.
//!
//! Not here: the spans of whole calls, and the export of spans (`traces.rs`).

use std::{
    sync::{Arc, OnceLock},
    time::SystemTime,
};

use jangbu_raft_store::responder::WriteObserver;
use opentelemetry::{
    KeyValue,
    trace::{Span as _, SpanContext, SpanKind, Status},
};
use opentelemetry_sdk::trace::Span;

use super::ProposalOutcome;
use crate::{
    clock::system_time,
    error::CallError,
    telemetry::traces::{self, FORWARDED_MAX, TraceContext, Traces},
};

/// A part of a request's way into the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// The request waits in the batcher's queue.
    Gather,
    /// The entry is proposed. The phase ends when the leader knows that a quorum has the entry on disk.
    Commit,
    /// The entry is committed. The phase ends when the leader's state machine has answered.
    Apply,
    /// The request was sent to the leader on another node, whose response is awaited.
    Forward,
}

impl Phase {
    /// Starts this phase's span at `began`, or else now. Returns `None` if the call isn't sampled.
    fn span(self, traces: &Traces, call: &SpanContext, began: Option<SystemTime>) -> Option<Span> {
        let (name, kind) = match self {
            Phase::Gather => ("gather", SpanKind::Internal),
            Phase::Commit => ("commit", SpanKind::Internal),
            Phase::Apply => ("apply", SpanKind::Internal),
            Phase::Forward => ("forward", SpanKind::Client),
        };
        traces.child(call, name, kind, began)
    }
}

/// The spans of the traced calls in one submission. Most submissions have none. Dropping this ends the current phase.
pub struct WriteTrace {
    traces: Traces,
    /// The context of each traced call, with the span of its current phase.
    spans: Vec<(SpanContext, Span)>,
}

impl WriteTrace {
    pub fn begin(TraceContext { traces, calls }: TraceContext) -> Self {
        let begin = |call| {
            let span = Phase::Gather.span(&traces, &call, None)?;
            Some((call, span))
        };
        let spans = calls.into_iter().filter_map(begin).collect();
        Self { traces, spans }
    }

    /// Ends the current phase and begins another.
    fn enter(&mut self, phase: Phase, began: Option<SystemTime>) {
        for (call, span) in &mut self.spans {
            if let Some(next) = phase.span(&self.traces, call, began) {
                *span = next;
            }
        }
    }

    fn each_span(&mut self, change: impl Fn(&mut Span)) {
        self.spans.iter_mut().for_each(|(_, span)| change(span));
    }

    /// Ends the spans of commit and apply at the recorded times, as far as the entry has come.
    fn record_commit_and_apply(&mut self, times: &EntryTimes) {
        let Some(&committed) = times.committed.get() else { return };
        self.each_span(|span| span.end_with_timestamp(committed));
        self.enter(Phase::Apply, Some(committed));
        if let Some(&answered) = times.answered.get() {
            self.each_span(|span| span.end_with_timestamp(answered));
        }
    }

    fn fail(&mut self, why: &str) {
        self.each_span(|span| span.set_status(Status::error(why.to_owned())));
    }
}

/// When a proposed entry was committed, and when its leader's state machine answered.
#[derive(Debug, Default)]
struct EntryTimes {
    committed: OnceLock<SystemTime>,
    answered: OnceLock<SystemTime>,
}

impl WriteObserver for EntryTimes {
    fn committed(&self) {
        let _ = self.committed.set(system_time());
    }

    fn applied(&self) {
        let _ = self.answered.set(system_time());
    }
}

/// Follows the traced calls of one entry from the batcher to the outcome.
pub struct EntryObserver {
    /// The times of the entry's commit and apply. They are recorded only if one of its calls is traced.
    times: Option<Arc<EntryTimes>>,
    trace_contexts: Vec<String>,
}

impl EntryObserver {
    /// Records that an entry leaves the batcher: for the leader if it is `forwarded`, or else for this node's log.
    pub fn sent<'a>(forwarded: bool, calls: impl Iterator<Item = &'a mut WriteTrace>) -> Self {
        let phase = if forwarded { Phase::Forward } else { Phase::Commit };
        let mut trace_contexts = Vec::new();
        for call in calls {
            call.enter(phase, None);
            trace_contexts.extend(call.spans.iter().map(|(_, span)| traces::encode(span.span_context())));
        }
        trace_contexts.truncate(FORWARDED_MAX);
        let times = if trace_contexts.is_empty() { None } else { Some(Arc::default()) };
        Self { times, trace_contexts }
    }

    /// Returns the trace contexts to send to the leader, which continues the same traces.
    pub fn trace_contexts(&self) -> Vec<String> {
        self.trace_contexts.clone()
    }

    /// Returns the observer to which the proposer reports commit and apply, if any call is traced.
    pub fn write_observer(&self) -> Option<Arc<dyn WriteObserver>> {
        self.times.clone().map(|times| times as Arc<dyn WriteObserver>)
    }

    /// Records the entry's outcome in each traced call. A call that wasn't proposed begins to gather again.
    pub fn ended<'a>(self, outcome: &ProposalOutcome, calls: impl Iterator<Item = &'a mut WriteTrace>) {
        let Some(times) = self.times else { return };
        for call in calls {
            if let ProposalOutcome::Applied(replies) = outcome {
                let attributes = [
                    KeyValue::new("jangbu.log_index", replies.log_index as i64),
                    KeyValue::new("jangbu.term", replies.term as i64),
                    KeyValue::new("jangbu.entry_requests", replies.replies.len() as i64),
                ];
                call.each_span(|span| span.set_attributes(attributes.clone()));
            }
            call.record_commit_and_apply(&times);
            match outcome {
                ProposalOutcome::Applied(_) => {}
                ProposalOutcome::NotProposed => {
                    call.fail("not proposed; retrying");
                    call.enter(Phase::Gather, None);
                }
                ProposalOutcome::Refused(error) => call.fail(&error.to_string()),
                ProposalOutcome::Unknown => call.fail(&CallError::outcome_unknown().to_string()),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forwarded_traces_are_ignored_if_tracing_is_off() {
        let headers = ["00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01".to_owned()];
        let mut trace = WriteTrace::begin(Traces::default().forwarded(&headers));
        let observer = EntryObserver::sent(false, [&mut trace].into_iter());
        assert!(observer.trace_contexts().is_empty() && observer.write_observer().is_none());
    }
}
