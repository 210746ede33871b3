//! Tests a replica's state through its public interface, on both storage engines (RocksDB and in-memory).

mod authors;
mod cursors;
mod damage;
mod engine_contract;
mod format;
mod harness;
mod model;
mod open_holds;
mod readers;
mod recounts;
mod recover;
mod reload;
mod restart;
mod skipped;
mod snapshots;
mod transactions;
mod transactions_model;
