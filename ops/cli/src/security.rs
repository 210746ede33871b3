//! The commands for security: certificates, bearer tokens, the keys of identity providers, and the audit trail.

pub mod audit;
pub mod cert;
pub mod oidc;
pub mod suspend;
pub mod token;
