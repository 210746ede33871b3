//! Limits the connections of a port: their number, and the memory that they hold together.
//!
//! | limit                                  | beyond it                                                             |
//! |----------------------------------------|-----------------------------------------------------------------------|
//! | connections, in total and per address  | the new one is refused                                                |
//! | connections that aren't authenticated  | one is closed: of a crowded address, else of a stranger, else any     |
//! | memory                                 | an idle one is closed, or the largest of the identity that holds most |
//!
//! The last two limits close an existing connection, because refusing new work would let one client lock out all
//! others. For the same reason, a full port lets a new connection from an address with few connections replace one from
//! an address with many.
//!
//! A connection is *anonymous* until one of its calls is authenticated. A *stranger* is an address from which no
//! connection has authenticated or was expected. The identities of one tenant count together first, because a tenant's
//! admin can create many.
//!
//! Not here: what counts as a connection's memory (`usage.rs`).

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::{ConnectionInfo, Http2Settings, log_rate_limit::LogRateLimit, usage::MemoryLimit};

/// A connection is idle after this long without a call. Closing it then is unlikely to interrupt its next call.
const IDLE: Duration = Duration::from_secs(5);

/// The least memory that an idle connection must hold to be worth closing. With this much, closing it frees a read
/// buffer.
const IDLE_BYTES_MIN: usize = 64 * 1024;

/// The longest that a port waits for closed connections to free their memory. They take milliseconds.
const FREEING_MAX: Duration = Duration::from_secs(1);

/// An address is crowded if it has more than this part of the places for anonymous connections: a sixteenth.
const CROWDED_DIVISOR: usize = 16;

/// The value of [`ConnectionInfo::tenant`] for a connection that belongs to no tenant.
const NO_TENANT: u32 = 0;

/// How many addresses a port remembers as having authenticated.
const KNOWN_ADDRESSES_MAX: usize = 4_096;

/// The open connections of one port, and their limits.
pub(crate) struct ConnectionLimit {
    settings: Http2Settings,
    /// The memory of all connections in `Open::all`.
    bytes: Arc<AtomicUsize>,
    /// The memory of connections that were closed for it, until their tasks have ended and freed it.
    unfreed_bytes: Arc<AtomicUsize>,
    open: Mutex<Open>,
    log_rate_limit: LogRateLimit,
}

/// The open connections of a port. Each is identified by a number, which is given in the order of arrival.
#[derive(Default)]
struct Open {
    /// The number of connections, at most one more than the limit. It includes those that are being closed, because
    /// they still have their descriptors.
    count: usize,
    /// The number of connections from each address.
    by_address: BTreeMap<IpAddr, usize>,
    next_number: u64,
    /// All connections that aren't being closed, by their numbers.
    all: BTreeMap<u64, Entry>,
    /// The connections that were anonymous when they were last checked, by their numbers.
    anonymous: BTreeMap<u64, ConnectionInfo>,
    /// Addresses from which a connection has authenticated, or was expected. Any other address is a stranger's.
    known_addresses: BTreeSet<IpAddr>,
    closed_for_memory_at: Option<Instant>,
}

struct Entry {
    info: ConnectionInfo,
    close: CancellationToken,
}

/// Which limit was reached.
#[derive(Debug, PartialEq, Eq)]
enum LimitReached {
    Total,
    PerAddress,
    Anonymous,
}

impl ConnectionLimit {
    pub(crate) fn new(settings: &Http2Settings) -> Arc<Self> {
        Arc::new(Self {
            settings: settings.clone(),
            bytes: Arc::default(),
            unfreed_bytes: Arc::default(),
            open: Mutex::default(),
            log_rate_limit: LogRateLimit::default(),
        })
    }

