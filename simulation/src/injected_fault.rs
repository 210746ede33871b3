//! The record of a fault that a run has injected, for the timeline and for the checks of availability.

use crate::plan::DataCenter;

/// The name for pauses during no fault.
pub(crate) const NO_FAULT: &str = "no fault";

/// A fault as it happened.
#[derive(Debug, Clone, Default)]
pub struct InjectedFault {
    /// The name of the fault's kind, such as `kill`.
    pub kind: &'static str,
    pub from_ns: u64,
    pub to_ns: u64,
    /// The indexes of the nodes that the fault struck. For a partition, they are the side that was cut off.
    pub nodes: Vec<usize>,
    /// The data centres whose callers were cut off with these nodes.
    pub cut_off: Vec<DataCenter>,
    /// The data centres whose callers were on the other side. A divided data centre is on neither side.
    pub other_side: Vec<DataCenter>,
    /// What happened, in words and with names, but without the duration.
    pub text: String,
    /// Why the fault has not happened so far. A fault that waits for a trigger has a reason until then.
    pub skip_reason: Option<&'static str>,
}
