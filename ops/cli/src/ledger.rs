//! The commands that use the ledger: they declare it, and create, read and export accounts, transactions and transfers.

pub mod account;
pub mod balances;
pub mod close_period;
pub mod declaration;
pub mod events;
pub mod export;
pub mod transaction;
pub mod transfer;
