//! Establishes who a caller is (`credentials`, `oidc`, `tls`), and what it may do (`authorization`, `operations`).

pub mod authorization;
pub mod credentials;
pub mod oidc;
pub mod operations;
pub mod tls;
