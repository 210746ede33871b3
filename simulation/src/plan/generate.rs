//! Generates a random plan from a seed.
//!
//! Most seeds have a short plan with a few related faults (`generate/short.rs`). The other seeds have a long plan, with
//! dozens of faults and most workloads together. This file draws the long plans.
//!
//! The random stream `plan` draws the basis: the cluster, its tuning, its clients, and faults by their weights. Each
//! `add_…` step then draws from a stream of its own, so that a new step doesn't shift the draws of the others.
//!
//! The percentages and ranges only decide how often a situation occurs. The coverage marks (`marks.rs`) show whether it
//! occurs often enough.

mod damage;
mod liveness;
mod read_replicas;
mod sequences;
mod short;

use super::{
    Act, ClientPlan, DataCenter, Description, End, Engine, Extent, Fault, GrowthStage, HABITS, Habit, KINDS, Kind,
    Network, PendingsQuota, Place, Plan, QuotaScope, RoomFor, STEPS, SecondCrash, Step, Survival, TERMS, Target, Tear,
    Tuning,
};
use crate::random::Rng;

/// Each multiple of this seed has a long plan. The long plans then take about a third of the CPU time.
const LONG_PLAN_EVERY: u64 = 8;

/// The time for the cluster to recover from its last faults, for two nodes to catch up, and for a deposition.
const GROWTH_MS: u64 = 3_500;

/// The time for the cluster to recover from one deposition during its growth, and for the next.
const FURTHER_STAGE_MS: u64 = 2_500;

/// One seed in this many draws RocksDB, which is slower and uses real files. About half of those keep it.
const ROCKS_ONE_IN: u64 = 6;

/// These habits make the transfers of other habits fail, so fewer seeds and clients have them.
const RARE_HABITS: [Habit; 2] = [Habit::Control, Habit::Refund];

/// A leader that is cut off for this long becomes too stale to serve a backup.
const STALE_LEADER_MS: u64 = 8_000;

impl Plan {
    /// Returns the random plan of a seed.
    pub fn of_seed(seed: u64) -> Plan {
        if seed.is_multiple_of(LONG_PLAN_EVERY) { Plan::long(seed) } else { Plan::short(seed) }
    }

    /// Draws a long plan, which has time for large logs, for repeated faults and for the timeouts of `continent`.
    pub(super) fn long(seed: u64) -> Plan {
        let mut plan = Plan::draw_basis(seed);
        // The order matters, because a step looks at what the earlier steps have added.
        plan.keep_log_for_absent_voters();
        plan.add_complete_upgrade();
        plan.add_read_replicas();
        plan.add_backup();
        plan.add_transactions();
        plan.add_conditions();
        plan.narrow_limits_of_holds();
        plan.add_racers();
        plan.tuning.flush_events = plan.tuning.flush_events.max(plan.flush_events_min());
        plan.add_short_pages();
        plan.add_further_callers();
        plan.add_pendings_quota();
        plan.add_low_disks();
        plan.add_forger();
        plan.add_interrupted_init();
        plan.add_overlapping_sequences();
        plan.add_damage();
        plan.add_depositions();
        plan.add_places();
        plan.add_member_changes();
        plan.add_rollback();
        plan.prepend_gradual_partition();
        plan.add_liveness_phase();
        plan.keep_deterministic();
        plan
    }

    /// Draws what every plan has: the cluster, its tuning, the ordinary clients, and faults.
    fn draw_basis(seed: u64) -> Plan {
        let mut rng = Rng::new(seed, "plan");
        let nodes = if rng.percent(70) { 3 } else { 5 };
        let duration_ms = rng.range(8, 25) * 1_000;
        let tuning = draw_tuning(seed, &mut rng);
        let clients = draw_clients(seed, &mut rng);

        let mut faults = draw_faults(nodes, duration_ms, &mut rng);
        faults.extend(draw_frequent_faults(seed, duration_ms));
        faults.extend(draw_torn_logs(seed, nodes, duration_ms, tuning.segment_bytes));
        faults.sort_by_key(|fault| fault.at_ms);

        let engine = if rng.below(ROCKS_ONE_IN) == 0 { Engine::Rocks } else { Engine::Memory };
        let changes_versions = faults.iter().any(|fault| fault.kind.is_about_versions());
        let older = if changes_versions { draw_older_nodes(nodes, &mut rng) } else { 0 };
        Plan { engine, tuning, clients, faults, older, ..Plan::quiet(seed, nodes, duration_ms) }
    }

    /// Adds a fault, and keeps the faults in the order of their times.
    fn insert_fault(&mut self, fault: Fault) {
        self.faults.push(fault);
        self.faults.sort_by_key(|fault| fault.at_ms);
    }

