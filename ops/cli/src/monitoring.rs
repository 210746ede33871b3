//! The commands for monitoring and diagnosis: they watch and check a cluster, or inspect a stopped node.

pub mod inspect;
pub mod support_bundle;
pub mod top;
pub mod verify;
