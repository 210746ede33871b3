//! `jangbu-lab distance`: latency, throughput and failover of three nodes in data centres that are far apart.
//!
//! ```text
//!     clients ── node 1 ── relay ── node 2 ── clients
//!                   └───── relay ── node 3 ── clients
//! ```
//!
//! Each node advertises a delaying relay as its peer address. Each distance gets fresh nodes.
//!
//! Invariants
//! * A client knows only the node of its own data centre, because it would reach the other nodes without a delay.
//! * An interrupted experiment stops its nodes, and reports the distances that are complete.
//!
//! Not here: packet loss, and faults other than a silent leader (`faults`).

mod calls;
mod relay;
mod report;

use std::{
    fs,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use clap::Args;
use futures_util::future::try_join_all;
use jangbu_cli::development::dev::{self, StartArgs};
use jangbu_cluster::local_cluster::{ClusterSpec, LocalCluster, Node};
use jangbu_program::{
    failure::{Failure, IoContext as _, Kind},
    interruption,
    output::{self, Output},
    progress,
};
use tokio::time::sleep;

use self::{
    calls::{DataCenter, ERROR_PAUSE},
    relay::Relay,
    report::{Call, Failover, Latency, Report, Run, TARGET_RATE, Tally},
};
use crate::{nodes, results::machine};

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  jangbu-lab distance                                    2, 10 and 60 ms: about 30 s each
  jangbu-lab distance --round-trips 10 --seconds 60      the target distance, with enough calls for a p99
  jangbu-lab distance --jangbud OLD/jangbud -o json      a different build of the node

Target: at 10 ms and under a load of 1,000 requests per second, the median transaction takes at most 1.5 round trips
from the leader's data centre, and at most 2.8 from any other.
Exits with code 3 if the target is missed, or if a call fails during a latency measurement.")]
pub struct Arguments {
    /// The round-trip times between the nodes, in milliseconds. Each value is a separate run.
    #[arg(long, value_name = "MS", value_delimiter = ',', default_value = "2,10,60",
          value_parser = clap::value_parser!(u64).range(1..=100))]
    round_trips: Vec<u64>,
    /// The background load during latency measurements, in requests per second: half payments and half reads.
    #[arg(long, default_value_t = TARGET_RATE, value_parser = clap::value_parser!(u32).range(1..=20_000))]
    rate: u32,
    /// How long to measure latency, first idle and then under load. Rides run for half as long.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..=600))]
    seconds: u64,
    /// Number of concurrent callers that book rides, across all data centres.
    #[arg(long, default_value_t = 900, value_parser = clap::value_parser!(u32).range(1..=30_000))]
    callers: u32,
    /// Path to the node binary. Default: `jangbud` in the same directory as this binary.
    #[arg(long, value_name = "PATH")]
    jangbud: Option<PathBuf>,
    /// A directory for the nodes' data. It is created at the start and removed at the end.
    #[arg(long, value_name = "DIR", default_value_os_t = nodes::default_directory())]
    dir: PathBuf,
}

/// The time limit for a start or a failover. It allows several elections with the preset `continent`.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The time that the nodes' adaptive limits get after the load has changed.
const SETTLING_TIME: Duration = Duration::from_secs(1);

/// The longest round trip for which `jangbud.example.toml` recommends the preset `metro`.
const METRO_ROUND_TRIP_MS_MAX: u64 = 10;

impl Arguments {
    pub async fn run(self, output: Output) -> Result<(), Failure> {
        let jangbud = dev::jangbud(self.jangbud.as_deref())?;
        let directory = nodes::new_directory(&self.dir)?;
        let mut shutdown = interruption::graceful_shutdown("stopping the nodes and reporting the completed runs");
        let mut report = Report { machine: machine(), rate: self.rate, callers: self.callers, ..Report::default() };
        let mut ended = shutdown.or(self.measure_all(&jangbud, directory.path(), &mut report)).await;
        drop(directory);
        if shutdown.check().is_err() {
            interruption::rolled_back();
            ended = Err(shutdown.failure());
        }

        report.cut_short = ended.as_ref().err().map(|failure| failure.message.clone());
        output::show(output, &report, Report::text)?;
        ended?;
        if report.problems.is_empty() {
            return Ok(());
        }
        Err(Failure::new(Kind::Unhealthy, report.problems.join("; ")))
    }

    /// Adds the run of each distance to `report` when it is complete.
    async fn measure_all(&self, jangbud: &Path, directory: &Path, report: &mut Report) -> Result<(), Failure> {
        for (number, round_trip_ms) in self.round_trips.iter().enumerate() {
            let directory = directory.join(format!("run-{number}"));
            report.add(self.measure(jangbud, &directory, *round_trip_ms).await?);
        }
        Ok(())
    }

