//! Measures one call: counts it by method and code, records its latency, and ends its span.

use std::sync::Arc;

use tokio::time::Instant;

use super::{
    Metrics,
    labels::{CallLabels, MethodLabels},
};
use crate::{
    error::CallError,
    telemetry::traces::{CallSpan, SpanError, TraceContext},
};

/// The measurement of a call in progress.
pub struct Call {
    metrics: Arc<Metrics>,
    method: &'static str,
    began: Instant,
    span: Option<Box<CallSpan>>,
}

impl Metrics {
    /// Begins to measure a call, which has a span if it is traced. [`Call::end`] counts it.
    pub fn call(self: &Arc<Self>, method: &'static str, span: Option<Box<CallSpan>>) -> Call {
        Call { metrics: self.clone(), method, began: Instant::now(), span }
    }
}

impl Call {
    pub fn trace(&self) -> TraceContext {
        self.span.as_ref().map(|span| span.context()).unwrap_or_default()
    }

    /// Counts the call and ends its span, for which `span_error` translates an error.
    pub fn end<T>(self, answer: &Result<T, CallError>, span_error: fn(&CallError) -> SpanError) {
        let code = match answer {
            Ok(_) => "Ok",
            Err(error) => error.kind(),
        };
        self.metrics.calls.get_or_create(&CallLabels { method: self.method, code }).inc();
        let duration = self.metrics.call_duration.get_or_create(&MethodLabels { method: self.method }).clone();
        duration.observe(self.began.elapsed().as_secs_f64());
        if let Some(span) = self.span {
            span.end(answer.as_ref().err().map(span_error));
        }
    }
}
