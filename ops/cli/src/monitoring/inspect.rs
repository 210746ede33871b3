//! `jangbu inspect`: shows log, vote, snapshots and state in the directory of a stopped node.
//!
//! Nothing is changed, and the directory of a running node is refused. The files are read by the node's own code
//! (`raft_store::inspect`).
//!
//! Not here: running nodes (`jangbu cluster`, `jangbu verify`).

use std::{
    fs,
    ops::Range,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use clap::{Args, Subcommand};
use jangbu_program::{
    failure::{Failure, Kind},
    output::{self, Output},
    text,
};
use jangbu_raft_store::{
    Identity, LogId, StoreError, Vote,
    inspect::{EntryView, Inspector, LogView, PayloadView, SnapshotView, StateView},
};
use serde::Serialize;

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Show entries of the replicated log, and check every record.
    #[command(after_help = "Examples:
  # the newest entries
  jangbu inspect log /var/lib/jangbu
  jangbu inspect log /var/lib/jangbu --from 1000 --limit 5
  jangbu inspect log /var/lib/jangbu -o json")]
    Log(LogArguments),
    /// Show the last vote, and the last entry known to be committed.
    Vote(DataDir),
    /// Show snapshot manifests, including the manifest of a partially received snapshot.
    Snapshot(DataDir),
    /// Show the on-disk state. Later log entries are reapplied at the next startup.
    State(DataDir),
}

#[derive(Debug, Args)]
pub struct DataDir {
    /// The node's data_dir. The node must be stopped.
    #[arg(value_name = "DIR")]
    pub dir: PathBuf,
}

#[derive(Debug, Args)]
pub struct LogArguments {
    #[command(flatten)]
    pub directory: DataDir,
    /// First index to show. Default: the newest entries.
    #[arg(long, value_name = "INDEX")]
    pub from: Option<u64>,
    /// Last index to show.
    #[arg(long, value_name = "INDEX")]
    pub to: Option<u64>,
    /// Maximum number of entries.
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub limit: u32,
}

impl Command {
    /// Runs the command. It blocks on the disk, because the whole log is read.
    pub fn run(self, output: Output) -> Result<(), Failure> {
        match self {
            Command::Log(arguments) => {
                let log = Log::read(&arguments)?;
                output::show(output, &log, log_text)?;
                if let Some(next) = log.next(&arguments) {
                    output::note_more(output, &format!("the list was truncated at --limit {}", arguments.limit), &next);
                }
                Ok(())
            }
            Command::Vote(directory) => output::show(output, &VoteRecord::read(&open(&directory)?)?, vote_text),
            Command::Snapshot(directory) => {
                let found = snapshots(&open(&directory)?)?;
                output::show(output, &found, |found| snapshots_text(found))?;
                match found.iter().find(|snapshot| snapshot.damage.is_some()) {
                    Some(damaged) => {
                        Err(Failure::new(Kind::Unhealthy, format!("the manifest of {} is damaged", damaged.name)))
                    }
                    None => Ok(()),
                }
            }
            Command::State(directory) => output::show(output, &State::read(&open(&directory)?)?, state_text),
        }
    }
}

pub fn open(directory: &DataDir) -> Result<Inspector, Failure> {
    Inspector::open(&directory.dir).map_err(|error| match &error {
        StoreError::DirectoryInUse { .. } => Failure::new(Kind::Conflict, error.to_string())
            .advise("a node is using this directory: query the node (jangbu cluster status), or stop it first"),
        StoreError::Refused { .. } => {
            Failure::usage(error.to_string()).advise("specify the data_dir from the node's configuration")
        }
        _ => failure(error),
    })
}

/// Refuses to write to another user's directory: its node couldn't open the files that are created there.
pub fn check_owner(dir: &Path) -> Result<(), Failure> {
    // /proc/self belongs to the effective user of this process.
    let user = fs::metadata("/proc/self")?.uid();
    match fs::metadata(dir) {
        Ok(directory) if directory.uid() != user => {
            let owner = directory.uid();
            Err(Failure::usage(format!(
                "{} belongs to user {owner}, but this command is running as user {user}",
                dir.display()
            ))
            .advise(format!("run it as the node's user: sudo -u '#{owner}' jangbu …")))
        }
        // A missing directory is reported when it is opened.
        _ => Ok(()),
    }
}

