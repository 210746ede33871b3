//! Hand-written scenarios: each for one specific risk or past bug. A scenario is a plan, so it runs, replays and
//! shrinks as a seed does; the seed still draws the requests, and where a crash tears writes.
//!
//! To add one: an entry in `STORIES`, beginning with its story. Each fault of `plan::KINDS` is a scenario by itself as
//! well, and so is a plan file of `jangbu-lab drill`.

use std::{fs, path::Path};

use anyhow::anyhow;
use jangbu_drill_plan::Plan as Drill;
use jangbu_vouchers::terms::Scheme;

use crate::{
    marks,
    plan::{
        Act, ClientPlan, Crowd, End, Engine, Habit, KINDS, Kind, LoadPhase, Place, Plan, Step, Survival, TERMS, Target,
    },
    random::Rng,
};

pub struct Scenario {
    pub name: String,
    /// What went wrong, the sequence that leads there, what must hold.
    pub story: String,
    plan: Box<dyn Fn(u64) -> Plan>,
}

struct Story {
    name: &'static str,
    story: &'static str,
    plan: fn(seed: u64) -> Plan,
}

/// The shipped plans of `jangbu-lab drill`, which name [`TERMS`].
const DRILLS: &[(&str, &str)] = &[
    ("drill-2025-01-10", include_str!("../../tests/drills/2025-01-10.toml")),
    ("drill-2025-03-01", include_str!("../../tests/drills/2025-03-01.toml")),
];

