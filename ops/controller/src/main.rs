//! `jangbu-controller`: bootstraps, repairs and upgrades a cluster on Kubernetes, and issues its certificates.
//!
//! ```text
//!     a node's pod                     the controller's pod: one round a second (controller)
//!                                      supply ─► rotation ─► keyrings ─────┐
//!                                                                          ▼
//!     agent ─► enrollment ─► token ─►  observation ─┬► admission ─► issuance ────► certificates for the pod
//!                                                   ├► decision, rollout ─► one action on the cluster or on a pod
//!                                                   ├► recovery ─► the cluster to manage
//!                                                   └► problems ─► log, metrics, Events
//! ```
//!
//! What the chart (`ops/deploy/helm`) provides for `run`:
//! * The configuration (`config.rs`), the service account's usual token, and a writable `/tmp` in memory.
//! * A liveness probe of `/metrics`, at `--metrics-listen`, and a readiness probe of the file `/tmp/ready`.
//! * A Service for the enrolment port that doesn't wait for that readiness.
//! * The label `app.kubernetes.io/instance=NAME` on the nodes' pods and claims. The node's container is `jangbud`.
//! * A Role with these verbs:
//!
//! | resource | verbs |
//! |---|---|
//! | pods | list, delete |
//! | pods/eviction, events (core group) | create |
//! | persistentvolumeclaims | list, patch |
//! | statefulsets | get |
//! | poddisruptionbudgets | get, patch |
//! | secrets, configmaps | get, create, update |
//!
//! What it provides for `enroll` and `renew`, in voters and replicas alike: the files that their options name, and no
//! environment variable. The node then runs as `jangbud --config VOLUME/identity/node.toml`.
//!
//! Each command may be killed at any time. Why it is built so: docs/internals/decisions/0043-kubernetes-controller.md.

mod admission;
mod agent;
mod bundle;
mod config;
mod controller;
mod decision;
mod enrollment;
mod https;
mod issuance;
mod keyrings;
mod kubernetes;
mod metrics;
mod observation;
mod problems;
mod recovery;
mod rollout;
mod rotation;
mod state;
mod supply;
#[cfg(test)]
mod tests;
mod token;
mod warning;

use std::{path::PathBuf, process::ExitCode};

use clap::{Args, Parser, Subcommand};
use jangbu_program::{
    Failure, interruption,
    metrics::{MeteredAllocator, MetricsListener},
    program,
};
use tokio::runtime::Builder;

use crate::{config::Config, metrics::Metrics};

#[global_allocator]
static ALLOCATOR: MeteredAllocator = MeteredAllocator;

/// Bootstraps, repairs and upgrades a Jangbu cluster on Kubernetes. The Helm chart runs these commands.
#[derive(Parser)]
#[command(
    version,
    after_help = "Examples:
  jangbu-controller run --config controller.toml --metrics-listen 0.0.0.0:7402
  jangbu-controller enroll --controller jangbu-controller.pay.svc:7410 --settings node.toml
  jangbu-controller enroll --controller jangbu-controller.pay.svc:7410 -- jangbu backup restore s3://backups/pay
  jangbu-controller renew --controller jangbu-controller.pay.svc:7410"
)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run the controller until it is stopped.
    Run {
        /// The configuration file (TOML).
        #[arg(long, value_name = "FILE")]
        config: PathBuf,
        #[command(flatten)]
        metrics: MetricsListener,
    },
    /// Obtain an id and certificates for this pod's node, unless its volume already has them, and write
    /// VOLUME/identity/node.toml.
    Enroll {
        #[command(flatten)]
        pod: PodOptions,
        /// The node's settings (TOML). This command sets node_id, data_dir, data_center, advertise, tls.mode,
        /// tls.cluster, tls.server_ca, tls.client and tls.peer.
        #[arg(long, value_name = "FILE", default_value = "/etc/jangbu/node.toml")]
        settings: PathBuf,
        /// Set avoid_leadership if the node is in one of these data centres.
        #[arg(long, value_name = "NAMES", value_delimiter = ',')]
        avoid_leadership_in: Vec<String>,
        /// The command that restores a backup. It runs only if the controller requests a restore, with --into,
        /// --node-id, --peer-address, --client-address and --data-center appended.
        #[arg(last = true, value_name = "RESTORE")]
        restore: Vec<String>,
    },
    /// Keep renewing the certificates of this pod's node until stopped.
    Renew {
        #[command(flatten)]
        pod: PodOptions,
    },
}

/// The options of the commands that run in a node's pod.
#[derive(Args)]
struct PodOptions {
    /// The controller's enrolment port, NAME-controller.NAMESPACE.svc:7410.
    #[arg(long, value_name = "HOST:PORT")]
    controller: String,
    /// The CA that signed the controller's certificate: client-authority.crt in the ConfigMap NAME-ca.
    #[arg(long, value_name = "FILE", default_value = "/etc/jangbu-ca/client-authority.crt")]
    ca: PathBuf,
    /// The pod's projected service account token, with the audience NAME-controller.NAMESPACE.svc.
    #[arg(long, value_name = "FILE", default_value = "/var/run/secrets/jangbu/token")]
    token_file: PathBuf,
    /// The node's volume, where the `identity` and `data` directories are created.
    #[arg(long, value_name = "DIR", default_value = "/var/lib/jangbu")]
    volume: PathBuf,
}

fn main() -> ExitCode {
    program::service(Builder::new_multi_thread().worker_threads(1), run)
}

async fn run(cli: Cli) -> Result<(), Failure> {
    match cli.command {
        Command::Run { config, metrics } => {
            let config = Config::read(&config)?;
            let metrics = Metrics::start(&metrics).await?;
            interruption::until_signal(controller::run(config, metrics)).await
        }
        Command::Enroll { pod, settings, avoid_leadership_in, restore } => {
            agent::enroll(&pod, &settings, &avoid_leadership_in, &restore).await
        }
        Command::Renew { pod } => interruption::until_signal(agent::renew(&pod)).await,
    }
}
