//! The commands for monitoring and diagnosis: they check a cluster, or inspect a stopped node.

pub mod inspect;
pub mod support_bundle;
pub mod verify;