const STORIES: &[Story] = &[
    Story { name: "quiet", story: "No faults: the baseline.", plan: |seed| Plan::quiet(seed, 3, 8_000) },
    Story {
        name: "vouchers",
        story: "People buy vouchers, pay, and give back, several from one wallet at once, while leaders die, a data \
                centre is cut off and all power fails; instances of the service end in the middle, and some responses of \
                the bank never arrive. A hostile customer reuses every id, and copies notes. Each purchase and refund \
                is finished or reversed, no rule is broken, and bank and ledger agree.",
        plan: |seed| {
            let plan = Plan::quiet(seed, 3, 16_000)
                .with(3_000, 700, Kind::Kill { node: Target::Leader })
                .with(6_000, 2_000, Kind::LeaderAlone)
                .with(10_000, 500, Kind::PowerCut)
                .with(13_000, 1_000, Kind::SlowDisk { node: Target::Leader, ms: 100 });
            Plan { vouchers: Some(TERMS.into()), ..plan }
                .reaching(&marks::BOUGHT)
                .reaching(&marks::REFUNDED)
                .reaching(&marks::COPY_REFUSED)
        },
    },
    Story {
        name: "power-cut-under-load",
        story: "All machines lose power at once while transfers are acknowledged. What was acknowledged was synced \
                on a quorum, so it must be there afterwards.",
        plan: |seed| {
            let plan = Plan::quiet(seed, 3, 10_000);
            (0..4).fold(plan, |plan, index| plan.with(1_500 + 2_000 * index, 300, Kind::PowerCut))
        },
    },
    Story {
        name: "restored-follower-must-not-vote",
        story: "While one follower is down, transfers are acknowledged by the leader and the other follower. That \
                follower's disk is then restored from an earlier snapshot, the leader dies, and the first follower \
                returns. The two followers would elect a leader that lacks those transfers, so the leader must have \
                stopped the restored one for good.",
        plan: |seed| {
            Plan::quiet(seed, 3, 10_000)
                .with(1_000, 2_000, Kind::DiskRestored { node: Target::Follower(0) })
                .with(1_500, 2_600, Kind::Kill { node: Target::Follower(1) })
                .with(4_000, 4_000, Kind::Kill { node: Target::Leader })
                .reaching(&marks::RESTORED_STOPPED)
        },
    },
    Story {
        name: "leader-alone",
        story: "The leader loses its peers but not its clients. It must neither acknowledge a write nor answer a \
                linearizable read; another leader is elected, and no transfer is applied twice.",
        plan: |seed| {
            let plan = Plan::quiet(seed, 5, 12_000);
            (0..3).fold(plan, |plan, index| plan.with(1_000 + 3_500 * index, 2_500, Kind::LeaderAlone))
        },
    },
    Story {
        name: "entries-lost",
        story: "What the leader sends to its peers is lost if it is large, as on a path with too small an MTU. Its \
                heartbeats arrive, so they stay loyal, and none of its entries is committed. It must let another node \
                lead, and payments go on there.",
        plan: |seed| {
            let mut plan = Plan::quiet(seed, 3, 16_000);
            for client in &mut plan.clients {
                client.habits = vec![Habit::Pay];
                client.events_max = 20;
            }
            plan.with(1_500, 14_500, Kind::LargeMessagesLost { node: Target::Leader })
        },
    },
    Story {
        name: "elected-behind-a-firewall",
        story: "A follower gets no new connections, and the leader restarts. The follower can be elected over the \
                connections that it has, and then has none for its entries. It must let another node lead.",
        plan: |seed| {
            Plan::quiet(seed, 3, 18_000).with(3_000, 15_000, Kind::NoNewConnections { node: Target::Node(1) }).with(
                3_500,
                500,
                Kind::Kill { node: Target::Leader },
            )
        },
    },
    Story {
        name: "stalls-with-one-dead",
        story: "One of three nodes is dead, and the disks of the other two hang at random, one or both, for 0.1 to 10 \
                seconds. No node can do better than the leader, so the leadership must not swing: it changes at most \
                once for each long stall, and not for short ones. After each stall payments go on.",
        plan: |seed| {
            let mut rng = Rng::new(seed, "stalls");
            let mut plan = Plan::quiet(seed, 3, 50_000).with(500, 49_500, Kind::Kill { node: Target::Node(2) });
            let (mut at_ms, mut long_count) = (2_500, 0);
            while at_ms < 35_000 {
                let longest_ms = *rng.pick(&[1_000, 3_000, 10_000, 10_000]);
                let stall_ms = rng.range(100, longest_ms);
                for node in rng.pick(&[0..1, 1..2, 0..2]).clone() {
                    plan = plan.with(at_ms, stall_ms, Kind::DiskHangs { node: Target::Node(node) });
                }
                long_count += usize::from(stall_ms > 3_000);
                at_ms += stall_ms + rng.range(300, 3_000);
            }
            Plan { leaders_max: Some(1 + long_count), ..plan }
        },
    },
    Story {
        name: "last-won",
        story: "Three accounts with almost no balance, many clients, leaders that crash: each unit is spent once.",
        plan: |seed| {
            let mut plan = Plan::quiet(seed, 3, 10_000);
            plan.tuning.wallets = 3;
            for client in &mut plan.clients {
                client.habits = vec![Habit::Pay, Habit::Repeat, Habit::Balance, Habit::TwoPhase];
                client.think_ms = 5;
            }
            (0..4).fold(plan, |plan, index| plan.with(1_000 + 2_000 * index, 700, Kind::Kill { node: Target::Leader }))
        },
    },
    Story {
        name: "expiry-by-wrong-clocks",
        story: "Clocks jump by an hour while pending transfers expire, and leaders change in between. Expiry depends \
                on log time alone, and log time never goes back.",
        plan: |seed| {
            let mut plan = Plan::quiet(seed, 3, 12_000);
            for client in &mut plan.clients {
                client.habits = vec![Habit::Expire, Habit::TwoPhase, Habit::Close, Habit::Lookup];
            }
            plan.with(1_500, 2_000, Kind::ClockOffset { node: Target::Leader, ms: 3_600_000 })
                .with(3_000, 100, Kind::MoveLeader)
                .with(4_500, 2_000, Kind::ClockOffset { node: Target::Leader, ms: -3_600_000 })
                .with(6_000, 600, Kind::Kill { node: Target::Leader })
                .with(8_000, 3_000, Kind::ClockDrift { node: Target::Leader, ppm: 100_000 })
                .with(9_000, 100, Kind::MoveLeader)
        },
    },
    Story {
        name: "a-leaders-clock-leaps",
        story: "The leader's clock leaps by an hour for four seconds, forward and later back, while pending transfers \
                wait. Log time stays with the majority: none of them ends early, and they go on to expire.",
        plan: |seed| {
            let mut plan = Plan::quiet(seed, 3, 13_000);
            for client in &mut plan.clients {
                client.habits = vec![Habit::Expire, Habit::TwoPhase, Habit::Pay, Habit::Lookup];
            }
            plan.with(1_500, 4_000, Kind::ClockOffset { node: Target::Leader, ms: 3_600_000 }).with(
                7_500,
                4_000,
                Kind::ClockOffset { node: Target::Leader, ms: -3_600_000 },
            )
        },
    },
    Story {
        name: "all-clocks-were-ahead",
        story: "All clocks are ten minutes ahead and are set right. Log time stays ahead for the rest of the run, \
                under one leader after the other, and pending transfers expire all the same.",
        plan: |seed| {
            let mut plan = Plan::quiet(seed, 3, 12_000);
            for client in &mut plan.clients {
                client.habits = vec![Habit::Expire, Habit::TwoPhase, Habit::Close, Habit::Lookup];
            }
            plan.with(1_500, 3_000, Kind::ClocksOffset { ms: 600_000 })
                .with(6_000, 600, Kind::Kill { node: Target::Leader })
                .with(9_000, 100, Kind::MoveLeader)
        },
    },
    Story {
        name: "purged-under-a-slow-follower",
        story: "A follower is away while the log that it needs is purged behind a snapshot. It comes back by that \
                snapshot, with every id that it must not apply again.",
        plan: |seed| {
            let mut plan = Plan::quiet(seed, 3, 14_000);
            plan.tuning.log_entries_kept = 0;
            plan.tuning.segment_bytes = 32 << 10;
            for client in &mut plan.clients {
                client.habits.push(Habit::Repeat);
            }
            plan.with(1_000, 5_000, Kind::PowerOff { node: Target::Follower(0) })
                .with(3_000, 100, Kind::Snapshot { node: Target::Leader })
                .with(5_500, 100, Kind::Snapshot { node: Target::Leader })
                .with(7_500, 400, Kind::PowerOff { node: Target::Follower(0) })
                .with(9_000, 100, Kind::MoveLeader)
                .with(10_500, 2_000, Kind::PowerOff { node: Target::Leader })
        },
    },
    Story {
        name: "purged-under-a-paused-follower",
        story: "A follower is paused for two seconds while the log that it needs is purged, and its connections \
                survive. A replication command from before the purge must neither reach the follower with \
                a gap nor keep the leader busy for ever.",
        plan: |seed| {
            let mut plan = Plan::quiet(seed, 3, 12_000);
            plan.tuning.snapshot_after_log_bytes = 64 << 10;
            plan.tuning.log_entries_kept = [0, 10, 200][seed as usize % 3];
            for client in &mut plan.clients {
                client.habits.push(Habit::Pay);
                client.think_ms = 5;
                client.events_max = 20;
            }
            (0..3).fold(plan, |plan, index| {
                plan.with(1_000 + 3_500 * index, 2_200, Kind::Pause { node: Target::Follower(index as usize % 2) })
            })
        },
    },
    Story {
        name: "a-snapshot-of-what-is-here",
        story: "A follower's responses are lost, though it receives and stores entries. The third node loses its disk; \
                the leader takes a snapshot, purges its log, and offers the snapshot to the follower, which has \
                applied all of it. The follower must say so, or nothing can be committed any more.",
        plan: |seed| {
            let mut plan = Plan::quiet(seed, 3, 8_000);
            plan.tuning.log_entries_kept = 0;
            plan.tuning.segment_bytes = 32 << 10;
            for client in &mut plan.clients {
                client.habits = vec![Habit::Pay];
                client.think_ms = 5;
            }
            plan.with(1_000, 2_500, Kind::OneWay { from: Target::Follower(0), to: Target::Leader })
                .with(1_040, 400, Kind::Wipe { node: Target::Follower(1) })
                .with(1_150, 100, Kind::Snapshot { node: Target::Leader })
        },
    },
    Story {
        name: "crash-loops",
        story: "Nodes crash repeatedly while they recover. An interrupted recovery can be recovered from.",
        plan: |seed| {
            let plan = Plan::quiet(seed, 3, 12_000);
            (0..4).fold(plan, |plan, index| {
                plan.with(
                    1_000 + 2_500 * index,
                    50,
                    Kind::CrashLoop { node: Target::Node(index as usize % 3), times: 4 },
                )
            })
        },
    },
    Story {
        name: "sync-fails",
        story: "A disk reports a failed sync. The node stops and acknowledges nothing after it; it comes back when \
                the disk works again.",
        plan: |seed| {
            Plan::quiet(seed, 3, 10_000)
                .with(1_500, 1_500, Kind::SyncFails { node: Target::Leader })
                .with(4_500, 1_500, Kind::DiskFull { node: Target::Leader })
                .with(7_500, 1_000, Kind::SyncFails { node: Target::Follower(1) })
        },
    },
    Story {
        name: "failed-sync-then-power-cut",
        story: "A sync fails; what was written stays readable and is never written back. The node stops, is \
                restarted, and must not build on what it reads there; then all machines lose power.",
        plan: |seed| {
            let plan = Plan::quiet(seed, 3, 12_000);
            (0..3).fold(plan, |plan, index| {
                plan.with(1_000 + 3_500 * index, 600, Kind::SyncFails { node: Target::Node(index as usize) }).with(
                    3_000 + 3_500 * index,
                    300,
                    Kind::PowerCut,
                )
            })
        },
    },
    Story {
        name: "snapshot-twice",
        story: "Two snapshots are taken at the same index while a follower is away, and the log behind them is \
                purged. The second must remain available to be sent.",
        plan: |seed| {
            let mut plan = Plan::quiet(seed, 3, 10_000);
            plan.tuning.log_entries_kept = 0;
            plan.clients.truncate(1);
            plan.with(1_000, 6_000, Kind::Kill { node: Target::Follower(0) })
                .with(3_000, 2_500, Kind::LeaderAlone)
                .with(4_000, 100, Kind::Snapshot { node: Target::Leader })
                .with(4_100, 100, Kind::Snapshot { node: Target::Leader })
                .with(4_200, 100, Kind::Snapshot { node: Target::Leader })
        },
    },
    Story {
        name: "member-replaced",
        story: "A node is replaced while another crashes. Votes of the removed node no longer count.",
        plan: |seed| {
            Plan::quiet(seed, 3, 14_000)
                .with(1_500, 100, Kind::Replace { node: Target::Follower(0) })
                .with(3_000, 500, Kind::Kill { node: Target::Leader })
                .with(7_000, 1_000, Kind::PowerOff { node: Target::Leader })
        },
    },
    Story {
        name: "wiped",
        story: "A node comes back with an empty disk under its old id. The cluster refuses it, because it has \
                forgotten its votes.",
        plan: |seed| {
            Plan::quiet(seed, 3, 12_000).with(1_500, 500, Kind::Wipe { node: Target::Follower(0) }).with(
                4_000,
                700,
                Kind::Kill { node: Target::Leader },
            )
        },
    },
    Story {
        name: "rotten-log",
        story: "A bit of a synced log flips while its node is down. The node must not vote or acknowledge on data \
                that it can't trust.",
        plan: |seed| {
            Plan::quiet(seed, 5, 12_000).with(4_000, 500, Kind::BitRot { node: Target::Follower(0) }).with(
                6_500,
                700,
                Kind::Kill { node: Target::Leader },
            )
        },
    },
    Story {
        name: "snapshot-torn-off",
        story: "A follower comes back and needs a snapshot. First the sender crashes during the transfer, then the \
                receiver, then both in turn. What was received is used only if it is complete.",
        plan: |seed| {
            let mut plan = needs_snapshots(seed, 16_000);
            plan = plan.with(1_000, 2_000, Kind::SnapshotCut { end: End::Sender, after: 1 });
            plan = plan.with(5_000, 2_000, Kind::SnapshotCut { end: End::Receiver, after: 1 });
            plan = plan.with(9_000, 2_000, Kind::SnapshotCut { end: End::Receiver, after: 2 });
            plan.with(12_500, 1_500, Kind::SnapshotCut { end: End::Sender, after: 2 })
        },
    },
    Story {
        name: "snapshot-not-what-it-seems",
        story: "A follower comes back and needs a snapshot. It is offered one of another cluster, then a damaged \
                one, then old ones again. It accepts none of them, and the right one in the end.",
        plan: |seed| {
            let mut plan = needs_snapshots(seed, 16_000);
            plan = plan.with(1_000, 2_000, Kind::SnapshotForeign);
            plan = plan.with(5_500, 2_000, Kind::SnapshotDamaged { on_disk: false });
            (0..3).fold(plan, |plan, node| {
                plan.with(11_000 + 500 * node, 500, Kind::SnapshotOlder { node: Target::Node(node as usize) })
            })
        },
    },
    Story {
        name: "power-off-while-installing",
        story: "A follower comes back and needs a snapshot. The power fails just before it stores what it received, \
                as it gives it its final name, and as it makes it its state. It never has purged more than its own \
                snapshots cover.",
        plan: |seed| {
            let steps =
                [(Act::Write, Place::Snapshots), (Act::Rename, Place::Snapshots), (Act::Rename, Place::Current)];
            steps.into_iter().zip(0..).fold(needs_snapshots(seed, 14_000), |plan, ((act, place), turn)| {
                let step = Step { act, place, skip: 0, before: true };
                let trap = Kind::CrashAtStep { node: Target::Follower(0), step, survival: Survival::Nothing };
                // Cut after more messages than there are: the node only has to need the snapshot.
                plan.with(900 + 4_000 * turn, 100, trap).with(
                    1_000 + 4_000 * turn,
                    2_000,
                    Kind::SnapshotCut { end: End::Receiver, after: 1_000 },
                )
            })
        },
    },
    Story {
        name: "snapshot-rots-where-it-lies",
        story: "The snapshot that a follower needs is corrupted on the leader's disk. The follower refuses it, and \
                the leader must not offer the same one for ever.",
        plan: |seed| needs_snapshots(seed, 8_000).with(3_000, 2_000, Kind::SnapshotDamaged { on_disk: true }),
    },
    Story {
        name: "state-ahead-of-its-log",
        story: "A follower's disk is slow and its power fails. It has applied what the others committed before its \
                own log has it; the state must not be durable first, or no follower could get from this node what \
                neither its log nor a snapshot has.",
        plan: |seed| {
            let mut plan = Plan::quiet(seed, 3, 13_000);
            plan.tuning.flush_events = 1;
            plan.tuning.log_entries_kept = 1_000;
            for node in 0..3 {
                plan = plan.with(500, 100, Kind::Snapshot { node: Target::Node(node) });
            }
            for client in &mut plan.clients {
                client.think_ms = 10;
            }
            (0..6).fold(plan, |plan, round| {
                let node = Target::Follower(round as usize % 2);
                plan.with(1_000 + 1_900 * round, 900, Kind::SlowDisk { node, ms: 300 }).with(
                    1_600 + 1_900 * round,
                    300,
                    Kind::PowerOff { node },
                )
            })
        },
    },
    Story {
        name: "votes-on-slow-disks",
        story: "Leaders crash while all disks are slow, and a voter loses power right after its vote. A vote that \
                was given before it was durable would be forgotten and given again, and one term would have two \
                leaders.",
        plan: |seed| {
            let plan = (0..3).fold(Plan::quiet(seed, 3, 13_000), |plan, node| {
                plan.with(500, 12_000, Kind::SlowDisk { node: Target::Node(node), ms: 300 })
            });
            (0..4).fold(plan, |plan, round| {
                let at_ms = 1_000 + 3_000 * round;
                plan.with(at_ms, 1_500, Kind::Kill { node: Target::Leader }).with(
                    at_ms + 900,
                    300,
                    Kind::PowerOff { node: Target::Follower(round as usize % 2) },
                )
            })
        },
    },
    Story {
        name: "upgrade-there-and-back",
        story: "All nodes begin as an older binary. They are upgraded one by one, downgraded, and upgraded again \
                while the leader crashes. While one node is old, the newer version is refused and a downgrade works; \
                when none is, the version is raised, and the older binary is refused.",
        plan: |seed| {
            let mut plan = Plan::quiet(seed, 3, 19_000);
            plan.older = 0b111;
            // A call to finalize is retried for up to 2 s. The first begins at 4.87 s, so it has ended when the last
            // node is upgraded at 7 s; otherwise it could succeed, and no downgrade would.
            plan.with(1_000, 3_000, Kind::RollingUpgrade { back: false, finalize_percent: Some(43) })
                .with(9_000, 300, Kind::RollingUpgrade { back: true, finalize_percent: None })
                .with(11_000, 400, Kind::RollingUpgrade { back: false, finalize_percent: Some(200) })
                .with(11_600, 300, Kind::Kill { node: Target::Leader })
                .with(16_000, 300, Kind::RollingUpgrade { back: true, finalize_percent: None })
                .reaching(&marks::FINALIZED_MIXED)
                .reaching(&marks::WENT_BACK)
                .reaching(&marks::OLDER_REFUSED)
        },
    },
    Story {
        name: "older-binary-needs-a-snapshot",
        story: "The version is raised while a follower's disk is slow, and it loses power before it has the entry. \
                It comes back as the older binary when the others have purged that entry: the snapshot that it is \
                offered has a version that it doesn't know. It must say so and end, and the newer binary loses \
                nothing.",
        plan: |seed| {
            let mut plan = needs_snapshots(seed, 12_000);
            plan.older = 0b111;
            let node = Target::Follower(0);
            let plan = plan
                .with(500, 300, Kind::RollingUpgrade { back: false, finalize_percent: None })
                .with(3_500, 3_000, Kind::SlowDisk { node, ms: 300 })
                .with(3_600, 100, Kind::Finalize)
                .with(3_700, 3_000, Kind::PowerOff { node })
                .with(3_800, 200, Kind::RollingUpgrade { back: true, finalize_percent: None });
            (0..3).fold(plan, |plan, node| {
                plan.with(5_800 + 100 * node, 100, Kind::Snapshot { node: Target::Node(node as usize) })
            })
        },
    },
    Story {
        name: "everything-twice",
        story: "All messages to two nodes arrive twice, and many of them again much later: votes of old terms, \
                entries that were overwritten, transfers that were answered. Each transfer has one effect.",
        plan: |seed| {
            let mut plan = Plan::quiet(seed, 3, 14_000);
            for client in &mut plan.clients {
                client.think_ms = 15;
            }
            plan.with(500, 12_000, Kind::Duplicate { node: Target::Node(0), percent: 60 })
                .with(500, 12_000, Kind::Duplicate { node: Target::Node(1), percent: 60 })
                .with(3_000, 700, Kind::Kill { node: Target::Leader })
                .with(5_000, 1_500, Kind::LeaderAlone)
                .with(7_500, 3_000, Kind::Replay { node: Target::Node(0), calls: 60 })
                .with(8_000, 3_000, Kind::Replay { node: Target::Node(1), calls: 60 })
                .with(9_000, 700, Kind::Kill { node: Target::Leader })
                .with(11_000, 2_000, Kind::Replay { node: Target::Node(2), calls: 60 })
        },
    },
    Story {
        name: "member-replaced-while-cut",
        story: "A node is replaced while the leader is cut off from its peers, and again during faults of the new \
                leader. The change is made once or not at all, and never by a minority.",
        plan: |seed| {
            Plan::quiet(seed, 5, 16_000)
                .with(1_500, 100, Kind::Replace { node: Target::Follower(1) })
                .with(1_700, 2_500, Kind::LeaderAlone)
                .with(5_000, 1_500, Kind::Partition { first: 0b00011 })
                .with(7_500, 800, Kind::PowerOff { node: Target::Leader })
        },
    },
    Story {
        name: "batches-and-chains",
        story: "Callers share one client, and others repeat chains, while a leader is deposed and the next one dies. Each \
                call is answered as if it had been sent alone, and an event exists only with the same body.",
        plan: |seed| {
            Plan { callers_sharing: 12, repeats_chains: true, ..Plan::quiet(seed, 3, 6_000) }
                .with(1_000, 1_000, Kind::LeaderDeposed)
                .with(4_000, 500, Kind::Kill { node: Target::Leader })
                .reaching(&marks::CALLS_BATCHED)
                .reaching(&marks::CHAIN_FOUND)
        },
    },
    Story {
        name: "restart-with-stripes",
        story: "There are more accounts than one flush writes, so most of their pages on disk are out of date. Nodes \
                crash, and all power fails. Each restart brings the balances up to date from the journal.",
        plan: |seed| {
            let mut plan = Plan::quiet(seed, 3, 7_000).reaching(&marks::STRIPES_RESTORED);
            plan.tuning.wallets = 100;
            plan.tuning.accounts_per_stripe = Some(32);
            plan.tuning.flush_events = 20;
            plan.with(1_500, 300, Kind::Kill { node: Target::Follower(0) })
                .with(3_000, 300, Kind::PowerOff { node: Target::Leader })
                .with(5_500, 300, Kind::PowerCut)
        },
    },
    Story {
        name: "pages-cut-by-text",
        story: "A little text ends a page of change events, while the leader crashes. The cursor of such a page is that \
                of its last event, so a reader misses none of the events that were left out.",
        plan: |seed| {
            let mut plan = Plan::quiet(seed, 3, 5_000).reaching(&marks::PAGE_CUT);
            plan.tuning.page_text_bytes_max = Some(100);
            plan.clients[1].habits = vec![Habit::Chain];
            plan.clients[2].habits = vec![Habit::Query];
            plan.clients[2].think_ms = 5;
            plan.with(2_500, 500, Kind::Kill { node: Target::Leader })
        },
    },
    Story {
        name: "transactions-from-disk",
        story: "Clients return to transactions whose legs and refusals were flushed, while a follower needs a \
                snapshot, the leader crashes and all power fails. The cache of pending transfers and an expiry entry \
                are smaller than some holds. Every answer is still right, and each hold ends whole.",
        plan: |seed| {
            let mut plan = Plan { clients: vec![ClientPlan::transacting(25); 3], ..Plan::quiet(seed, 3, 9_000) };
            plan.tuning.flush_events = 20;
            plan.tuning.segment_bytes = 32 << 10;
            plan.tuning.snapshot_after_log_bytes = 32 << 10;
            plan.tuning.log_entries_kept = 0;
            plan.tuning.expiries_per_entry_max = Some(2);
            plan.tuning.cached_pendings_max = Some(15);
            plan.with(500, 4_000, Kind::Kill { node: Target::Follower(0) })
                .with(5_500, 500, Kind::Kill { node: Target::Leader })
                .with(7_000, 300, Kind::PowerCut)
                .reaching(&marks::SNAPSHOT_INSTALLED)
                .reaching(&marks::HOLD_EXPIRED)
                .reaching(&marks::SPLIT_REFUNDED)
        },
    },
    Story {
        name: "linked-steps",
        story: "Clients send groups of linked steps, and repeat, reorder and regroup them after their legs and \
                refusals were flushed. A follower needs a snapshot, the leader crashes and all power fails. Each group \
                books all its members as one chain, or none, and its refusal binds no other group and no lone step.",
        plan: |seed| {
            let mut plan = Plan { clients: vec![ClientPlan::linking(25); 5], ..needs_snapshots(seed, 9_000) };
            plan.tuning.flush_events = 20;
            plan.tuning.snapshot_after_log_bytes = 32 << 10;
            plan.tuning.cached_pendings_max = Some(15);
            plan.with(500, 4_000, Kind::Kill { node: Target::Follower(0) })
                .with(5_500, 500, Kind::Kill { node: Target::Leader })
                .with(7_000, 300, Kind::PowerCut)
                .reaching(&marks::SNAPSHOT_INSTALLED)
                .reaching(&marks::GROUP_IN_TWO_LEDGERS)
                .reaching(&marks::GROUP_UNDONE)
                .reaching(&marks::GROUP_PARTLY_BOOKED)
                .reaching(&marks::GROUP_ATTEMPT_LATE)
                .reaching(&marks::MEMBER_BOOKED_ALONE)
        },
    },
    Story {
        name: "quota-reached",
        story: "A ledger reaches its quota of accounts, and then the leader crashes and all power fails. Before and \
                after, new accounts are refused and leave no trace, and accounts that exist are still found.",
        plan: |seed| {
            Plan { reaches_quota: true, ..Plan::quiet(seed, 3, 10_000) }
                .with(4_000, 500, Kind::Kill { node: Target::Leader })
                .with(6_500, 300, Kind::PowerCut)
                .reaching(&marks::QUOTA_REFUSED)
                .reaching(&marks::QUOTA_REFUSED_PART)
        },
    },
    Story {
        name: "forged-records",
        story: "A client sends transfers that have the bytes of log records, and they remain in the files that the log \
                reuses. The power fails just after such a file has become the newest segment. Recovery searches it, \
                believes none of them, and the node starts.",
        plan: |seed| {
            let mut plan = Plan { forges_records: true, ..Plan::quiet(seed, 3, 14_000) };
            plan.tuning.segment_bytes = 32 << 10;
            plan.tuning.snapshot_after_log_bytes = 32 << 10;
            plan.tuning.log_entries_kept = 1_000;
            for round in 0..9 {
                plan = plan.with_crash_at_new_segment(3_000 + 1_150 * round, Target::Node(round as usize % 3));
            }
            plan.reaching(&marks::FORGERY_SEARCHED)
        },
    },
    Story {
        name: "the-bank-answers",
        story: "The merchants are paid out, and the bank pays or rejects each payout. An instance ends while it books \
                that answer, two others book it at once, and then the opposite answer arrives. Each payout is answered \
                once, and the trust account agrees with the bank.",
        plan: |seed| {
            Plan { vouchers: Some(TERMS.into()), ..Plan::quiet(seed, 3, 8_000) }
                .with(4_000, 500, Kind::Kill { node: Target::Leader })
                .reaching(&marks::ANSWER_BOOKED)
        },
    },
    Story {
        name: "notes-expire",
        story: "One note has expired a month ago, and another is valid for a month more. Several instances expire \
                notes while the leader crashes. No shop is paid for the expired note, and its money returns to the \
                budget once. The valid note is paid.",
        plan: |seed| {
            Plan { vouchers: Some(TERMS.into()), ..Plan::quiet(seed, 3, 6_000) }
                .with(2_500, 500, Kind::Kill { node: Target::Leader })
                .reaching(&marks::NOTE_EXPIRED)
        },
    },
    Story {
        name: "ten-times",
        story: "All CPUs are slow, and for ten seconds 1,000 clients send ten times what the cluster can answer, \
                half of it payments. Nodes refuse calls and answer late. The leader stays, payments and inquiries go \
                on, nothing acknowledged is lost, and nothing refused is done.",
        plan: |seed| {
            let phases = [(10_000, 1_000), (8_000, 50)].map(|(for_ms, percent)| LoadPhase { for_ms, percent }).into();
            let crowd = Crowd {
                wallets: 1_000,
                instances: 1_000,
                in_flight: 16,
                requests: [50, 50, 0],
                phases,
                ..Crowd::default()
            };
            let plan = Plan::crowded(seed, TERMS, crowd).reaching(&marks::LIMITED).reaching(&marks::ACKNOWLEDGED_LATE);
            Plan { leaders_max: Some(1), ..plan }
        },
    },
    Story {
        name: "rocksdb",
        story: "The state is in RocksDB on a real disk: crashes lose what was not flushed, and the log restores it.",
        plan: |seed| {
            let mut plan = Plan::quiet(seed, 3, 10_000);
            plan.engine = Engine::Rocks;
            plan.with(2_000, 500, Kind::PowerOff { node: Target::Leader })
                .with(4_000, 100, Kind::Snapshot { node: Target::Leader })
                .with(5_000, 500, Kind::PowerCut)
                .with(7_500, 800, Kind::Kill { node: Target::Follower(0) })
        },
    },
];

