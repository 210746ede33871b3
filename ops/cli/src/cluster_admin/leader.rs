//! `jangbu leader`: shows the leader, and transfers leadership.

use clap::Subcommand;
use jangbu_cluster::{connection::GlobalOptions, nodes};
use jangbu_program::{failure::Failure, output};
use serde::Serialize;

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Show the leader.
    Show,
    /// Transfer leadership to another voter that has caught up.
    #[command(after_help = "Examples:
  # to any other voter
  jangbu leader move
  jangbu leader move 2")]
    Move {
        /// The id of the new leader. Default: any other voter.
        node: Option<u64>,
    },
}

#[derive(Serialize)]
struct Leader {
    leader_id: u64,
    term: u64,
}

impl Command {
    pub async fn run(self, global: &GlobalOptions) -> Result<(), Failure> {
        let leader = match self {
            Command::Show => {
                let (operator, status) = nodes::any(global).await?;
                if status.leader_id == 0 || !nodes::has_quorum(&status) {
                    return Err(nodes::no_leader(&operator.address));
                }
                Leader { leader_id: status.leader_id, term: status.term }
            }
            Command::Move { node } => {
                let (operator, _) = nodes::leader(global).await?;
                let reply = operator.move_leader(node.unwrap_or(0)).await?;
                Leader { leader_id: reply.leader_id, term: reply.term }
            }
        };
        output::show(global.output, &leader, |leader| {
            format!("the leader is node {} in term {}", leader.leader_id, leader.term)
        })
    }
}
