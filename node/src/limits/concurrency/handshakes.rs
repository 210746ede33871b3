//! Throttles TLS handshakes on the client ports, so that a connection storm can't overload the node.
//!
//! Over HTTP/1.1, each call in flight needs a connection, and a timeout closes that connection. Slow responses
//! therefore cause more handshakes, which make responses slower still. gRPC clients cause the same feedback loop when
//! they fail over from one slow node to the next. A single burst of handshakes can start the loop before any call
//! indicates overload.
//!
//! To break the loop, the accept queue works in rounds of 20 ms, and a *window* limits how many handshakes may begin in
//! a round. Addresses that connect often and addresses that connect rarely are counted separately, and each group gets
//! a full window.
//!
//! A timer ends each round. If the timer fires late, tasks must be waiting for a thread or a CPU, so the node considers
//! itself *short* of threads for a while. The table shows how the next window is computed, where `n` is the number of
//! handshakes that the busier of the two groups began in this round:
//!
//! | short of threads? | the next round's window |
//! |-------------------|-------------------------|
//! | no                | `n + 2`                 |
//! | yes               | `n / 2`, but at least 1 |
//!
//! While calls indicate overload, a handshake also needs a token from a token bucket, which is refilled as calls
//! complete. The bucket doesn't apply at other times, because it would lock clients out after a failover: they can't
//! make any calls until they have reconnected.
//!
//! Elections, slow networks and idle connections don't keep threads busy, so they don't shrink the window.
//!
//! Invariants
//! * Clients that reconnect constantly can't use up the window that is reserved for addresses that connect rarely.
//!
//! Not here: the token bucket (`handshake_bucket.rs`), and queueing connections (`lib/transport/src/accept_queue.rs`).

use std::{net::IpAddr, time::Duration};

use tokio::time::Instant;

use super::{
    TURN_LATE,
    handshake_bucket::{HandshakeBucket, RecentHandshakes},
};

/// How much the window grows in a round. It doesn't double, because a distant client's handshake takes its CPU time
/// only a round trip after it has begun.
const WINDOW_GROWTH: usize = 2;

/// After a late round, threads count as short for this many times the delay beyond [`TURN_LATE`].
const SHORTAGE_PER_DELAY: u32 = 4;

/// The most that one round prolongs a shortage of threads. A single long delay may be a pause of the machine.
const SHORTAGE_PER_ROUND_MAX: Duration = Duration::from_secs(1);

/// The longest that threads count as short after the last late round.
const SHORTAGE_MAX: Duration = Duration::from_secs(5);

pub(super) struct Handshakes {
    bucket: HandshakeBucket,
    /// All recent handshakes. The bucket's own record lacks those that needed no token.
    recent: RecentHandshakes,
    /// How many handshakes may begin in this round, for frequent addresses and for rare ones each. At least 1.
    window: usize,
    /// The handshakes of this round for addresses that connect often.
    frequent_count: usize,
    /// The handshakes of this round for all other addresses.
    rare_count: usize,
    threads_short_until: Instant,
}

impl Handshakes {
    pub(super) fn new() -> Self {
        Self {
            bucket: HandshakeBucket::new(),
            recent: RecentHandshakes::default(),
            window: WINDOW_GROWTH,
            frequent_count: 0,
            rare_count: 0,
            threads_short_until: Instant::now(),
        }
    }

    pub(super) fn refill(&mut self, calls_done: u64, seconds: f64) {
        self.bucket.refill(calls_done, seconds);
    }

    /// Whether a handshake may begin now. `is_overloaded` says whether the node's calls show an overload.
    pub(super) fn admit(&mut self, from: Option<IpAddr>, is_overloaded: bool) -> bool {
        let begun_count = if self.recent.is_frequent(from) { &mut self.frequent_count } else { &mut self.rare_count };
        if *begun_count >= self.window {
            return false;
        }
        if is_overloaded && !self.bucket.admit(from) {
            return false;
        }
        *begun_count += 1;
        self.recent.add(from);
        true
    }

    /// Prolongs the shortage of threads if the round's timer was late, and sets the next round's window.
    pub(super) fn end_round(&mut self, scheduling_delay: Duration) {
        let now = Instant::now();
        let earlier_shortage = self.threads_short_until.saturating_duration_since(now);
        let added_shortage = scheduling_delay.saturating_sub(TURN_LATE) * SHORTAGE_PER_DELAY;
        let shortage = earlier_shortage + added_shortage.min(SHORTAGE_PER_ROUND_MAX);
        self.threads_short_until = now + shortage.min(SHORTAGE_MAX);

        let begun_count = self.frequent_count.max(self.rare_count);
        self.frequent_count = 0;
        self.rare_count = 0;
        if shortage.is_zero() {
            self.window = begun_count + WINDOW_GROWTH;
        } else {
            self.window = (begun_count / 2).max(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const ROUND: Duration = Duration::from_millis(20);

    /// Offers 1,000 connections from one address, and returns how many are admitted.
    fn storm(handshakes: &mut Handshakes) -> usize {
        (0..1_000).filter(|_| handshakes.admit(Some([10, 0, 0, 1].into()), false)).count()
    }

    /// Runs rounds with a storm in each, which all end `delay` late. Returns how many handshakes each has begun.
    async fn rounds(handshakes: &mut Handshakes, count: usize, delay: Duration) -> Vec<usize> {
        let mut begun_counts = Vec::new();
        for _ in 0..count {
            begun_counts.push(storm(handshakes));
            advance(ROUND + delay).await;
            handshakes.refill(0, (ROUND + delay).as_secs_f64());
            handshakes.end_round(delay);
        }
        begun_counts
    }

    #[tokio::test(start_paused = true)]
    async fn a_storm_begins_slowly_and_has_no_fixed_limit_while_threads_are_free() {
        let mut handshakes = Handshakes::new();
        let begun_counts = rounds(&mut handshakes, 50, Duration::ZERO).await;
        assert_eq!(begun_counts[..3], [2, 4, 6]);
        assert_eq!(begun_counts[49], 100);

        handshakes.end_round(Duration::ZERO);
        assert_eq!(storm(&mut handshakes), 2, "a window that wasn't used isn't kept");
    }

    #[tokio::test(start_paused = true)]
    async fn each_round_admits_a_handshake_while_threads_are_short_and_no_burst_follows() {
        let mut handshakes = Handshakes::new();
        let begun_counts = rounds(&mut handshakes, 400, Duration::from_millis(30)).await;
        let in_last_ten_seconds: usize = begun_counts[200..].iter().sum();
        assert_eq!(in_last_ten_seconds, 200);

        advance(SHORTAGE_MAX).await;
        assert_eq!(rounds(&mut handshakes, 3, Duration::ZERO).await, [1, 3, 5]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_newcomer_passes_a_storm_that_fills_every_window() {
        for delay in [Duration::ZERO, Duration::from_millis(400)] {
            let mut handshakes = Handshakes::new();
            rounds(&mut handshakes, 100, delay).await;
            // The calls of a busy node earn more tokens than a window can use.
            handshakes.refill(1_000, 0.1);
            handshakes.refill(1_000, 0.1);
            assert!(storm(&mut handshakes) < 1_000);
            assert!(handshakes.admit(Some([10, 0, 0, 2].into()), false), "{delay:?}");
        }
    }
}
