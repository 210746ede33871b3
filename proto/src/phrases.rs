//! The parts of messages that one crate writes and another recognizes.
//!
//! Code normally decides by an error's [reason](crate::reason). These messages have no reason of their own, so the
//! writer and the reader share a constant, and the text can be reworded in one place.

/// Ends the error for a backup that requests log entries which the node has already purged.
pub const LOG_PURGED: &str = "take another full backup";

/// Begins the error for a query without a ledger, from a caller that was granted only some ledgers.
pub const QUERY_OVER_ALL_LEDGERS: &str = "this query covers all ledgers";

/// Begins each error about a damaged state.
pub const DAMAGED_STATE: &str = "damaged state:";

/// Says that a node isn't of the cluster that a command is working with.
pub const OF_ANOTHER_CLUSTER: &str = "belongs to another cluster";

/// Explains why a data directory can't be locked.
pub const DIRECTORY_IN_USE: &str = "another process has this data directory open";

/// Begins each of a node's warnings about its disk.
pub const DISK_WARNING: &str = "its disk";

/// The beginning of a node's warning that it can't use a changed file of certificates or keys.
pub const RELOAD_WARNING: &str = "it failed to load";

/// The warning of a node that is running out of disk space.
pub const DISK_FULL_WARNING: &str = "its disk is almost full";

/// Precedes the cause in the error of an overloaded node.
pub const OVERLOADED: &str = "overloaded: ";

/// The cause in the error of a node that refuses a tenant for its lookups on disk.
pub const TENANT_LOOKUPS: &str = "too many lookups of stored ids for this ledger";

/// Precedes the delay in the error of an overloaded node.
pub const RETRY_IN: &str = "; retry in ";
