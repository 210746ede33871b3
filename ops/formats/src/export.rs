//! Format of exports: tables of accounts, transfers, expiries and postings, and a manifest with their sums.

pub mod columns;
pub mod manifest;
pub mod names;
pub mod postings;
pub mod table;
