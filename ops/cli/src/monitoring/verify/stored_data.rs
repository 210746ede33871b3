//! Makes every node read everything that it has stored, indexes included, and check it.
//!
//! One node after the other, so that the load and the risk of finding damage never concern two nodes at once.

use jangbu_cluster::{connection::GlobalOptions, replicas::Replicas};
use jangbu_program::{failure::Failure, output, progress, text};
use serde::Serialize;

#[derive(Debug, Serialize)]
pub struct StoredData {
    pub node_id: u64,
    pub endpoint: String,
    /// The number of values that the node read and found to match their checksums.
    pub values: u64,
    pub bytes: u64,
    pub problem: Option<String>,
}

/// Makes each replica in turn check its stored data. A node that fails is reported, and the others are still asked.
pub async fn read_all(global: &GlobalOptions, replicas: &Replicas) -> Result<Vec<StoredData>, Failure> {
    let bar = progress::spinner("reading all stored data");
    let mut read = Vec::new();
    for replica in &replicas.replicas {
        bar.set_message(format!("node {} is reading all its data", replica.node_id));
        let node_id = replica.node_id;
        let endpoint = replica.endpoint.clone();
        let reply = global.operator(&endpoint)?.verify_deep().await;
        read.push(match reply {
            Ok(reply) => {
                let values = reply.values_read_count;
                let bytes = reply.values_read_bytes;
                StoredData { node_id, endpoint, values, bytes, problem: None }
            }
            Err(failure) => {
                let problem = Some(format!("node {node_id} failed to read all its data: {}", failure.message));
                StoredData { node_id, endpoint, values: 0, bytes: 0, problem }
            }
        });
    }
    bar.finish_and_clear();
    Ok(read)
}

pub fn text(deep: &[StoredData]) -> String {
    let rows = deep.iter().map(|deep| {
        [
            deep.node_id.to_string(),
            text::grouped(deep.values),
            text::grouped(deep.bytes),
            match (&deep.problem, deep.values) {
                (Some(_), _) => "NOT READ".into(),
                // A new state is only in memory and in the log, which is read at each start.
                (None, 0) => "nothing yet".into(),
                (None, _) => "valid".into(),
            },
        ]
    });
    output::table(&["node", "values read", "bytes read", "stored"], rows)
}
