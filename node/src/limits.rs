//! Admission control: decides which calls this node accepts, and refuses the others before they have any effect.
//!
//! A *tenant* is a caller whose access is restricted to specific ledgers. A *read slot* is a permit for one read in
//! progress.
//!
//! `service/admission.rs` takes a call through these stages, in this order:
//!
//! For a write (`admit_write`):
//! 1. The node must be able to serve one more call within its latency target (`concurrency.rs`).
//! 2. The write queue must have room for a write of this priority (`write_capacity.rs`).
//! 3. If the caller is a tenant, it must be within its rate limit on disk lookups (`write_capacity.rs`).
//! 4. Accounts and transfers that would exceed a quota or the free disk space are refused individually
//!    (`group/quotas.rs`).
//!
//! For a read (`run_read`):
//! 1. The node must be able to serve one more call within its latency target (`concurrency.rs`).
//! 2. The read takes a free read slot, and then waits until the replica is fresh enough (`group/read_index.rs`).
//! 3. If the caller is a tenant, it must be within its share of the read slots (`tenant_reads.rs`).
//! 4. If the query may have to read the disk, it waits for its turn in the tenant's queue (`tenant_reads.rs`).
//!
//! Long polls and requests to verify the replica's state stay open for a long time, so `per_identity.rs` and
//! `verifications.rs` limit how many can be open at once.
//!
//! Invariants
//! * A refused call has no effect.
//!
//! Not here: limits on connections (`lib/transport`), and each identity's rate limit (`authorization.rs`).
//! docs/internals/overload.md has a diagram of all limits, from the client to the leader.

pub mod concurrency;
pub mod per_identity;
pub mod tenant;
pub mod tenant_reads;
pub mod verifications;
pub mod write_capacity;