/// A plan in which a follower that was away can only be helped by a snapshot.
fn needs_snapshots(seed: u64, duration_ms: u64) -> Plan {
    let mut plan = Plan::quiet(seed, 3, duration_ms);
    plan.tuning.log_entries_kept = 0;
    plan.tuning.segment_bytes = 32 << 10;
    plan
}

/// The stories, the drills, then each fault by itself.
pub fn all() -> Vec<Scenario> {
    let told = STORIES.iter().map(|story| Scenario {
        name: story.name.into(),
        story: story.story.into(),
        plan: Box::new(story.plan),
    });
    let alone = KINDS.iter().map(|kind| Scenario {
        name: format!("only-{}", kind.name),
        story: format!("By itself: {}.", kind.about),
        plan: Box::new(|seed| Plan::alone(seed, kind.name)),
    });
    let drills = DRILLS.iter().map(|(name, text)| {
        Scenario::of_drill(name, Drill::parse(text).expect("a shipped plan is right"), TERMS.into())
    });
    told.chain(drills).chain(alone).collect()
}

pub fn find(name: &str) -> Option<Scenario> {
    all().into_iter().find(|scenario| scenario.name == name)
}

impl Scenario {
    /// Reads a plan file of `jangbu-lab drill`, and the terms that it names.
    pub fn read(path: &str) -> anyhow::Result<Scenario> {
        let drill = Drill::read(Path::new(path)).map_err(|failure| anyhow!("{failure}"))?;
        let terms = fs::read_to_string(&drill.terms)?;
        Scheme::parse(&terms).map_err(|error| anyhow!("{}: {error}", drill.terms.display()))?;
        Ok(Scenario::of_drill(path, drill, terms))
    }

