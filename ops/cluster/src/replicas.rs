//! Compares the replicas: every node recomputes its digest and sums at one log index.
//!
//! During normal operation the index moves on: a node that has passed it refuses, and a later index is tried. If the
//! traffic pauses before that one, the current index is tried again.

use std::collections::{BTreeMap, BTreeSet};

use jangbu_program::{
    failure::{Cause, Failure, Kind},
    output, text,
};
use jangbu_proto::cluster::v1::VerifyReply;
use serde::Serialize;
use tokio::task::JoinSet;

use crate::{
    connection::GlobalOptions,
    nodes::{self, Node},
    problems,
    quorum::majority,
};

#[derive(Debug, Serialize)]
pub struct Replicas {
    /// The log index of the comparison.
    pub log_index: u64,
    pub voters: usize,
    pub replicas: Vec<Replica>,
    /// The error message of each node that returned no result.
    pub absent: Vec<String>,
    /// The damage that nodes have reported in their states, by node id.
    #[serde(skip)]
    pub damage: BTreeMap<u64, String>,
}

#[derive(Debug, Serialize)]
pub struct Replica {
    pub node_id: u64,
    pub is_voter: bool,
    pub endpoint: String,
    pub log_index: u64,
    /// The digest that the node maintains while it applies entries.
    pub digest: String,
    /// The digest that the node recomputed from its whole state.
    pub digest_recount: String,
    pub accounts: u64,
    pub events: u64,
    pub accounts_over_limit: u64,
    pub ledgers: Vec<Ledger>,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct Ledger {
    pub ledger: u32,
    pub debits_posted: String,
    pub credits_posted: String,
    pub debits_pending: String,
    pub credits_pending: String,
}

const ATTEMPTS_MAX: u32 = 8;

/// Asks all nodes to recount at one log index, and returns their results. If none of `ATTEMPTS_MAX` attempts finds an
/// index that suits the nodes, returns the incomplete results of the last attempt.
pub async fn ask(global: &GlobalOptions) -> Result<Replicas, Failure> {
    // The number of entries by which the requested index is ahead of the highest applied index.
    let mut lead = 0;
    let mut last: Option<Replicas> = None;
    for _ in 0..ATTEMPTS_MAX {
        let nodes = nodes::ask_all(global).await?;
        nodes::check_any_answer(&nodes)?;
        for problem in problems::find(&nodes) {
            if problem.kind == problems::Kind::ReadReplicaAway {
                output::note(format!("warning: {}", problem.description));
            }
        }
        let applied = highest_applied_index(&nodes);
        // Without traffic no later index is ever reached, so the first attempt uses the current one.
        let mut attempt = recount_at(global, &nodes, applied + lead).await?;
        if let Some(earlier) = last.take() {
            // A node that found damage in an earlier attempt may now be absent for its repair.
            attempt.results.damage.extend(earlier.damage);
        }

        if attempt.index_was_passed {
            // Aim twice as far ahead as the log grew during this attempt. The nodes wait until they reach that index.
            let applied_now = highest_applied_index(&nodes::ask_all(global).await?);
            lead = (applied_now.saturating_sub(applied) * 2).min(LEAD_MAX);
        } else if lead > 0 && attempt.results.replicas.is_empty() {
            // No node has reached the index, probably because the traffic has paused.
            lead = 0;
        } else {
            return Ok(attempt.results);
        }
        last = Some(attempt.results);
    }
    last.ok_or_else(|| Failure::general("no attempt was made"))
}

fn highest_applied_index(nodes: &[Node]) -> u64 {
    nodes::statuses(nodes).map(|status| status.applied_index).max().unwrap_or(0)
}

/// The outcome of asking the nodes to recount at one log index.
struct Attempt {
    results: Replicas,
    /// Whether a node refused because it had already applied entries beyond the index.
    index_was_passed: bool,
}

/// Asks the nodes that returned a status to recount at `index`, concurrently. At least one must have a status.
async fn recount_at(global: &GlobalOptions, nodes: &[Node], index: u64) -> Result<Attempt, Failure> {
    let voters = &nodes::newest_status(nodes).expect("some node has answered").voters;
    let mut asking = JoinSet::new();
    for node in nodes {
        let Some(status) = &node.status else { continue };
        let operator = global.operator(&node.endpoint)?;
        let endpoint = node.endpoint.clone();
        let node_id = status.node_id;
        asking.spawn(async move { (endpoint, node_id, operator.verify(index).await) });
    }

    let mut replicas = Vec::new();
    let mut absent: Vec<String> = nodes.iter().filter_map(|node| node.error.clone()).collect();
    let mut damage: BTreeMap<u64, String> = nodes::statuses(nodes)
        .filter(|status| !status.state_damage.is_empty())
        .map(|status| (status.node_id, format!("damaged state: {}", status.state_damage)))
        .collect();
    let mut index_was_passed = false;
    for (endpoint, node_id, answer) in asking.join_all().await {
        match answer {
            Ok(reply) => replicas.push(Replica::new(node_id, voters.contains(&node_id), endpoint, reply)),
            Err(failure) => {
                index_was_passed |= failure.kind == Kind::Conflict;
                if failure.is_caused_by(Cause::StateDamaged) {
                    damage.insert(node_id, failure.message);
                } else {
                    absent.push(failure.message);
                }
            }
        }
    }
    replicas.sort_by_key(|replica| replica.node_id);

    let results = Replicas { log_index: index, voters: voters.len(), replicas, absent, damage };
    Ok(Attempt { results, index_was_passed })
}

/// The most entries by which the requested index is ahead, which keeps the nodes' wait to a few seconds.
const LEAD_MAX: u64 = 10_000;

impl Replica {
    fn new(node_id: u64, is_voter: bool, endpoint: String, reply: VerifyReply) -> Replica {
        Replica {
            node_id,
            is_voter,
            endpoint,
            log_index: reply.log_index,
            digest: text::hex(&reply.digest),
            digest_recount: text::hex(&reply.digest_recount),
            accounts: reply.accounts_count,
            events: reply.events_count,
            accounts_over_limit: reply.accounts_over_limit,
            ledgers: reply
                .totals
                .into_iter()
                .map(|totals| Ledger {
                    ledger: totals.ledger,
                    debits_posted: totals.debits_posted,
                    credits_posted: totals.credits_posted,
                    debits_pending: totals.debits_pending,
                    credits_pending: totals.credits_pending,
                })
                .collect(),
        }
    }
}

impl Replicas {
    /// Returns whether all replicas have the same digest at the same log index, and their recounts confirm it. Returns
    /// false if no replica responded.
    pub fn digests_are_equal(&self) -> bool {
        let Some(first) = self.replicas.first() else { return false };
        self.replicas.iter().all(|replica| {
            let agrees_with_first = replica.digest == first.digest && replica.log_index == first.log_index;
            agrees_with_first && replica.digest == replica.digest_recount
        })
    }