    /// Replaces RocksDB if a fault charges time for each byte, because the sizes of its files vary between runs.
    fn keep_deterministic(&mut self) {
        let counts_bytes = |fault: &Fault| {
            matches!(fault.kind, Kind::LowBandwidth { .. } | Kind::SlowUplink { .. } | Kind::SlowCpu { .. })
        };
        if self.faults.iter().any(counts_bytes) {
            self.engine = Engine::Memory;
        }
    }

    /// Keeps the log for absent voters in some seeds, unless a fault needs a snapshot transfer.
    fn keep_log_for_absent_voters(&mut self) {
        let mut rng = Rng::new(self.seed, "absent voters");
        let needs_transfer = self.faults.iter().any(|fault| {
            matches!(fault.kind, Kind::SnapshotCut { .. } | Kind::SnapshotDamaged | Kind::SnapshotForeign)
        });
        if !needs_transfer && rng.percent(25) {
            self.tuning.absent_voter_log_bytes = *rng.pick(&[64 << 10, 1 << 30]);
        }
    }

    /// Replaces the drawn faults about versions by a complete upgrade, in some seeds. The newer version is requested
    /// while exactly one node is old, and again when none is. In the end, the older binary is installed again.
    fn add_complete_upgrade(&mut self) {
        let mut rng = Rng::new(self.seed, "complete upgrade");
        if !rng.percent(15) {
            return;
        }

        let nodes_count = self.nodes as u64;
        let old_node = rng.below(nodes_count);
        self.older = 1 << old_node;

        // Above 100 percent, the version is requested after the last node has restarted.
        let upgrade = Kind::RollingUpgrade { back: false, finalize_percent: Some(170) };
        let downgrade = Kind::RollingUpgrade { back: true, finalize_percent: None };
        self.faults.retain(|fault| !fault.kind.is_about_versions());
        self.faults.extend([
            Fault { at_ms: rng.below(300), for_ms: 0, kind: Kind::Finalize },
            Fault { at_ms: 2_400, for_ms: 1_500 / nodes_count, kind: upgrade },
            // Another fault may have kept a node from answering the upgrade's own request.
            Fault { at_ms: self.duration_ms - 2_500, for_ms: 0, kind: Kind::Finalize },
            Fault { at_ms: self.duration_ms - 1_700, for_ms: 600 / nodes_count, kind: downgrade },
        ]);
        self.faults.sort_by_key(|fault| fault.at_ms);
    }

    /// Adds two clients that send transactions, in most seeds. The other clients keep their habits and their pace.
    fn add_transactions(&mut self) {
        let mut rng = Rng::new(self.seed, "transactions");
        if rng.percent(75) {
            self.clients.extend([ClientPlan::transacting(60), ClientPlan::linking(100)]);
        }
    }

    /// Lets the first client that sends transactions also send conditions, in most seeds with transactions.
    fn add_conditions(&mut self) {
        let mut rng = Rng::new(self.seed, "conditions");
        let transacting = self.clients.iter_mut().find(|client| client.habits.contains(&Habit::Transact));
        if let Some(client) = transacting
            && rng.percent(65)
        {
            client.habits.push(Habit::Require);
        }
    }

    /// Makes the cache of pending transfers and an expiry entry smaller than some holds, in many seeds with
    /// transactions.
    fn narrow_limits_of_holds(&mut self) {
        let mut rng = Rng::new(self.seed, "limits of holds");
        if !self.links_steps() {
            return;
        }
        if rng.percent(75) {
            self.tuning.cached_pendings_max = Some(rng.range(3, 20) as usize);
        }

        // Small entries work off a backlog slowly, and the final checks wait only a limited time for an expiry.
        let makes_backlog = |client: &ClientPlan| {
            let sets_timeouts = |habit: &Habit| matches!(habit, Habit::Expire | Habit::TwoPhase | Habit::Close);
            let events_per_second_max = client.events_max * 1_000 / client.think_ms.max(1);
            client.habits.iter().any(sets_timeouts) && events_per_second_max > 100
        };
        if !self.clients.iter().any(makes_backlog) {
            self.tuning.expiries_per_entry_max = Some(2);
        }
    }

    /// Adds two clients that race for the last money of the same wallets, in some seeds with few wallets.
    fn add_racers(&mut self) {
        if self.tuning.wallets <= 12 && Rng::new(self.seed, "racers").percent(25) {
            let racer = ClientPlan { habits: vec![Habit::Race], events_max: 1, ..ClientPlan::transacting(80) };
            self.clients.extend([racer.clone(), racer]);
        }
    }

    /// Returns the fewest events that one flush may write. RocksDB doesn't compact here, so each flush slows all later
    /// reads: the more the clients send, the larger a flush must be.
    pub fn flush_events_min(&self) -> usize {
        match self.engine {
            Engine::Rocks => self.events_in_100_ms().max(50),
            Engine::Memory => 1,
        }
    }

    /// Estimates how many events the clients send in 100 ms, if each request has as many as it may.
    fn events_in_100_ms(&self) -> usize {
        let of_client = |client: &ClientPlan| client.events_max * 100 / client.think_ms.max(1);
        self.clients.iter().map(of_client).sum::<u64>() as usize
    }

