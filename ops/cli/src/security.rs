//! The commands for security: certificates, bearer tokens and the audit trail.

pub mod audit;
pub mod cert;
pub mod token;
