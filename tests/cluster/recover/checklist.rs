//! Runs the checklist of docs/operating/recovery.md in each layout, under load, and lets the lost nodes come back.
//!
//! The guarantee is checked against the records of two pinned clients. The old client keeps paying throughout, at the
//! addresses of all old nodes, including the survivor.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use jangbu_client::{Client, ClientConfig, ClusterId, CreateTransferStatus, reason};
use jangbu_ledger::TransferId;
use jangbu_program::text;
use jangbu_tests::{
    Cluster, Consistency, Node, NodeClient, Relay, Settings, Signal, Sizes, open_accounts, payment, replicas_agree,
    until, until_ok,
};
use serde_json::Value;
use tokio::task::JoinSet;

use super::{data_dir, recover, refusal, words};
use crate::backup::until_monitored;
use crate::command::{CONFLICT, SUCCESS, UNHEALTHY, exits, exits_at, json_standalone, until_healthy};

const GUIDE: &str = include_str!("../../../docs/operating/recovery.md");

/// The guarantee's limit on the time until an old node that can reach the survivor has stopped.
const STOP_LIMIT: Duration = Duration::from_secs(15);

const STANDBY_ROUND_TRIP: Duration = Duration::from_millis(100);

/// The id that the guide gives to a restored node.
const RESTORED_NODE: u64 = 10;

/// The ids of the nodes that join the new cluster.
const NEW_NODES: [u64; 2] = [11, 12];

/// A cluster, and the part of it that survives. Node 1 leads, and is lost.
#[derive(Clone, Copy)]
struct Layout {
    voters_count: u64,
    /// The learner in a distant region, if there is one.
    standby: Option<u64>,
    /// The nodes that survive. The first one is recovered.
    survivors: &'static [u64],
    /// The survivors that are cut off before the disaster, and so miss payments.
    lagging: &'static [u64],
    /// Whether every quorum includes a survivor. The lost nodes then can't acknowledge anything by themselves.
    is_lossless: bool,
}

const THREE_VOTERS: Layout =
    Layout { voters_count: 3, standby: None, survivors: &[3], lagging: &[3], is_lossless: false };
const TWO_PLUS_TWO: Layout =
    Layout { voters_count: 4, standby: None, survivors: &[4, 3], lagging: &[3], is_lossless: true };
const FIVE_VOTERS: Layout =
    Layout { voters_count: 5, standby: None, survivors: &[5, 4], lagging: &[4, 5], is_lossless: false };
const DISTANT_STANDBY: Layout =
    Layout { voters_count: 3, standby: Some(4), survivors: &[4], lagging: &[4], is_lossless: false };
const NO_SURVIVOR: Layout = Layout { voters_count: 3, standby: None, survivors: &[], lagging: &[], is_lossless: false };

/// How the lost nodes come back.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Return {
    /// They lost power, and are started after writes were resumed.
    Restart,
    /// They were only cut off, and have kept running.
    HealedPartition,
}