    /// Admits a new connection, and counts it until the permit is dropped. May close other connections to make room.
    /// Returns `None` if the new connection is refused.
    pub(crate) fn acquire(self: &Arc<Self>, info: &ConnectionInfo) -> Option<ConnectionPermit> {
        let mut open = self.lock();
        let from = info.address();
        if !self.make_room(&mut open, from) {
            return None;
        }

        let number = open.next_number;
        open.next_number += 1;
        open.count += 1;
        if let Some(from) = from {
            *open.by_address.entry(from).or_default() += 1;
        }

        // Every connection begins as an anonymous one.
        if let Some(max) = self.settings.anonymous_connections_max {
            if let Some(replaced) = open.anonymous_to_close(max)
                && let Some(closed) = open.close(replaced)
            {
                self.warn(
                    closed.address(),
                    LimitReached::Anonymous,
                    "connection closed: the connection limit was reached",
                );
            }
            open.anonymous.insert(number, info.clone());
            open.remember_address(info);
        }

        info.usage().attach(self.bytes.clone());
        info.usage().set_limit(self.clone());
        let close = CancellationToken::new();
        open.all.insert(number, Entry { info: info.clone(), close: close.clone() });
        Some(ConnectionPermit { limit: self.clone(), number, from, close })
    }

    /// Returns whether there is room for a connection from this address. At a full port, tries to make room by closing
    /// another connection.
    fn make_room(&self, open: &mut Open, from: Option<IpAddr>) -> bool {
        let Some(reached) = self.reached(open, from) else { return true };
        if reached == LimitReached::Total
            && let Some(replaced) = open.replaced_by(from)
            && let Some(closed) = open.close(replaced)
        {
            self.warn(closed.address(), reached, "connection closed: the connection limit was reached");
            return true;
        }
        self.warn(from, reached, "connection refused: the connection limit was reached");
        false
    }

    /// Returns the limit that one more connection from this address would exceed. If the address is unknown, only the
    /// total is limited.
    fn reached(&self, open: &Open, from: Option<IpAddr>) -> Option<LimitReached> {
        if open.count >= self.settings.connections_max {
            Some(LimitReached::Total)
        } else if open.count_from(from) >= self.settings.connections_per_address_max {
            Some(LimitReached::PerAddress)
        } else {
            None
        }
    }

    /// Returns whether reads must wait for closed connections to free their memory. Otherwise hundreds of connections
    /// could each read megabytes, and be closed, before the tasks of the first one have run.
    pub(crate) fn is_freeing_memory(&self) -> bool {
        let is_much_unfreed = self.unfreed_bytes.load(Ordering::Relaxed) > self.settings.connections_bytes_max / 8;
        is_much_unfreed && self.lock().closed_for_memory_at.is_some_and(|at| at.elapsed() < FREEING_MAX)
    }

    /// Closes the connections that a stopping server needn't wait for: those without a call for `time`, and anonymous
    /// ones.
    pub(crate) fn close_idle(&self, time: Duration) {
        let open = self.lock();
        for (number, Entry { info, close }) in &open.all {
            let is_anonymous = open.anonymous.contains_key(number) && info.identity().is_none();
            if is_anonymous || is_idle_for(info, time) {
                close.cancel();
            }
        }
    }

    fn warn(&self, from: Option<IpAddr>, limit: LimitReached, message: &str) {
        if let Some(suppressed) = self.log_rate_limit.acquire() {
            tracing::warn!(?from, ?limit, suppressed, "{message}");
        }
    }

    fn lock(&self) -> MutexGuard<'_, Open> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl MemoryLimit for ConnectionLimit {
    /// Closes connections until the others are within the limit on memory. Large idle connections are closed first, and
    /// then those of the identity that holds the most memory.
    fn enforce_memory(&self) {
        let is_exceeded = || self.bytes.load(Ordering::Relaxed) > self.settings.connections_bytes_max;
        if !is_exceeded() {
            return;
        }

        // Other threads may have freed much of a connection's memory since it was measured.
        let mut open = self.lock();
        for entry in open.all.values() {
            entry.info.usage().measure();
        }

        while is_exceeded() {
            let Some(number) = open.largest_idle().or_else(|| open.heaviest()) else { break };
            let Some(closed) = open.close(number) else { break };
            closed.usage().attach(self.unfreed_bytes.clone());
            open.closed_for_memory_at = Some(Instant::now());
            if let Some(suppressed) = self.log_rate_limit.acquire() {
                let from = closed.address();
                let identity = closed.identity();
                let bytes = closed.usage().bytes();
                tracing::warn!(
                    ?from,
                    identity,
                    bytes,
                    suppressed,
                    "connection closed: the port's memory limit was reached"
                );
            }
        }
    }
}

