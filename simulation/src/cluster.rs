//! Runs real nodes on simulated hosts, and applies the plan's faults to them.
//!
//! Every node is `jangbu_node::run` over the interfaces that `environment.rs` and `disk.rs` implement.
//!
//! ```text
//!     step turmoil ─> inject faults that are due     inject.rs
//!                  ─> revert those that are over     revert.rs
//!                  ─> restart ended nodes            lifecycle.rs, hosts.rs
//!                  ─> now and then: check disks      and health.rs
//! ```
//!
//! Invariants
//! * A crash disconnects the disk first: destructors run in a simulated crash and must not write.
//! * A node that ends by itself has a reason in the plan, or the run has failed.
//!
//! Not here: the plan (`plan.rs`), clients and operators (`actors.rs`), checks (`auditor.rs`, `invariants`).

mod disks;
mod fault_lines;
mod health;
mod hosts;
mod inject;
mod lifecycle;
mod machines;
mod member_changes;
mod messages;
mod network;
mod places;
mod read_replicas;
mod recovery;
mod restarts;
mod revert;
mod settings;
mod skipped;
#[cfg(test)]
mod tests;
mod torn_log;

use std::{
    cell::RefCell,
    collections::BTreeMap,
    ops::RangeInclusive,
    rc::Rc,
    time::{Duration, UNIX_EPOCH},
};

use fault_lines::FaultLines;
use hosts::{Node, durable_log};
use places::{SharedHost, Site};
use revert::ActiveFault;
use tokio::sync::mpsc;

use crate::{
    actors::{
        self, CallerConfig,
        backup::Backup,
        consumer,
        deposition::{self, Split},
        forger::{self, LogFiles},
        pendings_quota, quota, repeated_chains, shared_client,
    },
    environment::relay,
    invariants::{Disks, DurableNode, Loss},
    links::Links,
    message_faults::MessageFaults,
    plan::{DataCenter, Engine, Fault, Kind, Latency, Plan},
    random::Rng,
    recorder::{Phase, Recorder},
    system_clock::SystemClock,
    time::EPOCH_NS,
    vouchers,
    workload::{Generator, SharedWorkload, Workload},
};

/// Simulated time between two checks of all disks.
const DISKS_EVERY_MS: u64 = 2_000;

/// Ends a run that would go on for ever; the time of its load is added.
const RUN_MAX: Duration = Duration::from_secs(900);

/// A node that was told to stop must end within this time. Longer than a node waits for its calls in flight.
const STOPPING_MAX_MS: u64 = 60_000;

/// How long a node that is to need a snapshot is down at least, and how long before its return the others take theirs.
pub(crate) const STARVE_MIN_MS: u64 = 1_500;
const SNAPSHOT_AHEAD_MS: u64 = 700;

/// The first numbers of the callers that share a client, and of those that repeat chains. Their ids derive from these.
const SHARING_CALLERS: u32 = 6_000;
const CHAIN_CALLERS: u32 = 7_000;

/// The ports of outgoing connections. Callers share hosts, and turmoil never frees the port of a refused connection.
const EPHEMERAL_PORTS: RangeInclusive<u16> = 10_000..=u16::MAX;

/// A step of the simulation. Everything happens at multiples of it.
const TICK: Duration = Duration::from_millis(1);

pub struct Cluster<'a> {
    sim: turmoil::Sim<'a>,
    plan: Plan,
    recorder: Recorder,
    nodes: Vec<Node>,
    shared_hosts: BTreeMap<Site, SharedHost>,
    /// The names of the shared hosts whose links to the nodes suffer faults.
    callers: Vec<String>,
    /// Whether links have the latency of their distance, as they do until the final checks.
    has_distances: bool,
    links: Links,
    lives: Rc<RefCell<Vec<u64>>>,
    ids: Rc<RefCell<Vec<u64>>>,
    members: Rc<RefCell<Vec<usize>>>,
    workload: SharedWorkload,
    active_faults: Vec<ActiveFault>,
    /// The fault that is being injected or continued, as an index of `RunData::faults`.
    current_fault: usize,
    fault_lines: FaultLines,
    /// Since when each majority has been healthy and connected: nanoseconds, by the bits of its nodes.
    healthy_since: BTreeMap<u32, u64>,
    rng: Rng,
    load_began_ms: u64,
    replacements: u32,
    root: Option<tempfile::TempDir>,
    faults_injected: BTreeMap<&'static str, u64>,
    /// Only if the plan has such faults.
    message_faults: Option<MessageFaults>,
    /// To the prober, if the plan deposes a leader.
    splits: Option<mpsc::UnboundedSender<Split>>,
    /// The bank's books and the responses of the voucher service, if people used it.
    pub vouchers: Rc<RefCell<Option<vouchers::Record>>>,
    /// This field is the last, so that the hosts still see simulated time while they are dropped.
    system_clock: SystemClock,
}

