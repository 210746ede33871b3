//! `jangbu demo`: a cluster of three nodes under load loses its leader, and everything is verified.
//!
//! Three nodes start as three data centres; a directory of CSV files is imported if one is named; clients pay through
//! all nodes; the leader is killed and later restarted; then all acknowledged payments, balances and digests are
//! checked. The clients pay with transactions, and the output counts each step as a payment.
//!
//! Invariants
//! * It succeeds only if every check in its table passed.
//! * It leaves nothing behind, unless `--keep` was given or a check failed.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use clap::Args;
use jangbu_cluster::{
    connection::GlobalOptions,
    local_cluster::{LocalCluster, Node},
};
use jangbu_migrate::import;
use jangbu_program::{
    failure::{Failure, Kind},
    output, text,
};

use crate::{
    common::verdict::{Check, Verdict},
    development::{
        dev,
        load::{self, Run},
    },
    monitoring::verify,
};

/// The shortest `--duration`. It leaves time to kill the leader and to elect another on a busy machine.
const DURATION_MIN: Duration = Duration::from_secs(3);

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  jangbu demo
  # with your own accounts and transfers
  jangbu demo --data DIR
  # leave the cluster running
  jangbu demo --keep")]
pub struct Arguments {
    /// The cluster directory. Any previous demo in it is removed.
    #[arg(long, value_name = "DIR", default_value = "jangbu-demo")]
    dir: PathBuf,
    /// Import accounts.csv and transfers.csv from this directory first.
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// How long clients send payments.
    #[arg(long, value_name = "DURATION", default_value = "12s", value_parser = text::duration)]
    duration: Duration,
    /// Total number of clients across all nodes.
    #[arg(long, default_value_t = 24, value_parser = clap::value_parser!(u32).range(3..=10_000))]
    clients: u32,
    /// Leave the cluster running.
    #[arg(long)]
    keep: bool,
    /// Path to the node binary. Default: `jangbud` in the same directory as this binary.
    #[arg(long, value_name = "PATH", env = "JANGBU_JANGBUD")]
    jangbud: Option<PathBuf>,
}

impl Arguments {
    pub async fn run(self, global: &GlobalOptions) -> Result<(), Failure> {
        self.check()?;
        dev::clear(&self.dir, global.timeout).await?;
        let outcome = dev::undone_if_interrupted(&self.dir, global.timeout, self.run_scenario(global)).await?;
        match &outcome {
            Ok(_) if self.keep => {}
            // Keep the data for analysis.
            Err(failure) if failure.kind == Kind::Unhealthy => {
                dev::stop_in(&self.dir, global.timeout).await?;
                output::note(format!("the nodes' data and logs are in {}", self.dir.display()));
            }
            _ => dev::clear(&self.dir, global.timeout).await?,
        }
        let verdict = outcome?;
        output::show(global.output, &verdict, Verdict::text)?;
        if self.keep {
            output::note(self.what_next()?);
        }
        Ok(())
    }

    /// Validates the options, before anything is started.
    fn check(&self) -> Result<(), Failure> {
        if self.duration < DURATION_MIN {
            return Err(Failure::usage("the duration is too short to kill and restart a node")
                .advise(format!("use at least --duration {}s", DURATION_MIN.as_secs())));
        }
        match &self.data {
            Some(directory) => {
                std::fs::read_dir(directory).map(drop).map_err(|error| Failure::unreadable(directory, &error))
            }
            None => Ok(()),
        }
    }

    /// Starts the cluster, imports, pays and verifies. If a check fails, prints all checks and returns an error.
    async fn run_scenario(&self, global: &GlobalOptions) -> Result<Verdict, Failure> {
        let started = dev::start(&self.cluster(), global.timeout).await?;
        output::note(format!("three nodes are ready after {} ms:", started.ready_after_ms));
        for node in &started.nodes {
            output::note(format!("  node {} in {:<8} {}", node.id, node.data_center, node.client));
        }
        let cluster = LocalCluster::existing(&self.dir)?;
        let global = GlobalOptions {
            endpoints: started.endpoints,
            cluster_id: None,
            credentials: cluster.credentials(),
            ..global.clone()
        };
        let mut checks = Vec::new();
        if let Some(directory) = &self.data {
            checks.push(import(directory, &global).await?);
        }
        self.pay(&cluster, &global, &mut checks).await?;
        self.prove(&cluster, &global, &mut checks).await?;
        let verdict = Verdict::of(checks);
        if !verdict.passed {
            output::show(global.output, &verdict, Verdict::text)?;
            return Err(Failure::new(Kind::Unhealthy, "a check failed"));
        }
        Ok(verdict)
    }

