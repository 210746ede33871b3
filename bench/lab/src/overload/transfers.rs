//! The workload of plain clients: single transfers and lookups, each with a deadline of one second.
//!
//! During a spike, a bystander pays in another ledger. Afterwards, the acknowledged transfers are verified.

use std::{path::PathBuf, sync::Arc, time::Duration};

use futures_util::future::try_join;
use jangbu_cli::{
    development::load::{self, Run, driver::Step, open_loop::Load, report::Summary, tally::Tally},
    monitoring::verify,
};
use jangbu_cluster::connection::GlobalOptions;
use jangbu_program::{failure::Failure, output::Output};

use super::{
    TIMEOUT, Workload,
    failures::{HELD_BACK, NO_REPLY_IN_TIME, OUTCOME_UNKNOWN},
    measurement::{Measurement, SECONDS_BEFORE_SPIKE, Spike, share},
    observer::Observer,
    plain_client::{PlainClient, Protocol},
};
use crate::{capacity, results::recovered_after};

/// How long a client waits for a response.
const DEADLINE: Duration = Duration::from_secs(1);

/// The share of the requests that read balances, in millionths.
const READ: u32 = 500_000;

/// The share of the transfers that have two phases, in millionths. Half of these post or void an earlier transfer.
const TWO_PHASE: u32 = 120_000;

/// The bystander's load, as a share of the capacity.
const BYSTANDER_LOAD: f64 = 0.01;

/// The load after a spike, as a share of the capacity.
const RECOVERY_LOAD: f64 = 0.5;

/// Requests that are due beyond this number aren't sent. Each request takes about 10 KB.
const IN_FLIGHT_MAX: u32 = 50_000;

pub struct Transfers<'a> {
    observer: &'a Observer,
    protocol: Protocol,
    ack_log: PathBuf,
}

impl Workload for Transfers<'_> {
    async fn find_capacity(&mut self, clients_count: u32, estimate: Option<u32>) -> Result<u32, Failure> {
        let trial = async |rate: u32| {
            let run = self.prepare(arguments(clients_count)).await?;
            let steps = [step(f64::from(rate), capacity::TRIAL_SECONDS)];
            let tally = self.send(self.protocol, &run, &steps).await?;
            Ok(capacity::success_times(&tally))
        };
        capacity::highest_goodput(estimate, trial).await
    }

    async fn offer(&mut self, spike: Spike) -> Result<Measurement, Failure> {
        let ack_log = Some(self.ack_log.clone());
        let crowd = self.prepare(load::Arguments { ack_log, ..arguments(spike.clients_count) }).await?;
        let bystander = load::Arguments { accounts: 100, ledger: 701, read: 0, two_phase: 0, ..arguments(1) };
        let bystander = self.prepare(bystander).await?;

        let steps = spike.phases(RECOVERY_LOAD).map(|phase| step(f64::from(phase.per_second), phase.seconds));
        let send_crowd = async {
            let tally = self.send(self.protocol, &crowd, &steps).await;
            bystander.stop();
            tally
        };
        let until_stopped =
            [Step { per_second: (f64::from(spike.capacity) * BYSTANDER_LOAD).max(1.0), lasts: Duration::MAX }];
        let (tally, of_bystander) = try_join(send_crowd, self.send(Protocol::Grpc, &bystander, &until_stopped)).await?;
        self.verify().await?;
        Ok(measure(spike, &tally, &of_bystander))
    }
}

impl<'a> Transfers<'a> {
    pub fn new(observer: &'a Observer, protocol: Protocol, ack_log: PathBuf) -> Self {
        Transfers { observer, protocol, ack_log }
    }

    async fn prepare(&self, load: load::Arguments) -> Result<Arc<Run>, Failure> {
        load.prepare(&self.observer.cluster.client_addresses(), TIMEOUT, &self.observer.transport).await
    }

