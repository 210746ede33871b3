//! `jangbu cluster accept-clock` and `acknowledge-log-time`: an operator's decisions after a clock has jumped.

use jangbu_cluster::{connection::GlobalOptions, nodes};
use jangbu_program::{failure::Failure, output};
use serde_json::json;

/// Makes each node that is ignoring a jump follow its clock, if that clock shows `time_ns`. A node that refuses doesn't
/// keep the others from accepting.
pub(super) async fn accept_clock(global: &GlobalOptions, time_ns: u64) -> Result<(), Failure> {
    let nodes = nodes::ask_all(global).await?;
    nodes::check_any_answer(&nodes)?;

    let mut accepted = Vec::new();
    let mut first_failure = None;
    for node in &nodes {
        let Some(status) = node.status.as_ref().filter(|status| status.clock_jump_ms > 0) else { continue };
        match global.operator(&node.endpoint)?.accept_clock(time_ns).await {
            Ok(_) => accepted.push(status.node_id),
            Err(failure) => {
                output::note(format!("node {} hasn't confirmed that it follows its clock", status.node_id));
                first_failure = first_failure.or(Some(failure));
            }
        }
    }
    output::show(global.output, &json!({ "accepted": accepted }), |_| {
        format!("{} node(s) accepted a jump of their clock", accepted.len())
    })?;
    first_failure.map_or(Ok(()), Err)
}

/// Records the acknowledgement through a node that reports the problem, because during an upgrade the other nodes may
/// not support the call.
pub(super) async fn acknowledge_log_time(global: &GlobalOptions) -> Result<(), Failure> {
    let nodes = nodes::ask_all(global).await?;
    nodes::check_any_answer(&nodes)?;

    let reporting = nodes.iter().find(|node| {
        node.status.as_ref().is_some_and(|status| status.ready && status.is_log_time_acknowledged == Some(false))
    });
    let message = match reporting {
        Some(node) => {
            global.operator(&node.endpoint)?.acknowledge_log_time().await?;
            "acknowledged that log time is ahead of the clocks"
        }
        None => "no ready node reports log time that needs an acknowledgement",
    };
    output::show(global.output, &json!({ "acknowledged": reporting.is_some() }), |_| message.to_owned())
}
