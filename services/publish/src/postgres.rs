//! `jangbu-publish postgres` keeps a copy of the books in a PostgreSQL schema, and verifies it.
//!
//! ```text
//!     cluster ──▶ books ──events, accounts──▶ rows ──▶ writer ──COPY──▶ database (schema.sql)
//!                                               └────▶ verify ◀──one snapshot──┘
//! ```
//!
//! The copy is not a `Sink`: it follows accounts beside the events, and undoes the events that a restore has removed.

mod books;
mod database;
mod declarations;
mod rows;
mod verify;
mod writer;

use std::{path::PathBuf, time::Duration};

use clap::Args;
use jangbu_client::Cursor;
use jangbu_program::{
    Failure, charts::NAMES_FILE_REMOVED, interruption::interruptible, metrics::MetricsListener, postgres::Servers, text,
};

use self::{database::Schema, declarations::Rescale};
use crate::source::Source;

#[derive(Args)]
pub(crate) struct Options {
    /// The database URL: postgres://USER@HOST:PORT/DATABASE. PGPASSWORD_FILE, PGPASSWORD, PGSSLROOTCERT, PGSSLCERT and
    /// PGSSLKEY apply.
    url: String,
    /// The schema that holds the copy. On the first run, it must be empty or not exist.
    #[arg(long, value_name = "NAME", default_value = "jangbu")]
    schema: Schema,
    /// Copy only this ledger. The value is stored with the position and can't be changed later. Pass it with --verify
    /// too.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    ledger: Option<u32>,
    #[arg(long, hide = true)]
    names: Option<PathBuf>,
    /// Apply a ledger's declared decimals although the copy has other decimals, such as 978=2. This changes the
    /// ledger's amounts in all reports.
    #[arg(long = "rescale", value_name = "LEDGER=DECIMALS", conflicts_with = "verify")]
    rescales: Vec<Rescale>,
    /// Create or migrate the copy even if logical replication may send its tables to a subscriber. A subscriber that
    /// doesn't have those tables stops replicating.
    #[arg(long)]
    allow_subscribers: bool,
    /// Timeout for one transaction. When it expires, the session is terminated and the transaction is retried in a new
    /// session.
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = text::duration)]
    sink_timeout: Duration,
    /// After a restore has removed events or accounts (exit code 7), delete the lost accounts and all events after this
    /// cursor from the copy.
    ///
    /// Specify the event that the error reported, or an earlier event that ends a chain. Remove the option afterwards.
    /// It has no effect while the history is unchanged, but would apply again if the publisher started after another
    /// restore.
    #[arg(long, value_name = "CURSOR")]
    rewind_to: Option<Cursor>,
    #[command(flatten)]
    metrics: MetricsListener,
    /// Exit when caught up, instead of waiting for more events.
    #[arg(long)]
    once: bool,
    /// Compare a snapshot of the copy with the cluster, without writing anything. Prints each difference, and exits
    /// with code 3 if there are any.
    #[arg(long, conflicts_with_all = ["allow_subscribers", "sink_timeout", "rewind_to", "metrics_listen", "once"])]
    verify: bool,
}

/// Writes or verifies the copy. A signal ends either at once, because the database rolls back an unfinished write.
pub(crate) async fn run(source: Source, options: Options) -> Result<(), Failure> {
    if options.names.is_some() {
        return Err(Failure::usage(NAMES_FILE_REMOVED));
    }
    let servers = Servers::parse(&options.url)
        .map_err(|advice| Failure::usage("the database URL or TLS settings are invalid").advise(advice))?;
    if options.verify {
        return interruptible(verify::run(source.client, &servers, &options)).await?;
    }
    match interruptible(writer::run(source, servers, &options)).await.flatten() {
        // Without `--once`, a signal is the normal way to end.
        Err(failure) if failure.kind.is_signal() && !options.once => Ok(()),
        ended => ended,
    }
}
