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

mod damage;
mod disks;
mod divergence;
mod fault_lines;
mod health;
mod hosts;
mod inject;
mod lifecycle;
mod liveness;
mod machines;
mod member_changes;
mod messages;
mod network;
mod node_damage;
mod places;
mod read_replicas;
mod recovery;
mod restarts;
mod revert;
mod rollback;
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
        deposition::{self, Partition},
        forger::{self, LogFiles},
        pendings_quota, repeated_chains, shared_client,
    },
    auditor::records::SHARING_CALLERS,
    environment::relay,
    invariants::{Disks, DurableNode, Loss},
    links::Links,
    message_faults::MessageFaults,
    plan::{DataCenter, Engine, Fault, Kind, Latency, Plan},
    random::Rng,
    recorder::{Liveness, Phase, Recorder},
    system_clock::SystemClock,
    time::EPOCH_NS,
    vouchers,
    workload::{Generator, SharedWorkload, Workload},
};

/// Simulated time between two checks of all disks.
const DISKS_EVERY_MS: u64 = 2_000;

/// A run fails if it takes this much longer than its load.
const RUN_MAX: Duration = Duration::from_secs(900);

/// A node that was told to stop must end within this time. Longer than a node waits for its calls in flight.
const STOPPING_MAX_MS: u64 = 60_000;

/// A run fails if the cluster isn't ready for its load within this time.
const BOOTSTRAP_MAX_MS: u64 = 60_000;

/// Fewer voters than this have no majority without their leader, so their leader can't be deposed.
const DEPOSITION_VOTERS_MIN: usize = 3;

/// This share of the callers makes one attempt for each call. The others let the client library retry.
const SINGLE_ATTEMPT_PERCENT: u64 = 50;
const RETRYING_ATTEMPTS_MAX: u32 = 6;

/// This share of the callers sends bursts of calls.
const BURSTS_PERCENT: u64 = 30;

/// How many segments or waiting connections turmoil queues for a socket.
const TCP_CAPACITY: usize = 4_096;

/// The first number of the callers that repeat chains. Their ids derive from their numbers.
const CHAIN_CALLERS: u32 = 7_000;

/// The ports of outgoing connections. Callers share hosts, and turmoil never frees the port of a refused connection.
const EPHEMERAL_PORTS: RangeInclusive<u16> = 10_000..=u16::MAX;

/// A step of the simulation. Everything happens at multiples of it.
const TICK: Duration = Duration::from_millis(1);

/// The simulated hosts of a run, and the state of its faults.
pub struct Cluster<'a> {
    sim: turmoil::Sim<'a>,
    plan: Plan,
    recorder: Recorder,
    /// All nodes that the run has had. A node index is a position in this list, so `n1` has the index 0.
    nodes: Vec<Node>,
    shared_hosts: BTreeMap<Site, SharedHost>,
    /// The names of the shared hosts whose links to the nodes suffer faults.
    callers: Vec<String>,
    /// Whether links have the latency of their distance, as they do until the final checks.
    has_distances: bool,
    links: Links,
    /// How often each node has stopped or restarted, by node index. The count is even while the node runs.
    incarnations: Rc<RefCell<Vec<u64>>>,
    /// The node ids, by node index.
    ids: Rc<RefCell<Vec<u64>>>,
    /// The indexes of the nodes that are voters, or are about to become voters.
    members: Rc<RefCell<Vec<usize>>>,
    workload: SharedWorkload,
    active_faults: Vec<ActiveFault>,
    /// The fault that is being injected or continued, as an index of `RunData::faults`.
    current_fault: usize,
    fault_lines: FaultLines,
    /// Since when each majority has been healthy and connected, in nanoseconds.
    healthy_since: BTreeMap<NodeBits, u64>,
    rng: Rng,
    load_began_ms: Option<u64>,
    /// The index in the plan of the next fault to inject.
    next_fault: usize,
    next_disk_check_ms: u64,
    /// The real directory for the nodes' files, if the plan uses RocksDB.
    root: Option<tempfile::TempDir>,
    faults_injected: BTreeMap<&'static str, u64>,
    /// The faults on messages, if the plan has any.
    message_faults: Option<MessageFaults>,
    /// Tells the prober about each partition that deposes a leader, if the plan has any.
    partitions: Option<mpsc::UnboundedSender<Partition>>,
    /// The bank's books and the responses of the voucher service, if people used it.
    pub vouchers: Rc<RefCell<Option<vouchers::Record>>>,
    /// This field is the last, so that the hosts still see simulated time while they are dropped.
    system_clock: SystemClock,
}

