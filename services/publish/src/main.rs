//! `jangbu-publish` sends the change events of a cluster to a webhook, a NATS JetStream stream, or a command. It
//! also keeps a copy of the books in PostgreSQL (`postgres.rs`).
//!
//! ```text
//!     cluster ──pages──▶ publisher ──batches──▶ sink: webhook, exec ── position in a cursor file
//!                            │                        nats ─────────── position in the stream's last message
//!                         metrics
//! ```
//!
//! Not here: the order of the events, and what a consumer must do (`publisher.rs`).

mod event_names;
mod exec;
mod metrics;
mod nats;
mod position;
mod postgres;
mod publisher;
mod sink;
mod source;
mod webhook;

use std::{ffi::OsString, path::PathBuf, process::ExitCode, time::Duration};

use clap::{Args, Parser, Subcommand};
use jangbu_program::{Failure, connection::Cluster, interruption, program, text};
use tokio::runtime::Builder;

use crate::{exec::Exec, nats::Nats, position::CursorFile, publisher::Options, webhook::Webhook};

#[global_allocator]
static ALLOCATOR: jangbu_program::metrics::MeteredAllocator = jangbu_program::metrics::MeteredAllocator;

const AFTER_HELP: &str = "\
Examples:
  export JANGBU_GRPC_ENDPOINTS=node1:7400,node2:7400,node3:7400
  jangbu-publish webhook https://erp.example/hook --secret-file secret --cursor-file cursor --from start
  jangbu-publish nats tls://nats1:4222 --stream EVENTS --subject jangbu --ledger 410 --from start
  jangbu-publish exec --cursor-file cursor --from start -- \\
    env --block-signal kcat -P -b kafka1:9092 -t events -p 0 -X enable.idempotence=true
  jangbu-publish postgres postgres://publisher@db1/reports
  jangbu-publish postgres postgres://auditor@db1/reports --verify

If the sink or the cluster is unavailable, the publisher retries indefinitely.";

/// Sends the change events of a Jangbu cluster to another system: at least once, in order, and without gaps.
///
/// Each message contains an event as JSON, plus `previous`, the cursor of the event that was sent before it. Consumers
/// use these two cursors to detect duplicates and gaps. A linked chain is never split across batches unless it is too
/// large for one batch. In that case, the last message of the batch has `continues: true`.
#[derive(Parser)]
#[command(name = "jangbu-publish", version, after_help = AFTER_HELP)]
struct Cli {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    cluster: Cluster,
}

#[derive(Subcommand)]
enum Command {
    /// POST batches of up to 100 events and 100 KB, signed according to Standard Webhooks. A 2xx status acknowledges
    /// the batch.
    Webhook {
        /// The https URL of the receiver. Redirects are not followed. HTTPS_PROXY and NO_PROXY apply.
        url: String,
        /// A file containing the signing secret: whsec_ followed by at least 24 bytes in base64. It is reread for
        /// each request. With two files, requests carry both signatures.
        #[arg(long = "secret-file", value_name = "FILE", required = true)]
        secret_files: Vec<PathBuf>,
        /// Allow an http URL. Events, which include the balances of both accounts, are then sent in plain text.
        #[arg(long)]
        allow_plaintext: bool,
        #[command(flatten)]
        delivery: Delivery,
        #[command(flatten)]
        options: Options,
    },
    /// Store each event exactly once as a message in a NATS JetStream stream, even if several publishers are running.
    Nats {
        /// A comma-separated list of servers, each as tls://HOST:PORT.
        servers: String,
        /// Allow nats://HOST:PORT. Credentials and events, which include the balances of both accounts, may then be
        /// sent in plain text.
        #[arg(long)]
        allow_plaintext: bool,
        /// An existing stream with limits-based retention. Nothing else may publish to it.
        #[arg(long, value_name = "NAME", value_parser = nats::stream_name)]
        stream: String,
        /// The subject to publish to. It must be one of the stream's subjects.
        #[arg(long, value_parser = nats::subject)]
        subject: String,
        /// A file containing a NATS token or USER:PASSWORD. It is reread for each connection.
        #[arg(long, value_name = "FILE")]
        nats_auth_file: Option<PathBuf>,
        #[command(flatten)]
        options: Options,
    },
    /// Run a command for each batch, and pass the events to its standard input as JSON lines. Exit code 0 acknowledges
    /// the batch.
    Exec {
        /// The command and its arguments. They are not interpreted by a shell.
        #[arg(last = true, required = true)]
        command: Vec<OsString>,
        #[command(flatten)]
        delivery: Delivery,
        #[command(flatten)]
        options: Options,
    },
    /// Maintain a copy of the books in PostgreSQL for SQL reporting. Each event and account is stored once, and chains
    /// are copied atomically.
    ///
    /// A second publisher for the same schema waits, and takes over when the first one exits.
    Postgres(postgres::Options),
}

/// Options for sinks that don't store the position themselves.
#[derive(Args)]
struct Delivery {
    /// The file that stores the position. Each publisher needs its own file. FILE.lock is created in the same
    /// directory.
    #[arg(long, value_name = "FILE")]
    cursor_file: PathBuf,
    /// Timeout for one batch. When it expires, the request is cancelled or the command is killed, and the batch is
    /// resent.
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = text::duration)]
    sink_timeout: Duration,
}

// The publisher runs on the main thread, which may block on the disk and outlives every command (`exec.rs`). The worker
// serves the connections and the metrics.
fn main() -> ExitCode {
    // SAFETY: umask only sets a number of this process.
    unsafe { libc::umask(0o077) };
    program::service(Builder::new_multi_thread().worker_threads(1), run)
}

/// Opens the sink that the command line names, and publishes to it.
async fn run(Cli { command, cluster }: Cli) -> Result<(), Failure> {
    let _shutdown = interruption::graceful_shutdown("finishing the in-flight batch");
    let source = source::Source { client: cluster.client()?, token_file: cluster.credentials.renewable_token_file() };
    match command {
        Command::Webhook { url, secret_files, allow_plaintext, delivery, options } => {
            let file = CursorFile::lock(delivery.cursor_file)?;
            let sink = Webhook::new(&url, allow_plaintext, &secret_files, delivery.sink_timeout, file)?;
            publisher::run(sink, source, options).await
        }
        Command::Nats { servers, allow_plaintext, stream, subject, nats_auth_file, options } => {
            let sink =
                Nats::new(&servers, allow_plaintext, nats_auth_file.as_deref(), stream, subject, options.ledger())?;
            publisher::run(sink, source, options).await
        }
        Command::Exec { command, delivery, options } => {
            let file = CursorFile::lock(delivery.cursor_file)?;
            publisher::run(Exec::new(command, delivery.sink_timeout, file)?, source, options).await
        }
        Command::Postgres(options) => postgres::run(source, options).await,
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
        let line = "jangbu-publish exec --endpoints a:1 --cursor-file c --from 7-9 -- kcat -P --once";
        let Command::Exec { command, .. } = Cli::parse_from(line.split(' ')).command else { panic!("not exec") };
        assert_eq!(command, ["kcat", "-P", "--once"]);
    }
}
