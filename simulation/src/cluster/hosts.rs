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
    telemetry::traces::Traces,
};
use jangbu_raft_store::{
    StoreEnv,
    control::{VERSION_MAX, VERSION_WITH_ADMIN},
    engine::{EngineFactory, memory::MemoryEngines, rocks::RocksEngines},
    group_directory::GroupDirectory,
    log::{Inspection, inspect},
    vfs::{StdVfs, Vfs},
};
use tokio_util::sync::CancellationToken;

use super::{
    Cluster, NodeState, has_node,
    node_damage::{Divergence, NodeDamage},
    recovery::{AnchorCheck, Recovery},
    rollback::CopiedLog,
    torn_log::TornLog,
};
use crate::{
    cpu::Cpu,
    disk::SimDisk,
    environment::{CLIENT_PORT, PEER_PORT, RelayConfig, SimBlocking, SimClock, SimEntropy, SimTransport, WorkDelays},
    invariants::{Binary, Notice},
    plan::{DataCenter, Engine, Plan},
    random::Rng,
    wires::Wires,
};

/// The newest cluster version that the older binary knows in a rehearsed upgrade. It is that of the last release.
pub(super) const OLDER_VERSION_MAX: u32 = VERSION_WITH_ADMIN;

/// The size of RocksDB's block cache. It is small, because many simulated nodes share one machine.
const ROCKS_CACHE_BYTES: usize = 8 << 20;

// These intervals are short enough for a run of seconds to have many of them.
const DIGEST_INTERVAL: u64 = 64;
const SAVE_DIGESTS_EVERY: Duration = Duration::from_secs(2);
const REPAIR_WAIT_MAX: Duration = Duration::from_secs(1);

/// The exit reason of a node that has stopped without an error.
pub(super) const CLEAN_EXIT: &str = "it stopped by itself";

/// The machine of a node, and what the simulation knows about it. All of it survives the node's crashes.
pub(super) struct Node {
    pub(super) name: String,
    pub(super) disk: SimDisk,
    pub(super) clock: SimClock,
    /// What the invariants were last told about the clock.
    pub(super) clock_is_right: bool,
    pub(super) delays: WorkDelays,
    pub(super) cpu: Cpu,
    pub(super) wires: Wires,
    pub(super) engines: Arc<dyn EngineFactory>,
    /// The same engines, unless the plan uses RocksDB.
    pub(super) memory_engines: Option<Arc<MemoryEngines>>,
    pub(super) data_dir: PathBuf,
    pub(super) state: NodeState,
    /// When the node is started again, if it is down, in milliseconds of the run.
    pub(super) up_at_ms: Option<u64>,
    /// How many faults keep the node down.
    pub(super) outages_count: u32,
    /// A fault has destroyed some of the node's synced data, so the node must be replaced.
    pub(super) lost: bool,
    /// The node is lost, and its whole disk was emptied or restored from an older snapshot.
    pub(super) wiped: bool,
    /// The log to which the fault `disk-rolled-back` has reset the node, until the node is fenced.
    pub(super) rolled_back_to: Option<CopiedLog>,
    /// The node was replaced or switched off for good, and never starts again.
    pub(super) replaced: bool,
    /// The node is lost, and may not start until it is replaced.
    pub(super) must_stay_down: bool,
    /// The disk's `DiskStats::disturbances` when the current process started.
    pub(super) disturbances_at_start: u64,
    pub(super) damage: NodeDamage,
    /// The current process has found damage with which it must not serve.
    pub(super) must_refuse: bool,
    /// The wrong digest that the node has, until the node is fenced.
    pub(super) divergence: Option<Divergence>,
    /// What the last check of the anchor has found, if the node has been healthy since.
    pub(super) anchor_check: Option<AnchorCheck>,
    /// What the node found at its last start, until it has recovered its log.
    pub(super) recovery: Option<Recovery>,
    /// The fault `torn-log`, while one of its crashes is still to come.
    pub(super) torn_log: Option<TornLog>,
    /// Why the process has exited, until the cluster has handled that.
    pub(super) exit_reason: Rc<RefCell<Option<String>>>,
    /// How often the node has exited with an error.
    pub(super) failures_count: u32,
    pub(super) config: Rc<RefCell<NodeConfig>>,
    /// Stops the running process.
    pub(super) stop: Rc<RefCell<CancellationToken>>,
    /// When the node was told to stop.
    pub(super) stop_requested_ms: Option<u64>,
    /// How often another state directory came into use.
    pub(super) state_switches: u64,
}