/// Statistics of a run.
pub struct Ran {
    pub simulated_ms: u64,
    pub faults: BTreeMap<&'static str, u64>,
    pub syncs: u64,
    pub writes_lost: u64,
    pub disk_failures: u64,
}

impl<'a> Cluster<'a> {
    pub fn new(plan: &Plan, recorder: Recorder) -> Self {
        let system_clock = SystemClock::take_over();
        jangbu_raft_store::runtime::set_thread_seed(plan.seed);
        recorder.data().network = plan.network;
        let sim = turmoil::Builder::new()
            .epoch(UNIX_EPOCH + Duration::from_nanos(EPOCH_NS))
            .simulation_duration(RUN_MAX * 2 + Duration::from_millis(plan.duration_ms))
            .tick_duration(TICK)
            .min_message_latency(Latency::NEAR.min)
            .max_message_latency(Latency::NEAR.max)
            .ephemeral_ports(EPHEMERAL_PORTS)
            .rng_seed(plan.seed)
            .tcp_capacity(4_096)
            .enable_random_order()
            .build();
        let root =
            (plan.engine == Engine::Rocks).then(|| tempfile::tempdir().expect("a directory for RocksDB can be made"));
        let workload = Rc::new(RefCell::new(Workload::new(&plan.tuning)));
        let mut cluster = Self {
            sim,
            plan: plan.clone(),
            recorder,
            nodes: Vec::new(),
            shared_hosts: BTreeMap::new(),
            callers: Vec::new(),
            has_distances: true,
            links: Links::default(),
            lives: Rc::default(),
            ids: Rc::default(),
            members: Rc::default(),
            workload,
            active_faults: Vec::new(),
            current_fault: 0,
            fault_lines: FaultLines::default(),
            healthy_since: BTreeMap::new(),
            rng: Rng::new(plan.seed, "cluster"),
            load_began_ms: 0,
            replacements: 0,
            root,
            faults_injected: Default::default(),
            message_faults: plan.needs_relay().then(|| MessageFaults::new(Rng::new(plan.seed, "wiretap"))),
            splits: None,
            vouchers: Rc::default(),
            system_clock,
        };
        for _ in 0..plan.nodes {
            cluster.add_node();
        }
        cluster.add_read_replicas();
        cluster.members.borrow_mut().extend(0..plan.nodes);
        cluster.add_actors();
        cluster
    }

