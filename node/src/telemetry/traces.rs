//! Traces calls with OpenTelemetry and exports their spans to a collector.
//!
//! A call's span, such as `create_transfers`, continues the trace in the caller's `traceparent` header. A write has
//! these child spans:
//! * `gather` covers the time that the request waits in the batcher.
//! * `commit`, on the leader, covers appending the entry to the log and replicating it to a quorum.
//! * `apply`, on the leader, covers applying the entry to the state machine.
//! * `forward`, on a follower, covers sending the request to the leader. The leader then adds its own `gather`,
//!   `commit` and `apply` spans to the same trace.
//!
//! Invariants
//! * With tracing off, the overhead per call is one check of an `Option`. With tracing on, spans are created for each
//!   call, never for each transfer in a call.
//! * Tasks never wait for the collector. Finished spans enter a bounded queue, which a separate thread drains. Spans
//!   are dropped when the queue is full.
//! * A span contains methods, sizes, log indexes and status codes, but never an account, an amount, a transfer id or
//!   the caller's identity.
//! * Tracing doesn't affect the node's behaviour, and simulations run without it.
//!
//! Not here: the phases of a write (`group/write/trace.rs`), the metrics that cover all calls (`metrics.rs`).

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use http::HeaderMap;
use opentelemetry::{
    Context, KeyValue,
    propagation::{Extractor, TextMapPropagator},
    trace::{
        Span as _, SpanBuilder, SpanContext, SpanKind, Status as SpanStatus, TraceContextExt, TraceFlags, Tracer,
        TracerProvider,
    },
};
use opentelemetry_otlp::{SpanExporter, WithExportConfig, WithTonicConfig};
use opentelemetry_sdk::{
    Resource,
    propagation::TraceContextPropagator,
    trace::{BatchConfigBuilder, BatchSpanProcessor, Sampler, SdkTracer, SdkTracerProvider, Span},
};
use tonic::transport::Endpoint;

use crate::config::Tracing;

/// The most calls of one forwarded entry whose traces continue at the leader.
pub const FORWARDED_MAX: usize = 64;

/// The headers of the W3C's trace context.
const TRACEPARENT: &str = "traceparent";
const TRACESTATE: &str = "tracestate";

/// The longest `tracestate` that is kept. The W3C's specification asks for at least this size.
const TRACESTATE_BYTES_MAX: usize = 512;

/// How long one export may take. Only the exporting thread waits.
const EXPORT_MAX: Duration = Duration::from_secs(5);

/// How long the last export may delay the end of the process.
const LAST_SPANS_MAX: Duration = Duration::from_secs(1);

/// The factory of spans, which creates none if tracing is off. It is cheap to clone.
#[derive(Clone, Default)]
pub struct Traces(Option<Arc<SdkTracer>>);

/// The trace that a call belongs to, from its headers.
#[derive(Debug, Clone, Default)]
pub struct Parent(Option<SpanContext>);

impl Traces {
    /// Returns the trace that a call's headers name. The headers are read only if tracing is on.
    pub fn parent(&self, headers: &HeaderMap) -> Parent {
        if self.0.is_none() {
            return Parent(None);
        }
        let header = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
        Parent(header(TRACEPARENT).and_then(|traceparent| read(traceparent, header(TRACESTATE))))
    }

    /// Begins the span of a call, or returns `None` if the call isn't traced. If the caller has decided whether to
    /// sample the call, that decision holds.
    pub fn call(&self, method: &'static str, parent: &Parent) -> Option<Box<CallSpan>> {
        let tracer = self.0.as_ref()?;
        let attributes = [KeyValue::new("rpc.system", "grpc"), KeyValue::new("rpc.service", "jangbu.v1.Ledger")];
        let builder = SpanBuilder::from_name(method).with_kind(SpanKind::Server).with_attributes(attributes);
        let span = start(tracer, builder, parent.0.clone())?;
        Some(Box::new(CallSpan { traces: self.clone(), span }))
    }

