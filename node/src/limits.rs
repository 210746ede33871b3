//! Admission: decides which calls this node works on, and refuses the others before anything is done for them.
//!
//! [`admission::Admission`] takes a call through these stages, in this order:
//!
//! ```text
//! a write: admit_write
//!   1 concurrency.rs       Can the node answer one more call within its latency target?
//!   2 write_capacity.rs    Has the write queue room for this priority?
//!   3 write_capacity.rs    May the tenant cause the lookups on disk that the request needs?
//!   4 group/quotas.rs      Which events fit into the quotas and the disk space?
//!
//! a read: run_read
//!   1 concurrency.rs       Can the node answer one more call within its latency target?
//!   2 group/read_index.rs  Is a read slot free? Then wait until the replica is fresh enough.
//!   3 tenant_reads.rs      Does the tenant leave read slots to the others?
//!   4 tenant_reads.rs      If the query can go to the disk, wait for its turn.
//! ```
//!
//! Long polls and verifications stay open for long, so `per_identity.rs` and `verifications.rs` limit their number.
//!
//! Invariants
//! * A refusal means that nothing was done.
//! * Only `admission.rs` imports the process and the group. The other files are counters that those two use.
//!
//! Not here: limits on connections (`lib/transport`), an identity's calls per second (`authorization.rs`).
//! docs/internals/overload.md draws all limits, from the client to the leader.

pub mod admission;
pub mod concurrency;
pub mod per_identity;
pub mod tenant;
pub mod tenant_reads;
pub mod verifications;
pub mod write_capacity;