    fn add_actors(&mut self) {
        let (seed, nodes) = (self.plan.seed, self.plan.nodes);
        let founding = self.workload.borrow_mut().set_up(&self.plan);
        let (recorder, workload) = (self.recorder.clone(), self.workload.clone());
        self.actor("founder", actors::founder(recorder, seed, nodes, founding, workload));
        let mut rng = Rng::new(seed, "callers");
        for (plan, number) in self.plan.clients.clone().into_iter().zip(0..) {
            let config = self.caller_config(number, &mut rng);
            let generator = Generator::new(number, plan, seed, self.workload.clone());
            self.caller(config.host(), actors::caller(self.recorder.clone(), config, generator, self.workload.clone()));
        }
        if self.plan.callers_sharing > 0 {
            let (config, count) = (self.caller_config(SHARING_CALLERS, &mut rng), self.plan.callers_sharing);
            let (recorder, workload) = (self.recorder.clone(), self.workload.clone());
            self.caller(config.host(), shared_client::callers(recorder, config, count, workload));
        }
        if self.plan.repeats_chains {
            // Only a retry makes the library look a chain up.
            let config = CallerConfig { attempts_max: 6, ..self.caller_config(CHAIN_CALLERS, &mut rng) };
            self.caller(config.host(), repeated_chains::callers(self.recorder.clone(), config));
        }
        // A crowd's load is a multiple of the measured capacity, of which a consumer would take a varying share.
        if self.plan.crowd.is_none() && !self.plan.only_races() {
            let mut config = self.caller_config(consumer::NUMBER, &mut rng);
            // An event stream ignores read endpoints, so the consumer has the read replicas as ordinary endpoints.
            config.nodes.extend(self.plan.read_replica_indexes());
            self.caller(config.host(), consumer::consumer(self.recorder.clone(), config, self.plan.links_steps()));
        }
        if self.plan.reaches_quota {
            let config = self.caller_config(quota::NUMBER, &mut rng);
            self.caller(config.host(), quota::fill_ledger(self.recorder.clone(), config, self.lives.clone()));
        }
        if let Some(quota) = self.plan.pendings_quota {
            let config = self.caller_config(pendings_quota::NUMBER, &mut rng);
            let host = config.host();
            let recorder = self.recorder.clone();
            self.caller(
                host,
                pendings_quota::caller(recorder, config, quota, self.workload.clone(), self.lives.clone()),
            );
        }
        if self.plan.forges_records {
            let config = self.caller_config(forger::NUMBER, &mut rng);
            let log_of = |node: &Node| LogFiles { disk: node.disk.mount_for_ever(), dir: node.log_dir() };
            let logs = self.nodes[..self.plan.nodes].iter().map(log_of).collect();
            self.caller(config.host(), forger::forger(self.recorder.clone(), config, logs));
        }
        if self.plan.read_replicas > 0 {
            let config = self.caller_config(actors::read_replicas::NUMBER, &mut rng);
            self.caller(config.host(), actors::read_replicas::readers(self.recorder.clone(), config));
        }
        let deposes = |fault: &Fault| matches!(fault.kind, Kind::LeaderDeposed | Kind::LeaderDeposedGrowing { .. });
        if self.plan.faults.iter().any(deposes) {
            let (sender, splits) = mpsc::unbounded_channel();
            self.splits = Some(sender);
            self.actor("prober", deposition::prober(self.recorder.clone(), seed, splits));
        }
        self.add_customers();
        if let Some(scheme) = vouchers::scheme(&self.plan) {
            let people = vouchers::people(self.recorder.clone(), self.plan.clone(), scheme, self.vouchers.clone());
            // A crowd must be served whichever data centre is lost.
            let site = if self.plan.crowd.is_some() { Site::Outside } else { Site::In(DataCenter::Daejeon) };
            self.spawn_at(site, "the voucher service".into(), people);
        }
        if self.plan.takes_backups {
            let backup = Backup::new(self.recorder.clone(), &self.plan, self.members.clone(), self.lives.clone());
            self.actor("backup", backup.run());
        }
        let watcher = actors::watcher(self.recorder.clone(), self.lives.clone());
        self.actor("watcher", watcher);
        self.actor("operator", actors::operator(self.recorder.clone(), seed, self.ids.clone(), self.members.clone()));
        if self.plan.changes_members_from_ms.is_some() {
            let recorder = self.recorder.clone();
            let voters = self.members.clone();
            let operator = actors::member_changes::operator(recorder, self.plan.clone(), self.lives.clone(), voters);
            self.actor("members", operator);
        }
        if let Some(message_faults) = self.message_faults.clone() {
            self.actor("replayer", relay::replayer(self.recorder.clone(), message_faults));
        }
        let finisher = actors::finisher(self.recorder.clone(), seed, self.members.clone(), self.workload.clone());
        self.actor("finisher", finisher);
    }

    /// Adds the customers, who pay through each node all the time.
    fn add_customers(&mut self) {
        let Plan { seed, nodes, .. } = self.plan;
        if self.plan.only_races() {
            let customers = actors::race::customers(self.recorder.clone(), seed, nodes, self.workload.clone());
            return self.actor("customers", customers);
        }
        for node in 0..nodes {
            let name = format!("c{}", actors::customer_number(node));
            let customer = actors::customer(self.recorder.clone(), seed, node, (node + 1) % nodes);
            self.spawn_at(Site::In(DataCenter::of_node(node)), name, customer);
        }
    }

    fn caller_config(&self, number: u32, rng: &mut Rng) -> CallerConfig {
        let mut nodes: Vec<usize> = (0..self.plan.nodes).collect();
        rng.shuffle(&mut nodes);
        let data_center = self.plan.data_center_of_client(number as usize);
        // A client of the plan tries the nodes of its own data centre first. Further callers begin anywhere.
        if (number as usize) < self.plan.clients.len() {
            nodes.sort_by_key(|node| DataCenter::of_node(*node) != data_center);
        }
        CallerConfig {
            number,
            data_center,
            seed: self.plan.seed,
            nodes,
            deadline: Duration::from_millis(self.plan.tuning.deadline_ms),
            attempts_max: if rng.percent(50) { 1 } else { 6 },
            read_endpoints: self.read_endpoints_of(number),
            sends_bursts: rng.percent(30),
            message_faults: self.message_faults.clone(),
        }
    }