    /// Returns the traces of requests that another node forwards, given the [`encode`]d context of each call.
    pub fn forwarded(&self, trace_contexts: &[String]) -> TraceContext {
        if self.0.is_none() {
            return TraceContext::default();
        }
        let contexts = trace_contexts.iter().take(FORWARDED_MAX);
        TraceContext { traces: self.clone(), calls: contexts.filter_map(|context| decode(context)).collect() }
    }

    /// Begins the span of a part of a call, at `began` or else now. Returns `None` if the call isn't sampled.
    pub fn child(
        &self,
        call: &SpanContext,
        name: &'static str,
        kind: SpanKind,
        began: Option<SystemTime>,
    ) -> Option<Span> {
        let mut builder = SpanBuilder::from_name(name).with_kind(kind);
        builder.start_time = began;
        start(self.0.as_ref()?, builder, Some(call.clone()))
    }
}

/// The traced calls behind a request, most often none.
#[derive(Clone, Default)]
pub struct TraceContext {
    pub traces: Traces,
    pub calls: Vec<SpanContext>,
}

/// Starts a span, or returns `None` if the span isn't sampled.
fn start(tracer: &SdkTracer, builder: SpanBuilder, parent: Option<SpanContext>) -> Option<Span> {
    let context = match parent {
        Some(parent) => Context::new().with_remote_span_context(parent),
        None => Context::new(),
    };
    let span = tracer.build_with_context(builder, &context);
    if span.is_recording() { Some(span) } else { None }
}

/// The span of a call, from its arrival to its response.
pub struct CallSpan {
    traces: Traces,
    span: Span,
}

impl CallSpan {
    pub fn context(&self) -> TraceContext {
        TraceContext { traces: self.traces.clone(), calls: vec![self.span.span_context().clone()] }
    }

    /// Ends the span, and marks it as failed if there is an `error`.
    pub fn end(mut self, error: Option<SpanError>) {
        let code = error.map_or(0, |error| error.code);
        self.span.set_attribute(KeyValue::new("rpc.grpc.status_code", i64::from(code)));
        if let Some(error) = error {
            self.span.set_status(SpanStatus::error(error.description));
        }
    }
}

/// How a span records a failed call. OpenTelemetry's conventions ask for gRPC's codes, which `api/status.rs` chooses.
#[derive(Debug, Clone, Copy)]
pub struct SpanError {
    pub code: i32,
    pub description: &'static str,
}

/// The headers of a trace context, in the form that OpenTelemetry's parser reads.
struct Headers<'a> {
    traceparent: &'a str,
    tracestate: Option<&'a str>,
}

impl Extractor for Headers<'_> {
    fn get(&self, key: &str) -> Option<&str> {
        match key {
            TRACEPARENT => Some(self.traceparent),
            TRACESTATE => self.tracestate,
            _ => None,
        }
    }

    fn keys(&self) -> Vec<&str> {
        vec![TRACEPARENT, TRACESTATE]
    }
}

/// Parses a trace context, or returns `None` if `traceparent` is invalid. An invalid or oversized `tracestate` is left
/// out.
fn read(traceparent: &str, tracestate: Option<&str>) -> Option<SpanContext> {
    let tracestate = tracestate.filter(|state| state.len() <= TRACESTATE_BYTES_MAX);
    let headers = Headers { traceparent, tracestate };
    let context = TraceContextPropagator::new().extract_with_context(&Context::new(), &headers);
    let span = context.span().span_context().clone();
    if span.is_valid() { Some(span) } else { None }
}

/// Returns the text that continues a trace at the leader: the `traceparent` header, a space, and the `tracestate`.
pub fn encode(span: &SpanContext) -> String {
    let flags = span.trace_flags() & TraceFlags::SAMPLED;
    format!("00-{}-{}-{flags:02x} {}", span.trace_id(), span.span_id(), span.trace_state().header())
}

fn decode(context: &str) -> Option<SpanContext> {
    let (traceparent, tracestate) = context.split_once(' ').unwrap_or((context, ""));
    read(traceparent, Some(tracestate))
}