#[tokio::test(flavor = "multi_thread")]
async fn three_voters_that_restart() {
    run(THREE_VOTERS, Return::Restart).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; runs in the suite `recovery`"]
async fn every_layout_with_nodes_that_restart() {
    for layout in [TWO_PLUS_TWO, FIVE_VOTERS, DISTANT_STANDBY] {
        run(layout, Return::Restart).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; runs in the suite `recovery`"]
async fn every_layout_with_a_partition_that_heals() {
    for layout in [THREE_VOTERS, TWO_PLUS_TWO, FIVE_VOTERS, DISTANT_STANDBY] {
        run(layout, Return::HealedPartition).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; runs in the suite `recovery`"]
async fn a_restore_after_every_node_is_lost() {
    let mut drill = Drill::start(NO_SURVIVOR).await;
    let old_client = Payer::start(&drill.cluster, &drill.cluster.ids()).await;
    let backed_up = drill.fall_behind(&old_client).await;
    drill.strike(Return::Restart).await;

    let began = Instant::now();
    drill.restore_the_backup().await;
    let new_client = drill.rebuild_and_resume(Return::Restart).await;
    println!("no survivor: the checklist took {:.1?}", began.elapsed());

    let restored = drill.cluster.client(RESTORED_NODE);
    assert_eq!(missing_at(restored, &new_client.stop().await).await, BTreeSet::new());
    let lost = missing_at(restored, &old_client.stop().await).await;
    assert!(!lost.is_empty() && lost.is_disjoint(&backed_up), "exactly the payments after the backup are lost");
    replicas_agree(&drill.cluster).await;
}

async fn run(layout: Layout, comeback: Return) {
    let mut drill = Drill::start(layout).await;
    let old_client = Payer::start(&drill.cluster, &drill.cluster.ids()).await;
    let backed_up = drill.fall_behind(&old_client).await;
    drill.strike(comeback).await;

    let began = Instant::now();
    let report = drill.recover_the_survivor().await;
    if comeback == Return::HealedPartition {
        drill.heal_the_partition(&old_client).await;
    }
    let new_client = drill.rebuild_and_resume(comeback).await;
    println!("{} voters: the checklist took {:.1?}", layout.voters_count, began.elapsed());
    match comeback {
        Return::Restart => drill.restart_the_lost_nodes(&old_client).await,
        Return::HealedPartition => drill.assert_the_running_nodes_stop().await,
    }

    let old_payments = old_client.stop().await;
    let new_payments = new_client.stop().await;
    let survivor = drill.cluster.client(drill.survivor());
    assert_eq!(missing_at(survivor, &new_payments).await, BTreeSet::new());
    let lost = missing_at(survivor, &old_payments).await;
    assert!(lost.is_disjoint(&backed_up), "a payment that was in the backup is lost");
    assert_eq!(report["is_lossless"], layout.is_lossless, "{report}");
    assert_eq!(lost.is_empty(), layout.is_lossless, "{} payments are lost", lost.len());
    let diverged_at = text::timestamp(report["diverges_after"]["time"].as_str().expect("a time")).expect("RFC 3339");
    assert!(lost.iter().all(|id| old_payments[id] > diverged_at), "a payment from before the divergence is lost");
    replicas_agree(&drill.cluster).await;

    drill.read_the_superseded_nodes(&old_payments, &new_payments).await;
}

struct Drill {
    layout: Layout,
    /// The old cluster, and after the disaster the new one.
    cluster: Cluster,
    relays: BTreeMap<u64, Relay>,
    /// The old cluster's nodes other than the recovered survivor, after the disaster.
    old_nodes: BTreeMap<u64, Node>,
    backup: String,
}

impl Drill {
    async fn start(layout: Layout) -> Drill {
        let settings = Settings { nodes_count: layout.voters_count, sizes: Sizes::Shipped, ..Settings::default() };
        let mut cluster = Cluster::not_started(settings);
        let mut relays = BTreeMap::new();
        for id in cluster.ids() {
            relays.insert(id, Relay::in_front_of(cluster.node(id), Duration::ZERO).await);
            start_node(cluster.node_mut(id), "metro");
        }
        cluster.initialize().await;
        cluster.until_serving().await;
        cluster.move_leader(1).await;
        open_accounts(&cluster, 1).await;

        if let Some(id) = layout.standby {
            relays.insert(id, Relay::in_front_of(cluster.new_node(id), STANDBY_ROUND_TRIP).await);
            start_node(cluster.node_mut(id), "metro");
            cluster.status(id).await;
            exits_at(SUCCESS, &cluster, &[1], &["member", "add", &cluster.node(id).addresses.peer]);
        }
        until_healthy(&cluster).await;
        let backup = cluster.node(1).data.with_file_name("backup").display().to_string();
        Drill { layout, cluster, relays, old_nodes: BTreeMap::new(), backup }
    }

    /// Returns the first node of the new cluster.
    fn survivor(&self) -> u64 {
        self.layout.survivors.first().copied().unwrap_or(RESTORED_NODE)
    }

    fn relay(&mut self, id: u64) -> &mut Relay {
        self.relays.get_mut(&id).expect("every old node has a relay")
    }

    fn lost_ids(&self) -> Vec<u64> {
        (1..=self.layout.voters_count).filter(|id| !self.layout.survivors.contains(id)).collect()
    }

    /// Lets the backup get ahead of the lagging survivors, and the cluster ahead of the backup. Returns the payments
    /// that the backup certainly has.
    async fn fall_behind(&mut self, client: &Payer) -> BTreeSet<TransferId> {
        self.back_up_until_monitored().await;
        self.cluster.until_serving().await;
        for id in self.layout.lagging {
            self.relay(*id).cut().await;
        }
        client.until_progress("while survivors lag").await;
        let backed_up = client.payments().into_keys().collect();
        exits_at(SUCCESS, &self.cluster, &[1], &["backup", "run", &self.backup]);
        client.until_progress("after the backup").await;
        backed_up
    }

    /// Runs a continuous backup until the cluster monitors it, so that step 7 has a backup to forget.
    async fn back_up_until_monitored(&self) {
        let log = self.cluster.node(1).data.with_file_name("backup.log");
        let follow = ["backup", "run", &self.backup, "--follow", "-o", "json"];
        let backup = self.cluster.start_command(&self.cluster.ids(), &follow, &log);
        until("the backup follows the log", async || backup.output().contains("archived_to").then_some(())).await;
        until_monitored(&self.cluster, 1).await;
        backup.signal(Signal::Terminate);
        backup.ended("it was stopped").await.assert_clean();
    }

    /// Loses the majority, and disables the survivors (step 1).
    async fn strike(&mut self, comeback: Return) {
        for id in self.cluster.ids() {
            self.relay(id).cut().await;
        }
        for id in self.cluster.ids() {
            if self.layout.survivors.contains(&id) || comeback == Return::Restart {
                self.cluster.node_mut(id).kill();
            }
            if id != self.survivor() {
                self.old_nodes.insert(id, self.cluster.detach(id));
            }
        }
    }

    /// Runs steps 2 to 5, and returns the report of the recovery.
    async fn recover_the_survivor(&mut self) -> Value {
        let survivor = self.survivor();
        let dir = data_dir(&self.cluster, survivor);
        let mut command = guide_commands(2).remove(0).replace("/var/lib/jangbu", &dir);
        command = command.replace("s3://bank-backup/main", &self.backup);
        command = match self.layout.survivors.get(1) {
            Some(other) => command.replace("/mnt/other", &self.old_nodes[other].data.display().to_string()),
            None => command.replace(" --compare /mnt/other", ""),
        };
        if self.layout.is_lossless {
            let lagging = self.old_nodes[&self.layout.lagging[0]].data.display().to_string();
            assert!(refusal(&[&lagging, "--backup", &self.backup, "--compare", &dir]).contains("more recent log"));
        }
        let arguments: Vec<&str> = command.strip_prefix("recover ").expect("step 2 recovers").split(' ').collect();
        let report = recover(&arguments);

        start_node(self.cluster.node_mut(survivor), "metro");
        self.cluster.until_serving().await;
        let status = self.cluster.status(survivor).await;
        assert_eq!(report["new_cluster_id"], text::hex(&status.cluster_id));
        assert_ne!(report["new_cluster_id"], report["survivor"]["cluster_id"]);
        self.run_step(4, &[]);
        self.run_step(5, &[]);
        report
    }

    /// Runs steps 2 to 5 without a survivor.
    async fn restore_the_backup(&mut self) {
        let node = self.cluster.new_node(RESTORED_NODE);
        let command = guide_commands(2)
            .remove(1)
            .replace("s3://bank-backup/main", &self.backup)
            .replace("/var/lib/jangbu", &node.data.display().to_string())
            .replace("10.0.1.5:7401", &node.addresses.peer)
            .replace("10.0.1.5:7400", &node.addresses.client);
        json_standalone(&command.split(' ').collect::<Vec<_>>());

        start_node(node, "metro");
        self.cluster.until_serving().await;
        self.run_step(4, &[]);
        self.run_step(5, &[]);
    }

    /// Reconnects the lost nodes, first to each other and then to the survivor, which doesn't stop them yet.
    async fn heal_the_partition(&mut self, old_client: &Payer) {
        let survivor = self.survivor();
        let events_count = self.cluster.status(survivor).await.events_count;
        for id in self.lost_ids() {
            self.relay(id).open().await;
        }
        if !self.layout.is_lossless {
            old_client.until_progress("by old nodes that can't reach the survivor").await;
        }

        self.relay(survivor).open().await;
        exits_at(CONFLICT, &self.cluster, &[survivor], &["resume", "writes"]);
        assert_eq!(self.cluster.status(survivor).await.events_count, events_count);
    }

    /// Waits until the lost nodes that have kept running have stopped. Writes must have just been resumed.
    async fn assert_the_running_nodes_stop(&mut self) {
        let resumed_at = Instant::now();
        for id in self.lost_ids() {
            self.assert_is_superseded(id).await;
        }
        assert!(resumed_at.elapsed() < STOP_LIMIT, "the old nodes stopped after {:?}", resumed_at.elapsed());
    }

    /// Runs steps 6 to 10, and returns a client of the new cluster that has begun to pay.
    async fn rebuild_and_resume(&mut self, comeback: Return) -> Payer {
        let survivor = self.survivor();
        if let Some(relay) = self.relays.get_mut(&survivor) {
            relay.open().await;
        }
        for id in NEW_NODES {
            start_node(self.cluster.new_node(id), "metro");
            self.cluster.status(id).await;
        }
        let [first, second] = NEW_NODES.map(|id| self.cluster.node(id).addresses.peer.clone());
        self.run_step(6, &[("10.0.2.6:7401", &first), ("10.0.3.6:7401", &second)]);
        self.run_step(7, &[("s3://bank-backup/main", &self.backup), ("--key-file backup.key", "--unencrypted")]);
        self.cluster.until_serving().await;

        let refused = self.cluster.client(survivor).create_transfers(&[payment(1)], STOP_LIMIT).await.unwrap_err();
        assert_eq!(reason::details(&refused).reason, reason::SUSPENDED);
        let health = exits(UNHEALTHY, &self.cluster, &["cluster", "health"]);
        assert!(String::from_utf8_lossy(&health.stdout).contains("writes are suspended"), "{health:?}");

        let client = Payer::start(&self.cluster, &self.cluster.ids()).await;
        match comeback {
            Return::Restart => self.run_step(10, &[]),
            Return::HealedPartition => self.run_step(10, &[("resume writes", "resume writes --accept-data-loss")]),
        }
        client.until_progress("by the new cluster").await;
        client
    }

    /// Starts all old nodes at once, although they could form a quorum.
    async fn restart_the_lost_nodes(&mut self, old_client: &Payer) {
        let acknowledged_count = old_client.payments().len();
        let ids: Vec<u64> = self.old_nodes.keys().copied().collect();
        for id in &ids {
            self.relay(*id).open().await;
        }
        for node in self.old_nodes.values_mut() {
            // With this election timeout, the survivor answers in time even on a busy machine.
            start_node(node, "continent");
        }
        for id in ids {
            let output = self.assert_is_superseded(id).await;
            assert!(!output.contains("serving"), "node {id} took part in the old cluster: {output}");
        }
        assert_eq!(old_client.payments().len(), acknowledged_count, "the old cluster acknowledged a payment");
    }

    /// Checks that the lost nodes stay stopped without the survivor, and that they have kept the old history.
    async fn read_the_superseded_nodes(mut self, old_payments: &Payments, new_payments: &Payments) {
        self.cluster.kill_all();
        let mut missing_everywhere: BTreeSet<TransferId> = old_payments.keys().copied().collect();
        for id in self.lost_ids() {
            start_node(self.old_nodes.get_mut(&id).expect("it was lost"), "loopback");
            self.assert_is_superseded(id).await;

            let node = self.old_nodes.get_mut(&id).expect("it was lost");
            recover(&words(&[node.data.display().to_string(), "--copy".into(), "--no-backup".into()]));
            start_node(node, "loopback");
            missing_everywhere = &missing_everywhere & &missing_at(&node.client, old_payments).await;
            assert_eq!(missing_at(&node.client, new_payments).await.len(), new_payments.len());
            node.kill();
        }
        assert_eq!(missing_everywhere, BTreeSet::new());
    }

    /// Waits until an old node has stopped because its cluster was superseded, and returns its output.
    async fn assert_is_superseded(&mut self, id: u64) -> String {
        let node = self.old_nodes.get_mut(&id).expect("it is an old node");
        let ended = node.ended("its cluster was superseded").await;
        ended.assert_gave_up_saying(&["was superseded by cluster"]);
        ended.output
    }

    /// Runs the `jangbu` commands of a step against the survivor, with the guide's example values replaced.
    fn run_step(&self, step: usize, replacements: &[(&str, &str)]) {
        for mut command in guide_commands(step) {
            for (example, value) in replacements {
                command = command.replace(example, value);
            }
            exits_at(SUCCESS, &self.cluster, &[self.survivor()], &command.split(' ').collect::<Vec<_>>());
        }
    }
}

/// Returns the arguments of the `jangbu` commands in a step of the guide's checklist.
fn guide_commands(step: usize) -> Vec<String> {
    let (_, checklist) = GUIDE.split_once("## The checklist").expect("the guide has a checklist");
    let (_, text) = checklist.split_once(&format!("\n{step}. ")).expect("the checklist has this step");
    let (text, _) = text.split_once(&format!("\n{}. ", step + 1)).expect("another step follows");
    let lines = text.lines().map(|line| line.trim().trim_start_matches("runuser -u jangbu -- "));
    let commands: Vec<String> = lines.filter_map(|line| line.strip_prefix("jangbu ")).map(str::to_owned).collect();
    assert!(!commands.is_empty(), "step {step} has no command");
    commands
}

fn start_node(node: &mut Node, network: &str) {
    node.start_in(&[("JANGBU__NETWORK", network.to_owned())], None);
}

/// The acknowledged payments of a client, with their timestamps.
type Payments = BTreeMap<TransferId, u64>;

/// Returns the payments that a node doesn't have.
async fn missing_at(node: &NodeClient, payments: &Payments) -> BTreeSet<TransferId> {
    let ids: Vec<TransferId> = payments.keys().copied().collect();
    let mut missing: BTreeSet<TransferId> = ids.iter().copied().collect();
    for chunk in ids.chunks(1_000) {
        let look_up = async || node.transfers(chunk, Consistency::Linearizable).await;
        for found in until_ok("the payments are looked up", look_up).await.1 {
            missing.remove(&found.id);
        }
    }
    missing
}

/// An application that is pinned to a cluster id, and that keeps paying whatever goes wrong.
struct Payer {
    payments: Arc<Mutex<Payments>>,
    task: JoinSet<()>,
}

impl Payer {
    async fn start(cluster: &Cluster, nodes: &[u64]) -> Payer {
        let cluster_id = ClusterId(cluster.status(nodes[0]).await.cluster_id[..].try_into().expect("16 bytes"));
        let config = ClientConfig {
            cluster_id: Some(cluster_id),
            transport: cluster.transport(),
            deadline: Duration::from_secs(2),
            ..ClientConfig::default()
        };
        let client = Client::connect(nodes.iter().map(|id| &cluster.node(*id).addresses.client), config).unwrap();

        let mut payer = Payer { payments: Arc::default(), task: JoinSet::new() };
        let payments = payer.payments.clone();
        payer.task.spawn(async move {
            loop {
                let transfer = payment(1);
                if let Ok(reply) = client.create_transfers(std::slice::from_ref(&transfer)).await {
                    let result = &reply.results[0];
                    assert!(matches!(result.status, CreateTransferStatus::Created | CreateTransferStatus::Exists));
                    payments.lock().unwrap().insert(transfer.id, result.timestamp);
                }
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        });
        payer
    }

    fn payments(&self) -> Payments {
        self.payments.lock().unwrap().clone()
    }

    async fn until_progress(&self, when: &str) {
        let enough = self.payments().len() + 20;
        let has_enough = async || (self.payments().len() >= enough).then_some(());
        until(format!("20 more payments are acknowledged {when}"), has_enough).await;
    }

    async fn stop(mut self) -> Payments {
        assert!(self.task.try_join_next().is_none(), "a payment was refused");
        self.task.shutdown().await;
        self.payments()
    }
}