impl Open {
    fn count_from(&self, address: Option<IpAddr>) -> usize {
        address.and_then(|address| self.by_address.get(&address)).copied().unwrap_or(0)
    }

    /// Returns the number of the connection that a new one from this address replaces at a full port, if any.
    ///
    /// The new connection has no identity yet, so addresses are compared. The candidates are from addresses with more
    /// than twice as many connections as `from` would have; without that margin, clients that reconnect would replace
    /// each other for ever. The newest anonymous candidate is chosen, or else the newest candidate of the identity that
    /// has the most.
    fn replaced_by(&self, from: Option<IpAddr>) -> Option<u64> {
        // Replace one at a time: a connection that is being closed still has its descriptor.
        let is_closing_one = self.count > self.all.len();
        let crowded_above = 2 * (self.count_from(from) + 1);
        if is_closing_one || self.by_address.values().all(|count| *count <= crowded_above) {
            return None;
        }

        let mut candidates = self.all.iter().filter(|(_, entry)| self.count_from(entry.info.address()) > crowded_above);
        let has_anonymous = candidates.clone().any(|(_, entry)| entry.info.identity().is_none());
        let holder = if has_anonymous {
            Holder::Anonymous
        } else {
            heaviest_holder(candidates.clone().map(|(_, entry)| (&entry.info, 1)))?
        };
        let (number, _) = candidates.rfind(|(_, entry)| Holder::of(&entry.info) == holder)?;
        Some(*number)
    }

    /// Returns the number of the anonymous connection to close before another is added, or `None` if there are fewer
    /// than `max`. It is the oldest of a crowded address, or else the oldest of a stranger, or else the oldest of all.
    ///
    /// A member's or a client's connection is anonymous only during its handshake, so it is among the newest, and has
    /// few others from its address beside it. The choice spares such connections, however many addresses a stranger
    /// has.
    fn anonymous_to_close(&mut self, max: usize) -> Option<u64> {
        if self.anonymous.len() >= max {
            // Some of the connections may have authenticated since they were last checked.
            let is_authenticated = |_: &u64, info: &mut ConnectionInfo| info.identity().is_some();
            let authenticated: Vec<_> = self.anonymous.extract_if(.., is_authenticated).collect();
            for (_, info) in &authenticated {
                self.remember_address(info);
            }
        }
        if self.anonymous.len() < max {
            return None;
        }

        let busiest = largest_group(self.anonymous.values().map(|info| (info.address(), 1)))?;
        let busiest_count = self.anonymous.values().filter(|info| info.address() == busiest).count();
        if busiest_count > (max / CROWDED_DIVISOR).max(1) {
            return self.oldest_anonymous(|address| address == busiest);
        }

        let is_of_stranger =
            |address: Option<IpAddr>| address.is_none_or(|address| !self.known_addresses.contains(&address));
        self.oldest_anonymous(is_of_stranger).or_else(|| self.oldest_anonymous(|_| true))
    }

    fn oldest_anonymous(&self, is_candidate: impl Fn(Option<IpAddr>) -> bool) -> Option<u64> {
        self.anonymous.iter().find(|(_, info)| is_candidate(info.address())).map(|(number, _)| *number)
    }

    /// Remembers the address of a connection if it has authenticated, or is expected.
    fn remember_address(&mut self, connection: &ConnectionInfo) {
        if connection.identity().is_none() && !connection.is_expected() {
            return;
        }
        let Some(address) = connection.address() else { return };
        if self.known_addresses.insert(address) && self.known_addresses.len() > KNOWN_ADDRESSES_MAX {
            self.known_addresses.pop_first();
        }
    }

    /// Returns the number of the largest connection that is authenticated and idle, if it is worth closing.
    fn largest_idle(&self) -> Option<u64> {
        let largest = self.largest(|info| is_idle_for(info, IDLE) && info.identity().is_some())?;
        if largest.bytes >= IDLE_BYTES_MIN { Some(largest.number) } else { None }
    }