impl Node {
    /// Creates a machine with an empty disk. `root` is the real directory for all nodes, if the plan uses RocksDB.
    fn new(plan: &Plan, id: u64, root: Option<&Path>) -> Self {
        let name = format!("n{id}");
        let disk = SimDisk::new(Rng::new(plan.seed, &format!("disk {name}")));
        let delays = WorkDelays::new(Rng::new(plan.seed, &format!("pace {name}")), plan.tuning.disk_delay_ms);
        let data_dir = match root {
            Some(root) => root.join(&name),
            None => PathBuf::from("/data"),
        };

        let memory_engines = match plan.engine {
            Engine::Memory => Some(Arc::new(MemoryEngines::new(disk.mount_across_crashes()))),
            Engine::Rocks => None,
        };
        let engines: Arc<dyn EngineFactory> = match &memory_engines {
            Some(engines) => engines.clone(),
            None => Arc::new(RocksEngines::new(ROCKS_CACHE_BYTES).without_compaction()),
        };

        Self {
            config: Rc::new(RefCell::new(node_config(plan, &name, id, &data_dir))),
            name,
            disk,
            clock: SimClock::default(),
            clock_is_right: true,
            delays,
            cpu: Cpu::default(),
            wires: Wires::default(),
            engines,
            memory_engines,
            data_dir,
            state: NodeState::Up,
            up_at_ms: None,
            outages_count: 0,
            lost: false,
            wiped: false,
            rolled_back_to: None,
            replaced: false,
            must_stay_down: false,
            disturbances_at_start: 0,
            damage: NodeDamage::default(),
            must_refuse: false,
            divergence: None,
            anchor_check: None,
            recovery: None,
            torn_log: None,
            exit_reason: Rc::default(),
            failures_count: 0,
            stop: Rc::default(),
            stop_requested_ms: None,
            state_switches: 0,
        }
    }

    /// Returns whether the node is down, and nothing keeps it down.
    pub(super) fn may_start(&self) -> bool {
        self.state == NodeState::Down && self.outages_count == 0 && !self.replaced && !self.must_stay_down
    }

    /// Returns whether a passing fault of the disk has failed or falsified an operation of the current process.
    pub(super) fn was_disturbed(&self) -> bool {
        self.disk.stats().disturbances() > self.disturbances_at_start
    }

    pub(super) fn group_dir(&self) -> PathBuf {
        self.data_dir.join("group-0")
    }

    pub(super) fn log_dir(&self) -> PathBuf {
        self.group_dir().join("log")
    }

    pub(super) fn state_dir(&self, number: u64) -> PathBuf {
        self.group_dir().join(format!("state-{number}"))
    }

    /// Returns the number of the state that the node would use after a power failure, unless `CURRENT` is unreadable.
    pub(super) fn durable_state_number(&self) -> Option<u64> {
        let image = self.disk.durable_image(&self.group_dir());
        GroupDirectory::new(image.mount(), self.engines.clone(), self.group_dir()).current().ok()?
    }

    /// Returns the newest cluster version that the node's binary knows.
    pub(super) fn version_max(&self) -> u32 {
        self.config.borrow().limits.cluster_version_max
    }

    /// Installs another binary; the running one goes on until it stops.
    pub(super) fn install_binary(&self, version_max: u32) {
        self.config.borrow_mut().limits.cluster_version_max = version_max;
    }
}

impl Cluster<'_> {
    /// Adds a node, on a host of its own with an empty disk, and returns its index. The node starts in the next step.
    pub(super) fn add_node(&mut self) -> usize {
        let node_index = self.nodes.len();
        let id = node_index as u64 + 1;
        let root = self.root.as_ref().map(|root| root.path());
        let node = Node::new(&self.plan, id, root);
        let name = node.name.clone();

        let relay = self.message_faults.clone().map(|faults| RelayConfig { host: name.clone(), faults });
        let host = Host {
            config: node.config.clone(),
            stop: node.stop.clone(),
            transport: SimTransport { relay, cpu: node.cpu.clone(), wires: Some(node.wires.clone()), token: None },
            disk: node.disk.clone(),
            clock: node.clock.clone(),
            delays: node.delays.clone(),
            engines: node.engines.clone(),
            real_files: self.root.is_some(),
            is_read_replica: self.is_read_replica(node_index),
            entropy: Arc::new(SimEntropy::new(Rng::new(self.plan.seed, &format!("entropy {name}")))),
            exit_reason: node.exit_reason.clone(),
        };

        let binary = Binary { at_ns: self.recorder.now_ns(), id, version_max: Some(node.version_max()) };
        self.recorder.notify(&Notice::Binary(binary));
        self.incarnations.borrow_mut().push(0);
        self.ids.borrow_mut().push(id);
        self.recorder.data().ids.insert(node_index, id);
        self.nodes.push(node);

        self.sim.host(name.as_str(), move || host.clone().run_node());
        self.set_added_delay_of(node_index, Duration::ZERO);
        self.note_affected(&[node_index]);
        node_index
    }
}

