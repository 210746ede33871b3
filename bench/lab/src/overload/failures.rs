//! The names under which the plain clients' failures are counted.

/// The failure of a request for which the client has no connection.
pub const HELD_BACK: &str = "held_back";

/// The failures after which a request may have been carried out.
pub const NO_REPLY_IN_TIME: &str = "no_reply_in_time";
pub const OUTCOME_UNKNOWN: &str = "outcome_unknown";
