//! `jangbu skip-entry`: marks the requests that stop every replica as skipped, on stopped nodes.
//!
//! The first call finds the entry that this binary can't apply, prints a code for it, and changes nothing. It is typed
//! on each member's machine. The second call, typed on each of them with the codes of all, marks the entry in that
//! node's log.
//!
//! Invariants
//! * A code covers the entry, the state before it and the node: a member's code proves here that it holds the same, and
//!   that its flushed state lacks the entry. It doesn't prove that no other version of the binary has applied it.
//! * It is refused unless a majority of the voters holds the entry, every member is accounted for, and no other member
//!   runs.
//!
//! Not here: how the entry is found and marked (`raft-store/src/skip.rs`).

use std::{collections::BTreeMap, str::FromStr};

use clap::Args;
use jangbu_cluster::{connection::GlobalOptions, quorum::majority};
use jangbu_ledger::Step;
use jangbu_program::{
    failure::{Failure, Kind},
    interruption, output, text,
};
use jangbu_proto::json::TransferView;
use jangbu_raft_store::{
    StoreError,
    restore::RestoreError,
    skip::{self, ReplayReport},
};
use serde::Serialize;

use crate::{
    common::{notation::Notation, query::transfers_text},
    monitoring::inspect::{self, DataDir},
    recovery::recover::is_running,
};

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  # on each member's machine, show the entry and a code
  jangbu skip-entry /var/lib/jangbu
  # then mark the entry on each machine
  jangbu skip-entry /var/lib/jangbu --codes 1:8f3a12cd,2:0b77e1f0,3:5cc2a94e

If another version can apply the entry, install that version instead, so that nothing is skipped.
After an upgrade, try the previous version first.")]
pub struct Arguments {
    #[command(flatten)]
    pub directory: DataDir,
    /// The codes that the first run printed on each member. Confirms that none of the entry's requests will be
    /// executed.
    #[arg(long, value_name = "NODE:CODE", value_delimiter = ',')]
    pub codes: Vec<MemberCode>,
    /// A member whose directory is lost. That member must never be started again. May be repeated.
    #[arg(long, value_name = "NODE")]
    pub without: Vec<u64>,
}

/// What one member has printed.
#[derive(Clone, Debug)]
pub struct MemberCode {
    node_id: u64,
    code: String,
}

impl FromStr for MemberCode {
    type Err = String;

    fn from_str(text: &str) -> Result<MemberCode, String> {
        let parsed = text.trim().split_once(':').and_then(|(node, code)| Some((node.parse().ok()?, code)));
        let (node_id, code) = parsed.ok_or("expected a node id, a colon and the node's code, such as 1:8f3a12cd")?;
        Ok(MemberCode { node_id, code: code.to_ascii_lowercase() })
    }
}

/// The prefix of the code of a member whose log ends before the entry. The member's last index follows it.
const ENDS: &str = "ends-";

#[derive(Serialize)]
struct Report {
    node_id: u64,
    cluster_id: String,
    members: Vec<u64>,
    /// The last entry of this node's log.
    last_index: u64,
    /// The index of the entry that can't be applied, or `None` if this binary applies the whole log.
    index: Option<u64>,
    term: Option<u64>,
    /// The assertion that fails, or `None` if the entry is marked already or there is no faulty entry.
    failure: Option<String>,
    /// This node's id and code, as `--codes` takes them.
    code: String,
    /// The number of accounts that aren't created if the entry is skipped.
    accounts_count: usize,
    /// The transfers that aren't executed if the entry is skipped.
    transfers: Vec<TransferView>,
    /// Retries of transfers that were made before the entry, as the ledger has them: they must not be made again.
    transfers_existing: Vec<TransferView>,
    /// The entry's steps of transactions. Each is refused as `skipped`, unless its attempt was answered before.
    steps: Vec<SkippedStep>,
    /// Whether the codes were accepted, and the entry is marked if this node has it. Otherwise nothing was changed.
    marked: bool,
}

/// The key and the attempt of a step in the faulty entry.
#[derive(Serialize)]
struct SkippedStep {
    ledger: u32,
    transaction_id: String,
    step: &'static str,
    #[serde(skip_serializing_if = "String::is_empty")]
    refund_id: String,
    attempt: u16,
}

impl From<&Step> for SkippedStep {
    fn from(step: &Step) -> SkippedStep {
        SkippedStep {
            ledger: step.ledger,
            transaction_id: step.transaction_id.to_string(),
            step: step.kind().name(),
            refund_id: step.refund_id().to_string(),
            attempt: step.attempt,
        }
    }
}