/// Returns the log as the node would find it after a power failure now. Returns `None` if the node has no log yet, and
/// an error if the log is unusable.
pub(super) fn durable_log(node: &Node) -> Result<Option<Inspection>, String> {
    let dir = node.log_dir();
    let mount = node.disk.durable_image(&dir).mount();
    if !mount.exists(&dir) {
        return Ok(None);
    }
    let inspection = inspect(&*mount, &dir, 0).map_err(|error| error.to_string())?;
    Ok(Some(inspection))
}

/// Everything needed to start a node, again and again.
#[derive(Clone)]
struct Host {
    config: Rc<RefCell<NodeConfig>>,
    stop: Rc<RefCell<CancellationToken>>,
    transport: SimTransport,
    disk: SimDisk,
    clock: SimClock,
    delays: WorkDelays,
    engines: Arc<dyn EngineFactory>,
    real_files: bool,
    is_read_replica: bool,
    entropy: Arc<SimEntropy>,
    exit_reason: Rc<RefCell<Option<String>>>,
}

impl Host {
    /// Runs one process of the node, and notes why it exited. turmoil calls this function at each start of the host.
    async fn run_node(self) -> turmoil::Result {
        let mount = self.disk.mount();
        let stop = CancellationToken::new();
        *self.stop.borrow_mut() = stop.clone();
        let config = self.config.borrow().clone();
        let state_vfs: Arc<dyn Vfs> = if self.real_files { Arc::new(StdVfs) } else { mount.clone() };
        let environment = Environment {
            transport: Arc::new(self.transport),
            clock: Arc::new(self.clock),
            trusted_time: Arc::default(),
            entropy: self.entropy,
            log_lines_lost: Arc::new(|| 0),
            term: Term::default(),
            traces: Traces::default(),
            client_runtime: None,
            is_read_replica_without_tls: self.is_read_replica,
            caller_name_without_tls: Some(|token| token.id().to_owned()),
            store: StoreEnv {
                log_vfs: mount,
                state_vfs,
                engines: self.engines,
                blocking: Arc::new(SimBlocking::new(self.delays)),
            },
        };

        let result = jangbu_node::run(config, environment, stop).await;
        let why = match result {
            Ok(()) => CLEAN_EXIT.to_owned(),
            Err(error) => error.to_string(),
        };
        *self.exit_reason.borrow_mut() = Some(why);
        Ok(())
    }
}

/// Returns the configuration with which a node first starts.
fn node_config(plan: &Plan, name: &str, id: u64, data_dir: &Path) -> NodeConfig {
    let tuning = &plan.tuning;
    let node_index = id as usize - 1;
    let is_older = node_index < plan.nodes && has_node(plan.older, node_index);
    let cluster_version_max = if is_older { OLDER_VERSION_MAX } else { VERSION_MAX };
    NodeConfig {
        node_id: id,
        data_dir: data_dir.to_owned(),
        data_center: DataCenter::of_node(node_index).to_string(),
        avoid_leadership: false,
        network: plan.network.setting(),
        listen: Listen {
            client: format!("{name}:{CLIENT_PORT}"),
            peer: format!("{name}:{PEER_PORT}"),
            metrics: None,
            api: None,
        },
        advertise: Advertise::default(),
        tls: Tls::off(),
        oidc: Vec::new(),
        limits: Limits {
            deadline_ms_default: tuning.deadline_ms,
            // No client here leaves answers unread; checking for it would only add ticks.
            client_stall_ms_max: 3_600_000,
            cluster_version_max,
            ..Limits::default()
        },
        storage: Storage {
            snapshot_after_log_bytes: tuning.snapshot_after_log_bytes,
            log_retention_entries: tuning.log_retention_entries,
            // Small segments, so that in some seeds the bytes decide, and in others the entries.
            log_retention_bytes: 2 * tuning.segment_bytes,
            absent_voter_log_bytes: tuning.absent_voter_log_bytes,
            digest_interval_ms: 1_000,
            flush_events: Some(tuning.flush_events),
            log_segment_bytes: Some(tuning.segment_bytes),
            log_cache_bytes: Some(tuning.cache_bytes),
            id_filter_bytes: None,
            block_cache_bytes: None,
            disk_free_bytes_min: None,
            // The sizes of RocksDB's files vary between runs, so the scrubber's pauses must not depend on them.
            scrub_bytes_per_second: if plan.engine == Engine::Rocks { 1 << 29 } else { 4 << 20 },
            scrub_pause_ms: tuning.scrub_pause_ms,
        },
        logging: Logging::default(),
        tracing: Tracing::default(),
        state_overrides: StateOverrides {
            accounts_per_stripe: tuning.accounts_per_stripe,
            page_text_bytes_max: tuning.page_text_bytes_max,
            expiries_per_entry_max: tuning.expiries_per_entry_max,
            cached_pendings_max: tuning.cached_pendings_max,
            digest_interval: Some(DIGEST_INTERVAL),
            save_digests_every: Some(SAVE_DIGESTS_EVERY),
            repair_wait_max: Some(REPAIR_WAIT_MAX),
        },
    }
}
