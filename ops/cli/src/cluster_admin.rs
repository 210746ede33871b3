//! The commands that administer a cluster: its creation, members, leader, version and quotas.

pub mod cluster;
pub mod leader;
pub mod member;
pub mod node;
pub mod quota;
mod time;
pub mod upgrade;