/// Whether a node's process runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum NodeState {
    Up,
    Down,
}

/// A set of nodes. Bit i is set if the node with the index i belongs to it.
type NodeBits = u32;

fn node_bit(node_index: usize) -> NodeBits {
    1 << node_index
}

fn has_node(set: NodeBits, node_index: usize) -> bool {
    set & node_bit(node_index) != 0
}

/// Statistics of a run.
pub struct RunStats {
    pub simulated_ms: u64,
    pub faults: BTreeMap<&'static str, u64>,
    pub syncs: u64,
    pub writes_lost: u64,
    pub disk_failures: u64,
}

impl<'a> Cluster<'a> {
    /// Creates the hosts of a plan's nodes and actors. None of them runs before [`Cluster::run`].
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
            .tcp_capacity(TCP_CAPACITY)
            .enable_random_order()
            .build();

        let root =
            (plan.engine == Engine::Rocks).then(|| tempfile::tempdir().expect("a directory for RocksDB can be made"));
        let workload = Rc::new(RefCell::new(Workload::new(&plan.tuning)));
        workload.borrow_mut().has_older_nodes = plan.older != 0;
        let mut cluster = Self {
            sim,
            plan: plan.clone(),
            recorder,
            nodes: Vec::new(),
            shared_hosts: BTreeMap::new(),
            callers: Vec::new(),
            has_distances: true,
            links: Links::default(),
            incarnations: Rc::default(),
            ids: Rc::default(),
            members: Rc::default(),
            workload,
            active_faults: Vec::new(),
            current_fault: 0,
            fault_lines: FaultLines::default(),
            healthy_since: BTreeMap::new(),
            rng: Rng::new(plan.seed, "cluster"),
            load_began_ms: None,
            next_fault: 0,
            next_disk_check_ms: DISKS_EVERY_MS,
            root,
            faults_injected: Default::default(),
            message_faults: plan.needs_relay().then(|| MessageFaults::new(Rng::new(plan.seed, "wiretap"))),
            partitions: None,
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

    /// Adds all actors that the plan needs. Their order decides their random draws, so it is part of each seed's run.
    fn add_actors(&mut self) {
        self.add_bootstrap_actor();
        let mut rng = Rng::new(self.plan.seed, "callers");
        self.add_plan_clients(&mut rng);
        self.add_feature_callers(&mut rng);
        self.add_prober();
        self.add_customers();
        self.add_voucher_service();
        self.add_observers();
    }

    /// Adds the actor that initializes the cluster and creates the workload's accounts.
    fn add_bootstrap_actor(&mut self) {
        let initial_requests = self.workload.borrow_mut().set_up(&self.plan);
        let bootstrap =
            actors::bootstrap(self.recorder.clone(), self.plan.clone(), initial_requests, self.workload.clone());
        self.spawn_observer("bootstrap", bootstrap);
    }

    /// Adds a caller for each of the plan's clients, which sends the generated workload.
    fn add_plan_clients(&mut self, rng: &mut Rng) {
        for (client, number) in self.plan.clients.clone().into_iter().zip(0..) {
            let config = self.caller_config(number, rng);
            let generator = Generator::new(number, client, self.plan.seed, self.workload.clone());
            self.spawn_caller(
                config.host(),
                actors::caller(self.recorder.clone(), config, generator, self.workload.clone()),
            );
        }
    }

    /// Adds the callers that each exercise one feature, if the plan asks for that feature.
    fn add_feature_callers(&mut self, rng: &mut Rng) {
        if self.plan.callers_sharing > 0 {
            let config = self.caller_config(SHARING_CALLERS.start, rng);
            let host = config.host();
            let count = self.plan.callers_sharing;
            self.spawn_caller(
                host,
                shared_client::callers(self.recorder.clone(), config, count, self.workload.clone()),
            );
        }

        if self.plan.repeats_chains {
            let config = CallerConfig { attempts_max: RETRYING_ATTEMPTS_MAX, ..self.caller_config(CHAIN_CALLERS, rng) };
            self.spawn_caller(config.host(), repeated_chains::callers(self.recorder.clone(), config));
        }

        // A crowd's load is a multiple of the measured capacity, of which a consumer would take a varying share.
        if self.plan.crowd.is_none() && !self.plan.only_races() {
            let mut config = self.caller_config(consumer::NUMBER, rng);
            // An event stream ignores read endpoints, so the consumer has the read replicas as ordinary endpoints.
            config.nodes.extend(self.plan.read_replica_indexes());
            self.spawn_caller(
                config.host(),
                consumer::consumer(self.recorder.clone(), config, self.plan.links_steps()),
            );
        }

        if let Some(quota) = self.plan.pendings_quota {
            let config = self.caller_config(pendings_quota::NUMBER, rng);
            let host = config.host();
            let recorder = self.recorder.clone();
            self.spawn_caller(
                host,
                pendings_quota::caller(recorder, config, quota, self.workload.clone(), self.incarnations.clone()),
            );
        }

        if self.plan.forges_records {
            let config = self.caller_config(forger::NUMBER, rng);
            let log_of = |node: &Node| LogFiles { disk: node.disk.mount_across_crashes(), dir: node.log_dir() };
            let logs = self.nodes[..self.plan.nodes].iter().map(log_of).collect();
            self.spawn_caller(config.host(), forger::forger(self.recorder.clone(), config, logs));
        }

        if self.plan.read_replicas > 0 {
            let config = self.caller_config(actors::read_replicas::NUMBER, rng);
            self.spawn_caller(config.host(), actors::read_replicas::readers(self.recorder.clone(), config));
        }

        if self.plan.uses_names {
            let config = self.caller_config(actors::names::NUMBER, rng);
            self.spawn_caller(config.host(), actors::names::callers(self.recorder.clone(), config));
        }
    }

    /// Adds the actor that reads from a deposed leader, if the plan deposes one.
    fn add_prober(&mut self) {
        let deposes = |fault: &Fault| matches!(fault.kind, Kind::LeaderDeposed | Kind::LeaderDeposedGrowing { .. });
        if self.plan.faults.iter().any(deposes) {
            let (sender, partitions) = mpsc::unbounded_channel();
            self.partitions = Some(sender);
            self.spawn_observer("prober", deposition::prober(self.recorder.clone(), self.plan.seed, partitions));
        }
    }

    /// Adds the voucher service and its users, if the plan has them.
    fn add_voucher_service(&mut self) {
        if let Some(scheme) = vouchers::scheme(&self.plan) {
            let users = vouchers::run(self.recorder.clone(), self.plan.clone(), scheme, self.vouchers.clone());
            // A crowd must be served whichever data centre is lost.
            let site = if self.plan.crowd.is_some() { Site::Outside } else { Site::In(DataCenter::Daejeon) };
            self.spawn_at(site, "the voucher service".into(), users);
        }
    }

    /// Adds the actors that operate and check the cluster. Their links suffer no faults.
    fn add_observers(&mut self) {
        let seed = self.plan.seed;
        if self.plan.takes_backups {
            let backup =
                Backup::new(self.recorder.clone(), &self.plan, self.members.clone(), self.incarnations.clone());
            self.spawn_observer("backup", backup.run());
        }

        let watcher = actors::watcher(self.recorder.clone(), self.incarnations.clone());
        self.spawn_observer("watcher", watcher);
        self.spawn_observer(
            "operator",
            actors::operator(self.recorder.clone(), seed, self.ids.clone(), self.members.clone()),
        );
        if self.plan.changes_members_from_ms.is_some() {
            let recorder = self.recorder.clone();
            let voters = self.members.clone();
            let operator =
                actors::member_changes::operator(recorder, self.plan.clone(), self.incarnations.clone(), voters);
            self.spawn_observer("members", operator);
        }

        if self.plan.administers {
            self.spawn_observer("administrator", actors::administrator::run(self.recorder.clone(), self.plan.clone()));
        }

        if let Some(message_faults) = self.message_faults.clone() {
            self.spawn_observer("replayer", relay::replayer(self.recorder.clone(), message_faults));
        }

        let finisher = actors::finisher(self.recorder.clone(), seed, self.members.clone(), self.workload.clone());
        self.spawn_observer("finisher", finisher);
    }

    /// Adds the customers, who pay through each node all the time.
    fn add_customers(&mut self) {
        let Plan { seed, nodes, .. } = self.plan;
        if self.plan.only_races() {
            let customers = actors::race::customers(self.recorder.clone(), seed, nodes, self.workload.clone());
            return self.spawn_observer("customers", customers);
        }
        for node in 0..nodes {
            let name = format!("c{}", actors::customer_number(node));
            let customer = actors::customer(self.recorder.clone(), seed, node, (node + 1) % nodes);
            self.spawn_at(Site::In(DataCenter::of_node(node)), name, customer);
        }
    }

    /// Draws the settings of a caller: the order of its endpoints, whether it retries, and whether it sends bursts.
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
            attempts_max: if rng.percent(SINGLE_ATTEMPT_PERCENT) { 1 } else { RETRYING_ATTEMPTS_MAX },
            read_endpoints: self.read_endpoints_of(number),
            sends_bursts: rng.percent(BURSTS_PERCENT),
            hurried_percent: self.plan.tuning.hurried_calls_percent,
            message_faults: self.message_faults.clone(),
        }
    }

    /// Adds an actor whose links to the nodes suffer faults. An actor with a client's name, such as `c3`, runs in that
    /// client's data centre. Any other actor runs in Seoul.
    fn spawn_caller(&mut self, name: String, actor: impl Future<Output = ()> + 'static) {
        let number = name.strip_prefix('c').and_then(|digits| digits.parse::<usize>().ok());
        let data_center = number.map_or(DataCenter::Seoul, |number| self.plan.data_center_of_client(number));
        self.spawn_at(Site::In(data_center), name, actor);
    }

    /// Adds an actor that is near to all nodes, and whose links suffer no faults.
    fn spawn_observer(&mut self, name: &str, actor: impl Future<Output = ()> + 'static) {
        self.spawn_at(Site::Observers, name.to_owned(), actor);
    }

    /// Runs the plan to its end.
    pub fn run(&mut self) -> RunStats {
        let deadline = RUN_MAX + Duration::from_millis(self.plan.duration_ms);
        loop {
            let now_ms = self.step_hosts();
            match self.recorder.phase() {
                Phase::Bootstrap if now_ms > BOOTSTRAP_MAX_MS => {
                    self.recorder.violation("the_cluster_heals", "no cluster could be made within a minute".into());
                    break;
                }
                Phase::Bootstrap => {}
                Phase::Load => self.continue_load(now_ms),
                Phase::Healing => {
                    self.settle_damage(now_ms);
                    self.drop_distances_after_recovery();
                }
                Phase::Done => break,
            }

            self.perform_host_actions(now_ms);
            self.revert_expired_faults(now_ms);
            self.note_message_faults(now_ms);
            self.supervise_nodes(now_ms);
            self.trace_faults(now_ms);
            self.note_health(now_ms);
            self.check_disks_if_due(now_ms);

            if self.sim.elapsed() > deadline {
                self.recorder.violation("the_cluster_heals", format!("the run did not end within {RUN_MAX:?}"));
                break;
            }
        }
        self.check_disks();
        self.check_repairs_are_explained();
        self.report_skipped_faults();
        self.stats()
    }

    /// Runs all hosts for one tick, and returns the new time in milliseconds.
    fn step_hosts(&mut self) -> u64 {
        self.sim.step().expect("no host ends with an error: nodes and actors keep theirs");
        let elapsed = self.sim.elapsed();
        self.system_clock.advance_to(elapsed);
        self.recorder.set_now(elapsed.as_nanos() as u64);
        elapsed.as_millis() as u64
    }

    /// Injects the faults that are due, and ends all faults after the load and its liveness phase.
    fn continue_load(&mut self, now_ms: u64) {
        let began_ms = *self.load_began_ms.get_or_insert(now_ms);
        let load_ms = now_ms - began_ms;

        while let Some(fault) = self.plan.faults.get(self.next_fault)
            && fault.at_ms <= load_ms
        {
            let fault = fault.clone();
            self.next_fault += 1;
            self.inject(&fault, now_ms);
        }
        self.depose_on_request(now_ms);
        self.recorder.data().is_quiet = self.plan.quiet_from_ms.is_some_and(|from_ms| from_ms <= load_ms);

        if load_ms >= self.plan.duration_ms && self.recorder.is_injecting_faults() {
            self.report_unfinished_faults();
            let liveness = self.begin_liveness_phase(now_ms);
            self.recorder.data().liveness = liveness;
        }
        if self.recorder.data().liveness == Liveness::Over {
            self.heal(now_ms);
        }
    }

    fn stats(&self) -> RunStats {
        let disks = Vec::from_iter(self.nodes.iter().map(|node| node.disk.stats()));
        RunStats {
            simulated_ms: self.sim.elapsed().as_millis() as u64,
            faults: self.faults_injected.clone(),
            syncs: disks.iter().map(|disk| disk.syncs).sum(),
            writes_lost: disks.iter().map(|disk| disk.writes_lost).sum(),
            disk_failures: disks.iter().map(|disk| disk.failures).sum(),
        }
    }

    /// Checks the disks at regular intervals, and at once after an election or a change of members.
    fn check_disks_if_due(&mut self, now_ms: u64) {
        let is_requested = self.recorder.data().take_disk_check_request();
        if is_requested || now_ms >= self.next_disk_check_ms {
            self.next_disk_check_ms = now_ms + DISKS_EVERY_MS;
            self.check_disks();
        }
    }

    /// Checks the invariants on all logs, as a power failure would leave them now.
    fn check_disks(&mut self) {
        let committed = self.recorder.data().committed_index;
        let nodes = Vec::from_iter((0..self.nodes.len()).map(|node_index| self.durable_node(node_index)));
        let acknowledged = std::mem::take(&mut self.recorder.data().acknowledged_members);
        self.recorder.check_disks(&Disks { nodes: &nodes, committed, acknowledged_members: &acknowledged });
    }

    /// Returns a node's durable log, and how much of its synced data the faults have destroyed.
    fn durable_node(&self, node_index: usize) -> DurableNode {
        let node = &self.nodes[node_index];
        // Without its anchor, a log can't be told from a shorter one. But the node then refuses to use it.
        let loss = if node.wiped || node.must_refuse_to_start() {
            Loss::All
        } else if node.lost || node.damage.has_struck_log {
            Loss::Some
        } else {
            Loss::None
        };
        DurableNode {
            node: node_index,
            id: self.ids.borrow()[node_index],
            voter: !node.replaced && !self.is_read_replica(node_index),
            loss,
            log: durable_log(node),
        }
    }
}
