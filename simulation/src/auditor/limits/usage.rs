//! Recounts from the change events how much of a quota of pending transfers was used at each log time.

use std::collections::{BTreeMap, BTreeSet};

use super::parts::can_expire;
use crate::{
    auditor::{
        PENDINGS_QUOTA_LEDGER,
        records::{transfer_flags as tf, *},
    },
    plan::{PendingsQuota, QuotaScope},
};

/// The pending transfers that count against the same maximum.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Pool {
    Ledger(u32),
    Cluster,
}

pub(super) struct Usage {
    pub(super) quota: PendingsQuota,
    /// The usage of each pool after each change, by log time.
    changes: BTreeMap<Pool, BTreeMap<u64, u64>>,
}

impl Usage {
    /// Follows the open pending transfers of each pool through the events, and notes their number after each change.
    pub(super) fn new(quota: PendingsQuota, events: &[ChangeEvent]) -> Usage {
        let mut usage = Usage { quota, changes: BTreeMap::new() };
        let mut open_by_pool: BTreeMap<Pool, BTreeSet<u128>> = BTreeMap::new();
        for ChangeEvent { timestamp, kind, transfer, .. } in events {
            let Some(pool) = usage.pool_of(transfer.ledger) else { continue };
            let open = open_by_pool.entry(pool).or_default();
            if *kind == EXPIRED {
                open.remove(&transfer.id);
            } else if transfer.flags & (tf::POST | tf::VOID) != 0 {
                open.remove(&transfer.pending_id);
            } else if can_expire(transfer) {
                open.insert(transfer.id);
            } else {
                continue;
            }
            usage.changes.entry(pool).or_default().insert(*timestamp, open.len() as u64);
        }
        usage
    }

    /// Counts pending transfers, each given by its ledger, in the pools that have the quota.
    pub(super) fn by_pool(&self, ledgers: &[u32]) -> BTreeMap<Pool, u64> {
        let mut counts = BTreeMap::new();
        for pool in ledgers.iter().filter_map(|ledger| self.pool_of(*ledger)) {
            *counts.entry(pool).or_default() += 1;
        }
        counts
    }

    /// Returns each value that a pool's usage had between two log times. There is at least one.
    pub(super) fn between(&self, pool: Pool, from: u64, to: u64) -> Vec<u64> {
        let Some(changes) = self.changes.get(&pool) else { return vec![0] };
        let last_change_before = changes.range(..=from).next_back();
        let used_at_start = last_change_before.map_or(0, |(_, used)| *used);

        let mut values = vec![used_at_start];
        for (_, used) in changes.range(from..=to.max(from)) {
            values.push(*used);
        }
        values
    }

    /// Returns the pool of a ledger's pending transfers, or `None` if the ledger has no quota.
    fn pool_of(&self, ledger: u32) -> Option<Pool> {
        match self.quota.scope {
            QuotaScope::OneLedger if ledger != PENDINGS_QUOTA_LEDGER => None,
            QuotaScope::OneLedger | QuotaScope::EachLedger => Some(Pool::Ledger(ledger)),
            QuotaScope::Cluster => Some(Pool::Cluster),
        }
    }
}
