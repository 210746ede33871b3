//! A token bucket for the TLS handshakes of an overloaded node, with a reserve for addresses that connect rarely.
//!
//! A new connection has no identity yet. Without the reserve, one address that connects in a loop would take every token, and lock
//! out the operator who comes to revoke its credential.

use std::{collections::VecDeque, net::IpAddr};

/// One new connection is admitted for so many calls that are answered: a handshake costs as much as some five.
const CALLS_PER_HANDSHAKE: f64 = 30.0;
/// At least so many a second.
const RATE_MIN: f64 = 5.0;
/// The further handshakes that a fast call earns. It is more than one, so that clients with a new connection for each call double
/// their rate from tick to tick.
const HANDSHAKES_PER_FAST_CALL: f64 = 2.0;
/// So many may come at once, as those of an operator's commands do.
const BURST: usize = 16;
/// Further tokens, for addresses with less than a burst among the recent handshakes.
const RESERVE: f64 = BURST as f64;
const TOKENS_MAX: f64 = BURST as f64 + RESERVE;
/// With this many, it takes more than 64 addresses to keep the reserve empty.
const RECENT_MAX: usize = 64 * BURST;

pub(super) struct Handshakes {
    tokens: f64,
    /// Those admitted since the bucket was last full, the newest at the back.
    recent: VecDeque<Option<IpAddr>>,
}

impl Handshakes {
    pub(super) fn new() -> Self {
        Self { tokens: TOKENS_MAX, recent: VecDeque::new() }
    }

    pub(super) fn refill(&mut self, calls_done: u64, seconds: f64) {
        if self.tokens >= TOKENS_MAX {
            self.recent.clear();
        }
        let earned = (calls_done as f64 / CALLS_PER_HANDSHAKE).max(seconds * RATE_MIN);
        self.tokens = self.tokens.min(TOKENS_MAX) + earned;
    }

    /// Adds tokens for calls that were answered fast. After a mere pause, such as an election, the limit then fades at once.
    pub(super) fn reward_fast_calls(&mut self, calls_done: u64) {
        self.tokens += calls_done as f64 * HANDSHAKES_PER_FAST_CALL;
    }

    pub(super) fn admit(&mut self, from: Option<IpAddr>) -> bool {
        let is_frequent = || self.recent.iter().filter(|address| **address == from).nth(BURST - 1).is_some();
        if self.tokens < 1.0 || (self.tokens < RESERVE + 1.0 && is_frequent()) {
            return false;
        }
        self.tokens -= 1.0;
        if self.recent.len() == RECENT_MAX {
            self.recent.pop_front();
        }
        self.recent.push_back(from);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn admitted_count(handshakes: &mut Handshakes, host: u8) -> usize {
        (0..100).take_while(|_| handshakes.admit(Some([10, 0, 0, host].into()))).count()
    }

    #[test]
    fn addresses_that_connect_in_a_loop_leave_handshakes_to_others() {
        for hosts_count in [1, 20] {
            let (mut handshakes, mut flood_count) = (Handshakes::new(), 0);
            for _ in 0..100 {
                handshakes.refill(0, 1.0);
                flood_count += (0..hosts_count).map(|host| admitted_count(&mut handshakes, host)).sum::<usize>();
            }
            assert_eq!((flood_count, admitted_count(&mut handshakes, 200)), (516, 16), "{hosts_count} addresses");
        }
    }

    #[test]
    fn an_earlier_overload_does_not_count_against_an_address() {
        let mut handshakes = Handshakes::new();
        admitted_count(&mut handshakes, 200);
        (0..10).for_each(|_| handshakes.refill(0, 1.0));
        admitted_count(&mut handshakes, 1);
        assert_eq!(admitted_count(&mut handshakes, 200), 16);
    }
}
