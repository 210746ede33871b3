//! Detects *lockouts*: cases in which a client that normally writes has all its calls rejected, for example because its
//! certificate has expired.
//!
//! A lockout ends when this node accepts a call from the client, or when the client writes through any node. The name
//! in a rejected certificate or JWT is unverified, so anyone can trigger a false lockout report by using a client's
//! name. A false report can't last while the real client is writing, because each write ends the lockout.

use std::{collections::BTreeMap, time::Duration};

use jangbu_proto::{cluster::v1, token};
use tokio::time::Instant;

use crate::telemetry::outcome_labels::Rejection;

/// The time that an identity's rejections must span before they are reported. A shorter fault needs no operator.
const LASTING: Duration = Duration::from_secs(60);

/// The longest pause between two rejections that are taken as one fault. During a longer pause, another node may have
/// accepted the identity's reads.
const PAUSE_MAX: Duration = Duration::from_secs(90);

/// How long a lasting lockout is kept without a further rejection. It exceeds the five minutes for which Kubernetes
/// delays the restart of a failing application.
const FORGET_AFTER: Duration = Duration::from_secs(360);

/// The most identities that are tracked. One of them is enough to raise the alert.
const IDENTITIES_MAX: usize = 1_000;

/// The identities that have been rejected since their last accepted call, by name.
#[derive(Default)]
pub(super) struct Lockouts(BTreeMap<String, Lockout>);

struct Lockout {
    first_at: Instant,
    latest_at: Instant,
    latest: Rejection,
    /// Whether no node can ever accept the identity again, because it is an API token that has expired.
    is_permanent: bool,
    /// The log time of the identity's latest write before the first rejection.
    last_write_ns: u64,
}

impl Lockout {
    fn is_lasting(&self) -> bool {
        self.latest_at - self.first_at >= LASTING
    }

    fn has_lapsed(&self, now: Instant) -> bool {
        let pause_max = if self.is_lasting() || self.is_permanent { FORGET_AFTER } else { PAUSE_MAX };
        now - self.latest_at > pause_max
    }
}

impl Lockouts {
    /// Notes a rejection of the identity `name`, whose latest write had the log time `last_write_ns`.
    pub(super) fn note_rejection(&mut self, name: &str, rejection: Rejection, last_write_ns: u64, now: Instant) {
        let first_at = match self.0.get(name) {
            Some(earlier) if earlier.last_write_ns == last_write_ns && !earlier.has_lapsed(now) => earlier.first_at,
            None if self.0.len() >= IDENTITIES_MAX => return,
            _ => now,
        };
        let is_permanent = rejection == Rejection::Expired && name.starts_with(token::NAME_PREFIX);
        let lockout = Lockout { first_at, latest_at: now, latest: rejection, is_permanent, last_write_ns };
        self.0.insert(name.to_owned(), lockout);
    }

    pub(super) fn remove(&mut self, name: &str) {
        self.0.remove(name);
    }

    /// Removes the identities that have stopped calling, and those for which `has_ended` returns `true`. That function
    /// gets the identity's name, and the log time of its latest write before the lockout.
    pub(super) fn remove_ended(&mut self, now: Instant, has_ended: impl Fn(&str, u64) -> bool) {
        self.0.retain(|name, lockout| !lockout.has_lapsed(now) && !has_ended(name, lockout.last_write_ns));
    }

    /// Returns the lockouts whose rejections span at least [`LASTING`].
    pub(super) fn lasting(&self) -> Vec<v1::Lockout> {
        let lasting = self.0.iter().filter(|(_, lockout)| lockout.is_lasting());
        lasting
            .map(|(name, lockout)| v1::Lockout { identity: name.clone(), reason: lockout.latest.name().into() })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the lockouts after rejections of one identity, each given as its second and the identity's last write.
    fn after(rejections: &[(u64, u64)], start: Instant) -> Lockouts {
        let mut lockouts = Lockouts::default();
        for &(second, last_write_ns) in rejections {
            lockouts.note_rejection("shop", Rejection::Expired, last_write_ns, start + Duration::from_secs(second));
        }
        lockouts
    }

    #[test]
    fn rejections_are_reported_once_they_span_a_minute_without_a_write() {
        let start = Instant::now();
        assert!(after(&[(0, 7), (30, 7)], start).lasting().is_empty());
        assert!(after(&[(0, 7), (30, 8), (60, 8)], start).lasting().is_empty(), "it wrote through another node");
        assert!(after(&[(0, 7), (12, 7), (117, 7), (129, 7)], start).lasting().is_empty(), "these are two faults");
        let expected = v1::Lockout { identity: "shop".into(), reason: "expired".into() };
        assert_eq!(after(&[(0, 7), (60, 7)], start).lasting(), [expected]);
    }

    #[test]
    fn an_expired_api_token_is_reported_even_if_its_calls_are_spread_over_the_nodes() {
        let start = Instant::now();
        let mut lockouts = Lockouts::default();
        lockouts.note_rejection("token:shop", Rejection::Expired, 7, start);
        lockouts.note_rejection("token:shop", Rejection::Expired, 7, start + 2 * PAUSE_MAX);
        assert_eq!(lockouts.lasting().len(), 1);
    }

    #[test]
    fn a_lockout_outlasts_the_restart_delay_of_its_application() {
        let start = Instant::now();
        let mut lockouts = after(&[(0, 7), (60, 7)], start);
        lockouts.remove_ended(start + Duration::from_secs(60 + 300), |_, _| false);
        assert_eq!(lockouts.lasting().len(), 1);
        lockouts.remove_ended(start + 2 * FORGET_AFTER, |_, _| false);
        assert!(lockouts.lasting().is_empty());
    }

    #[test]
    fn the_number_of_identities_is_bounded() {
        let mut lockouts = Lockouts::default();
        for number in 0..2 * IDENTITIES_MAX {
            lockouts.note_rejection(&number.to_string(), Rejection::InvalidToken, 0, Instant::now());
        }
        assert_eq!(lockouts.0.len(), IDENTITIES_MAX);
    }
}