impl Arguments {
    /// Shows the faulty entry and this node's code, and marks the entry if `--codes` passes the checks. Without
    /// `--codes`, it changes nothing, and fails with advice on the next step.
    pub async fn run(self, global: &GlobalOptions) -> Result<(), Failure> {
        inspect::check_owner(&self.directory.dir)?;
        // The directory is opened only for the error, which says what to do if it is in use or belongs to no node.
        drop(inspect::open(&self.directory)?);
        let examined = skip::examine(&self.directory.dir).await.map_err(failure)?;
        let cluster_id = text::hex(&examined.identity.cluster_id.unwrap_or_default());
        global.check_cluster_id(self.directory.dir.display(), &cluster_id)?;
        if !self.codes.is_empty() {
            self.check(&examined).await?;
            let node_id = examined.identity.node_id;
            let marking = async { examined.mark_skipped().map_err(|error| failure(error.into())) };
            interruption::track(format!("the mark on node {node_id}"), marking).await?;
        }
        let report = Report::of(&examined, !self.codes.is_empty());
        output::show(global.output, &report, text_of)?;
        if report.marked {
            return Ok(());
        }
        let advice = match (&report.index, &report.failure) {
            (None, _) => {
                "start the node with this binary. If another member has a faulty entry after this node's \
                 last entry, use the code on that member"
            }
            (_, None) => "the entry is marked on this node; mark it on all members before you start any of them",
            _ => "run this command on every member, then rerun it on each with --codes set to all the printed codes",
        };
        Err(Failure::new(Kind::Conflict, "nothing was changed").advise(advice))
    }

    /// Fails unless the codes prove that each member that isn't lost either holds the same entry and state as this
    /// node, or lacks the entry. It also fails if another member runs, or if no majority holds the entry.
    async fn check(&self, examined: &ReplayReport) -> Result<(), Failure> {
        let membership = &examined.membership;
        let mut codes = BTreeMap::new();
        for MemberCode { node_id, code } in &self.codes {
            if membership.membership().get_node(node_id).is_none() {
                return refuse(
                    format!("--codes: node {node_id} isn't a member"),
                    "specify only members of this cluster",
                );
            }
            if codes.insert(*node_id, code).is_some_and(|other| other != code) {
                return refuse(format!("--codes: node {node_id} has two codes"), "specify each member only once");
            }
        }
        if let Some(unknown) = self.without.iter().find(|id| membership.membership().get_node(id).is_none()) {
            return refuse(format!("--without: node {unknown} isn't a member"), "specify only members of this cluster");
        }
        let own_id = examined.identity.node_id;
        if codes.get(&own_id).is_none_or(|code| **code != code_of(examined, own_id)) {
            return refuse(
                format!("--codes: the code for this node is {own_id}:{}", code_of(examined, own_id)),
                "enter the same codes on every machine, exactly as each member printed them",
            );
        }
        let mut holders = Vec::new();
        for (id, node) in membership.nodes() {
            match codes.get(id) {
                _ if self.without.contains(id) => {}
                None => {
                    return refuse(
                        format!("--codes: the code for node {id} is missing"),
                        "run `jangbu skip-entry` on that node's machine first; if its directory is permanently lost, \
                         use --without",
                    );
                }
                // If this node has no faulty entry, it has nothing to compare a code with, and accepts any.
                Some(code) if examined.code(*id).is_none_or(|expected| expected == **code) => holders.push(*id),
                Some(code) if lacks_entry(code, examined) => {}
                Some(code) => {
                    return refuse(
                        format!(
                            "--codes: node {id} has {code}: its entry, or its state before the entry, differs from \
                             this node's"
                        ),
                        "compare the codes with the printed output; if they are correct, change nothing and keep all \
                         directories",
                    );
                }
            }
            if *id != own_id && is_running(&node.peer_address).await {
                return refuse(
                    format!("node {id} is accepting connections at {}", node.peer_address),
                    "stop all members, and start them only after the entry is marked on all of them",
                );
            }
        }
        self.check_majority(examined, &holders)
    }

    /// Fails if this node has a faulty entry, and the `holders` of that entry are not a majority of the voters.
    fn check_majority(&self, examined: &ReplayReport, holders: &[u64]) -> Result<(), Failure> {
        let voters: Vec<u64> = examined.membership.voter_ids().collect();
        let holding = voters.iter().filter(|id| holders.contains(id)).count();
        if examined.faulty.is_some() && holding < majority(voters.len()) {
            let lost = voters.iter().filter(|id| self.without.contains(id)).count();
            if holding + lost >= majority(voters.len()) {
                return refuse(
                    format!(
                        "{holding} of {} voters hold the entry, and {lost} are lost: it may have been committed",
                        voters.len()
                    ),
                    "start the nodes, and run this command again if they stop again; if a majority is lost, see \
                     docs/operating/recovery.md",
                );
            }
            return refuse(
                format!(
                    "{holding} of {} voters hold the entry: it was never committed, so no replica applies it",
                    voters.len()
                ),
                "start the nodes",
            );
        }
        Ok(())
    }
}

fn refuse(why: String, advice: &str) -> Result<(), Failure> {
    Err(Failure::new(Kind::Conflict, why).advise(advice))
}

