//! `jangbu backup`: full backups and a continuous archive of the log, and restoring them.
//!
//! ```text
//!     node ──ReadSnapshot──► run ──► repository ◄── restore ──► a data directory that a node starts with
//!          ──ReadLog───────►  │         │  ▲
//!                             │         │  └─ list · verify · test_restore · prune
//!     snapshot_reader   reads the snapshot of a running node
//!     catalog           full backups, and how far the archived log continues each of them
//!     log_listing       lists the segments of the log, or only those at its ends
//!     read_ahead        reads a sequence of objects with several requests in flight
//!     recorded_end      how far the cluster says that a repository reaches
//!     reporter          tells the nodes how far a continuous backup reaches
//!     formats/src/backup   the repository, encryption and log segments
//! ```
//!
//! Invariants
//! * A running node is read through its API; its directory isn't touched.
//! * A restored state has the digest that a node recorded at that index, or the restore fails.
//! * Every command can be interrupted and repeated.
//!
//! Not here: the state and the log themselves (`raft-store`), why it is so (docs/internals/decisions/0015-backup.md).

pub mod catalog;
pub mod log_listing;
pub mod prune;
pub mod read_ahead;
pub mod recorded_end;
mod reporter;
pub mod restore;
pub mod run;
pub mod snapshot_reader;
pub mod test_restore;
pub mod verify;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use jangbu_cluster::{connection::GlobalOptions, nodes};
use jangbu_formats::backup::repository::{Location, Repository};
use jangbu_program::{failure::Failure, output, text};
use serde::Serialize;

use self::catalog::{Catalog, LogScope};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Take a full backup and archive the log. With --follow, keep archiving the log continuously.
    #[command(after_help = "Examples:
  # create a key; keep a copy elsewhere
  (umask 077; openssl rand -hex 32 > k)
  # take a full backup; files that are already stored aren't copied again
  jangbu backup run /mnt/backup/bank --key-file k
  # take a full backup, then archive every later change within seconds
  jangbu backup run s3://bank-backup/main --key-file k --follow

Reads from a follower if possible. Requires the backup or operator role for all ledgers.
Exits with code 3 if objects from earlier full backups are missing, even though the new backup is stored.
Each cluster needs its own backup location. A new location needs --key-file or --unencrypted.
For S3, set AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION and AWS_ENDPOINT.")]
    Run(run::Arguments),
    /// List full backups, and how far the archived log extends past each one.
    List {
        #[command(flatten)]
        location: LocationArguments,
        /// Which log segments of a bucket to check for gaps. In a directory, `recent` checks all segments.
        #[arg(long, value_name = "SCOPE", value_enum, default_value_t = LogScope::Recent)]
        segments: LogScope,
    },
    /// Read an entire backup and report anything that is missing or damaged.
    #[command(after_help = "Exits with code 3 if anything is missing or damaged. `jangbu backup test-restore` is a \
stronger check: it restores the newest backup and starts a node from it. Both commands also compare the end of the \
backup with the cluster's record for this location, and fail if there is no record. Without a cluster (--endpoints \
''), a backup whose newest objects were deleted appears complete.")]
    Verify(LocationArguments),
    /// Remove old full backups and any objects that only they use.
    #[command(after_help = "Examples:
  # show what would be removed, and how much space that would free
  jangbu backup prune /mnt/backup/bank --keep 7 --dry-run
  jangbu backup prune s3://bank-backup/main --key-file k --keep-days 90 --keep 3

Keeps everything from one full backup onwards: that backup, newer full backups and the log. If you specify both \
options, the one that retains more applies. Run `test-restore` first. Unlike `run`, this command needs permission to \
delete objects. It refuses the location of another cluster than the one at --endpoints.")]
    Prune(prune::Arguments),
    /// Restore a backup into the data directory of a new cluster's first node, either in full or up to an index or a
    /// time.
    #[command(after_help = "Examples:
  jangbu backup restore /mnt/backup/bank --into /var/lib/jangbu --node-id 4 \\
    --peer-address 10.0.1.5:7401 --client-address 10.0.1.5:7400
  # as of that log entry
  … --index 120345
  # as of that log time
  … --time 2026-11-23T09:00:00Z

Doesn't need a running cluster. The restored node is the only member of a new cluster, whose writes are suspended.
Continue with the checklist in docs/operating/recovery.md.
If a restore is interrupted, run the command again to resume it.")]
    Restore(restore::Arguments),
    /// Test the newest backup: restore it into a temporary directory, start a node from it, and verify the state.
    #[command(after_help = "Examples:
  jangbu backup test-restore /mnt/backup/bank
  jangbu backup test-restore s3://bank-backup/main --key-file k --dir /var/tmp")]
    TestRestore(test_restore::Arguments),
    /// Stop monitoring a continuous backup that you have retired. No stored data is removed.
    #[command(after_help = "Example:
  jangbu backup forget s3://bank-backup/old

Once `backup run --follow` has run, the cluster is unhealthy whenever that backup falls behind. Stop the backup before \
you run this command: a running backup is monitored again within seconds. Requires the operator role for all ledgers.")]
    Forget {
        /// The backup's location, as `jangbu cluster health` prints it.
        #[arg(value_name = "LOCATION")]
        location: String,
    },
}