/// Reports unreadable data as a problem of the node, not as a usage error.
fn failure(error: StoreError) -> Failure {
    Failure::new(Kind::Unhealthy, error.to_string())
}

#[derive(Clone, Copy, Debug, Serialize)]
struct LogIdView {
    term: u64,
    node_id: u64,
    index: u64,
}

impl From<LogId> for LogIdView {
    fn from(id: LogId) -> LogIdView {
        LogIdView { term: id.leader_id.term, node_id: id.leader_id.node_id, index: id.index }
    }
}

impl LogIdView {
    fn text(at: Option<LogIdView>) -> String {
        at.map_or_else(|| "-".into(), |at| format!("{} (term {}, proposed by node {})", at.index, at.term, at.node_id))
    }
}

#[derive(Debug, Serialize)]
pub struct Owner {
    node_id: u64,
    cluster_id: String,
    incarnation: String,
}

impl From<Identity> for Owner {
    fn from(identity: Identity) -> Owner {
        Owner {
            node_id: identity.node_id,
            cluster_id: identity.cluster_id.map(|id| text::hex(&id)).unwrap_or_default(),
            incarnation: text::hex(&identity.incarnation),
        }
    }
}

#[derive(Debug, Serialize)]
pub struct Log {
    owner: Owner,
    /// The index of the oldest entry. Like `last_index`, it is `None` if the log is empty.
    first_index: Option<u64>,
    last_index: Option<u64>,
    purged: Option<LogIdView>,
    committed: Option<LogIdView>,
    entries: Vec<Entry>,
}

#[derive(Debug, Serialize)]
struct Entry {
    index: u64,
    term: u64,
    node_id: u64,
    kind: &'static str,
    /// The entry's time, in nanoseconds since 1970.
    time: Option<String>,
    requests: Option<usize>,
    events: Option<usize>,
    bytes: Option<usize>,
    detail: Option<String>,
}

impl Log {
    fn read(arguments: &LogArguments) -> Result<Log, Failure> {
        let inspector = open(&arguments.directory)?;
        let limit = u64::from(arguments.limit);
        let to = arguments.to.map_or(u64::MAX, |to| to.saturating_add(1));
        let from = match arguments.from {
            Some(from) if from >= to => {
                return Err(Failure::usage(format!("--from {from} is after --to {}", to - 1)));
            }
            Some(from) => from,
            None => log_end(&inspector)?.min(to).saturating_sub(limit),
        };
        let view = inspector.log(from..to, arguments.limit as usize).map_err(failure)?;
        Ok(Log::of(&inspector, view))
    }

    /// Returns the arguments that show the next page, if there is one. With `--from` the next page has newer entries;
    /// without it, older entries.
    fn next(&self, arguments: &LogArguments) -> Option<String> {
        let first = self.entries.first()?.index;
        let last = self.entries.last()?.index;
        match arguments.from {
            Some(_) => {
                let last_wanted = self.last_index?.min(arguments.to.unwrap_or(u64::MAX));
                if last < last_wanted { Some(format!("--from {}", last + 1)) } else { None }
            }
            None if first > self.first_index? => Some(format!("--to {}", first - 1)),
            None => None,
        }
    }

    /// Reads the newest entries, at most `limit`.
    pub fn newest(inspector: &Inspector, limit: usize) -> Result<Log, Failure> {
        let end = log_end(inspector)?;
        let view = inspector.log(end.saturating_sub(limit as u64)..u64::MAX, limit).map_err(failure)?;
        Ok(Log::of(inspector, view))
    }

    fn of(inspector: &Inspector, view: LogView) -> Log {
        Log {
            owner: inspector.identity().into(),
            first_index: first_index(&view.held),
            last_index: last_index(&view.held),
            purged: view.purged.map(LogIdView::from),
            committed: view.committed.map(LogIdView::from),
            entries: view.entries.into_iter().map(Entry::from).collect(),
        }
    }
}

/// Returns the first index of a range, or `None` if the range is empty.
fn first_index(held: &Range<u64>) -> Option<u64> {
    if held.is_empty() { None } else { Some(held.start) }
}

/// Returns the last index of a range, or `None` if the range is empty.
fn last_index(held: &Range<u64>) -> Option<u64> {
    if held.is_empty() { None } else { Some(held.end - 1) }
}

/// Returns the index after the log's last entry.
fn log_end(inspector: &Inspector) -> Result<u64, Failure> {
    let without_entries = inspector.log(0..0, 0).map_err(failure)?;
    Ok(without_entries.held.end)
}