fn code_of(examined: &ReplayReport, node_id: u64) -> String {
    examined.code(node_id).unwrap_or_else(|| format!("{ENDS}{}", examined.last.index))
}

/// Returns whether a member's log ends before the entry: it will receive the marked one.
fn lacks_entry(code: &str, examined: &ReplayReport) -> bool {
    let end = code.strip_prefix(ENDS).and_then(|index| index.parse::<u64>().ok());
    end.zip(examined.faulty.as_ref()).is_some_and(|(end, faulty)| end < faulty.log_id.index)
}

fn failure(error: RestoreError) -> Failure {
    match error {
        RestoreError::Store(StoreError::Refused { .. } | StoreError::DirectoryInUse { .. }) => {
            Failure::new(Kind::Conflict, error.to_string())
        }
        error => Failure::new(Kind::Unhealthy, error.to_string()),
    }
}

impl Report {
    fn of(examined: &ReplayReport, marked: bool) -> Report {
        let ReplayReport { identity, membership, last, faulty, .. } = examined;
        let faulty = faulty.as_ref();
        Report {
            node_id: identity.node_id,
            cluster_id: text::hex(&identity.cluster_id.unwrap_or_default()),
            members: membership.nodes().map(|(id, _)| *id).collect(),
            last_index: last.index,
            index: faulty.map(|faulty| faulty.log_id.index),
            term: faulty.map(|faulty| faulty.log_id.leader_id.term),
            failure: faulty.and_then(|faulty| faulty.failure.clone()),
            code: format!("{}:{}", identity.node_id, code_of(examined, identity.node_id)),
            accounts_count: faulty.map_or(0, |faulty| faulty.accounts_count),
            transfers: faulty.map_or_else(Vec::new, |faulty| faulty.transfers.iter().map(TransferView::from).collect()),
            transfers_existing: faulty.iter().flat_map(|faulty| &faulty.existing).map(TransferView::from).collect(),
            steps: faulty.iter().flat_map(|faulty| &faulty.steps).map(SkippedStep::from).collect(),
            marked,
        }
    }
}

fn steps_text(steps: &[SkippedStep]) -> String {
    let rows = steps.iter().map(|SkippedStep { ledger, transaction_id, step, refund_id, attempt }| {
        vec![ledger.to_string(), transaction_id.clone(), step.to_string(), refund_id.clone(), attempt.to_string()]
    });
    output::table(&["ledger", "transaction", "step", "refund", "attempt"], rows)
}

fn text_of(report: &Report) -> String {
    let members: Vec<String> = report.members.iter().map(u64::to_string).collect();
    let mut pairs = vec![
        ("node", format!("{} of cluster {}", report.node_id, report.cluster_id)),
        ("members", members.join(", ")),
        ("last entry", report.last_index.to_string()),
    ];
    let Some(index) = report.index else {
        pairs.push(("faulty entry", "none: this binary applies the whole log".into()));
        pairs.push(("code", report.code.clone()));
        let pairs = output::pairs(pairs);
        let note =
            "This node doesn't have the entry that the other members marked. It will receive the entry already marked.";
        return if report.marked { format!("{pairs}\n\n{note}") } else { pairs };
    };
    let failure = report.failure.clone().unwrap_or_else(|| "marked as skipped".into());
    pairs.extend([
        ("faulty entry", format!("{index} (term {})", report.term.unwrap_or(0))),
        ("reason", failure),
        (
            "requests",
            format!(
                "{} transfers, {} accounts, {} steps",
                report.transfers.len(),
                report.accounts_count,
                report.steps.len()
            ),
        ),
        (
            "retries",
            format!(
                "{} more transfers were created before this entry and remain valid",
                report.transfers_existing.len()
            ),
        ),
        ("code", report.code.clone()),
    ]);
    let pairs = output::pairs(pairs);
    if report.marked {
        return format!(
            "{pairs}\n\nThe entry is marked on this node. Once it is marked on every member, start them all and run \
             jangbu verify --deep.\n\
             With -o json, `transfers` lists the transfers that weren't executed and need new ids.\n\
             The transfers in `transfers_existing` remain valid: don't create them again.\n\
             `steps` keep their ids: if a retry returns `skipped`, use the next attempt number."
        );
    }
    let table = |transfers: &[TransferView]| transfers_text(transfers, &Notation::default());
    let mut text = format!("{pairs}\n\nNot executed if the entry is skipped:\n{}", table(&report.transfers));
    if !report.transfers_existing.is_empty() {
        text += &format!("\n\nCreated earlier and not affected:\n{}", table(&report.transfers_existing));
    }
    if !report.steps.is_empty() {
        text +=
            &format!("\n\nRefused as `skipped`, unless a result was already recorded:\n{}", steps_text(&report.steps));
    }
    text + "\n\nIf the nodes were upgraded, start the previous version first: it may have applied and acknowledged \
        this entry."
}
