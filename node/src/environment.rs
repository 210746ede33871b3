//! The interfaces between a node and the outside world: network, clock, randomness and disk.
//!
//! Everything that differs between a real machine and a simulated one is behind these interfaces, so that the simulator
//! runs the production code. Timers need no interface: they are always `tokio::time`, which a simulation can advance.
//!
//! Invariants
//! * Within this crate, only this file reads the system clock or the operating system's random numbers. All other code
//!   uses `Clock` and `Entropy`. Clippy enforces this rule (see `disallowed-methods` in `clippy.toml`).
//!
//! Not here: the definitions of the disk interfaces (`raft-store`), which [`StoreEnv`] merely bundles.

use std::sync::{Arc, Mutex, atomic::AtomicU64};

use jangbu_proto::token::BearerToken;
use jangbu_raft_store::StoreEnv;
use jangbu_transport::{TcpTransport, Transport};
use tokio::runtime::Handle;

use crate::{
    clock::{Clock, SystemClock, trusted_clock::TrustedClock, trusted_time::TrustedTime},
    telemetry::traces::Traces,
};

/// The parts of the outside world that a node depends on. An environment is cheap to clone.
#[derive(Clone)]
pub struct Environment {
    pub transport: Arc<dyn Transport>,
    /// The machine's clock, which may jump. Decisions about money or access use `TrustedClock` instead.
    pub clock: Arc<dyn Clock>,
    /// The state of the node's `TrustedClock`. It is here because it must survive the reopening of the store.
    pub trusted_time: Arc<Mutex<TrustedTime>>,
    pub entropy: Arc<dyn Entropy>,
    pub store: StoreEnv,
    pub log_lines_lost: LinesLost,
    pub term: Term,
    pub traces: Traces,
    /// The runtime that serves the ports for clients, so that a flood of calls delays no heartbeat of Raft. If it is
    /// absent, clients and Raft share one runtime.
    pub client_runtime: Option<Handle>,
    /// Whether a node without a certificate is a read replica. Only the simulator, which has no TLS, sets this field.
    /// No setting of `jangbud` does, because peers could not tell such a replica's calls from those of a voter.
    pub is_read_replica_without_tls: bool,
    /// Names the callers of a node without TLS. Only the simulator sets this field. No setting of `jangbud` does,
    /// because a caller could then choose any name.
    pub caller_name_without_tls: Option<CallerName>,
}

/// Returns the name of the caller that has sent an unverified token.
pub type CallerName = fn(&BearerToken) -> String;

/// Counts the log lines that this process has lost; provided by the code that set up the log.
pub type LinesLost = Arc<dyn Fn() -> u64 + Send + Sync>;

/// The node's current Raft term, or 0 before the first. The node writes it, and the logger adds it to log lines.
pub type Term = Arc<AtomicU64>;

impl Environment {
    /// Returns an environment of real sockets, clocks, randomness and disks, which reports no lost log lines.
    pub fn production() -> Self {
        Self {
            log_lines_lost: Arc::new(|| 0),
            term: Term::default(),
            traces: Traces::default(),
            client_runtime: None,
            is_read_replica_without_tls: false,
            caller_name_without_tls: None,
            transport: Arc::new(TcpTransport),
            clock: Arc::new(SystemClock),
            trusted_time: Arc::default(),
            entropy: Arc::new(SystemEntropy),
            store: StoreEnv::production(),
        }
    }

    /// Returns the node's trusted clock. All clocks of one environment share their state.
    pub fn trusted_clock(&self) -> TrustedClock {
        TrustedClock::new(self.clock.clone(), self.trusted_time.clone())
    }
}

/// A source of randomness for ids, jitter and secret keys. Outside a simulation it must be cryptographically secure.
pub trait Entropy: Send + Sync + 'static {
    fn next_u64(&self) -> u64;
}

/// Returns sixteen random bytes, for a unique id or a secret key.
pub fn draw_id(entropy: &dyn Entropy) -> [u8; 16] {
    let mut id = [0; 16];
    id[..8].copy_from_slice(&entropy.next_u64().to_le_bytes());
    id[8..].copy_from_slice(&entropy.next_u64().to_le_bytes());
    id
}

struct SystemEntropy;

impl Entropy for SystemEntropy {
    #[expect(clippy::disallowed_methods, reason = "this is the interface")]
    fn next_u64(&self) -> u64 {
        rand::random()
    }
}
