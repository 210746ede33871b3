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
  jangbu-publish exec --cursor-file cursor --from start -- kcat -P -b kafka1:9092 -t events -p 0 -X enable.idempotence=true
  jangbu-publish postgres postgres://publisher@db1/reports --names names.toml
  jangbu-publish postgres postgres://auditor@db1/reports --verify

A sink or a cluster that is unavailable is retried for ever.";

/// Sends the change events of a Jangbu cluster to another system: at least once, in order, never skipping.
///
/// A message is an event's JSON and `previous`, the cursor of the event that was sent before it. By these two cursors a
/// consumer recognizes duplicates and gaps. A batch ends between linked chains, unless one chain is too large for it:
/// its last message then has `continues: true`.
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
    /// POST up to 100 events and 100 KB at a time, signed as Standard Webhooks specifies. Status 2xx acknowledges them.
    Webhook {
        /// The https URL of the receiver. Redirects are not followed. HTTPS_PROXY and NO_PROXY apply.
        url: String,
        /// A file with the signing secret: whsec_ and the base64 of at least 24 bytes. Give two while the secret is
        /// rotated.
        #[arg(long = "secret-file", value_name = "FILE", required = true)]
        secret_files: Vec<PathBuf>,
        /// Allow an http URL. Events, with both accounts' balances, then travel in plain text.
        #[arg(long)]
        allow_plaintext: bool,
        #[command(flatten)]
        delivery: Delivery,
        #[command(flatten)]
        options: Options,
    },
    /// Store each event once, as one message of a NATS JetStream stream, even if several publishers run.
    Nats {
        /// The servers, tls://HOST:PORT, separated by commas.
        servers: String,
        /// Allow nats://HOST:PORT. The credentials and the events, with both accounts' balances, may then travel in
        /// plain text.
        #[arg(long)]
        allow_plaintext: bool,
        /// An existing stream with retention by limits, to which nothing else is published.
        #[arg(long, value_name = "NAME", value_parser = nats::stream_name)]
        stream: String,
        /// The subject of the messages: one of the stream's.
        #[arg(long, value_parser = nats::subject)]
        subject: String,
        /// A file with a NATS token, or with USER:PASSWORD.
        #[arg(long, value_name = "FILE")]
        nats_auth_file: Option<PathBuf>,
        #[command(flatten)]
        options: Options,
    },
    /// Run a command for each batch of events, with one JSON line for each on its standard input. Exit code 0
    /// acknowledges them.
    Exec {
        /// The command and its arguments. No shell interprets them.
        #[arg(last = true, required = true)]
        command: Vec<OsString>,
        #[command(flatten)]
        delivery: Delivery,
        #[command(flatten)]
        options: Options,
    },
    /// Keep a copy of the books in PostgreSQL, for reports in SQL: each event and account once, and only whole chains.
    ///
    /// A second publisher for the same schema waits, and takes over when the first ends.
    Postgres(postgres::Options),
}

/// The options of the sinks that don't store the position themselves.
#[derive(Args)]
struct Delivery {
    /// The file in which the position is stored. Each publisher needs its own; FILE.lock is created beside it.
    #[arg(long, value_name = "FILE")]
    cursor_file: PathBuf,
    /// Time limit for one batch. After it, the request is cancelled or the command is killed, and the batch is sent
    /// again.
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
    let _shutdown = interruption::graceful_shutdown("finishing the batch in flight");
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
