//! Selects the problems that count against a voter's health, and compares those of two voters.
//!
//! A *warning* is a problem of one node, such as a full disk or payments that fail through that node. A problem of the
//! whole cluster is never a warning: it says nothing about one voter, and an upgrade may be its remedy.
//!
//! Not here: how problems are found (`ops/cluster/src/problems.rs`), and what a warning stops (`rollout.rs`).

use jangbu_cluster::{
    nodes::Node,
    problems::{self, Kind, Problem, Subject},
};
use jangbu_proto::cluster::v1::StatusReply;

/// A problem of one node.
#[derive(Clone, Debug)]
pub(crate) struct Warning {
    pub(crate) kind: Kind,
    pub(crate) description: String,
}

impl Warning {
    /// Returns whether two nodes' warnings describe the same problem.
    pub(crate) fn is_same_as(&self, other: &Warning) -> bool {
        // An earlier release sends no kinds, and a later release may send kinds that this release doesn't know.
        if self.kind == Kind::Unknown || other.kind == Kind::Unknown {
            return without_digits(&self.description) == without_digits(&other.description);
        }
        self.kind == other.kind
    }
}

/// Returns the warnings of the node that has sent this status. Each status is evaluated alone, because the voters'
/// nodes may belong to different clusters after a recovery.
pub(crate) fn find(endpoint: String, status: &StatusReply) -> Vec<Warning> {
    let node_id = status.node.as_ref().map_or(0, |node| node.node_id);
    let problems = problems::find(&[Node::responding(endpoint, status.clone())]);
    let warnings = problems.into_iter().filter(|problem| is_warning(problem, node_id));
    warnings.map(|problem| Warning { kind: problem.kind, description: problem.description }).collect()
}

fn is_warning(problem: &Problem, node_id: u64) -> bool {
    // `Leader::is_served_by` checks these. As warnings, they would stop an upgrade that restores a lost quorum.
    let is_about_serving = matches!(problem.kind, Kind::NotReady | Kind::NotAMember);
    problem.subject == Subject::Node(node_id) && problem.is_failure() && !is_about_serving
}

/// Removes the digits of a sentence, because node ids and durations differ between nodes with the same problem.
fn without_digits(sentence: &str) -> String {
    sentence.replace(|character: char| character.is_ascii_digit(), "")
}