    /// Lets a little text end a page of change events, in some seeds. The final checks read all events in a limited
    /// time, so the more the clients send, the larger a page must be.
    fn add_short_pages(&mut self) {
        if Rng::new(self.seed, "short pages").percent(30) {
            let text_bytes = 8 * self.events_in_100_ms();
            self.tuning.page_text_bytes_max = Some(text_bytes.max(1 << 10));
        }
    }

    /// Adds each workload that runs beside the plan's clients, in some seeds.
    fn add_further_callers(&mut self) {
        let mut rng = Rng::new(self.seed, "further callers");
        if rng.percent(35) {
            self.callers_sharing = rng.range(4, 12) as u32;
        }
        self.repeats_chains = rng.percent(35);
        self.administers = Rng::new(self.seed, "administers").percent(15);
        // An upgrade changes the rules for names, so most plans with an older binary use them.
        self.uses_names = rng.percent(if self.older == 0 { 20 } else { 70 });
        if Rng::new(self.seed, "uses vouchers").percent(35) {
            self.vouchers = Some(TERMS.into());
        }
    }

    /// Adds a quota of pending transfers, in some seeds. The quota never covers the vouchers' ledger, because the
    /// service could then sell nothing.
    fn add_pendings_quota(&mut self) {
        let mut rng = Rng::new(self.seed, "quota of pending transfers");
        let quota = match rng.below(3) {
            0 if self.vouchers.is_none() => PendingsQuota { scope: QuotaScope::Cluster, max: rng.range(20, 60) },
            1 if self.vouchers.is_none() => PendingsQuota { scope: QuotaScope::EachLedger, max: rng.range(8, 24) },
            _ => PendingsQuota { scope: QuotaScope::OneLedger, max: rng.range(8, 24) },
        };
        if rng.percent(45) {
            self.pendings_quota = Some(quota);
        }
    }

    /// Adds the fault `disk-low`, in some seeds with transactions. It begins when holds are open, and lasts until the
    /// nodes have reported their free space several times.
    fn add_low_disks(&mut self) {
        let mut rng = Rng::new(self.seed, "low disks");
        if self.links_steps() && rng.percent(55) {
            // This client opens enough holds for some to be ended while the disks are low.
            self.clients.push(ClientPlan::transacting(30));
            let for_ms = rng.range(2_500, 4_000);
            let at_ms = rng.range(2_000, self.duration_ms - for_ms);
            let kind = Kind::draw("disk-low", self.nodes, &mut rng);
            self.insert_fault(Fault { at_ms, for_ms, kind });
        }
    }

    /// Adds a backup, in a third of the seeds. Some of those cut a leader off until it is too stale to serve its log.
    fn add_backup(&mut self) {
        let mut rng = Rng::new(self.seed, "takes backups");
        self.takes_backups = rng.percent(33);

        let earliest_ms = 2_000;
        let has_time = self.duration_ms > earliest_ms + STALE_LEADER_MS;
        if self.takes_backups && has_time && rng.percent(40) {
            let at_ms = rng.range(earliest_ms, self.duration_ms - STALE_LEADER_MS);
            self.insert_fault(Fault { at_ms, for_ms: STALE_LEADER_MS, kind: Kind::LeaderAlone });
        }
    }

    /// Adds the caller whose transfers have the bytes of log records (`actors/forger.rs`), to the plans whose logs
    /// reuse their files soonest. Two nodes then crash, so that their recovery searches a reused file.
    fn add_forger(&mut self) {
        let reuses_files_soon =
            self.tuning.segment_bytes <= 32 << 10 && self.tuning.snapshot_after_log_bytes <= 64 << 10;
        if !reuses_files_soon {
            return;
        }
        self.forges_records = true;

        let mut rng = Rng::new(self.seed, "crashes for the forger");
        for node in [Target::Node(0), Target::Node(1)] {
            let at_ms = rng.range(self.duration_ms / 3, self.duration_ms - 1_000);
            // The next sync of the log's directory mostly makes a reused file the newest segment.
            let step = Step { act: Act::SyncDirectory, place: Place::Log, skip: 0, before: false };
            let kind = Kind::CrashAtStep { node, step, survival: Survival::Nothing };
            self.insert_fault(Fault { at_ms, for_ms: 100, kind });
        }
    }

    /// Places the clients, and spreads the data centres over a continent in about a quarter of all seeds.
    fn add_places(&mut self) {
        let mut rng = Rng::new(self.seed, "places");
        for client in &mut self.clients {
            client.data_center = Some(*rng.pick(&DataCenter::ALL));
        }

        // The races of the voucher service, and the cuts during a promotion, are timed for short round trips.
        let needs_metro = self.vouchers.is_some() || self.faults.iter().any(|fault| fault.kind.grows());
        if !needs_metro && rng.percent(55) {
            self.spread_over_continent(&mut rng);
        }
    }

