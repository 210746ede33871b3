pub mod actors;
pub mod auditor;
pub mod client_adapter;
pub mod cluster;
pub mod coverage;
pub mod cpu;
pub mod determinism;
pub mod disk;
pub mod environment;
pub mod http_adapter;
pub mod invariants;
pub mod links;
pub mod marks;
pub mod message_faults;
pub mod minimize;
pub mod plan;
pub mod printer;
pub mod random;
pub mod recorder;
pub mod report;
pub mod run;
pub mod runner;
pub mod scenarios;
pub mod time;
pub mod totals;
pub mod vouchers;
pub mod workload;

/// Which of the two builds this is: the file `gate.toml` turns the assertions of openraft on, and those of this crate with them.
pub const BUILD: &str =
    if cfg!(debug_assertions) { "gate: openraft's assertions are checked" } else { "sweep: as shipped" };
