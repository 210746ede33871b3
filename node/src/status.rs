//! What a node knows about itself and about the other members, and what follows from that.
//!
//! ```text
//! local    a snapshot of this node      ──┬──► health      readiness, problems and fitness
//! members  each member's last report    ──┴──► the leadership policy (`leadership/policy.rs`)
//! quorum   the arithmetic of majorities
//! delays   how long commits and applying have stalled
//! changes  log messages for partial failures
//! ```
//!
//! Nothing here performs I/O or reads a clock, except to write those log messages.
//!
//! Invariants
//! * Safety never depends on a stored report. A decision that needs a fresh response, such as the choice of a successor
//!   or the confirmation of a read, asks for one.
//!
//! Not here: taking the snapshot (`group/observation.rs`), polling the members (`leadership/task.rs`,
//! `integrity/digests.rs`), and the health of the whole cluster (`ops/cluster/src/problems.rs`).

pub mod changes;
pub mod delays;
pub mod health;
pub mod local;
pub mod members;
pub mod quorum;