    /// Selects the network with long round trips, and lengthens faults to suit its longer leader lease.
    fn spread_over_continent(&mut self, rng: &mut Rng) {
        self.network = Network::Continent;
        // With long round trips, small entries would fall behind the expiries.
        self.tuning.expiries_per_entry_max = None;

        let lease_ms = self.network.setting().timings().election_max.as_millis() as u64;
        for fault in &mut self.faults {
            let is_cut = matches!(fault.kind, Kind::DataCenterLost { .. } | Kind::Partition { .. } | Kind::LeaderAlone);
            if fault.kind == Kind::LeaderDeposed {
                fault.for_ms += lease_ms / 2;
            } else if matches!(fault.kind, Kind::GradualPartition(_)) || (is_cut && rng.percent(50)) {
                // Few cuts would otherwise outlast the lease and the election timeout.
                fault.for_ms += 2 * lease_ms;
            }
        }
    }

    /// Lets an operator change the members in two thirds of the plans whose faults allow that. The changes come late,
    /// so that a deposition and the early faults meet as many nodes as they were drawn for.
    fn add_member_changes(&mut self) {
        if self.allows_member_changes() && Rng::new(self.seed, "changes members").percent(66) {
            let for_ms = Rng::new(self.seed, "time for changes of members").range(8_000, 12_000);
            self.changes_members_from_ms = Some(self.duration_ms.saturating_sub(for_ms).max(2_500));
        }
    }

    /// Adds faults that replace a leader within its lease: one at the start, and one while the cluster grows.
    ///
    /// The lease is the time after a heartbeat in which followers normally elect no other leader. A leader that is
    /// replaced so early doesn't know of it yet, and would serve stale reads unless a quorum confirms each read.
    ///
    /// A deposition needs a healthy cluster, so the first comes before most other faults, and the second after all.
    fn add_depositions(&mut self) {
        let mut rng = Rng::new(self.seed, "depositions");
        let early_percent = if self.nodes == 5 { 70 } else { 20 };
        if rng.percent(early_percent) {
            let at_ms = rng.below(1_000);
            let for_ms = rng.range(500, 1_500);
            self.insert_fault(Fault { at_ms, for_ms, kind: Kind::LeaderDeposed });
        }

        let stages = draw_growth_stages(&mut rng);
        // Growth makes a run slower, so half of these faults are dropped. Those in a joint configuration are all kept,
        // because a wrong quorum shows least often there.
        let is_joint = stages[0] == GrowthStage::Joint;
        let is_kept = is_joint || rng.percent(50);
        if is_kept && self.nodes == 3 {
            self.append_growth(stages);
        }
    }

    /// Extends the load by a period in which the cluster grows. The other faults end before that period, so that they
    /// meet as many nodes as they were drawn for.
    fn append_growth(&mut self, stages: Vec<GrowthStage>) {
        let end_ms = self.duration_ms;
        for fault in &mut self.faults {
            // The `for_ms` of a rolling fault is the time between two nodes, and not its duration.
            let is_rolling = matches!(fault.kind, Kind::RollingRestart | Kind::RollingUpgrade { .. });
            if !is_rolling {
                fault.for_ms = fault.for_ms.min(end_ms - fault.at_ms);
            }
        }
        self.duration_ms += GROWTH_MS + FURTHER_STAGE_MS * (stages.len() as u64 - 1);
        self.faults.push(Fault { at_ms: end_ms, for_ms: 600, kind: Kind::LeaderDeposedGrowing { stages } });
    }
}

/// Draws the bit mask of the nodes that begin as an older binary: mostly all, as before an upgrade, and otherwise some,
/// as after an interrupted upgrade.
pub(super) fn draw_older_nodes(nodes: usize, rng: &mut Rng) -> u32 {
    let all = (1 << nodes) - 1;
    if rng.percent(60) { all } else { rng.range(1, u64::from(all)) as u32 }
}

fn draw_tuning(seed: u64, rng: &mut Rng) -> Tuning {
    Tuning {
        segment_bytes: *rng.pick(&[32 << 10, 128 << 10, 1 << 20]),
        cache_bytes: *rng.pick(&[8 << 10, 256 << 10, 8 << 20]),
        snapshot_after_log_bytes: *rng.pick(&[64 << 10, 512 << 10, 64 << 20]),
        log_retention_entries: *rng.pick(&[0, 10, 1_000]),
        absent_voter_log_bytes: 0,
        flush_events: *rng.pick(&[1, 20, 300, 100_000]),
        deadline_ms: *rng.pick(&[500, 2_000, 5_000]),
        wallets: *rng.pick(&[3, 12, 60]),
        scrub_pause_ms: *rng.pick(&[300, 1_000, 3_000]),
        disk_delay_ms: *rng.pick(&[0, 0, 0, 5, 20]),
        hurried_calls_percent: *rng.pick(&[5, 30]),
        accounts_per_stripe: Rng::new(seed, "stripes").percent(50).then_some(32),
        page_text_bytes_max: None,
        expiries_per_entry_max: None,
        cached_pendings_max: None,
    }
}

