//! The commands that use the ledger: they create and read accounts and transfers, and export them.

pub mod account;
pub mod balances;
pub mod events;
pub mod export;
pub mod transfer;
