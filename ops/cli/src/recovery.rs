//! The commands for backup and recovery: from lost data, a lost majority, or a log entry that crashes every node.

pub mod backup;
pub mod recover;
pub mod skip_entry;