    pub fn debits_equal_credits(&self) -> bool {
        self.replicas.iter().flat_map(|replica| &replica.ledgers).all(Ledger::balances)
    }

    /// Describes each failed check. With `allow_absent`, absent nodes are not a problem if most voters responded.
    pub fn problems(&self, allow_absent: bool) -> Vec<String> {
        let mut problems = Vec::new();
        let digests: BTreeSet<&str> = self.replicas.iter().map(|replica| replica.digest.as_str()).collect();
        let indexes: BTreeSet<u64> = self.replicas.iter().map(|replica| replica.log_index).collect();
        if indexes.len() > 1 {
            problems.push(format!("the replicas responded at different log indexes: {indexes:?}"));
        } else if digests.len() > 1 {
            problems.push(format!("the replicas differ at log index {}", self.log_index));
        }
        for replica in &self.replicas {
            if replica.digest != replica.digest_recount {
                problems.push(format!("node {}: its state doesn't match its digest", replica.node_id));
            }
            if replica.accounts_over_limit > 0 {
                problems.push(format!(
                    "node {}: {} account(s) over their limit",
                    replica.node_id, replica.accounts_over_limit
                ));
            }
            for ledger in replica.ledgers.iter().filter(|ledger| !ledger.balances()) {
                problems
                    .push(format!("node {}: debits differ from credits in ledger {}", replica.node_id, ledger.ledger));
            }
        }
        problems.extend(self.damage.iter().map(|(node_id, damage)| format!("node {node_id}: {damage}")));
        let answered = self.replicas.iter().filter(|replica| replica.is_voter).count();
        if self.voters == 0 {
            problems.push("the nodes are not in a cluster".into());
        } else if answered < majority(self.voters) {
            problems.push(format!("only {answered} of {} voters responded", self.voters));
        } else if !allow_absent {
            problems.extend(self.absent.iter().map(|absent| format!("not compared: {absent}")));
        }
        problems
    }

