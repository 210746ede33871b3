//! Generates a random plan from a seed.

mod read_replicas;

use super::{
    Act, ClientPlan, DataCenter, Description, End, Engine, Extent, Fault, GrowthStage, HABITS, Habit, KINDS, Kind,
    Network, PendingsQuota, Place, Plan, QuotaScope, RoomFor, STEPS, SecondCrash, Step, Survival, TERMS, Target, Tear,
    Tuning,
};
use crate::random::Rng;

/// The time for the cluster to recover from its last faults, for two nodes to catch up, and for a deposition.
const GROWTH_MS: u64 = 3_500;

impl Plan {
    /// The plan of a seed.
    pub fn of_seed(seed: u64) -> Plan {
        let mut rng = Rng::new(seed, "plan");
        let nodes = if rng.percent(70) { 3 } else { 5 };
        let duration_ms = rng.range(8, 25) * 1_000;
        let tuning = Tuning {
            segment_bytes: *rng.pick(&[32 << 10, 128 << 10, 1 << 20]),
            cache_bytes: *rng.pick(&[8 << 10, 256 << 10, 8 << 20]),
            snapshot_after_log_bytes: *rng.pick(&[64 << 10, 512 << 10, 64 << 20]),
            log_entries_kept: *rng.pick(&[0, 10, 1_000]),
            flush_events: *rng.pick(&[1, 20, 300, 100_000]),
            deadline_ms: *rng.pick(&[500, 2_000, 5_000]),
            wallets: *rng.pick(&[3, 12, 60]),
            accounts_per_stripe: Rng::new(seed, "stripes").percent(50).then_some(32),
            page_text_bytes_max: None,
            expiries_per_entry_max: None,
            cached_pendings_max: None,
        };
        let clients = clients(seed, &mut rng);
        let mut faults = faults(nodes, duration_ms, &mut rng);
        faults.extend(frequent_faults(seed, duration_ms));
        faults.extend(torn_logs(seed, nodes, duration_ms, tuning.segment_bytes));
        faults.sort_by_key(|fault| fault.at_ms);
        // RocksDB is slower and its files are real: one seed in twelve.
        let engine = if rng.below(12) == 0 { Engine::Rocks } else { Engine::Memory };
        let older = match faults.iter().any(|fault| fault.kind.is_about_versions()) {
            true => older(nodes, &mut rng),
            false => 0,
        };
        let mut plan = Plan { engine, tuning, clients, faults, older, ..Plan::quiet(seed, nodes, duration_ms) };
        plan.add_complete_upgrade();
        plan.add_read_replicas();
        plan.add_backup();
        plan.add_transactions();
        plan.narrow_limits_of_holds();
        plan.add_racers();
        plan.tuning.flush_events = plan.tuning.flush_events.max(plan.flush_events_min());
        plan.with_short_pages()
            .with_further_callers()
            .with_pendings_quota()
            .with_low_disks()
            .with_forger()
            .with_depositions()
            .with_places()
            .with_member_changes()
    }