    async fn measure(&self, jangbud: &Path, directory: &Path, round_trip_ms: u64) -> Result<Run, Failure> {
        let bar = progress::spinner(format!("{round_trip_ms} ms: starting nodes"));
        let duration = Duration::from_secs(self.seconds);
        let round_trip = Duration::from_millis(round_trip_ms);
        let measured = relay::measure_round_trip(round_trip).await.during(|| "measuring the round trip".into())?;
        let network = if round_trip_ms <= METRO_ROUND_TRIP_MS_MAX { "metro" } else { "continent" };
        let _relays = configure_cluster(jangbud, directory, network, round_trip).await?;
        let (cluster, _nodes) = nodes::start(&StartArgs::three_in(directory), TIMEOUT).await?;
        let data_centers = calls::prepare(&cluster).await?;
        let (leader, term) = leader_and_term(&cluster).await?;

        bar.set_message(format!("{round_trip_ms} ms: latency, idle"));
        let idle = measure_latency(&data_centers, duration, measured).await;

        bar.set_message(format!("{round_trip_ms} ms: latency at {} requests per second", self.rate));
        let offering = calls::offer_load(&data_centers, self.rate, SETTLING_TIME + duration);
        let measuring = async {
            sleep(SETTLING_TIME).await;
            measure_latency(&data_centers, duration, measured).await
        };
        let (load, beside_load) = tokio::join!(offering, measuring);
        let (last_leader, last_term) = leader_and_term(&cluster).await?;
        if last_leader.id != leader.id || last_term != term {
            let message = format!("at {round_trip_ms} ms, a leader was elected during the latency measurement");
            return Err(Failure::general(message).advise("run it again on an idle machine, or lower --rate"));
        }

        bar.set_message(format!("{round_trip_ms} ms: rides with {} callers", self.callers));
        let began = Instant::now();
        let rides = calls::book_rides(&data_centers, self.callers, duration / 2).await;
        let rides_per_second = rides.latencies.len() as f64 / began.elapsed().as_secs_f64();

        bar.set_message(format!("{round_trip_ms} ms: loss of the leader's data centre"));
        sleep(SETTLING_TIME).await;
        let failovers = lose_leader(&cluster, &data_centers).await?;
        bar.finish_and_clear();
        Ok(Run {
            round_trip_ms,
            measured_round_trip_ms: measured.as_secs_f64() * 1e3,
            network,
            leader: leader.data_center.clone(),
            idle,
            beside_load,
            load: load.summary(measured),
            rides: rides.summary(measured),
            rides_per_second,
            failovers,
        })
    }
}

/// Creates the directory of a cluster, and starts a relay in front of each peer port. It starts no node.
async fn configure_cluster(
    jangbud: &Path,
    directory: &Path,
    network: &str,
    round_trip: Duration,
) -> Result<Vec<Relay>, Failure> {
    let spec = ClusterSpec {
        nodes_count: 3,
        data_centers: &["seoul", "daejeon", "busan"].map(String::from),
        hosts: &["127.0.0.1".to_owned()],
        jangbud: jangbud.to_owned(),
        network,
        settings: &[],
        plaintext: false,
        first_port: None,
    };
    let cluster = LocalCluster::create(directory, &spec)?;
    let mut relays = Vec::new();
    for node in &cluster.nodes {
        let relay = Relay::start(node.peer.clone(), round_trip).await.during(|| "starting a relay".into())?;
        let path = cluster.config_path(node);
        let mut config = fs::read_to_string(&path).during(|| path.display().to_string())?;
        config += &format!("\n[advertise]\npeer = \"{}\"\n", relay.address);
        fs::write(&path, config).during(|| path.display().to_string())?;
        relays.push(relay);
    }
    Ok(relays)
}

async fn leader_and_term(cluster: &LocalCluster) -> Result<(&Node, u64), Failure> {
    let leader = dev::leader(cluster, TIMEOUT).await?;
    let status = cluster.operator(leader, TIMEOUT)?.status().await?;
    Ok((leader, status.term))
}

/// Pays and reads from each data centre in turn. Only one call is in flight, so the calls don't delay each other.
async fn measure_latency(data_centers: &[DataCenter], duration: Duration, round_trip: Duration) -> Vec<Latency> {
    let mut series = Vec::new();
    for data_center in data_centers {
        series.push((data_center, Call::Transaction, Tally::default()));
        series.push((data_center, Call::Read, Tally::default()));
    }
    let end = Instant::now() + duration;
    while Instant::now() < end {
        for (data_center, call, tally) in &mut series {
            // Without a random pause, each call would arrive at the same point in the nodes' cycle of batches.
            sleep(round_trip.mul_f64(rand::random_range(0.0..1.0))).await;
            let began = Instant::now();
            let outcome = calls::send(&data_center.client, *call).await;
            tally.record(began, outcome);
        }
    }
    let mut latencies = Vec::new();
    for (data_center, call, tally) in series {
        let data_center = data_center.node.data_center.clone();
        latencies.push(Latency { data_center, call, summary: tally.summary(round_trip) });
    }
    latencies
}

/// Stops the leader's process, which resets no connection, and measures the pause in each other data centre.
async fn lose_leader(cluster: &LocalCluster, data_centers: &[DataCenter]) -> Result<Vec<Failover>, Failure> {
    let leader = dev::leader(cluster, TIMEOUT).await?;
    let process = cluster.process(leader).ok_or_else(|| Failure::general("the leader's process has exited"))?;
    process.signal(libc::SIGSTOP).during(|| "stopping the leader".into())?;
    let survivors = data_centers.iter().filter(|data_center| data_center.node.id != leader.id);
    try_join_all(survivors.map(|data_center| measure_pause(cluster, data_center, leader.id))).await
}

/// Pays until a payment succeeds under a new leader.
async fn measure_pause(cluster: &LocalCluster, data_center: &DataCenter, lost_id: u64) -> Result<Failover, Failure> {
    let began = Instant::now();
    let name = &data_center.node.data_center;
    let mut errors = Vec::new();
    while began.elapsed() < TIMEOUT {
        if let Err(error) = calls::send(&data_center.client, Call::Transaction).await {
            errors.push(error.to_string());
            sleep(ERROR_PAUSE).await;
            continue;
        }
        let pause_ms = began.elapsed().as_secs_f64() * 1e3;
        // The old leader may have committed this payment before the signal took effect.
        let status = cluster.operator(&data_center.node, TIMEOUT)?.status().await?;
        if status.leader_id != lost_id {
            return Ok(Failover { data_center: name.clone(), pause_ms, errors });
        }
    }
    let last_error = errors.pop().unwrap_or_default();
    Err(Failure::general(format!("payments in {name} didn't resume within {} s: {last_error}", TIMEOUT.as_secs())))
}