/// Draws the ordinary clients. The seed enables a subset of all habits, and each client gets a subset of these.
///
/// A habit is a kind of request that a client sends. With few habits each occurs often, so a run reaches states that
/// an even mix of all habits would not (swarm testing).
fn draw_clients(seed: u64, rng: &mut Rng) -> Vec<ClientPlan> {
    let mut rare_rng = Rng::new(seed, "rare habits");
    let rare_habits = draw_subset(&RARE_HABITS, 50, &mut rare_rng);
    let common_habits = draw_common_habits(rng);
    let has_bulk_client = rng.percent(15);
    let clients_count = rng.range(2, 6);
    // Faults cost less time than calls, so half of the seeds have few calls.
    let think_times_ms: &[u64] = if rng.percent(50) { &[50, 200] } else { &[5, 20, 50, 200] };

    let mut clients = Vec::new();
    for index in 0..clients_count {
        let mut habits = draw_subset(&common_habits, 60, rng);
        // Each client has at least one habit, and every other client pays.
        habits.push(if index.is_multiple_of(2) { Habit::Pay } else { *rng.pick(&common_habits) });
        habits.extend(draw_subset(&rare_habits, 50, &mut rare_rng));

        let think_ms = *rng.pick(think_times_ms);
        let events_max = if has_bulk_client && index == 0 { 400 } else { *rng.pick(&[1, 4, 20]) };
        clients.push(ClientPlan { habits, think_ms, events_max, data_center: None });
    }
    clients
}

/// Draws the habits that a seed enables, apart from the rare habits and those that get clients of their own.
fn draw_common_habits(rng: &mut Rng) -> Vec<Habit> {
    let mut candidates = HABITS.to_vec();
    candidates.retain(|habit| !RARE_HABITS.contains(habit) && !habit.sends_steps());
    let mut enabled = draw_subset(&candidates, 60, rng);

    // A run without transfers and reads could show no lost write.
    for needed in [Habit::Pay, Habit::Lookup] {
        if !enabled.contains(&needed) {
            enabled.push(needed);
        }
    }
    enabled
}

/// Keeps each item with a probability of `percent`.
fn draw_subset<T: Copy>(items: &[T], percent: u64, rng: &mut Rng) -> Vec<T> {
    let mut subset = Vec::new();
    for item in items {
        if rng.percent(percent) {
            subset.push(*item);
        }
    }
    subset
}

/// Draws faults at random times, from the kinds that the seed enables. Returns them in the order of their times.
fn draw_faults(nodes: usize, duration_ms: u64, rng: &mut Rng) -> Vec<Fault> {
    let enabled = draw_enabled_kinds(rng);
    if enabled.is_empty() {
        return Vec::new();
    }

    let mean_interval_ms: u64 = *rng.pick(&[1_000, 2_000, 4_000]);
    let spread_percent = *rng.pick(&[0, 0, 30]);
    let mut faults = Vec::new();
    for _ in 0..duration_ms / mean_interval_ms {
        let name = draw_by_weight(&enabled, rng);
        let at_ms = rng.below(duration_ms);
        let for_ms = draw_duration_ms(rng);
        let is_spread = rng.percent(spread_percent);
        let kinds =
            if is_spread { draw_for_several_nodes(name, nodes, rng) } else { vec![Kind::draw(name, nodes, rng)] };
        faults.extend(kinds.into_iter().map(|kind| Fault { at_ms, for_ms, kind }));
    }

    // Some counters and backoffs of a node matter only when the same fault comes again and again.
    if rng.percent(30) {
        let kind = Kind::draw(draw_by_weight(&enabled, rng), nodes, rng);
        let for_ms = draw_duration_ms(rng).min(duration_ms / 4);
        let period_ms = for_ms + rng.range(500, 2_500);
        let times_ms = (0..duration_ms).step_by(period_ms as usize);
        faults.extend(times_ms.map(|at_ms| Fault { at_ms, for_ms, kind: kind.clone() }));
    }

    faults.sort_by_key(|fault| fault.at_ms);
    super::fit_faults(&mut faults, nodes, duration_ms);
    faults
}

fn draw_duration_ms(rng: &mut Rng) -> u64 {
    match rng.below(4) {
        0 => rng.range(10, 300),
        1 | 2 => rng.range(300, 2_500),
        _ => rng.range(2_500, 8_000),
    }
}

