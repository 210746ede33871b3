//! End-to-end tests of the shipped binaries: real processes, sockets and disks, one module per guarantee.
//!
//! ```text
//!     failover               a node that crashes or is paused interrupts service only briefly
//!     partitions             real partitions and hanging disks interrupt service only briefly, and no money is wrong
//!     durability             faults of one node's disk stay with that node
//!     lost_files             files that are deleted under running nodes are noticed, and no payment is lost
//!     bad_blocks             a bad block in data that isn't needed prevents no start, even on all nodes
//!     failing_disks          read errors, wrong reads and stalls of a running node's disk cost no more than they must
//!     restored_disk          a node that runs on an earlier copy of its disk is stopped before it can lose a payment
//!     two_clusters           a client with endpoints of two clusters uses only one of them
//!     idempotency            a transfer id has at most one effect, however often and wherever it is sent
//!     membership             nodes are added, removed and replaced, and a wiped or foreign node is refused
//!     scaling                a cluster grows, shrinks and moves without an error for its clients
//!     read_replicas          a read replica serves only reads, its key changes nothing, and it may be absent
//!     malformed_requests     an invalid request is refused, and harms no other
//!     access_control         authentication, roles and tokens on every call
//!     oidc                   a provider's tokens: refusals, expiry, rotation of keys, the audit trail, a flood
//!     peer_port              a certificate alone opens nothing between nodes, and a node that was away catches up
//!     http                   the HTTP API is open to the same roles as the gRPC calls
//!     tenants                a caller of some ledgers sees nothing of the others, and its waiting calls are limited
//!     hostile_clients        hostile clients are cut off at a bounded cost, and no other client notices
//!     chosen_ids             ids that were chosen to collide cost what other ids do
//!     shutdown               a node that is stopped finishes its work and transfers its leadership
//!     service_manager        readiness, liveness and logs, as a service manager sees them
//!     traces                 one call can be traced through the cluster, and never waits for the collector
//!     streams                the packed stream gives the same guarantees
//!     time                   log time decides what expires, and never runs backwards
//!     cli                    the operator's command reports the truth, in its output and its exit code
//!     verify                 replicas are compared while the log moves, without a false alarm
//!     slow_handshakes        a command succeeds if its handshakes fit into its timeout
//!     conventions            all programs have the same exit codes, errors and signals
//!     quick_start            the first commands of a new user, as they are typed
//!     interrupted_commands   an interrupted command ends at once, leaves nothing half-made, and can be repeated
//!     interrupted_changes    … also while a change is under way whose outcome it doesn't know
//!     backup                 a restored backup has the digest that it had, or is refused by name
//!     export                 an export is consistent as of one moment, and has the cluster's records
//!     import                 an import of CSV creates all rows or none, keeps their dates, and can be repeated
//!     tlog                   the transparency log works in a bucket, and a full audit finds an altered old event
//!     balances               balances as of a time are exact while writes go on
//!     wallet                 text, limits, freezes and refunds by command, each with the least privilege
//!     transactions           a step is booked once and reported truly, also after a crash and in a failover
//!     names                  a tenant learns nothing of another's names, and declarations survive a restore
//!     ledger_commands        ledgers are declared, and names are used, from the command line
//!     older_version          the services continue from an older binary's files
//!     recover                a recovery keeps the most recent history, and stops the old nodes once writes are allowed
//!     suspension             a suspended write is never booked, and a suspended identity can do nothing
//!     skip_entry             requests that stop every node are skipped on all, and never executed
//!     inspect                a stopped node's directory can be read without changing it
//!     checker                the checker that all these tests rely on detects violations
//! ```
//!
//! Nearly every test ends with `check_history`: no acknowledged transfer lost, none applied twice, all replicas equal.
//! The module `command` has no tests: it runs `jangbu` for the others.
//!
//! Real processes, disks and connections cost seconds, so there are few tests here. What one crate can show by itself
//! is tested in that crate, and what depends on rare timing in the simulation.

mod access_control;
mod backup;
mod bad_blocks;
mod balances;
mod checker;
mod chosen_ids;
mod cli;
mod clock_jumps;
mod command;
mod conventions;
mod drill;
mod durability;
mod export;
mod failing_disks;
mod failover;
mod hostile_clients;
mod http;
mod idempotency;
mod import;
mod inspect;
mod interrupted_changes;
mod interrupted_commands;
mod ledger_commands;
mod lost_files;
mod malformed_requests;
mod membership;
mod names;
mod oidc;
mod older_version;
mod partitions;
mod peer_port;
mod quick_start;
mod read_replicas;
mod recover;
mod restored_disk;
mod scaling;
mod service_manager;
mod shutdown;
mod skip_entry;
mod slow_handshakes;
mod streams;
mod suspension;
mod tenants;
mod time;
mod tlog;
mod token_files;
mod traces;
mod transactions;
mod two_clusters;
mod verify;
mod wallet;
