//! The commands for backup and recovery: from lost data, a lost majority, or a log entry that crashes every node.

pub mod backup;
pub mod recover;
pub mod skip_entry;

/// Returns the current user, for the audit trail of a cluster that isn't running.
fn operator_name() -> String {
    let named = ["USER", "LOGNAME"].into_iter().find_map(|name| std::env::var(name).ok());
    format!("{} (offline)", named.as_deref().unwrap_or("-"))
}
