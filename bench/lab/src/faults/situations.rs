//! Situations in which a majority of the voters is healthy, but a plain Raft election doesn't restore payments.
//!
//! Each run of a situation has a new cluster, in which the node with the highest id leads. A fault that has no effect
//! would pass unnoticed, so [`Trial::verify_fault`] looks for evidence of the fault before it is repaired.

use std::{
    fs::File,
    net::{SocketAddr, TcpStream},
    time::{Duration, Instant},
};

use jangbu_ledger::{CreateTransferStatus, Transfer};
use jangbu_proto::cluster::v1::MoveLeaderRequest;
use jangbu_tests::{History, open_accounts, payment, until, until_ok};
use tokio::{net::lookup_host, time::sleep};

use super::{
    cluster::FaultyCluster,
    disk::{SlowDisk, StoppedThread},
    dns,
};
use crate::network::{Direction, Network, Packets, Shape, around, between, mount_privately, run};

/// A lasting fault, and the cluster that it needs.
#[derive(Clone, Copy)]
pub(super) struct Situation {
    pub(super) name: &'static str,
    kind: Kind,
    pub(super) nodes_count: usize,
    /// The nodes that must keep serving. The clients know only these nodes.
    pub(super) majority: &'static [u64],
}

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    DnsServerLost,
    TwoLinksLost,
    WrongClocks,
    ApplyBlocked,
    SlowLink,
    SlowDisks,
}

const fn situation(name: &'static str, kind: Kind, nodes_count: usize, majority: &'static [u64]) -> Situation {
    Situation { name, kind, nodes_count, majority }
}

/// All situations. The common prefix of their names selects them on the command line.
pub(super) const SITUATIONS: [Situation; 6] = [
    situation("liveness: leader and first DNS server lost", Kind::DnsServerLost, 3, &[1, 2]),
    situation("liveness: one of five down, leader loses two links", Kind::TwoLinksLost, 5, &[1, 2, 3]),
    situation("liveness: two of five have wrong clocks", Kind::WrongClocks, 5, &[3, 4, 5]),
    situation("liveness: leader can't apply entries", Kind::ApplyBlocked, 3, &[1, 2]),
    situation("liveness: follower catches up over a slow link", Kind::SlowLink, 3, &[1, 3]),
    situation("liveness: slow disks, and the leader dies", Kind::SlowDisks, 3, &[1, 2]),
];

/// At this rate, the largest replication message takes longer than the progress timeout of `metro`.
const SLOW_LINK: Shape = Shape { kbit_per_s: 12_000, burst_kib: 32, queue_ms: 100 };

/// This delay exceeds the shortest election timeout of `metro`.
const SYNC_DELAY: Duration = Duration::from_millis(350);

/// The nodes whose clocks are wrong in [`Kind::WrongClocks`].
const LATE_NODES: [u64; 2] = [1, 2];

/// How long a probe waits for something that takes milliseconds without the fault.
const PROBE_TIME: Duration = Duration::from_secs(2);

/// One run of a situation.
pub(super) struct Trial<'a> {
    /// These are dropped before the nodes that they trace.
    slow_disks: Vec<SlowDisk>,
    pub(super) cluster: FaultyCluster<'a>,
    network: &'a Network,
    kind: Kind,
    /// The node that leads until the fault begins.
    leader: u64,
}

