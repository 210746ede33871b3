//! Limits the work that a peer can cause by rejecting this node's snapshots. A rejection normally makes this node
//! verify all its data and take a new snapshot.
//!
//! A rejection suggests that the sender's data is corrupt, but the cause may be the peer's own disk or memory. Such a
//! peer rejects every snapshot, so its rejections are ignored once several verifications have found no damage.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;

/// How many checks one peer can cause. More than one is needed if the snapshot was damaged in transit.
const CHECKS_MAX: u32 = 3;

/// How long a peer must refuse nothing before it is believed again. One transfer of a large snapshot takes hours.
const FORGET_AFTER: Duration = Duration::from_secs(24 * 3_600);

/// The peers that have refused this node's snapshots since it last found damage.
#[derive(Default)]
pub struct Refusals(BTreeMap<u64, Refuser>);

struct Refuser {
    refused_at: Instant,
    checks_count: u32,
    /// Whether the check that the peer has last caused has yet to begin.
    is_waiting: bool,
}

impl Refusals {
    /// Records a refusal, and returns whether it should cause another check.
    pub fn record(&mut self, peer: u64, now: Instant) -> bool {
        self.0.retain(|_, refuser| now < refuser.refused_at + FORGET_AFTER);
        let refuser = self.0.entry(peer).or_insert(Refuser { refused_at: now, checks_count: 0, is_waiting: false });
        refuser.refused_at = now;
        if refuser.is_waiting || refuser.checks_count >= CHECKS_MAX {
            return false;
        }
        refuser.is_waiting = true;
        refuser.checks_count += 1;
        if refuser.checks_count == CHECKS_MAX {
            tracing::warn!(peer, "a peer keeps refusing intact snapshots, and will be ignored; check its disk");
        }
        true
    }

    pub fn note_check_began(&mut self) {
        self.0.values_mut().for_each(|refuser| refuser.is_waiting = false);
    }

    /// Believes all peers again, because this node's snapshot was really damaged.
    pub fn note_damage_found(&mut self) {
        self.0.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lets a peer refuse a snapshot each hour for two days, and returns how many checks that has caused.
    fn checks_count(refusals: &mut Refusals, peer: u64, from: Instant) -> usize {
        let causes_check = |hour: &u64| {
            refusals.note_check_began();
            refusals.record(peer, from + Duration::from_secs(hour * 3_600))
        };
        (0..48).filter(causes_check).count()
    }

    #[test]
    fn a_peer_that_keeps_refusing_causes_only_a_few_checks() {
        let mut refusals = Refusals::default();
        let start = Instant::now();
        assert_eq!(checks_count(&mut refusals, 2, start), 3);
        assert_eq!(checks_count(&mut refusals, 3, start), 3, "another peer is still believed");
        assert_eq!(checks_count(&mut refusals, 2, start + 4 * FORGET_AFTER), 3, "old refusals are forgotten");

        refusals.note_damage_found();
        assert!(refusals.record(2, start + 6 * FORGET_AFTER));
        assert!(!refusals.record(2, start + 6 * FORGET_AFTER), "one check serves both refusals");
    }
}
