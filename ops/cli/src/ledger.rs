//! The commands that use the ledger: they create and read accounts, transactions and transfers, and export them.

pub mod account;
pub mod balances;
pub mod close_period;
pub mod events;
pub mod export;
pub mod transaction;
pub mod transfer;