    /// Sends payments through all nodes; the leader is killed in the middle, and restarted.
    async fn pay(
        &self,
        cluster: &LocalCluster,
        global: &GlobalOptions,
        checks: &mut Vec<Check>,
    ) -> Result<(), Failure> {
        let load = self.load_arguments();
        let (run, workers) = load.begin(&global.endpoints, global.timeout, &cluster.transport()?).await?;
        output::note(format!("{} clients are sending payments through all three nodes", self.clients));

        let failover = self.kill_and_restart_leader(cluster, &run, global.timeout).await?;

        let report = load::finish(&run, workers).await?;
        let caught_up_after = caught_up(cluster, failover.killed_node, global.timeout).await?;
        output::note(format!(
            "node {} caught up {} ms after the last payment",
            failover.killed_node.id,
            caught_up_after.as_millis()
        ));
        checks.extend(payment_checks(&run, &report, &failover));
        Ok(())
    }

    /// Returns the options of the load: 10% of the payers are one hot account, and 20% of the steps hold or capture.
    fn load_arguments(&self) -> load::Arguments {
        load::Arguments {
            duration: self.duration,
            count: None,
            accounts: 1_000,
            batch: 1,
            clients: self.clients,
            rate: None,
            transactions: true,
            hot: 100_000,
            two_phase: 200_000,
            read: 0,
            ids: load::Ids::Time,
            node: Vec::new(),
            ack_log: Some(self.ack_log()),
            ledger: 700,
            seed: 1,
            retry_timeout: Duration::from_secs(30),
            cluster_id: None,
        }
    }

    /// Kills the leader after a third of the duration, and restarts it after two thirds.
    async fn kill_and_restart_leader<'a>(
        &self,
        cluster: &'a LocalCluster,
        run: &Run,
        timeout: Duration,
    ) -> Result<Failover<'a>, Failure> {
        wait_until(run.began + self.duration / 3).await;
        let leader = dev::leader(cluster, timeout).await?;
        let payments_before = run.steps_acknowledged();
        dev::kill(cluster, leader, timeout).await?;
        let killed_at = Instant::now();
        output::note(format!(
            "{} payments acknowledged; killing the leader, node {} ({}), with SIGKILL",
            text::grouped(payments_before),
            leader.id,
            leader.data_center
        ));

        wait_until(run.began + self.duration * 2 / 3).await;
        let payments_while_down = run.steps_acknowledged() - payments_before;
        let new_leader = dev::leader(cluster, timeout).await?;
        output::note(format!(
            "{} more payments acknowledged while it was down; the leader is now node {} ({})",
            text::grouped(payments_while_down),
            new_leader.id,
            new_leader.data_center
        ));
        dev::restart(cluster, leader, timeout).await?;
        output::note(format!("node {} has restarted and is ready", leader.id));

        Ok(Failover { killed_node: leader, killed_at, payments_before, payments_while_down })
    }

    /// Runs `jangbu verify` with the ack log, and adds its findings to `checks`.
    async fn prove(
        &self,
        cluster: &LocalCluster,
        global: &GlobalOptions,
        checks: &mut Vec<Check>,
    ) -> Result<(), Failure> {
        output::note("verifying: recomputing the digest on every replica and checking every event");
        let arguments =
            verify::Arguments { acknowledged: Some(self.ack_log()), audit: true, deep: false, allow_absent: false };
        let report = arguments.report_of(global).await?;
        let replicas = &report.replicas;
        let audit = report.audit.as_ref().ok_or_else(|| Failure::general("the events were not checked"))?;
        let all_answer = replicas.replicas.len() == cluster.nodes.len();
        let digest = replicas.replicas.first().map_or("none", |replica| &replica.digest);
        let digest_prefix: String = digest.chars().take(12).collect();
        let comparison = if replicas.digests_are_equal() { "equal" } else { "DIFFERENT" };
        checks.extend([
            Check { what: "acknowledged payments lost", found: audit.lost.to_string(), passed: audit.lost == 0 },
            Check { what: "payments duplicated", found: audit.duplicated.to_string(), passed: audit.duplicated == 0 },
            Check {
                what: "payments or balances altered",
                found: (audit.altered + audit.balance_mismatches).to_string(),
                passed: audit.altered + audit.balance_mismatches == 0,
            },
            Check {
                what: "digests of the three replicas",
                found: format!("{comparison} at log index {} ({digest_prefix}…)", replicas.log_index),
                passed: all_answer && replicas.digests_are_equal(),
            },
            Check {
                what: "debits equal credits in each ledger",
                found: if replicas.debits_equal_credits() { "yes".into() } else { "NO".into() },
                passed: all_answer && replicas.debits_equal_credits(),
            },
            Check {
                what: "other problems",
                found: if report.problems.is_empty() { "none".into() } else { report.problems.join("; ") },
                passed: report.problems.is_empty(),
            },
        ]);
        Ok(())
    }

    fn cluster(&self) -> dev::StartArgs {
        dev::StartArgs { jangbud: self.jangbud.clone(), ..dev::StartArgs::three_in(&self.dir) }
    }

    fn ack_log(&self) -> PathBuf {
        self.dir.join("acknowledged")
    }

    /// Returns the commands to try on a cluster that `--keep` has left running.
    fn what_next(&self) -> Result<String, Failure> {
        let cluster = LocalCluster::existing(&self.dir)?;
        let endpoints = output::shell_word(cluster.client_addresses().join(","));
        let exports = dev::exports(&cluster);
        // The shell parses an alias when it is defined and again when it is used, so the path is quoted twice.
        let binary = output::shell_word(output::shell_word(std::env::current_exe()?.display()));
        let dir = output::shell_word(cluster.path.display());
        Ok(format!(
            "
the cluster is still running; try these commands next:
  alias jangbu={binary}
  export JANGBU_GRPC_ENDPOINTS={endpoints}{exports}
  jangbu cluster status
  jangbu account list --limit 5
  jangbu load --duration 5s
  jangbu dev kill leader --dir {dir}
  jangbu cluster health
  jangbu dev restart --dir {dir}
  jangbu verify --audit
  jangbu dev stop --remove --dir {dir}"
        ))
    }
}

