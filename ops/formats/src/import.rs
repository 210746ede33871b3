//! Reads accounts and transfers from CSV, as files and PostgreSQL's `COPY` have it.
//!
//! ```text
//!     csv            the source's rows, one at a time
//!     amount, date   the notations of their cells
//!     extract        all valid rows in a temporary file, with an index in memory
//!     origin         whether the source is a file or a query
//!     problem        what is wrong with a row
//! ```
//!
//! Not here: applying the ledger's rules to the rows, and creating them (`ops/migrate/src/import`).

pub mod amount;
pub mod csv;
pub mod date;
pub mod extract;
mod origin;
mod problem;
