//! What the programs beside the node have in common: `jangbu` and the services.
//!
//! | module | provides |
//! |---|---|
//! | [`program`] | the `main` of each program |
//! | [`interruption`] | the handling of signals |
//! | [`temporary_directory`] | directories that are removed, also after a signal |
//! | [`connection`] | a client of the cluster that the options name |
//! | [`credentials`] | the client's certificate or token |
//! | [`operator`] | a client of one node's operator API |
//! | [`issuer`] | the issuing and parsing of certificates |
//! | [`storage`] | objects in a directory or a bucket |
//! | [`atomic_file`] | files that are either complete or absent |
//! | [`small_file`] | the reading of settings, secrets and keys |
//! | [`table`] | the reading of CSV |
//! | [`secret_file`] | credentials for other systems, which may be rotated |
//! | [`tls`] | the TLS settings of connections to other systems |
//! | [`http_client`] | HTTP clients, with or without a proxy |
//! | [`oidc_provider`] | requests to an OpenID Connect provider |
//! | [`postgres`] | sessions with PostgreSQL |
//! | [`backoff`] | pauses between retries |
//! | [`metrics`] | the listener for Prometheus |
//! | [`output`] | standard output, as a table or as JSON |
//! | [`failure`] | errors with advice and an exit code |
//! | [`text`] | numbers, times and flags as people write them |
//! | [`time_zone`] | IANA time zones, and their calendar days |
//! | [`charts`] | the declarations of ledgers, and the names of accounts |
//! | [`posting`] | the two sides of a transfer that has moved money |
//! | [`clock`] | this machine's time |
//! | [`progress`] | progress bars |

pub mod atomic_file;
pub mod backoff;
pub mod charts;
pub mod clock;
pub mod connection;
pub mod credentials;
pub mod failure;
pub mod http_client;
pub mod interruption;
pub mod issuer;
pub mod metrics;
pub mod oidc_provider;
pub mod operator;
pub mod output;
pub mod postgres;
pub mod posting;
pub mod program;
pub mod progress;
pub mod secret_file;
pub mod small_file;
pub mod storage;
pub mod table;
pub mod temporary_directory;
pub mod text;
pub mod time_zone;
pub mod tls;

pub use failure::Failure;
pub use output::Output;