/// Exports spans to a collector until it is stopped.
pub struct Exporter(SdkTracerProvider);

impl Exporter {
    /// Starts the exporter, or returns `None` if no endpoint is configured. The exporter needs a tokio runtime, and
    /// connects only when there are spans.
    pub fn start(config: &Tracing, node_id: u64) -> Result<Option<Self>, String> {
        let Some(endpoint) = &config.endpoint else { return Ok(None) };
        let invalid = |why: String| format!("tracing.endpoint = \"{endpoint}\": {why}");
        let collector = Endpoint::from_shared(endpoint.clone()).map_err(|error| invalid(error.to_string()))?;
        // The time to connect is divided among the addresses of the collector's name, so a silent address is left.
        let channel = collector.connect_timeout(EXPORT_MAX).timeout(EXPORT_MAX).connect_lazy();
        let sender = SpanExporter::builder().with_tonic().with_channel(channel).with_timeout(EXPORT_MAX);
        let sender = sender.build().map_err(|error| invalid(error.to_string()))?;
        let queue = BatchConfigBuilder::default().with_max_queue_size(config.queue_max).build();
        let share = f64::from(config.samples_per_million) / 1e6;
        let attributes = [
            KeyValue::new("service.instance.id", node_id.to_string()),
            KeyValue::new("service.version", env!("CARGO_PKG_VERSION")),
        ];
        let provider = SdkTracerProvider::builder()
            .with_span_processor(BatchSpanProcessor::builder(sender).with_batch_config(queue).build())
            .with_sampler(Sampler::ParentBased(Box::new(Sampler::TraceIdRatioBased(share))))
            .with_resource(Resource::builder_empty().with_service_name("jangbud").with_attributes(attributes).build());
        Ok(Some(Self(provider.build())))
    }

    pub fn traces(&self) -> Traces {
        Traces(Some(Arc::new(self.0.tracer("jangbu"))))
    }

    /// Exports the remaining spans. Blocks for a second at most.
    pub fn stop(self) {
        if let Err(error) = self.0.shutdown_with_timeout(LAST_SPANS_MAX) {
            tracing::info!(%error, "failed to export the remaining spans");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trace_context_round_trips_and_a_malformed_one_is_ignored() {
        let header = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
        assert_eq!(encode(&read(header, None).unwrap()), format!("{header} "));
        let zeros = format!("00-{}-b7ad6b7169203331-01", "0".repeat(32));
        for senseless in ["", "00", "00-xyz-b7ad6b7169203331-01", &zeros, &header.to_uppercase(), &"0".repeat(10_000)] {
            assert!(read(senseless, None).is_none(), "{senseless}");
        }
    }

    #[test]
    fn a_callers_tracestate_reaches_the_spans_of_the_leader() {
        let traces = Traces(Some(Arc::new(SdkTracerProvider::builder().build().tracer("test"))));
        let state_at_leader = |tracestate: &str| {
            let mut headers = HeaderMap::new();
            headers.insert(TRACEPARENT, "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01".parse().unwrap());
            headers.insert(TRACESTATE, tracestate.parse().unwrap());
            let call = traces.call("create_transfers", &traces.parent(&headers)).unwrap();
            let forwarded = traces.forwarded(&[encode(&call.context().calls[0])]);
            let span = traces.child(&forwarded.calls[0], "apply", SpanKind::Internal, None).unwrap();
            span.span_context().trace_state().header()
        };
        assert_eq!(state_at_leader("shop=a1,bank=b2"), "shop=a1,bank=b2");

        let long_value = "x".repeat(200);
        assert_eq!(state_at_leader(&format!("a={long_value},b={long_value},c={long_value}")), "");
    }

    #[test]
    fn a_callers_trace_is_ignored_if_tracing_is_off() {
        let traces = Traces::default();
        let mut headers = HeaderMap::new();
        headers.insert(TRACEPARENT, "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01".parse().unwrap());
        assert!(traces.call("create_transfers", &traces.parent(&headers)).is_none());
    }
}