    /// Returns the number of the largest connection of the identity that holds the most memory.
    ///
    /// If the anonymous connections together hold the most, their oldest is chosen instead: their largest may belong to
    /// a client whose first call is being read.
    fn heaviest(&self) -> Option<u64> {
        let holder = heaviest_holder(self.all.values().map(|Entry { info, .. }| (info, info.usage().bytes())))?;
        if holder == Holder::Anonymous {
            let holds_memory = |info: &ConnectionInfo| info.identity().is_none() && info.usage().bytes() > 0;
            return self.all.iter().find(|(_, entry)| holds_memory(&entry.info)).map(|(number, _)| *number);
        }
        self.largest(|info| Holder::of(info) == holder).map(|largest| largest.number)
    }

    /// Returns the candidate that holds the most memory, and among equals the newest.
    fn largest(&self, is_candidate: impl Fn(&ConnectionInfo) -> bool) -> Option<MeasuredConnection> {
        let candidates = self.all.iter().filter(|(_, entry)| is_candidate(&entry.info));
        let measured =
            candidates.map(|(&number, entry)| MeasuredConnection { number, bytes: entry.info.usage().bytes() });
        measured.max_by_key(|connection| connection.bytes)
    }

    /// Tells a connection to close, and takes its memory out of the port's total. Returns `None` if it is being closed
    /// already.
    fn close(&mut self, number: u64) -> Option<ConnectionInfo> {
        if let Some(info) = self.anonymous.remove(&number) {
            self.remember_address(&info);
        }
        let Entry { info, close } = self.all.remove(&number)?;
        info.usage().detach();
        close.cancel();
        Some(info)
    }
}

fn is_idle_for(info: &ConnectionInfo, time: Duration) -> bool {
    info.usage().is_idle_for(time) && info.unread_responses().bytes() == 0
}

/// A connection's number, and the memory that the connection holds.
struct MeasuredConnection {
    number: u64,
    bytes: usize,
}

/// The client that a connection counts against.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Holder<'a> {
    /// All anonymous connections count together.
    Anonymous,
    Identity(&'a str),
}

impl<'a> Holder<'a> {
    fn of(info: &'a ConnectionInfo) -> Self {
        info.identity().map_or(Self::Anonymous, Self::Identity)
    }
}

/// The holders whose connections are added up before single holders are compared.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum HolderGroup<'a> {
    /// A holder that belongs to no tenant is a group by itself.
    Single(Holder<'a>),
    Tenant(u32),
}

/// Finds the group whose connections have the highest sum of weights, and returns the holder with the highest sum
/// within that group. Returns `None` if there are no connections.
fn heaviest_holder<'a>(weights: impl Iterator<Item = (&'a ConnectionInfo, usize)>) -> Option<Holder<'a>> {
    struct Weighted<'a> {
        group: HolderGroup<'a>,
        holder: Holder<'a>,
        weight: usize,
    }

    // Each connection's tenant and identity are read only once, because calls may change them meanwhile.
    let mut connections = Vec::new();
    for (info, weight) in weights {
        let tenant = info.tenant();
        let holder = Holder::of(info);
        let group = if tenant == NO_TENANT { HolderGroup::Single(holder) } else { HolderGroup::Tenant(tenant) };
        connections.push(Weighted { group, holder, weight });
    }

    let group = largest_group(connections.iter().map(|connection| (connection.group, connection.weight)))?;
    let members = connections.iter().filter(|connection| connection.group == group);
    largest_group(members.map(|connection| (connection.holder, connection.weight)))
}

/// Returns the key with the highest sum of weights.
fn largest_group<K: Ord>(weights: impl Iterator<Item = (K, usize)>) -> Option<K> {
    let mut sums = BTreeMap::<K, usize>::new();
    for (key, weight) in weights {
        *sums.entry(key).or_default() += weight;
    }
    sums.into_iter().max_by_key(|(_, sum)| *sum).map(|(key, _)| key)
}

