//! The commands of `jangbu` that bring another system's records into the ledger, and compare the two.
//!
//! ```text
//!     import              `jangbu import`: from CSV files
//!     migrate             `jangbu migrate`: from a source that stays in use, by the steps of `import`
//!     reconcile           `jangbu reconcile`: compares the ledger with a migration's source
//! ```
//!
//! The commands share these modules, none of which imports a command:
//!
//! ```text
//!     target              reads the cluster
//!     config              migrate.toml, which names the source
//!     csv_files           reads a source of CSV files
//!     declarations        applies the declared decimals and time zones to a source
//!     postgres            reads a source in PostgreSQL
//!     write_block         the triggers that refuse writes to PostgreSQL after the cutover
//!     compare             compares one row with the ledger's record
//!     source_comparison   compares all rows and balances of a source with the ledger
//!     difference          a comparison's result, its CSV file, and the file of accepted differences
//!     records             helpers for accounts, transfers and ids
//!     excerpt             shortens a list for a message
//! ```
//!
//! Not here: file formats (`ops/formats`), the command line as a whole (`ops/cli`).

pub mod compare;
pub mod config;
pub mod csv_files;
pub mod declarations;
pub mod difference;
pub mod excerpt;
pub mod import;
pub mod migrate;
pub mod postgres;
pub mod reconcile;
pub mod records;
pub mod source_comparison;
pub mod target;
pub mod write_block;
