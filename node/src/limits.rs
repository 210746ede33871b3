//! Admission control: decides which calls this node accepts, and refuses the others before they have any effect.
//!
//! A *tenant* is a caller whose access is restricted to specific ledgers. A *read slot* is a permit for one read in
//! progress.
//!
//! [`admission::Admission`] takes a call through these stages, in this order:
//!
//! ```text
//! a write: admit_write
//!   1 concurrency.rs       Can the node serve one more call within its latency target?
//!   2 write_capacity.rs    Does the write queue have room for this priority?
//!   3 write_capacity.rs    Are the request's disk lookups within the tenant's limit?
//!   4 group/quotas.rs      Which of the accounts and transfers fit within the quotas and the free disk space?
//!
//! a read: run_read
//!   1 concurrency.rs       Can the node serve one more call within its latency target?
//!   2 group/read_index.rs  Is a read slot free? Then wait until the replica is fresh enough.
//!   3 tenant_reads.rs      Is the tenant within its share of the read slots?
//!   4 tenant_reads.rs      If the query may read the disk, wait in the tenant's queue.
//! ```
//!
//! Long polls and requests to verify the replica's state stay open for a long time, so `per_identity.rs` and
//! `verifications.rs` limit how many can be open at once.
//!
//! Invariants
//! * A refused call has no effect.
//! * Only `admission.rs` imports `process.rs` and `group.rs`. The other files are counters that those two modules use.
//!
//! Not here: limits on connections (`lib/transport`), and each identity's rate limit (`authorization.rs`).
//! docs/internals/overload.md has a diagram of all limits, from the client to the leader.

pub mod admission;
pub mod concurrency;
pub mod per_identity;
pub mod tenant;
pub mod tenant_reads;
pub mod verifications;
pub mod write_capacity;
