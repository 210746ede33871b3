//! What a node records about itself for operators: metrics, traces, and messages about its progress.
//!
//! Not here: serving the metrics (`api/monitoring.rs`), and the outcomes of clients' calls (`group/outcomes.rs`).

pub mod loading;
pub mod metrics;
pub mod outcome_labels;
pub mod process_stats;
pub mod traces;
