//! Storage of backups.
//!
//! ```text
//!     repository   named objects of one cluster; retries, and checks what was stored
//!     encryption   checksum or ChaCha20-Poly1305 around each object
//!     segment      archived log entries, with the digest of the state after the last one
//! ```

pub mod encryption;
pub mod repository;
pub mod segment;