    /// Formats a table of the replicas, and a table of the first replica's totals for each ledger.
    pub fn text(&self) -> String {
        let rows = self.replicas.iter().map(|replica| {
            [
                replica.node_id.to_string(),
                replica.endpoint.clone(),
                replica.log_index.to_string(),
                replica.digest.clone(),
                if replica.digest == replica.digest_recount { "equal".into() } else { "DIFFERENT".into() },
                text::grouped(replica.accounts),
                text::grouped(replica.events),
                replica.accounts_over_limit.to_string(),
            ]
        });
        let heading = ["node", "endpoint", "log index", "digest", "recount", "accounts", "events", "over limit"];
        let mut text = output::table(&heading, rows);
        if let Some(replica) = self.replicas.first() {
            let rows = replica.ledgers.iter().map(|ledger| {
                [
                    ledger.ledger.to_string(),
                    ledger.debits_posted.clone(),
                    ledger.credits_posted.clone(),
                    ledger.debits_pending.clone(),
                    ledger.credits_pending.clone(),
                    if ledger.balances() { "yes".into() } else { "NO".into() },
                ]
            });
            let heading = ["ledger", "debits", "credits", "debits pending", "credits pending", "equal"];
            text.push_str("\n\n");
            text.push_str(&output::table(&heading, rows));
        }
        text
    }
}

impl Ledger {
    fn balances(&self) -> bool {
        self.debits_posted == self.credits_posted && self.debits_pending == self.credits_pending
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replica(node_id: u64, digest: &str) -> Replica {
        Replica {
            node_id,
            is_voter: true,
            endpoint: String::new(),
            log_index: 9,
            digest: digest.into(),
            digest_recount: digest.into(),
            accounts: 2,
            events: 1,
            accounts_over_limit: 0,
            ledgers: vec![Ledger {
                ledger: 1,
                debits_posted: "5".into(),
                credits_posted: "5".into(),
                debits_pending: "0".into(),
                credits_pending: "0".into(),
            }],
        }
    }

    fn three(change: impl FnOnce(&mut Replicas)) -> Replicas {
        let replicas = (1..=3).map(|id| replica(id, "aa")).collect();
        let mut replicas = Replicas { log_index: 9, voters: 3, replicas, absent: Vec::new(), damage: BTreeMap::new() };
        change(&mut replicas);
        replicas
    }

    #[test]
    fn three_equal_replicas_have_no_problem() {
        let replicas = three(|_| {});
        assert!(replicas.problems(false).is_empty());
        assert!(replicas.digests_are_equal() && replicas.debits_equal_credits());
    }

    #[test]
    fn each_kind_of_discrepancy_is_reported() {
        let problem = |change: fn(&mut Replicas)| three(change).problems(false).join("; ");
        assert_eq!(problem(|r| r.voters = 0), "the nodes are not in a cluster");
        assert_eq!(
            problem(|r| r.replicas[1..].iter_mut().for_each(|it| it.is_voter = false)),
            "only 1 of 3 voters responded"
        );
        assert_eq!(problem(|r| r.replicas[1] = replica(2, "bb")), "the replicas differ at log index 9");
        assert_eq!(
            problem(|r| r.replicas[1].digest_recount = "bb".into()),
            "node 2: its state doesn't match its digest"
        );
        assert_eq!(problem(|r| r.replicas[2].accounts_over_limit = 4), "node 3: 4 account(s) over their limit");
        assert_eq!(
            problem(|r| r.replicas[0].ledgers[0].credits_posted = "6".into()),
            "node 1: debits differ from credits in ledger 1"
        );
    }

    #[test]
    fn damage_is_a_problem_even_if_absent_nodes_are_allowed() {
        let one_damaged = three(|r| {
            r.replicas.pop();
            r.damage.insert(3, "damaged state: wrong checksum".into());
        });
        assert_eq!(one_damaged.problems(true), ["node 3: damaged state: wrong checksum"]);
    }

    #[test]
    fn an_absent_node_is_a_problem_unless_it_is_allowed_and_a_majority_answers() {
        let one_away = three(|r| {
            r.replicas.pop();
            r.absent.push("127.0.0.1:3: refused".into());
        });
        assert_eq!(one_away.problems(false), ["not compared: 127.0.0.1:3: refused"]);
        assert!(one_away.problems(true).is_empty());
        let two_away = three(|r| r.replicas.truncate(1));
        assert_eq!(two_away.problems(true), ["only 1 of 3 voters responded"]);
    }
}
