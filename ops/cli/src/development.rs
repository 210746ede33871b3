//! The commands for development: a local cluster, a demonstration of a failover, and a load generator.

pub mod demo;
pub mod dev;
pub mod load;