/// Counts a connection against its port's limits until it is dropped.
pub(crate) struct ConnectionPermit {
    pub(crate) limit: Arc<ConnectionLimit>,
    number: u64,
    from: Option<IpAddr>,
    /// The token that is cancelled when the connection must close.
    pub(crate) close: CancellationToken,
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let mut open = self.limit.lock();
        open.close(self.number);
        open.count -= 1;
        let Some(from) = self.from else { return };
        if let Some(count) = open.by_address.get_mut(&from) {
            *count -= 1;
            if *count == 0 {
                open.by_address.remove(&from);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn from(host: u8) -> ConnectionInfo {
        ConnectionInfo::from(IpAddr::from([127, 0, 0, host]))
    }

    fn of(identity: &str) -> ConnectionInfo {
        let info = from(1);
        info.set_identity(identity);
        info
    }

    fn closed<const N: usize>(permits: &[ConnectionPermit; N]) -> [bool; N] {
        permits.each_ref().map(|permit| permit.close.is_cancelled())
    }

    #[test]
    fn one_address_does_not_use_up_the_connections_of_others() {
        let settings = Http2Settings { connections_max: 5, connections_per_address_max: 2, ..Default::default() };
        let limit = ConnectionLimit::new(&settings);
        let held = [1, 1].map(|host| limit.acquire(&from(host)).expect("the limits allow it"));
        assert!(limit.acquire(&from(1)).is_none());
        let others = [from(2), from(2), ConnectionInfo::default()].map(|info| limit.acquire(&info).unwrap());
        assert!(limit.acquire(&from(3)).is_none());
        drop(held);
        assert!(limit.acquire(&from(1)).is_some());
        drop(others);
        let open = limit.lock();
        assert!(open.by_address.is_empty() && open.all.is_empty(), "closed connections are forgotten");
    }

    #[test]
    fn at_a_full_port_a_new_address_replaces_a_connection_of_the_identity_with_the_most() {
        let limit = ConnectionLimit::new(&Http2Settings { connections_max: 5, ..Default::default() });
        let permits = ["greedy", "greedy", "greedy", "greedy", "shop"].map(|name| limit.acquire(&of(name)).unwrap());
        assert!(limit.acquire(&from(1)).is_none(), "their own address replaces none");
        let _admin = limit.acquire(&from(2)).expect("room is made");
        assert_eq!(closed(&permits), [false, false, false, true, false]);
        assert!(limit.acquire(&from(3)).is_none(), "the closed one still has its descriptor");
        let [_first, _second, _third, replaced, _shop] = permits;
        drop(replaced);
        assert!([1, 2].into_iter().all(|host| limit.acquire(&from(host)).is_none()), "the shares are even enough");
    }

    #[test]
    fn at_a_full_port_only_crowded_addresses_lose_connections_and_anonymous_ones_first() {
        for (second, replaced) in [(of("b"), 2), (from(1), 1)] {
            let limit = ConnectionLimit::new(&Http2Settings { connections_max: 6, ..Default::default() });
            let [x, y, z] = [7, 8, 9].map(from);
            [&x, &y, &z].into_iter().for_each(|decoy| decoy.set_identity("decoy"));
            let permits = [of("a"), second, of("a"), x, y, z].map(|info| limit.acquire(&info).unwrap());
            let _admin = limit.acquire(&from(2)).expect("room is made");
            assert_eq!(closed(&permits), std::array::from_fn(|index| index == replaced));
        }
    }

    #[test]
    fn a_new_anonymous_connection_replaces_the_oldest_of_the_address_with_the_most() {
        let limit = ConnectionLimit::new(&Http2Settings { anonymous_connections_max: Some(3), ..Default::default() });
        let permits = [of("shop"), from(2), from(1), from(1), from(3)].map(|info| limit.acquire(&info).unwrap());
        assert_eq!(closed(&permits), [false, false, true, false, false]);
    }

    /// Opens a silent connection from each of `count` addresses, all below those of [`from`].
    fn flood(limit: &Arc<ConnectionLimit>, count: u16) -> Vec<ConnectionPermit> {
        let address = |number: u16| IpAddr::from([10, 0, (number >> 8) as u8, number as u8]);
        (0..count).map(|number| limit.acquire(&ConnectionInfo::from(address(number))).unwrap()).collect()
    }

    #[test]
    fn a_stranger_with_many_addresses_loses_its_oldest_connections_first() {
        let limit = ConnectionLimit::new(&Http2Settings { anonymous_connections_max: Some(128), ..Default::default() });
        let _before = flood(&limit, 1_000);
        let newcomer = [from(1), from(1), from(1)].map(|info| limit.acquire(&info).unwrap());
        let _meanwhile = flood(&limit, 100);
        assert_eq!(closed(&newcomer), [false; 3]);
    }

    #[test]
    fn a_handshake_from_an_address_that_has_authenticated_before_outlasts_any_number_of_strangers() {
        let limit = ConnectionLimit::new(&Http2Settings { anonymous_connections_max: Some(128), ..Default::default() });
        drop(limit.acquire(&of("node")));
        let member = [from(1), from(1), from(1)].map(|info| limit.acquire(&info).unwrap());
        let _meanwhile = flood(&limit, 1_000);
        assert_eq!(closed(&member), [false; 3]);
    }

    #[test]
    fn the_first_handshake_from_an_expected_address_outlasts_any_number_of_strangers() {
        let limit = ConnectionLimit::new(&Http2Settings { anonymous_connections_max: Some(128), ..Default::default() });
        let member = from(1);
        member.set_expected();
        let permits = [limit.acquire(&member).unwrap()];
        let _meanwhile = flood(&limit, 1_000);
        assert_eq!(closed(&permits), [false]);
    }

    #[tokio::test]
    async fn a_large_first_call_outlasts_the_smaller_connections_of_a_stranger() {
        let limit = ConnectionLimit::new(&Http2Settings { connections_bytes_max: 100, ..Default::default() });
        let clients = [(1, 0), (1, 30), (1, 30), (1, 30), (2, 40)].map(|(host, bytes)| {
            let info = from(host);
            (info.usage().allocate(bytes), info)
        });
        let permits = clients.each_ref().map(|(_, info)| limit.acquire(info).unwrap());
        limit.enforce_memory();
        assert_eq!(closed(&permits), [false, true, false, false, false]);
    }

    #[tokio::test]
    async fn many_identities_of_one_tenant_count_together() {
        let limit = ConnectionLimit::new(&Http2Settings { connections_bytes_max: 100, ..Default::default() });
        let clients = [("shop", 2, 40), ("a", 9, 20), ("b", 9, 21), ("c", 9, 20)].map(|(name, tenant, bytes)| {
            let info = of(name);
            info.set_tenant(tenant);
            (info.usage().allocate(bytes), info)
        });
        let permits = clients.each_ref().map(|(_, info)| limit.acquire(info).unwrap());
        limit.enforce_memory();
        assert_eq!(closed(&permits), [false, false, true, false]);
    }

    #[tokio::test(start_paused = true)]
    async fn beyond_the_memory_limit_idle_connections_are_closed_and_then_those_of_the_heaviest_identity() {
        const MIB: usize = 1 << 20;
        let limit = ConnectionLimit::new(&Http2Settings { connections_bytes_max: 9 * MIB, ..Default::default() });
        let infos = ["idle", "shop", "greedy", "greedy"].map(of);
        let permits = infos.each_ref().map(|info| limit.acquire(info).unwrap());
        let call = |info: &ConnectionInfo| info.usage().open_call(false);
        let _calls: Vec<_> = infos[1..].iter().map(call).collect();
        let mut held: Vec<_> =
            infos.iter().zip([1, 4, 2, 3]).map(|(info, mib)| info.usage().allocate(mib * MIB)).collect();
        limit.enforce_memory();
        assert_eq!(closed(&permits), [true, false, false, false]);
        held.extend([infos[1].usage().allocate(4 * MIB + MIB / 2), infos[3].usage().allocate(4 * MIB)]);
        limit.enforce_memory();
        assert_eq!(closed(&permits), [true, false, false, true]);
        assert!(limit.is_freeing_memory());
        drop(held);
        infos.iter().for_each(|info| info.usage().measure());
        assert!(!limit.is_freeing_memory());
        drop(permits);
        assert_eq!(limit.bytes.load(Ordering::Relaxed), 0);
    }
}
