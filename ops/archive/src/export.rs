//! Format of exports: tables of accounts, transfers and expiries, and a manifest with their sums.

pub mod columns;
pub mod manifest;
pub mod table;