impl<'a> Trial<'a> {
    /// Starts a healthy cluster, and returns when it serves.
    pub(super) async fn start(
        situation: &Situation,
        network: &'a Network,
        distance: &'static str,
        disks: Vec<File>,
    ) -> Trial<'a> {
        let kind = situation.kind;
        let leader = situation.nodes_count as u64;
        if kind == Kind::DnsServerLost {
            dns::start(network, leader);
        }
        let settings = |id: u64| match kind {
            Kind::DnsServerLost => format!("[advertise]\npeer = \"{}\"\n", dns::peer_address(id)),
            Kind::ApplyBlocked => "[storage]\nflush_events = 2000\n".to_owned(),
            _ => String::new(),
        };
        let mut cluster = FaultyCluster::start_with(network, distance, disks, settings).await;
        open_accounts(&cluster.nodes, 1).await;
        cluster.nodes.move_leader(leader).await;
        if kind == Kind::DnsServerLost {
            // A former leader still has all its connections, and so could take over without a lookup.
            for id in situation.majority {
                cluster.restart(&[*id]);
                cluster.nodes.until_serving().await;
            }
        }
        Trial { slow_disks: Vec::new(), cluster, network, kind, leader }
    }

    /// Injects the fault. Clients must be paying, and any further payments are added to their `history`.
    pub(super) async fn begin(&mut self, history: &History) {
        let leader = self.leader;
        self.cluster.nodes.move_leader(leader).await;
        match self.kind {
            Kind::DnsServerLost => {
                self.network.lose(Packets::All, &around(leader, self.cluster.nodes.ids().len()));
                self.cluster.kill(leader);
            }
            Kind::TwoLinksLost => {
                // The leader's heartbeats still reach node 3, whose vote the majority needs.
                self.cluster.kill(4);
                self.network.lose(Packets::All, &between(leader, &[1, 2]));
            }
            Kind::WrongClocks => {
                self.restart_with_late_clocks().await;
                self.hand_over_to(LATE_NODES[0]).await;
            }
            Kind::ApplyBlocked => self.block_apply(history).await,
            Kind::SlowLink => {
                self.cluster.nodes.node_mut(1).kill();
                self.book_large_entries(history).await;
                self.network.limit_bandwidth(1, Direction::Down, SLOW_LINK);
                // Without node 2, nothing commits until node 1 has caught up.
                self.cluster.kill(2);
                self.cluster.start_node(1);
            }
            Kind::SlowDisks => {
                for id in self.cluster.nodes.ids() {
                    let disk = SlowDisk::attach(self.cluster.nodes.node(id), SYNC_DELAY).await;
                    self.slow_disks.push(disk);
                }
                // The leader may have changed while only some of the disks were slow.
                self.cluster.nodes.move_leader(leader).await;
                self.cluster.kill(leader);
            }
        }
    }

    /// Restarts two nodes with clocks that are 30 s late, and moves both to the far bridge. Each is then the first to
    /// respond when the other looks for a successor.
    async fn restart_with_late_clocks(&mut self) {
        // In a process that is killed, libfaketime leaves its shared memory behind.
        mount_privately(&["-t", "tmpfs", "tmpfs", "/dev/shm"]);
        let library = run("faketime", &["-m", "-f", "+0", "printenv", "LD_PRELOAD"], "");
        let environment = [
            ("LD_PRELOAD", library.trim().to_owned()),
            ("FAKETIME", "-30".to_owned()),
            // Timers must keep working as usual.
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1".to_owned()),
            ("FAKETIME_FORCE_MONOTONIC_FIX", "0".to_owned()),
        ];
        for id in LATE_NODES {
            self.network.move_away(id);
            self.cluster.nodes.node_mut(id).kill();
            self.cluster.start_node_in(id, &environment);
        }
        until("both nodes report a wrong clock", async || self.clocks_are_wrong().await.then_some(())).await;
    }

    async fn clocks_are_wrong(&self) -> bool {
        for id in LATE_NODES {
            let metrics_address = &self.cluster.nodes.node(id).addresses.metrics;
            let response = jangbu_cluster::http::get(metrics_address, "/metrics", PROBE_TIME).await;
            let Some((_, metrics)) = response else { return false };
            if !metrics.contains(&format!("jangbu_clock_skew_exceeded{{node=\"{id}\"}} 1")) {
                return false;
            }
        }
        true
    }

    /// Transfers the leadership to a node that may give it up again too quickly to be seen as the leader.
    async fn hand_over_to(&self, node_id: u64) {
        let nodes = &self.cluster.nodes;
        let term_before = nodes.status(self.leader).await.term;
        until_ok(format!("the leader hands over to node {node_id}"), async || {
            let response = nodes.client(self.leader).operator().move_leader(MoveLeaderRequest { node_id }).await;
            let term = nodes.status(self.leader).await.term;
            if term > term_before { Ok(()) } else { Err(format!("{response:?}")) }
        })
        .await;
    }

    /// Stops the thread that reads the disk for the leader's state machine. New payments don't need that thread, so
    /// this function also repeats a payment that has been flushed.
    async fn block_apply(&mut self, history: &History) {
        let flushed = self.book_payments(1, history).await;
        self.book_large_entries(history).await;
        self.cluster.nodes.move_leader(self.leader).await;
        let pid = self.cluster.nodes.node(self.leader).pid();
        self.cluster.stopped = Some(StoppedThread::named(pid, "-apply"));
        let client = self.cluster.nodes.client(self.leader).clone();
        tokio::spawn(async move {
            // The call is expected to time out.
            let _ = client.create_transfers(&flushed, PROBE_TIME).await;
        });
    }

    /// Books eight entries of about 1 MiB each.
    async fn book_large_entries(&self, history: &History) {
        for _ in 0..8 {
            self.book_payments(8_000, history).await;
        }
    }

    /// Books payments in one request, and returns them.
    async fn book_payments(&self, count: usize, history: &History) -> Vec<Transfer> {
        let transfers: Vec<Transfer> = (0..count).map(|_| payment(1)).collect();
        let client = self.cluster.nodes.client(self.leader);
        let deadline = Duration::from_secs(10);
        let reply =
            until_ok("the payments are booked", async || client.create_transfers(&transfers, deadline).await).await;
        for (transfer, result) in transfers.iter().zip(&reply.results) {
            let status = CreateTransferStatus::from_code(result.status).expect("the status is known");
            history.asked(transfer);
            history.answered(transfer.id, status, result.timestamp);
        }
        transfers
    }

    /// Panics unless the fault has taken effect.
    pub(super) async fn verify_fault(&mut self) {
        match self.kind {
            Kind::DnsServerLost => {
                for member in self.cluster.nodes.status(1).await.members {
                    let node = member.node.expect("a member has a description");
                    assert_eq!(node.peer_address, dns::peer_address(node.node_id), "a member has no host name");
                }
                let started_at = Instant::now();
                assert!(lookup_host(dns::peer_address(1)).await.is_ok(), "the second DNS server doesn't respond");
                assert!(started_at.elapsed() > PROBE_TIME, "the first DNS server still responds");
            }
            Kind::TwoLinksLost => {
                let reachable: Vec<u64> = (1..self.leader).filter(|id| self.leader_reaches(*id)).collect();
                assert_eq!(reachable, [3_u64], "the former leader must reach only node 3");
            }
            Kind::WrongClocks => assert!(self.clocks_are_wrong().await, "a node no longer reports a wrong clock"),
            Kind::ApplyBlocked => {
                let majority_index = self.cluster.nodes.status(1).await.applied_index;
                sleep(PROBE_TIME).await;
                let blocked_index = self.cluster.nodes.status(self.leader).await.applied_index;
                assert!(blocked_index < majority_index, "the former leader still applies entries");
            }
            Kind::SlowLink => assert!(self.network.has_throttled(1), "the bandwidth limit has delayed no packet"),
            Kind::SlowDisks => {
                // The last disk is that of the leader, which was killed.
                self.slow_disks.pop();
                assert!(self.slow_disks.iter_mut().all(SlowDisk::is_attached), "strace has exited early");
            }
        }
    }

    fn leader_reaches(&self, id: u64) -> bool {
        let peer: SocketAddr = self.cluster.nodes.node(id).addresses.peer.parse().expect("the address is numeric");
        self.network.at_node(self.leader, || TcpStream::connect_timeout(&peer, PROBE_TIME).is_ok())
    }

    /// Repairs the fault.
    pub(super) fn repair(&mut self) {
        match self.kind {
            Kind::WrongClocks => self.cluster.restart(&LATE_NODES),
            Kind::SlowLink => self.network.remove_bandwidth_limit(1, Direction::Down),
            Kind::SlowDisks => self.slow_disks.clear(),
            Kind::DnsServerLost | Kind::TwoLinksLost | Kind::ApplyBlocked => {}
        }
        self.cluster.repair();
    }
}