    /// Adds an actor whose links to the nodes suffer faults. An actor with a client's name, such as `c3`, runs in that
    /// client's data centre. Any other actor runs in Seoul.
    fn caller(&mut self, name: String, acts: impl Future<Output = ()> + 'static) {
        let number = name.strip_prefix('c').and_then(|digits| digits.parse::<usize>().ok());
        let data_center = number.map_or(DataCenter::Seoul, |number| self.plan.data_center_of_client(number));
        self.spawn_at(Site::In(data_center), name, acts);
    }

    /// Adds an actor that is near to all nodes, and whose links suffer no faults.
    fn actor(&mut self, name: &str, acts: impl Future<Output = ()> + 'static) {
        self.spawn_at(Site::Observers, name.to_owned(), acts);
    }

    /// Runs the plan to its end.
    pub fn run(&mut self) -> Ran {
        let mut next_fault = 0;
        let mut disks_at_ms = DISKS_EVERY_MS;
        loop {
            self.sim.step().expect("no host ends with an error: nodes and actors keep theirs");
            self.system_clock.advance_to(self.sim.elapsed());
            let now_ms = self.sim.elapsed().as_millis() as u64;
            self.recorder.set_now(self.sim.elapsed().as_nanos() as u64);
            match self.recorder.phase() {
                Phase::Founding if now_ms > 60_000 => {
                    self.recorder.violation("the_cluster_heals", "no cluster could be made within a minute".into());
                    break;
                }
                Phase::Founding => {}
                Phase::Load => {
                    if self.load_began_ms == 0 {
                        self.load_began_ms = now_ms;
                    }
                    let load_ms = now_ms - self.load_began_ms;
                    while let Some(fault) = self.plan.faults.get(next_fault).filter(|fault| fault.at_ms <= load_ms) {
                        let fault = fault.clone();
                        next_fault += 1;
                        self.report_obstacle(&fault.kind);
                        self.inject(&fault, now_ms);
                    }
                    self.depose_on_request(now_ms);
                    if load_ms >= self.plan.duration_ms {
                        self.report_unfinished_faults();
                        self.heal(now_ms);
                    }
                }
                Phase::Healing => self.drop_distances_after_recovery(),
                Phase::Done => break,
            }
            self.perform_host_actions(now_ms);
            self.revert_expired_faults(now_ms);
            self.note_message_faults(now_ms);
            self.tend(now_ms);
            self.trace_faults(now_ms);
            self.note_health(now_ms);
            let wanted = self.recorder.data().wants_disks();
            if now_ms >= disks_at_ms || wanted {
                disks_at_ms = now_ms + DISKS_EVERY_MS;
                self.look_at_disks();
            }
            if self.sim.elapsed() > RUN_MAX + Duration::from_millis(self.plan.duration_ms) {
                self.recorder.violation("the_cluster_heals", format!("the run did not end within {RUN_MAX:?}"));
                break;
            }
        }
        self.look_at_disks();
        let stats: Vec<_> = self.nodes.iter().map(|node| node.disk.stats()).collect();
        Ran {
            simulated_ms: self.sim.elapsed().as_millis() as u64,
            faults: self.faults_injected.clone(),
            syncs: stats.iter().map(|stats| stats.syncs).sum(),
            writes_lost: stats.iter().map(|stats| stats.writes_lost).sum(),
            disk_failures: stats.iter().map(|stats| stats.failures).sum(),
        }
    }

    fn look_at_disks(&mut self) {
        let committed = self.recorder.data().committed;
        let nodes: Vec<DurableNode> = self
            .nodes
            .iter()
            .enumerate()
            .map(|(place, node)| DurableNode {
                node: place,
                id: self.ids.borrow()[place],
                voter: !node.replaced && !self.is_read_replica(place),
                loss: match (node.lost, node.wiped) {
                    (false, _) => Loss::None,
                    (true, false) => Loss::Some,
                    (true, true) => Loss::All,
                },
                log: durable_log(node),
            })
            .collect();
        let told = std::mem::take(&mut self.recorder.data().acknowledged_members);
        self.recorder.check_disks(&Disks { nodes: &nodes, committed, told: &told });
    }
}