/// What the demo observed when it killed the leader.
struct Failover<'a> {
    killed_node: &'a Node,
    killed_at: Instant,
    /// The number of payments that were acknowledged before the kill.
    payments_before: u64,
    /// The number of payments that were acknowledged while the killed node was down.
    payments_while_down: u64,
}

/// Checks that payments went on through the failover, and that none was refused or has an unknown outcome.
fn payment_checks(run: &Arc<Run>, report: &load::report::Report, failover: &Failover<'_>) -> [Check; 5] {
    let steps = report.steps.as_ref().expect("the demo pays with transactions");
    [
        Check {
            what: "payments acknowledged",
            found: format!("{} ({:.0} per second)", text::grouped(steps.acknowledged), steps.per_second),
            passed: failover.payments_before > 0 && steps.acknowledged > 0,
        },
        Check {
            what: "acknowledged while the node was down",
            found: text::grouped(failover.payments_while_down),
            passed: failover.payments_while_down > 0,
        },
        Check {
            what: "longest pause between payments",
            found: format!("{:.0} ms{}", report.longest_pause.ms, at_the_kill(run, report, failover.killed_at)),
            passed: report.longest_pause.ms < PAUSE_MAX.as_millis() as f64,
        },
        Check {
            what: "unknown outcomes, all resolved",
            found: report.unknown_resolved.to_string(),
            passed: report.unknown_left == 0,
        },
        Check {
            what: "refused or failed payments",
            found: steps.refused.values().sum::<u64>().to_string(),
            passed: steps.refused.is_empty(),
        },
    ]
}

/// The pause in payments at which the demo fails. It is far longer than an election takes.
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// Imports the CSV files of a directory, and checks that each row became a transfer.
async fn import(directory: &Path, global: &GlobalOptions) -> Result<Check, Failure> {
    let arguments = || import::Arguments::csv(directory.join("transfers.csv"), directory.join("accounts.csv"));
    let predicted = import::Arguments { dry_run: true, ..arguments() }.report_of(global).await?;
    let report = arguments().report_of(global).await?;
    if let Some(problem) = report.problems.first() {
        return Err(Failure::usage(format!("{}: {problem}", directory.display())));
    }
    let loaded = report.loaded.as_ref().ok_or_else(|| Failure::general("nothing was imported"))?;
    let totals = &report.control_totals;
    output::note(format!(
        "imported {} transfers between {} accounts in {:.2} s",
        text::grouped(totals.transfers),
        text::grouped(totals.accounts),
        loaded.seconds
    ));
    Ok(Check {
        what: "transfers imported, balances match the file",
        found: format!("{} of {}", text::grouped(loaded.transfers_created), text::grouped(totals.rows)),
        // A balance in the file may be wrong. The import may differ from the file only as the dry run predicted.
        passed: loaded.transfers_created == totals.rows && report.differing() == predicted.differing(),
    })
}

/// Returns a remark if the leader was killed during the longest pause, and an empty string otherwise.
fn at_the_kill(run: &Arc<Run>, report: &load::report::Report, killed_at: Instant) -> &'static str {
    let began = run.began + Duration::from_secs_f64(report.longest_pause.at_second);
    let ended = began + Duration::from_secs_f64(report.longest_pause.ms / 1e3);
    let near = Duration::from_millis(100);
    if began <= killed_at + near && killed_at <= ended + near { ", when the leader was killed" } else { "" }
}

/// Waits until `node` has applied everything that the leader has, and returns how long that took.
async fn caught_up(cluster: &LocalCluster, node: &Node, timeout: Duration) -> Result<Duration, Failure> {
    let began = Instant::now();
    let leader = dev::leader(cluster, timeout).await?;
    let goal = cluster.operator(leader, timeout)?.status().await?.applied_index;
    let operator = cluster.operator(node, timeout)?;
    while operator.status().await?.applied_index < goal {
        if began.elapsed() > timeout {
            return Err(Failure::new(Kind::Unhealthy, format!("node {} failed to catch up", node.id)));
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    Ok(began.elapsed())
}

async fn wait_until(time: Instant) {
    tokio::time::sleep_until(time.into()).await;
}