    /// Sends a load through clients that are spread over the nodes.
    async fn send(&self, protocol: Protocol, run: &Arc<Run>, steps: &[Step]) -> Result<Tally, Failure> {
        let Observer { cluster, transport, .. } = self.observer;
        let load = Load {
            run: run.clone(),
            steps: steps.to_vec(),
            in_flight_max: IN_FLIGHT_MAX,
            endpoints: cluster.client_addresses(),
            transport: transport.clone(),
        };
        let addresses: Vec<String> = match protocol {
            Protocol::Http => cluster.nodes.iter().filter_map(|node| node.api.clone()).collect(),
            Protocol::Grpc | Protocol::GrpcWithImmediateRetries => cluster.client_addresses(),
        };
        let transport = transport.clone();
        let connect = move |number: usize| -> Result<PlainClient, Failure> {
            let address = addresses[number % addresses.len()].clone();
            Ok(PlainClient::new(protocol, address, transport.clone()))
        };
        load.send(connect).await
    }

    /// Checks the books, and that they contain each acknowledged transfer of the last spike.
    async fn verify(&self) -> Result<(), Failure> {
        let global = GlobalOptions {
            endpoints: self.observer.cluster.client_addresses(),
            cluster_id: None,
            output: Output::Table,
            timeout: TIMEOUT,
            credentials: self.observer.cluster.credentials(),
        };
        let acknowledged = Some(self.ack_log.clone());
        let arguments = verify::Arguments { acknowledged, audit: true, deep: false, allow_absent: false };
        let problems = arguments.report_of(&global).await?.problems;
        if !problems.is_empty() {
            return Err(Failure::general(format!("the verification failed: {}", problems.join("; "))));
        }
        Ok(std::fs::remove_file(&self.ack_log)?)
    }
}

fn measure(spike: Spike, tally: &Tally, of_bystander: &Tally) -> Measurement {
    let began = SECONDS_BEFORE_SPIKE as usize;
    let ended = began + spike.seconds as usize;
    let during = Summary::of(tally, began..ended);
    let offered_count = during.all(|class| class.offered);
    let failures_count = |reason: &str| tally.failures.get(reason).copied().unwrap_or(0);

    let seconds_after = (ended..ended + spike.recovery_seconds as usize).map(|second| {
        let summary = Summary::of(tally, second..second + 1);
        (summary.all(|class| class.answered), summary.all(|class| class.offered))
    });
    // The bystander begins while the other clients still connect.
    let lead = tally.began.saturating_duration_since(of_bystander.began).as_secs_f64().round() as usize;
    let bystander = Summary::of(of_bystander, lead + began..lead + ended).classes.pay;
    Measurement {
        goodput_share: spike.goodput_share(during.all(|class| class.answered)),
        captured_share: share(during.classes.finish.answered, during.classes.finish.offered),
        unknown_share: share(failures_count(NO_REPLY_IN_TIME) + failures_count(OUTCOME_UNKNOWN), offered_count),
        refused_by_client_share: share(failures_count(HELD_BACK), offered_count),
        refused_by_node_share: share(during.all(|class| class.refused), offered_count),
        p50_ms: during.classes.pay.p50_ms,
        p99_ms: during.classes.pay.p99_ms,
        recovered_after_s: recovered_after(seconds_after),
        bystander_share: Some(share(bystander.answered, bystander.offered)),
        not_offered_share: share(during.not_sent, offered_count),
        errors: tally.failures.iter().map(|(reason, count)| (reason.to_string(), *count)).collect(),
    }
}

fn arguments(clients_count: u32) -> load::Arguments {
    load::Arguments {
        duration: Duration::ZERO,
        count: None,
        accounts: 10_000,
        batch: 1,
        clients: clients_count,
        rate: None,
        transactions: false,
        hot: 0,
        two_phase: TWO_PHASE,
        read: READ,
        ids: load::Ids::Time,
        node: Vec::new(),
        ack_log: None,
        ledger: 700,
        seed: 1,
        retry_timeout: DEADLINE,
        cluster_id: None,
    }
}

fn step(per_second: f64, seconds: u32) -> Step {
    Step { per_second, lasts: Duration::from_secs(seconds.into()) }
}