    fn of_drill(name: &str, drill: Drill, terms: String) -> Scenario {
        Scenario {
            name: name.into(),
            story: drill.about.clone(),
            plan: Box::new(move |seed| Plan::of_drill(seed, &drill, &terms)),
        }
    }

    pub fn plan_of(&self, seed: u64) -> Plan {
        Plan { scenario: Some(self.name.clone()), ..(self.plan)(seed) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_fault_is_also_a_scenario_by_itself() {
        for kind in KINDS {
            let plan = find(&format!("only-{}", kind.name)).unwrap().plan_of(5);
            assert!(!plan.faults.is_empty());
            assert!(plan.faults.iter().all(|fault| fault.kind.name() == kind.name), "{}", kind.name);
        }
    }

    #[test]
    fn each_shipped_drill_is_a_scenario_with_the_plan_of_its_file() {
        for file in fs::read_dir("../tests/drills").unwrap().filter(|file| file.as_ref().unwrap().path().is_file()) {
            let path = file.unwrap().path();
            let shipped = find(&format!("drill-{}", path.file_stem().unwrap().display())).unwrap();
            let read = Scenario::read(path.to_str().unwrap()).unwrap();
            assert_eq!((shipped.plan)(3), (read.plan)(3));
        }
    }

    #[test]
    fn no_two_scenarios_share_a_name() {
        let mut names: Vec<String> = all().into_iter().map(|scenario| scenario.name).collect();
        let count = names.len();
        names.sort();
        names.dedup();
        assert_eq!(names.len(), count);
    }
}
