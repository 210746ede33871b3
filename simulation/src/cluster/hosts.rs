//! Simulated hosts: what survives a crash of a node, and how the node is started again.
//!
//! A host crashes by dropping its whole runtime; disk, durable state and clock are kept here.

use std::{
    cell::RefCell,
    path::{Path, PathBuf},
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use jangbu_node::{
    Environment, NodeConfig,
    config::{Advertise, Limits, Listen, Logging, StateOverrides, Storage, Tls, Tracing},
    environment::Term,
    traces::Traces,
};
use jangbu_raft_store::{
    StoreEnv,
    control::VERSION_MAX,
    engine::{EngineFactory, memory::MemoryEngines, rocks::RocksEngines},
    log::{Inspection, inspect},
    vfs::{StdVfs, Vfs},
};
use tokio_util::sync::CancellationToken;

use super::{Cluster, recovery::Recovery, torn_log::TornLog};
use crate::{
    cpu::Cpu,
    disk::SimDisk,
    environment::{API_PORT, CLIENT_PORT, PEER_PORT, Pace, SimBlocking, SimClock, SimEntropy, SimTransport},
    invariants::{Binary, Notice},
    plan::{DataCenter, Engine, Plan},
    random::Rng,
};

/// The newest cluster version that the older binary knows in a rehearsed upgrade.
pub(super) const OLDER: u32 = VERSION_MAX - 1;

pub(super) struct Node {
    pub(super) name: String,
    pub(super) disk: SimDisk,
    pub(super) clock: SimClock,
    pub(super) clock_is_right: bool,
    pub(super) pace: Pace,
    pub(super) cpu: Cpu,
    pub(super) engines: Arc<dyn EngineFactory>,
    /// The same engines, unless the plan uses RocksDB.
    pub(super) memory_engines: Option<Arc<MemoryEngines>>,
    pub(super) data_dir: PathBuf,
    pub(super) state: NodeState,
    /// When it is started again, if it is down: milliseconds of the run.
    pub(super) up_at_ms: Option<u64>,
    /// How many faults keep it down.
    pub(super) down: u32,
    /// The plan took some of what it had synced.
    pub(super) lost: bool,
    /// The plan took all of it, or any amount.
    pub(super) wiped: bool,
    /// Another node has replaced it.
    pub(super) replaced: bool,
    /// The plan has had faults on its disk.
    pub(super) disk_suffered: bool,
    /// What the node found at its last start, until it has recovered its log.
    pub(super) recovery: Option<Recovery>,
    /// The fault `torn-log`, while one of its crashes is still to come.
    pub(super) torn_log: Option<TornLog>,
    pub(super) ended: Rc<RefCell<Option<String>>>,
    pub(super) starts_failed: u32,
    pub(super) config: Rc<RefCell<NodeConfig>>,
    /// Stops the running process.
    pub(super) stop: Rc<RefCell<CancellationToken>>,
    /// When it was told to stop.
    pub(super) stop_requested_ms: Option<u64>,
    /// How often another state directory came into use.
    pub(super) switched: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NodeState {
    Up,
    Down,
}

impl Node {
    pub(super) fn log_dir(&self) -> PathBuf {
        self.data_dir.join("group-0/log")
    }

    /// The newest cluster version that its binary knows.
    pub(super) fn knows(&self) -> u32 {
        self.config.borrow().limits.cluster_version_max
    }

    /// Installs another binary; the running one goes on until it stops.
    pub(super) fn install_binary(&self, knows: u32) {
        self.config.borrow_mut().limits.cluster_version_max = knows;
    }
}

impl Cluster<'_> {
    /// Adds a node, on a host of its own with an empty disk.
    pub(super) fn add_node(&mut self) -> usize {
        let place = self.nodes.len();
        let (name, id) = (format!("n{}", place + 1), place as u64 + 1);
        let seed = self.plan.seed;
        let disk = SimDisk::new(Rng::new(seed, &format!("disk {name}")));
        let data_dir = match &self.root {
            Some(root) => root.path().join(&name),
            None => PathBuf::from("/data"),
        };
        let memory_engines = match self.plan.engine {
            Engine::Memory => Some(Arc::new(MemoryEngines::new(disk.mount_for_ever()))),
            Engine::Rocks => None,
        };
        let engines: Arc<dyn EngineFactory> = match &memory_engines {
            Some(engines) => engines.clone(),
            None => Arc::new(RocksEngines::new(8 << 20).without_compaction()),
        };
        let node = Node {
            config: Rc::new(RefCell::new(node_config(&self.plan, &name, id, &data_dir))),
            name: name.clone(),
            disk,
            clock: SimClock::default(),
            clock_is_right: true,
            pace: Pace::new(Rng::new(seed, &format!("pace {name}"))),
            cpu: Cpu::default(),
            engines,
            memory_engines,
            data_dir,
            state: NodeState::Up,
            up_at_ms: None,
            down: 0,
            lost: false,
            wiped: false,
            replaced: false,
            disk_suffered: false,
            recovery: None,
            torn_log: None,
            ended: Rc::default(),
            starts_failed: 0,
            stop: Rc::default(),
            stop_requested_ms: None,
            switched: 0,
        };
        let relayed = self.message_faults.clone().map(|message_faults| (name.clone(), message_faults));
        let host = Host {
            config: node.config.clone(),
            stop: node.stop.clone(),
            transport: SimTransport { relayed, cpu: node.cpu.clone() },
            disk: node.disk.clone(),
            clock: node.clock.clone(),
            pace: node.pace.clone(),
            engines: node.engines.clone(),
            real_files: self.root.is_some(),
            is_read_replica: self.is_read_replica(place),
            entropy: Arc::new(SimEntropy::new(Rng::new(seed, &format!("entropy {name}")))),
            ended: node.ended.clone(),
        };
        let binary = Binary { at_ns: self.recorder.now_ns(), id, knows: Some(node.knows()) };
        self.recorder.hear(&Notice::Binary(binary));
        self.lives.borrow_mut().push(0);
        self.ids.borrow_mut().push(id);
        self.recorder.data().ids.insert(place, id);
        self.nodes.push(node);
        self.sim.host(name.as_str(), move || host.clone().live());
        self.set_added_delay_of(place, Duration::ZERO);
        self.note_struck(&[place]);
        place
    }
}

/// The log as the node would find it after a power failure now.
pub(super) fn durable_log(node: &Node) -> Result<Option<Inspection>, String> {
    let dir = node.log_dir();
    let mount = node.disk.durable_image(&dir).mount();
    match mount.exists(&dir) {
        true => inspect(&*mount, &dir, 0).map(Some).map_err(|error| error.to_string()),
        false => Ok(None),
    }
}

/// Everything needed to start a node, again and again.
#[derive(Clone)]
struct Host {
    config: Rc<RefCell<NodeConfig>>,
    stop: Rc<RefCell<CancellationToken>>,
    transport: SimTransport,
    disk: SimDisk,
    clock: SimClock,
    pace: Pace,
    engines: Arc<dyn EngineFactory>,
    real_files: bool,
    is_read_replica: bool,
    entropy: Arc<SimEntropy>,
    ended: Rc<RefCell<Option<String>>>,
}

impl Host {
    async fn live(self) -> turmoil::Result {
        let mount = self.disk.mount();
        let stop = CancellationToken::new();
        *self.stop.borrow_mut() = stop.clone();
        let config = self.config.borrow().clone();
        let state_vfs: Arc<dyn Vfs> = if self.real_files { Arc::new(StdVfs) } else { mount.clone() };
        let environment = Environment {
            transport: Arc::new(self.transport),
            clock: Arc::new(self.clock),
            entropy: self.entropy,
            log_lines_lost: Arc::new(|| 0),
            term: Term::default(),
            traces: Traces::default(),
            client_runtime: None,
            is_read_replica_without_tls: self.is_read_replica,
            store: StoreEnv {
                log_vfs: mount,
                state_vfs,
                engines: self.engines,
                blocking: Arc::new(SimBlocking::new(self.pace)),
            },
        };
        let ended = jangbu_node::run(config, environment, stop).await;
        let why = ended.map_or_else(|error| error.to_string(), |()| "it stopped by itself".into());
        *self.ended.borrow_mut() = Some(why);
        Ok(())
    }
}

fn node_config(plan: &Plan, name: &str, id: u64, data_dir: &Path) -> NodeConfig {
    let tuning = &plan.tuning;
    let is_older = id <= plan.nodes as u64 && plan.older >> (id - 1) & 1 == 1;
    let cluster_version_max = if is_older { OLDER } else { VERSION_MAX };
    NodeConfig {
        node_id: id,
        data_dir: data_dir.to_owned(),
        data_center: DataCenter::of_node(id as usize - 1).to_string(),
        network: plan.network.setting(),
        listen: Listen {
            client: format!("{name}:{CLIENT_PORT}"),
            peer: format!("{name}:{PEER_PORT}"),
            http: None,
            api: plan.repeats_chains.then(|| format!("{name}:{API_PORT}")),
        },
        advertise: Advertise::default(),
        tls: Tls::off(),
        oidc: Vec::new(),
        limits: Limits {
            deadline_ms_default: tuning.deadline_ms,
            // No client here leaves answers unread; checking for it would only add ticks.
            unread_ms_max: 3_600_000,
            cluster_version_max,
            ..Limits::default()
        },
        storage: Storage {
            snapshot_after_log_bytes: tuning.snapshot_after_log_bytes,
            log_entries_kept: tuning.log_entries_kept,
            // Small segments, so that in some seeds the bytes decide, and in others the entries.
            log_bytes_kept: 2 * tuning.segment_bytes,
            digest_interval_ms: 1_000,
            flush_events: Some(tuning.flush_events),
            log_segment_bytes: Some(tuning.segment_bytes),
            log_cache_bytes: Some(tuning.cache_bytes),
            filter_bytes: None,
            block_cache_bytes: None,
            disk_free_bytes_min: None,
        },
        logging: Logging::default(),
        tracing: Tracing::default(),
        state_overrides: StateOverrides {
            accounts_per_stripe: tuning.accounts_per_stripe,
            page_text_bytes_max: tuning.page_text_bytes_max,
            expiries_per_entry_max: tuning.expiries_per_entry_max,
            cached_pendings_max: tuning.cached_pendings_max,
        },
    }
}
