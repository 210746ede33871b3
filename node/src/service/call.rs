//! The protocol-independent context of a client's call, shared by gRPC and HTTP.

use tokio::time::Instant;

use crate::{auth::authorization::Authorization, group::outcomes::TrackedCall, telemetry::traces::TraceContext};

/// The caller, the deadline and the trace of a call.
pub struct CallContext {
    pub caller: Authorization,
    pub deadline: Instant,
    pub trace: TraceContext,
    pub tracked: TrackedCall,
    /// Whether the call waits a moment for capacity even if it isn't a batch. That suits HTTP/1.1, where a refusal
    /// costs half as much as a response, and only frees the connection for the next call.
    pub waits_for_capacity: bool,
}