    /// Replaces the drawn faults about versions by a complete upgrade, in some seeds. The newer version is requested
    /// while exactly one node is old, and again when none is. In the end, the older binary is installed again.
    fn add_complete_upgrade(&mut self) {
        let mut rng = Rng::new(self.seed, "complete upgrade");
        if !rng.percent(15) {
            return;
        }
        let nodes_count = self.nodes as u64;
        self.older = 1 << rng.below(nodes_count);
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

    /// RocksDB doesn't compact here, so each flush slows all later reads: the more the clients send, the larger a flush
    /// must be.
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
    fn with_short_pages(mut self) -> Plan {
        if Rng::new(self.seed, "short pages").percent(30) {
            let text_bytes = 8 * self.events_in_100_ms();
            self.tuning.page_text_bytes_max = Some(text_bytes.max(1 << 10));
        }
        self
    }

    fn with_further_callers(self) -> Plan {
        let mut rng = Rng::new(self.seed, "further callers");
        let callers_sharing = if rng.percent(35) { rng.range(4, 12) as u32 } else { 0 };
        let vouchers = Rng::new(self.seed, "uses vouchers").percent(35).then(|| TERMS.into());
        let reaches_quota = Rng::new(self.seed, "reaches a quota").percent(25);
        Plan { callers_sharing, repeats_chains: rng.percent(35), reaches_quota, vouchers, ..self }
    }

    /// Adds a quota of pending transfers, in some seeds. It spares the voucher service, which could sell nothing.
    fn with_pendings_quota(self) -> Plan {
        let mut rng = Rng::new(self.seed, "quota of pending transfers");
        let quota = match rng.below(3) {
            0 if self.vouchers.is_none() => PendingsQuota { scope: QuotaScope::Cluster, max: rng.range(20, 60) },
            1 if self.vouchers.is_none() => PendingsQuota { scope: QuotaScope::EachLedger, max: rng.range(8, 24) },
            _ => PendingsQuota { scope: QuotaScope::OneLedger, max: rng.range(8, 24) },
        };
        Plan { pendings_quota: rng.percent(45).then_some(quota), ..self }
    }

    /// Adds low disks, in some seeds with transactions. They begin when holds are open, and last for several reports.
    fn with_low_disks(mut self) -> Plan {
        let mut rng = Rng::new(self.seed, "low disks");
        if self.links_steps() && rng.percent(55) {
            // This client opens enough holds for some to be ended while the disks are low.
            self.clients.push(ClientPlan::transacting(30));
            let for_ms = rng.range(2_500, 4_000);
            let at_ms = rng.range(2_000, self.duration_ms - for_ms);
            self.faults.push(Fault { at_ms, for_ms, kind: Kind::draw("disk-low", self.nodes, &mut rng) });
            self.faults.sort_by_key(|fault| fault.at_ms);
        }
        self
    }

    /// Adds a backup, in a third of the seeds. Some of those cut a leader off until it is too stale to serve its log.
    fn add_backup(&mut self) {
        let mut rng = Rng::new(self.seed, "takes backups");
        self.takes_backups = rng.percent(33);
        let for_ms = 8_000;
        if self.takes_backups && self.duration_ms > for_ms + 2_000 && rng.percent(40) {
            let at_ms = rng.range(2_000, self.duration_ms - for_ms);
            self.faults.push(Fault { at_ms, for_ms, kind: Kind::LeaderAlone });
            self.faults.sort_by_key(|fault| fault.at_ms);
        }
    }

    /// Adds the forger, and the crashes that it waits for, to the plans whose logs reuse their files soonest.
    fn with_forger(mut self) -> Plan {
        let reuses_files_soon =
            self.tuning.segment_bytes <= 32 << 10 && self.tuning.snapshot_after_log_bytes <= 64 << 10;
        if !reuses_files_soon {
            return self;
        }
        self.forges_records = true;
        let mut rng = Rng::new(self.seed, "crashes for the forger");
        for node in 0..2 {
            let at_ms = rng.range(self.duration_ms / 3, self.duration_ms - 1_000);
            self = self.with_crash_at_new_segment(at_ms, Target::Node(node));
        }
        self
    }

    /// Places the clients, and spreads the data centres over a continent in about a quarter of all seeds.
    fn with_places(mut self) -> Plan {
        let mut rng = Rng::new(self.seed, "places");
        for client in &mut self.clients {
            client.data_center = Some(*rng.pick(&DataCenter::ALL));
        }
        // The races of the voucher service, and the cuts during a promotion, are timed for short round trips.
        let needs_metro = self.vouchers.is_some() || self.faults.iter().any(|fault| fault.kind.grows());
        if needs_metro || !rng.percent(55) {
            return self;
        }
        self.network = Network::Continent;
        // With long round trips, small entries would fall behind the expiries.
        self.tuning.expiries_per_entry_max = None;
        let lease_ms = self.network.setting().timings().election_max.as_millis() as u64;
        for fault in &mut self.faults {
            match fault.kind {
                Kind::LeaderDeposed => fault.for_ms += lease_ms / 2,
                // Few cuts would otherwise outlast the lease and the election timeout.
                Kind::DataCenterLost { .. } | Kind::Partition { .. } | Kind::LeaderAlone if rng.percent(50) => {
                    fault.for_ms += 2 * lease_ms;
                }
                _ => {}
            }
        }
        self
    }

    /// Lets an operator change the members in two thirds of the plans whose faults allow that. The changes come late,
    /// so that a deposition and the early faults meet as many nodes as they were drawn for.
    fn with_member_changes(mut self) -> Plan {
        if self.allows_member_changes() && Rng::new(self.seed, "changes members").percent(66) {
            let for_ms = Rng::new(self.seed, "time for changes of members").range(8_000, 12_000);
            self.changes_members_from_ms = Some(self.duration_ms.saturating_sub(for_ms).max(2_500));
        }
        self
    }

    /// A deposition needs a healthy cluster, so it comes before most other faults; and growth comes after all of them,
    /// so that they meet as many nodes as they were drawn for.
    fn with_depositions(mut self) -> Plan {
        let mut rng = Rng::new(self.seed, "depositions");
        if rng.percent(if self.nodes == 5 { 70 } else { 20 }) {
            let fault = Fault { at_ms: rng.below(1_000), for_ms: rng.range(500, 1_500), kind: Kind::LeaderDeposed };
            self.faults.insert(self.faults.partition_point(|other| other.at_ms <= fault.at_ms), fault);
        }
        let may_replace = |fault: &Fault| fault.kind.loses_memory() || matches!(fault.kind, Kind::Replace { .. });
        let growth = Kind::draw("leader-deposed-growing", 3, &mut rng);
        // Growth makes a run slower. A wrong quorum shows least often in a joint configuration, so only the other
        // stages are halved.
        let is_joint = growth == Kind::LeaderDeposedGrowing { stage: GrowthStage::Joint };
        let is_wanted = is_joint || rng.percent(50);
        if !is_wanted || self.nodes != 3 || self.faults.iter().any(may_replace) {
            return self;
        }
        let end_ms = self.duration_ms;
        // Of these two, `for_ms` is the time between nodes.
        let is_rolling = |fault: &Fault| matches!(fault.kind, Kind::RollingRestart | Kind::RollingUpgrade { .. });
        for fault in self.faults.iter_mut().filter(|fault| !is_rolling(fault)) {
            fault.for_ms = fault.for_ms.min(end_ms - fault.at_ms);
        }
        self.duration_ms += GROWTH_MS;
        self.with(end_ms, 600, growth)
    }
}

/// Which nodes begin as an older binary: mostly all, as before an upgrade, or some, as after an interrupted one.
pub(super) fn older(nodes: usize, rng: &mut Rng) -> u32 {
    let all = (1 << nodes) - 1;
    if rng.percent(60) { all } else { rng.range(1, u64::from(all)) as u32 }
}

fn clients(seed: u64, rng: &mut Rng) -> Vec<ClientPlan> {
    // These make the transfers of other habits fail, so fewer seeds and clients have them.
    let (rare, mut rare_rng) = ([Habit::Control, Habit::Refund], Rng::new(seed, "rare habits"));
    let rare_on: Vec<Habit> = rare.into_iter().filter(|_| rare_rng.percent(50)).collect();
    let common = HABITS.iter().copied().filter(|habit| !rare.contains(habit) && !habit.sends_steps());
    let mut on: Vec<Habit> = common.filter(|_| rng.percent(60)).collect();
    // Without transfers there is nothing to lose.
    for needed in [Habit::Pay, Habit::Lookup] {
        if !on.contains(&needed) {
            on.push(needed);
        }
    }
    let heavy = rng.percent(15);
    (0..rng.range(2, 6))
        .map(|index| {
            let mut habits: Vec<Habit> = on.iter().copied().filter(|_| rng.percent(60)).collect();
            habits.push(if index % 2 == 0 { Habit::Pay } else { *rng.pick(&on) });
            habits.extend(rare_on.iter().filter(|_| rare_rng.percent(50)));
            ClientPlan {
                habits,
                think_ms: *rng.pick(&[5, 20, 50, 200]),
                events_max: if heavy && index == 0 { 400 } else { *rng.pick(&[1, 4, 20]) },
                data_center: None,
            }
        })
        .collect()
}

fn faults(nodes: usize, duration_ms: u64, rng: &mut Rng) -> Vec<Fault> {
    // A relay on all links doubles the time of a run: one seed in four.
    let listened_to = rng.percent(25);
    let on: Vec<&Description> =
        KINDS.iter().filter(|kind| kind.weight > 0 && rng.percent(40) && (listened_to || !kind.needs_relay)).collect();
    let total: u64 = on.iter().map(|kind| kind.weight).sum();
    if total == 0 {
        return Vec::new();
    }
    // From few faults to many.
    let count = duration_ms / *rng.pick(&[1_000, 2_000, 4_000]);
    let mut faults: Vec<Fault> = (0..count)
        .map(|_| {
            let mut draw = rng.below(total);
            let kind = on
                .iter()
                .find(|kind| {
                    let found = draw < kind.weight;
                    draw = draw.saturating_sub(kind.weight);
                    found
                })
                .expect("a draw below the sum of the weights meets one of them");
            let kind = Kind::draw(kind.name, nodes, rng);
            let for_ms = match rng.below(4) {
                0 => rng.range(10, 300),
                1 | 2 => rng.range(300, 2_500),
                _ => rng.range(2_500, 8_000),
            };
            Fault { at_ms: rng.below(duration_ms), for_ms, kind }
        })
        .collect();
    faults.sort_by_key(|fault| fault.at_ms);
    super::fit_faults(&mut faults, nodes, duration_ms);
    let mut lost = 0;
    faults.retain(|fault| {
        let loses = fault.kind.loses_memory();
        lost += usize::from(loses);
        !loses || lost <= 1
    });
    faults
}

/// Faults that are each in one seed of three, because they alone stretch a moment that is otherwise too short to
/// observe: between a vote and its sync, and between a replica's question for the commit index and the response.
fn frequent_faults(seed: u64, duration_ms: u64) -> impl Iterator<Item = Fault> {
    let mut rng = Rng::new(seed, "frequent faults");
    let far_replica = Kind::SlowLink { a: Target::Leader, b: Target::Follower(rng.below(2) as usize), ms: 100 };
    [(1_500, Kind::StorageHangs), (5_000, far_replica)].into_iter().filter_map(move |(for_ms, kind)| {
        rng.percent(33).then(|| Fault { at_ms: rng.below(duration_ms - for_ms), for_ms, kind })
    })
}

/// Draws several torn logs, in two seeds of five. They spare the beginning and the end of the load, where depositions
/// need a healthy cluster.
fn torn_logs(seed: u64, nodes: usize, duration_ms: u64, segment_bytes: u64) -> Vec<Fault> {
    let mut rng = Rng::new(seed, "torn logs");
    if !rng.percent(40) {
        return Vec::new();
    }
    let has_small_segments = segment_bytes <= 128 << 10;
    let mut faults = Vec::new();
    for _ in 0..2 + duration_ms / 6_000 {
        let node = target(nodes, &mut rng);
        let kind = torn_log(node, has_small_segments, &mut rng);
        faults.push(Fault { at_ms: rng.range(1_500, duration_ms - 2_000), for_ms: rng.range(10, 200), kind });
    }
    faults
}

/// Draws one torn log. Only with small segments does a new segment begin soon enough for a crash to wait for it.
fn torn_log(node: Target, has_small_segments: bool, rng: &mut Rng) -> Kind {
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
    /// Draws the details of a fault of this kind.
    pub fn draw(name: &str, nodes: usize, rng: &mut Rng) -> Kind {
        let node = target(nodes, rng);
        let (a, b) = two(nodes, rng);
        let skew_ms = |rng: &mut Rng| {
            let size = *rng.pick(&[50, 500, 5_000, 600_000, 3_600_000]);
            if rng.percent(50) { -size } else { size }
        };
        match name {
            "kill" => Kind::Kill { node },
            "power-off" => Kind::PowerOff { node },
            "power-cut" => Kind::PowerCut,
            "crash-loop" => Kind::CrashLoop { node, times: rng.range(2, 6) },
            "quorum-lost" => Kind::QuorumLost,
            "data-center-lost" => Kind::DataCenterLost { of: node },
            "partition" => Kind::Partition { first: rng.range(1, (1 << nodes) - 2) as u32 },
            "one-way" => Kind::OneWay { from: a, to: b },
            "partial" => Kind::Partial { a, b },
            "bridge" => Kind::Bridge { node },
            "ring" => Kind::Ring,
            "leader-alone" => Kind::LeaderAlone,
            "leader-deposed" => Kind::LeaderDeposed,
            "leader-deposed-growing" => {
                // A promotion takes two commits.
                let promoting = GrowthStage::Promoting { after_ms: rng.below(40) };
                let stages = [GrowthStage::Learners, GrowthStage::Joint, promoting];
                Kind::LeaderDeposedGrowing { stage: *rng.pick(&stages) }
            }
            "swizzle" => Kind::Swizzle,
            "hold" => Kind::Hold { a, b },
            "slow-link" => Kind::SlowLink { a, b, ms: *rng.pick(&[20, 100, 400]) },
            "pause" => Kind::Pause { node },
            "loss" => Kind::Loss { a, b, permille: *rng.pick(&[2, 10, 50]) },
            "slow-node" => Kind::SlowNode { node, ms: *rng.pick(&[10, 50, 200]) },
            "slow-cpu" => Kind::SlowCpu { node, bytes_per_ms: *rng.pick(&[10, 50, 300]) },
            "crash-at-step" => {
                let (act, place) = *rng.pick(STEPS);
                let often = act == Act::Write || act == Act::Sync;
                let skip = if often && place == Place::Log { rng.below(200) } else { rng.below(2) };
                let step = Step { act, place, skip, before: rng.percent(50) };
                Kind::CrashAtStep { node, step, survival: *rng.pick(&[Survival::Nothing, Survival::Some]) }
            }
            "torn-log" => torn_log(node, true, rng),
            "read-fails" => Kind::ReadFails { node, percent: *rng.pick(&[1, 10, 100]) },
            "read-flips" => Kind::ReadFlips { node, percent: *rng.pick(&[1, 10, 100]), restart: rng.percent(60) },
            "rot-alive" => Kind::RotAlive { node },
            "snapshot-cut" => {
                let end = *rng.pick(&[End::Sender, End::Receiver]);
                Kind::SnapshotCut { end, after: rng.below(4) }
            }
            "snapshot-damaged" => Kind::SnapshotDamaged { on_disk: rng.percent(40) },
            "snapshot-foreign" => Kind::SnapshotForeign,
            "snapshot-older" => Kind::SnapshotOlder { node },
            "no-new-connections" => Kind::NoNewConnections { node },
            "large-messages-lost" => Kind::LargeMessagesLost { node },
            "duplicate" => Kind::Duplicate { node, percent: *rng.pick(&[5, 30, 100]) },
            "replay" => Kind::Replay { node, calls: rng.range(1, 30) },
            "rolling-restart" => Kind::RollingRestart,
            "rolling-upgrade" => Kind::RollingUpgrade {
                back: rng.percent(35),
                finalize_percent: rng.percent(70).then(|| rng.below(160)),
            },
            "finalize" => Kind::Finalize,
            "disk-hangs" => Kind::DiskHangs { node },
            "storage-hangs" => Kind::StorageHangs,
            "slow-disk" => Kind::SlowDisk { node, ms: *rng.pick(&[10, 50, 300]) },
            "sync-fails" => Kind::SyncFails { node },
            "disk-full" => Kind::DiskFull { node },
            "disk-low" => {
                let majority = nodes / 2 + 1;
                let count = *rng.pick(&[1, majority, majority, nodes]);
                let room_for = *rng.pick(&[RoomFor::FewHolds, RoomFor::Splits, RoomFor::Nothing]);
                Kind::DiskLow { node, count, room_for }
            }
            "bit-rot" => Kind::BitRot { node },
            "clock-offset" => Kind::ClockOffset { node, ms: skew_ms(rng) },
            "clocks-offset" => Kind::ClocksOffset { ms: skew_ms(rng) },
            "clock-drift" => Kind::ClockDrift { node, ppm: *rng.pick(&[-100_000, -500, 500, 100_000]) },
            "clock-jump" => Kind::ClockJump { node, ms: skew_ms(rng) },
            "snapshot" => Kind::Snapshot { node },
            "move-leader" => Kind::MoveLeader,
            "replace" => Kind::Replace { node },
            "grow" => Kind::Grow,
            "wipe" => Kind::Wipe { node },
            "disk-restored" => Kind::DiskRestored { node: Target::Follower(rng.below(nodes as u64 - 1) as usize) },
            "entry-skipped" => Kind::EntrySkipped,
            "retry-storm" => Kind::RetryStorm,
            _ => unreachable!("{name} is not in the table of kinds"),
        }
    }
}

fn target(nodes: usize, rng: &mut Rng) -> Target {
    match rng.below(10) {
        0..4 => Target::Leader,
        4..7 => Target::Follower(rng.below(nodes as u64 - 1) as usize),
        _ => Target::Node(rng.below(nodes as u64) as usize),
    }
}

/// Two different nodes.
fn two(nodes: usize, rng: &mut Rng) -> (Target, Target) {
    if rng.percent(50) {
        return (Target::Leader, Target::Follower(rng.below(nodes as u64 - 1) as usize));
    }
    let a = rng.below(nodes as u64) as usize;
    let b = (a + 1 + rng.below(nodes as u64 - 1) as usize) % nodes;
    (Target::Node(a), Target::Node(b))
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
        for plan in (0..800).map(Plan::of_seed) {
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
            let at = |kind: &Kind| matches!(kind, Kind::CrashAtStep { step, .. } if (step.act, step.place) == (*act, *place));
            assert!(drawn.iter().any(at), "{act:?} {place:?}");
        }
    }
}