/// Draws one fault, and gives it to two or more nodes. A fault that has no single node is returned once.
fn draw_for_several_nodes(name: &str, nodes: usize, rng: &mut Rng) -> Vec<Kind> {
    let mut node_indexes = Vec::from_iter(0..nodes);
    rng.shuffle(&mut node_indexes);
    node_indexes.truncate(rng.range(2, nodes as u64) as usize);

    // Each clone of the generator draws the same fields.
    let draw_at = |node_index: usize| Kind::draw_at(name, Target::Node(node_index), nodes, &mut rng.clone());
    let mut kinds = Vec::from_iter(node_indexes.into_iter().map(draw_at));
    kinds.dedup();
    kinds
}

/// Draws the kinds of faults that a seed enables.
fn draw_enabled_kinds(rng: &mut Rng) -> Vec<&'static Description> {
    // A relay on all links doubles the time of a run, so only one seed in four may have it.
    let allows_relay = rng.percent(25);
    let candidates = Vec::from_iter(KINDS.iter().filter(|kind| kind.weight > 0));
    let mut enabled = draw_subset(&candidates, 40, rng);
    enabled.retain(|kind| allows_relay || !kind.needs_relay);
    enabled
}

/// Draws the name of one of these kinds, with a probability in proportion to its weight.
fn draw_by_weight(kinds: &[&Description], rng: &mut Rng) -> &'static str {
    rng.pick_weighted(kinds, |kind| kind.weight).name
}

/// Draws two faults that are each in one seed of three. Only they widen a window that is otherwise too short to
/// observe: between a vote and its sync, and between a replica's request for the commit index and the response.
fn draw_frequent_faults(seed: u64, duration_ms: u64) -> Vec<Fault> {
    let mut rng = Rng::new(seed, "frequent faults");
    let far_replica = Kind::SlowLink { a: Target::Leader, b: Target::Follower(rng.below(2) as usize), ms: 100 };
    let mut faults = Vec::new();
    for (kind, for_ms) in [(Kind::StorageHangs, 1_500), (far_replica, 5_000)] {
        if rng.percent(33) {
            faults.push(Fault { at_ms: rng.below(duration_ms - for_ms), for_ms, kind });
        }
    }
    faults
}

/// Draws several torn logs, in two seeds of five. They spare the beginning and the end of the load, where depositions
/// need a healthy cluster.
fn draw_torn_logs(seed: u64, nodes: usize, duration_ms: u64, segment_bytes: u64) -> Vec<Fault> {
    let mut rng = Rng::new(seed, "torn logs");
    if !rng.percent(40) {
        return Vec::new();
    }
    let has_small_segments = segment_bytes <= 128 << 10;
    let mut faults = Vec::new();
    let count = 2 + duration_ms / 6_000;
    for _ in 0..count {
        let node = draw_target(nodes, &mut rng);
        let kind = draw_torn_log(node, has_small_segments, &mut rng);
        faults.push(Fault { at_ms: rng.range(1_500, duration_ms - 2_000), for_ms: rng.range(10, 200), kind });
    }
    faults
}

/// Draws one torn log. Only with small segments does a new segment begin soon enough for a crash to wait for it.
fn draw_torn_log(node: Target, has_small_segments: bool, rng: &mut Rng) -> Kind {
    let extent = match rng.below(10) {
        0 => Extent::All,
        1 => Extent::Majority,
        _ => Extent::One,
    };
    // A hole leaves the most for recovery to get wrong.
    let tear = match rng.below(6) {
        0 => Tear::Kill,
        1 => Tear::Hole,
        _ => *rng.pick(Tear::OF_POWER_FAILURE),
    };
    let second_crash = match rng.below(5) {
        0 => SecondCrash::InRecovery,
        1 => SecondCrash::AfterRecovery,
        2 if has_small_segments => SecondCrash::NextSegment,
        _ => SecondCrash::FirstAppends,
    };
    let at_new_segment = has_small_segments && rng.percent(30);
    Kind::TornLog { node, extent, tear, at_new_segment, second_crash }
}

impl Kind {
    /// Draws the fields of the fault with this name, for a cluster of `nodes` voters.
    pub fn draw(name: &str, nodes: usize, rng: &mut Rng) -> Kind {
        let node = draw_target(nodes, rng);
        Kind::draw_at(name, node, nodes, rng)
    }

