//! The limits that a plan can let the cluster reach: a quota of pending transfers, and low disk space.

use serde::{Deserialize, Serialize};

/// A quota of open pending transfers with a timeout, which applies during the load.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct PendingsQuota {
    pub scope: QuotaScope,
    pub max: u64,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "kebab-case")]
pub enum QuotaScope {
    /// The quota applies to the ledger that has most of the transactions.
    OneLedger,
    EachLedger,
    Cluster,
}

/// The free space that a low disk reports. Its writes still succeed.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "kebab-case")]
pub enum RoomFor {
    /// The disk has its margin, and the reserve for a few pending transfers.
    FewHolds,
    /// The disk has more than half of its margin, so captures may still have splits.
    Splits,
    /// The disk has less than half of its margin.
    Nothing,
}