impl From<EntryView> for Entry {
    fn from(view: EntryView) -> Entry {
        let LogIdView { term, node_id, index } = view.log_id.into();
        let mut entry = Entry {
            index,
            term,
            node_id,
            kind: "blank",
            time: None,
            requests: None,
            events: None,
            bytes: None,
            detail: None,
        };
        match view.payload {
            PayloadView::Blank => {}
            PayloadView::Batch { time, requests, events, bytes, authors } => {
                entry.kind = "batch";
                entry.detail = Some(format!("by {}", authors.join(" ")));
                entry.time = Some(time.to_string());
                entry.requests = Some(requests);
                entry.events = Some(events);
                entry.bytes = Some(bytes);
            }
            PayloadView::Skipped { requests, events, bytes, authors } => {
                entry.kind = "skipped";
                entry.detail = Some(format!("by {}", authors.join(" ")));
                entry.requests = Some(requests);
                entry.events = Some(events);
                entry.bytes = Some(bytes);
            }
            PayloadView::Expiry { time } => {
                entry.kind = "expiry";
                entry.time = Some(time.to_string());
            }
            PayloadView::Admin { time, bytes } => {
                entry.kind = "admin";
                entry.time = Some(time.to_string());
                entry.bytes = Some(bytes);
            }
            PayloadView::Unreadable { bytes, reason } => {
                entry.kind = "unreadable";
                entry.bytes = Some(bytes);
                entry.detail = Some(reason);
            }
            PayloadView::Membership { configs, nodes } => {
                let voters: Vec<String> = configs.iter().map(|voters| format!("{voters:?}")).collect();
                let nodes: Vec<String> = nodes.iter().map(|(id, peer)| format!("{id} at {peer}")).collect();
                entry.kind = "membership";
                entry.detail = Some(format!("voters {}; nodes {}", voters.join(" and "), nodes.join(", ")));
            }
        }
        entry
    }
}

fn log_text(log: &Log) -> String {
    let summary = output::pairs([
        ("node", log.owner.node_id.to_string()),
        (
            "entries",
            log.first_index.zip(log.last_index).map_or("none".into(), |(first, last)| format!("{first} to {last}")),
        ),
        ("purged up to", LogIdView::text(log.purged)),
        ("known to be committed up to", LogIdView::text(log.committed)),
    ]);
    let number = |count: Option<usize>| count.map_or_else(String::new, |count| text::grouped(count as u64));
    let rows = log.entries.iter().map(|entry| {
        let time = entry.time.as_deref().and_then(|time| time.parse().ok()).map(text::timestamp_text);
        vec![
            entry.index.to_string(),
            entry.term.to_string(),
            entry.node_id.to_string(),
            entry.kind.to_string(),
            time.unwrap_or_default(),
            number(entry.requests),
            number(entry.events),
            number(entry.bytes),
            entry.detail.clone().unwrap_or_default(),
        ]
    });
    let heading = ["index", "term", "by node", "kind", "time", "requests", "events", "bytes", ""];
    format!("{summary}\n\n{}", output::table(&heading, rows))
}

#[derive(Debug, Serialize)]
pub struct VoteRecord {
    owner: Owner,
    /// The node's last vote, or `None` if it never voted.
    vote: Option<VoteView>,
    committed: Option<LogIdView>,
    last_index: Option<u64>,
}

#[derive(Debug, Serialize)]
struct VoteView {
    term: u64,
    for_node_id: u64,
    /// Whether this node knew that a quorum had voted for that candidate.
    won: bool,
}

impl VoteView {
    fn of(vote: Vote) -> VoteView {
        VoteView { term: vote.leader_id.term, for_node_id: vote.leader_id.node_id, won: vote.committed }
    }
}

impl VoteRecord {
    pub fn read(inspector: &Inspector) -> Result<VoteRecord, Failure> {
        let view = inspector.log(0..0, 0).map_err(failure)?;
        Ok(VoteRecord {
            owner: inspector.identity().into(),
            vote: view.vote.map(VoteView::of),
            committed: view.committed.map(LogIdView::from),
            last_index: last_index(&view.held),
        })
    }
}