    /// Draws the fields of a fault as [`Kind::draw`] does. A fault of a single node or link affects `node`.
    fn draw_at(name: &str, node: Target, nodes: usize, rng: &mut Rng) -> Kind {
        let [a, b] = draw_link(node, nodes, rng);
        match name {
            "kill" => Kind::Kill { node },
            "power-off" => Kind::PowerOff { node },
            "power-cut" => Kind::PowerCut,
            "crash-loop" => Kind::CrashLoop { node, times: rng.range(2, 6) },
            "quorum-lost" => Kind::QuorumLost,
            "data-center-lost" => Kind::DataCenterLost { of: node },
            "partition" => {
                let all_nodes_mask: u64 = (1 << nodes) - 1;
                Kind::Partition { first: rng.range(1, all_nodes_mask - 1) as u32 }
            }
            "one-way" => Kind::OneWay { from: a, to: b },
            "partial" => Kind::Partial { a, b },
            "bridge" => Kind::Bridge { node },
            "ring" => Kind::Ring,
            "leader-alone" => Kind::LeaderAlone,
            "leader-deposed" => Kind::LeaderDeposed,
            "leader-deposed-growing" => Kind::LeaderDeposedGrowing { stages: draw_growth_stages(rng) },
            "gradual-partition" => Kind::GradualPartition(sequences::draw_gradual_partition(rng)),
            "swizzle" => Kind::Swizzle,
            "hold" => Kind::Hold { a, b },
            "slow-link" => Kind::SlowLink { a, b, ms: *rng.pick(&[20, 100, 400]) },
            "pause" => Kind::Pause { node },
            "loss" => Kind::Loss { a, b, permille: *rng.pick(&[2, 10, 50]) },
            "slow-node" => Kind::SlowNode { node, ms: *rng.pick(&[10, 50, 200]) },
            "slow-cpu" => Kind::SlowCpu { node, bytes_per_ms: *rng.pick(&[10, 50, 300]) },
            "crash-at-step" => {
                let step = draw_step(rng);
                Kind::CrashAtStep { node, step, survival: *rng.pick(&[Survival::Nothing, Survival::Some]) }
            }
            "torn-log" => draw_torn_log(node, true, rng),
            "snapshot-cut" => {
                let end = *rng.pick(&[End::Sender, End::Receiver]);
                Kind::SnapshotCut { end, after: rng.below(4) }
            }
            "snapshot-damaged" => Kind::SnapshotDamaged,
            "snapshot-foreign" => Kind::SnapshotForeign,
            "snapshot-older" => Kind::SnapshotOlder { node },
            "no-new-connections" => Kind::NoNewConnections { node },
            "large-messages-lost" => Kind::LargeMessagesLost { node },
            "duplicate" => Kind::Duplicate { node, percent: *rng.pick(&[5, 30, 100]) },
            "replay" => Kind::Replay { node, calls: rng.range(1, 30) },
            "rolling-restart" => Kind::RollingRestart,
            "rolling-upgrade" => {
                let back = rng.percent(35);
                let finalize_percent = if rng.percent(70) { Some(rng.below(160)) } else { None };
                Kind::RollingUpgrade { back, finalize_percent }
            }
            "finalize" => Kind::Finalize,
            "disk-hangs" => Kind::DiskHangs { node },
            "storage-hangs" => Kind::StorageHangs,
            "slow-disk" => Kind::SlowDisk { node, ms: *rng.pick(&[10, 50, 300]) },
            "slow-syncs" => Kind::SlowSyncs { ms: *rng.pick(&[350, 700, 1_000]) },
            "slow-apply" => Kind::SlowApply { node, ms: *rng.pick(&[300, 3_000, 3_600_000]) },
            "slow-flush" => Kind::SlowFlush { node, ms: *rng.pick(&[300, 3_000, 3_600_000]) },
            "low-bandwidth" => Kind::LowBandwidth { kbit_per_s: *rng.pick(&[5_000, 12_000]) },
            "slow-uplink" => Kind::SlowUplink { node, kbit_per_s: *rng.pick(&[100, 500, 5_000]) },
            "one-way-connections" => Kind::OneWayConnections { node, accepts: rng.percent(30) },
            "falls-behind" => Kind::FallsBehind { node, mebibytes: *rng.pick(&[1, 4]) },
            "sync-fails" => Kind::SyncFails { node },
            "disk-full" => Kind::DiskFull { node },
            "disk-low" => {
                let majority = nodes / 2 + 1;
                let count = *rng.pick(&[1, majority, majority, nodes]);
                let room_for = *rng.pick(&[RoomFor::FewHolds, RoomFor::Splits, RoomFor::Nothing]);
                Kind::DiskLow { node, count, room_for }
            }
            "damage" => Kind::Damage(damage::draw_damage(node, rng)),
            "wrong-digest" => Kind::WrongDigest { node },
            "clock-offset" => Kind::ClockOffset { node, ms: draw_skew_ms(rng) },
            "clocks-offset" => Kind::ClocksOffset { ms: draw_skew_ms(rng) },
            "clock-drift" => Kind::ClockDrift { node, ppm: *rng.pick(&[-100_000, -500, 500, 100_000]) },
            "clock-jump" => Kind::ClockJump { node, ms: draw_skew_ms(rng) },
            "snapshot" => Kind::Snapshot { node },
            "move-leader" => Kind::MoveLeader,
            "replace" => Kind::Replace { node },
            "grow" => Kind::Grow,
            "wipe" => Kind::Wipe { node },
            "disk-restored" => Kind::DiskRestored { node: draw_follower(nodes, rng) },
            "disk-rolled-back" => Kind::DiskRolledBack { node },
            "entry-skipped" => Kind::EntrySkipped,
            "retry-storm" => Kind::RetryStorm,
            _ => unreachable!("{name} is not in the table of kinds"),
        }
    }
}

