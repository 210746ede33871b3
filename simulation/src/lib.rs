//! Deterministic simulation of a whole cluster, with its clients and faults, in one thread and from one seed.
//!
//! ```text
//!     seed or scenario ─► plan ─► run: cluster, actors, workload ─► recorder ─► invariants, auditor, marks
//! ```
//!
//! Begin with `plan.rs` and `run.rs`. `docs/internals/simulation.md` is the guide.

pub mod actors;
pub mod auditor;
pub mod baseline;
pub mod client_adapter;
pub mod cluster;
pub mod cpu;
pub mod determinism;
pub mod disk;
pub mod environment;
pub mod injected_fault;
pub mod invariants;
pub mod links;
pub mod mark_detection;
pub mod marks;
pub mod message_faults;
pub mod minimize;
pub mod plan;
pub mod printer;
pub mod race_summary;
pub mod random;
pub mod recorder;
pub mod report;
pub mod run;
pub mod runner;
pub mod scenarios;
pub mod system_clock;
pub mod time;
pub mod totals;
pub mod vouchers;
pub mod wires;
pub mod wording;
pub mod workload;