fn vote_text(voted: &VoteRecord) -> String {
    let vote = voted.vote.as_ref().map_or_else(
        || "never".into(),
        |vote| {
            let how = if vote.won { "election won" } else { "result unknown" };
            format!("for node {} in term {}, {how}", vote.for_node_id, vote.term)
        },
    );
    output::pairs([
        ("node", voted.owner.node_id.to_string()),
        ("cluster", voted.owner.cluster_id.clone()),
        ("voted", vote),
        ("known to be committed up to", LogIdView::text(voted.committed)),
        ("last entry", voted.last_index.map_or("none".into(), |index| index.to_string())),
    ])
}

#[derive(Debug, Serialize)]
pub struct Snapshot {
    name: String,
    last: Option<LogIdView>,
    digest: String,
    events_count: u64,
    files_count: usize,
    bytes: u64,
    /// The reason why the snapshot's manifest can't be read, if it can't.
    damage: Option<String>,
}

pub fn snapshots(inspector: &Inspector) -> Result<Vec<Snapshot>, Failure> {
    Ok(inspector.snapshots().map_err(failure)?.into_iter().map(Snapshot::from).collect())
}

impl From<SnapshotView> for Snapshot {
    fn from(view: SnapshotView) -> Snapshot {
        let empty = Snapshot {
            name: view.name,
            last: None,
            digest: String::new(),
            events_count: 0,
            files_count: 0,
            bytes: 0,
            damage: None,
        };
        match view.manifest {
            Err(damage) => Snapshot { damage: Some(damage), ..empty },
            Ok(manifest) => Snapshot {
                last: manifest.last_log_id().map(LogIdView::from),
                digest: manifest.digest.clone(),
                events_count: manifest.events_count,
                files_count: manifest.files.len(),
                bytes: manifest.files.iter().map(|file| file.bytes).sum(),
                ..empty
            },
        }
    }
}

fn snapshots_text(snapshots: &[Snapshot]) -> String {
    if snapshots.is_empty() {
        return "no snapshots found".into();
    }
    let rows = snapshots.iter().map(|snapshot| match &snapshot.damage {
        Some(damage) => vec![snapshot.name.clone(), format!("damaged: {damage}")],
        None => vec![
            snapshot.name.clone(),
            LogIdView::text(snapshot.last),
            text::grouped(snapshot.events_count),
            snapshot.files_count.to_string(),
            text::grouped(snapshot.bytes),
            snapshot.digest.clone(),
        ],
    });
    output::table(&["name", "last entry", "events", "files", "bytes", "digest"], rows)
}

#[derive(Debug, Serialize)]
pub struct State {
    owner: Owner,
    directory: String,
    /// The reason why this replica must not start, if it has fenced itself.
    fenced: Option<String>,
    applied: Option<LogIdView>,
    digest: String,
    last_timestamp: String,
    accounts_count: u32,
    events_count: u64,
    pendings_open_count: u64,
    voters: Vec<u64>,
    highest_node_id: u64,
    disk_bytes: u64,
}

impl State {
    pub fn read(inspector: &Inspector) -> Result<State, Failure> {
        let StateView { number, fenced, header, usage, .. } = inspector.state().map_err(failure)?;
        Ok(State {
            owner: inspector.identity().into(),
            directory: format!("state-{number}"),
            fenced,
            applied: header.applied.map(LogIdView::from),
            digest: text::hex(&header.head.digest.to_bytes()),
            last_timestamp: header.head.last_timestamp.to_string(),
            accounts_count: header.accounts_count,
            events_count: header.head.next_event.0,
            pendings_open_count: header.head.pendings_open,
            voters: header.voters(),
            highest_node_id: header.highest_node_id,
            disk_bytes: usage.disk_bytes,
        })
    }
}

fn state_text(state: &State) -> String {
    let voters: Vec<String> = state.voters.iter().map(u64::to_string).collect();
    let mut pairs = vec![
        ("node", state.owner.node_id.to_string()),
        ("cluster", state.owner.cluster_id.clone()),
        ("directory", state.directory.clone()),
        ("applied", LogIdView::text(state.applied)),
        ("digest", state.digest.clone()),
        ("log time", state.last_timestamp.parse().map(text::timestamp_text).unwrap_or_default()),
        ("accounts", text::grouped(state.accounts_count)),
        ("events", text::grouped(state.events_count)),
        ("pending, open", text::grouped(state.pendings_open_count)),
        ("voters", voters.join(", ")),
        ("bytes on disk", text::grouped(state.disk_bytes)),
    ];
    pairs.extend(state.fenced.clone().map(|reason| ("fenced", reason)));
    output::pairs(pairs)
}