/// Draws when leaders are deposed during a growth. A promotion that must be repeated is interrupted again.
fn draw_growth_stages(rng: &mut Rng) -> Vec<GrowthStage> {
    // A promotion takes two commits.
    let promoting = GrowthStage::Promoting { after_ms: rng.below(40) };
    let first = *rng.pick(&[GrowthStage::Learners, GrowthStage::Joint, promoting]);
    if first.leaves_learners() { vec![first, GrowthStage::Replicated] } else { vec![first] }
}

/// Draws the leader, a follower, or a node whatever its role.
fn draw_target(nodes: usize, rng: &mut Rng) -> Target {
    match rng.below(10) {
        0..4 => Target::Leader,
        4..7 => draw_follower(nodes, rng),
        _ => Target::Node(rng.below(nodes as u64) as usize),
    }
}

/// Draws one of the leader's `nodes - 1` followers.
fn draw_follower(nodes: usize, rng: &mut Rng) -> Target {
    Target::Follower(rng.below(nodes as u64 - 1) as usize)
}

/// Draws the ends of a link between `node` and another node, in either order.
fn draw_link(node: Target, nodes: usize, rng: &mut Rng) -> [Target; 2] {
    let distance = rng.range(1, nodes as u64 - 1) as usize;
    let other = match node {
        Target::Leader => Target::Follower(distance - 1),
        Target::Follower(_) => Target::Leader,
        Target::Node(index) => Target::Node((index + distance) % nodes),
    };
    if rng.percent(50) { [node, other] } else { [other, node] }
}

/// Draws the error of a clock, from 50 ms to an hour, in either direction.
fn draw_skew_ms(rng: &mut Rng) -> i64 {
    let size: i64 = *rng.pick(&[50, 500, 5_000, 600_000, 3_600_000]);
    if rng.percent(50) { -size } else { size }
}

/// Draws the disk operation at which the power fails. Only a frequent operation can be skipped often and still occur.
fn draw_step(rng: &mut Rng) -> Step {
    let (act, place) = *rng.pick(STEPS);
    let is_frequent = place == Place::Log && matches!(act, Act::Write | Act::Sync);
    let skip = if is_frequent { rng.below(200) } else { rng.below(2) };
    Step { act, place, skip, before: rng.percent(50) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_is_deterministic_and_serializable() {
        for seed in 0..200 {
            let plan = Plan::of_seed(seed);
            assert_eq!(plan, Plan::of_seed(seed));
            let text = serde_json::to_string(&plan).unwrap();
            assert_eq!(serde_json::from_str::<Plan>(&text).unwrap(), plan);
        }
    }

    #[test]
    fn every_fault_and_every_habit_is_drawn() {
        let plans: Vec<Plan> = (0..2_000).map(Plan::of_seed).collect();
        // Those without a weight are for scenarios.
        for Description { name, .. } in KINDS.iter().filter(|kind| kind.weight > 0) {
            assert!(plans.iter().any(|plan| plan.faults.iter().any(|fault| fault.kind.name() == *name)), "{name}");
        }
        for habit in HABITS {
            let has = |plan: &Plan| plan.clients.iter().any(|client| client.habits.contains(habit));
            assert!(plans.iter().any(has), "{habit:?}");
        }
        assert!(plans.iter().any(|plan| plan.engine == Engine::Rocks));
        assert!(plans.iter().all(|plan| plan.faults.is_sorted_by_key(|fault| fault.at_ms)));
    }

    #[test]
    fn many_plans_finalize_while_exactly_one_node_is_old() {
        let mut count = 0;
        for plan in (0..800).map(Plan::long) {
            let first = plan.faults.iter().find(|fault| fault.kind.is_about_versions());
            if plan.older.count_ones() == 1 && first.is_some_and(|fault| fault.kind == Kind::Finalize) {
                plan.validate().unwrap();
                count += 1;
            }
        }
        assert!((80..180).contains(&count), "{count}");
    }

    #[test]
    fn fault_names_match_the_table() {
        for Description { name, .. } in KINDS {
            for seed in 0..20 {
                assert_eq!(Kind::draw(name, 3, &mut Rng::new(seed, "test")).name(), *name);
            }
        }
    }

    #[test]
    fn the_power_fails_at_every_step() {
        let mut rng = Rng::new(1, "test");
        let drawn: Vec<Kind> = (0..1_000).map(|_| Kind::draw("crash-at-step", 3, &mut rng)).collect();
        for (act, place) in STEPS {
            let is_at_step = |kind: &Kind| match kind {
                Kind::CrashAtStep { step, .. } => step.act == *act && step.place == *place,
                _ => false,
            };
            assert!(drawn.iter().any(is_at_step), "{act:?} {place:?}");
        }
    }
}
