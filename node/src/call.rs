//! The context of a client's call, whichever protocol brought it.

use tokio::time::Instant;

use crate::{authorization::Authorization, traces::TraceContext};

/// The caller, the deadline and the trace of a call.
pub struct CallContext {
    pub caller: Authorization,
    pub deadline: Instant,
    pub trace: TraceContext,
    /// Whether the call waits a moment for capacity before it is refused for overload.
    pub waits_for_capacity: bool,
}