#[derive(Clone, Debug, Args)]
pub struct LocationArguments {
    /// A directory, or s3://BUCKET/PREFIX.
    #[arg(value_name = "LOCATION")]
    pub location: String,
    /// A file containing the backup encryption key (64 hexadecimal digits).
    #[arg(long, value_name = "FILE", env = "JANGBU_BACKUP_KEY_FILE", hide_env_values = true)]
    pub key_file: Option<PathBuf>,
}

impl LocationArguments {
    pub fn location(&self) -> Result<Location, Failure> {
        Location::at(&self.location, self.key_file.as_deref())
    }

    /// Opens the repository. Fails if it doesn't exist, or is of another cluster than `--cluster-id` names.
    pub async fn existing(&self, global: &GlobalOptions) -> Result<Repository, Failure> {
        if !self.location.contains("://") && !std::path::Path::new(&self.location).is_dir() {
            return Err(Failure::usage(format!("{}: no such directory", self.location))
                .advise("specify the same location that you used for `jangbu backup run`"));
        }
        let repository = self.location()?.existing().await?;
        global.check_cluster_id(&self.location, repository.cluster_id())?;
        Ok(repository)
    }
}

impl Command {
    pub async fn run(self, global: &GlobalOptions) -> Result<(), Failure> {
        match self {
            Command::Run(arguments) => arguments.run(global).await,
            Command::List { location, segments } => list(&location, segments, global).await,
            Command::Verify(arguments) => verify::run(&arguments, global).await,
            Command::Restore(arguments) => arguments.run(global).await,
            Command::TestRestore(arguments) => arguments.run(global).await,
            Command::Prune(arguments) => arguments.run(global).await,
            Command::Forget { location } => forget(location, global).await,
        }
    }
}

#[derive(Serialize)]
struct Forgotten {
    location: String,
}

async fn forget(location: String, global: &GlobalOptions) -> Result<(), Failure> {
    nodes::reachable(global).await?.forget_backup(location.clone()).await?;
    let text_of = |forgotten: &Forgotten| format!("the backup at {} is no longer monitored", forgotten.location);
    output::show(global.output, &Forgotten { location }, text_of)
}

#[derive(Serialize)]
struct Listed {
    location: String,
    cluster_id: String,
    backups: Vec<Backup>,
    /// Whether every log segment was listed. Otherwise the log may have gaps that aren't among the faults.
    all_segments_checked: bool,
    /// The last entry in the listed objects, whether it can be restored or not.
    last_listed: u64,
    /// The messages about damaged records of full backups, missing pieces, and missing log segments.
    faults: Vec<String>,
}

/// A full backup and the log after it.
#[derive(Serialize)]
struct Backup {
    log_index: u64,
    /// The log time of the state.
    time: String,
    digest: String,
    bytes: String,
    taken_at: String,
    node_id: u64,
    /// The last entry that can be restored from this backup, or `None` if a part of the log after it wasn't listed.
    restorable_to: Option<u64>,
}

/// Prints the full backups of a repository, and how far the log continues each of them.
async fn list(arguments: &LocationArguments, scope: LogScope, global: &GlobalOptions) -> Result<(), Failure> {
    let repository = arguments.existing(global).await?;
    let catalog = Catalog::read(&repository, scope).await?;
    let mut faults = catalog.faults();
    faults.extend(catalog.incomplete_fulls(&repository).await?);
    let backup = |full: &catalog::FullBackup| Backup {
        log_index: full.last.index,
        time: text::timestamp_text(full.timestamp),
        digest: full.digest.clone(),
        bytes: full.bytes.to_string(),
        taken_at: text::timestamp_text(full.taken_at),
        node_id: full.node_id,
        restorable_to: (full.last.index >= catalog.listed_after()).then(|| catalog.restorable_to(full.last.index)),
    };
    let listed = Listed {
        location: repository.location().to_owned(),
        cluster_id: repository.cluster_id().to_owned(),
        backups: catalog.fulls.iter().map(backup).collect(),
        all_segments_checked: catalog.log.skipped.is_empty(),
        last_listed: catalog.last_archived(),
        faults,
    };
    output::show(global.output, &listed, list_text)
}

fn list_text(listed: &Listed) -> String {
    let rows = listed.backups.iter().map(|backup| {
        [
            text::grouped(backup.log_index),
            backup.restorable_to.map_or_else(|| "not checked".to_owned(), text::grouped),
            backup.time.clone(),
            megabytes(backup.bytes.parse().unwrap_or(0)),
            backup.node_id.to_string(),
            backup.digest.clone(),
        ]
    });
    let table = output::table(&["entry", "log to", "log time", "size", "from node", "digest"], rows);
    let faults: String = listed.faults.iter().map(|fault| format!("\n- {fault}")).collect();
    let mut listing = format!("{}: backups of cluster {}\n\n{table}{faults}", listed.location, listed.cluster_id);
    if !listed.all_segments_checked {
        let last = text::grouped(listed.last_listed);
        listing +=
            &format!("\n\nThe last listed entry is {last}. To check the whole log for gaps, add --segments all.");
    }
    listing
}

pub fn megabytes(bytes: u64) -> String {
    format!("{:.1} MiB", bytes as f64 / f64::from(1 << 20))
}
