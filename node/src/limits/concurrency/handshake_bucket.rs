//! A token bucket for the TLS handshakes of an overloaded node, with a reserve for addresses that connect rarely.
//!
//! A new connection isn't authenticated yet. Without the reserve, one address that reconnects in a loop would take
//! every token, and lock out the operator who is trying to revoke that client's credential.

use std::{
    collections::{BTreeMap, VecDeque},
    net::IpAddr,
};

/// One new connection is admitted for so many calls that are answered: a handshake costs as much as some five.
const CALLS_PER_HANDSHAKE: f64 = 30.0;
/// The handshakes a second that are admitted even if no call is answered.
const RATE_MIN: f64 = 5.0;
/// How many handshakes may come at once, as those of an operator's commands do.
const BURST: usize = 16;
/// Further tokens, for addresses with less than a burst among the recent handshakes.
const RESERVE: f64 = BURST as f64;
const TOKENS_MAX: f64 = BURST as f64 + RESERVE;
/// How many handshakes are remembered. With this many, it takes more than 64 addresses to keep the reserve empty.
const RECENT_MAX: usize = 64 * BURST;

pub(super) struct HandshakeBucket {
    tokens: f64,
    /// The handshakes that were admitted since the bucket was last full.
    recent: RecentHandshakes,
}

impl HandshakeBucket {
    pub(super) fn new() -> Self {
        Self { tokens: TOKENS_MAX, recent: RecentHandshakes::default() }
    }

    pub(super) fn refill(&mut self, calls_done: u64, seconds: f64) {
        if self.tokens >= TOKENS_MAX {
            self.recent = RecentHandshakes::default();
        }
        let earned = (calls_done as f64 / CALLS_PER_HANDSHAKE).max(seconds * RATE_MIN);
        self.tokens = self.tokens.min(TOKENS_MAX) + earned;
    }

    /// Takes a token for a handshake, and returns whether there was one. A frequent address can't use the reserve.
    pub(super) fn admit(&mut self, from: Option<IpAddr>) -> bool {
        if self.tokens < 1.0 || (self.tokens < RESERVE + 1.0 && self.recent.is_frequent(from)) {
            return false;
        }
        self.tokens -= 1.0;
        self.recent.add(from);
        true
    }
}

/// The addresses of the last [`RECENT_MAX`] handshakes.
#[derive(Default)]
pub(super) struct RecentHandshakes {
    /// The address of each handshake, with the newest at the back.
    addresses: VecDeque<Option<IpAddr>>,
    /// How often each address occurs in `addresses`.
    counts: BTreeMap<Option<IpAddr>, usize>,
}

impl RecentHandshakes {
    /// Returns whether at least [`BURST`] of the recent handshakes came from this address.
    pub(super) fn is_frequent(&self, from: Option<IpAddr>) -> bool {
        self.counts.get(&from).is_some_and(|count| *count >= BURST)
    }

    pub(super) fn add(&mut self, from: Option<IpAddr>) {
        if self.addresses.len() == RECENT_MAX {
            self.forget_oldest();
        }
        self.addresses.push_back(from);
        *self.counts.entry(from).or_default() += 1;
    }

    fn forget_oldest(&mut self) {
        let Some(oldest) = self.addresses.pop_front() else { return };
        let count = self.counts.get_mut(&oldest).expect("each recent address is counted");
        *count -= 1;
        if *count == 0 {
            self.counts.remove(&oldest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn admitted_count(handshakes: &mut HandshakeBucket, host: u8) -> usize {
        (0..100).take_while(|_| handshakes.admit(Some([10, 0, 0, host].into()))).count()
    }

    #[test]
    fn addresses_that_connect_in_a_loop_leave_handshakes_to_others() {
        for hosts_count in [1, 20] {
            let mut handshakes = HandshakeBucket::new();
            let mut flood_count = 0;
            for _ in 0..100 {
                handshakes.refill(0, 1.0);
                flood_count += (0..hosts_count).map(|host| admitted_count(&mut handshakes, host)).sum::<usize>();
            }
            assert_eq!((flood_count, admitted_count(&mut handshakes, 200)), (516, 16), "{hosts_count} addresses");
        }
    }

    #[test]
    fn an_earlier_overload_does_not_count_against_an_address() {
        let mut handshakes = HandshakeBucket::new();
        admitted_count(&mut handshakes, 200);
        (0..10).for_each(|_| handshakes.refill(0, 1.0));
        admitted_count(&mut handshakes, 1);
        assert_eq!(admitted_count(&mut handshakes, 200), 16);
    }
}
