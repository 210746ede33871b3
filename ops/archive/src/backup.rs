//! Storage of backups.
//!
//! ```text
//!     repository   named objects of one cluster; retries, and checks what was stored
//!     encryption   checksum or ChaCha20-Poly1305 around each object
//!     storage      a directory or a bucket;  s3: the HTTP client of a bucket
//!     segment      archived log entries, with the digest of the state after the last one
//! ```

pub mod encryption;
pub mod repository;
pub mod s3;
pub mod segment;
pub mod storage;
