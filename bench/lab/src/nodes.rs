//! A cluster of `jangbu dev` that ends with its experiment, and the directory for its data.
//!
//! Not here: the clusters of `faults`, `soak` and `scalability`, which come from the test harness.

use std::{
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use jangbu_cli::development::dev::{self, StartArgs};
use jangbu_cluster::{local_cluster::LocalCluster, process::ProcessHandle};
use jangbu_program::{
    failure::{Failure, IoContext as _},
    temporary_directory::TemporaryDirectory,
};

/// For a killed process to end.
const KILL_LIMIT: Duration = Duration::from_secs(1);

/// Kills the nodes of a directory on drop.
pub struct Nodes(PathBuf);

/// Starts a cluster and waits until it serves. If this fails or is cancelled, no node is left running.
pub async fn start(arguments: &StartArgs, timeout: Duration) -> Result<(LocalCluster, Nodes), Failure> {
    let nodes = Nodes(arguments.dir.dir.clone());
    dev::start(arguments, timeout).await?;
    Ok((LocalCluster::existing(&nodes.0)?, nodes))
}

/// The process ids of the nodes that run.
pub fn pids(cluster: &LocalCluster) -> Vec<u32> {
    cluster.nodes.iter().filter_map(|node| cluster.process(node)).map(|process| process.pid).collect()
}

/// Creates the directory for the data of this run, which is removed on drop.
pub fn new_directory(path: &Path) -> Result<TemporaryDirectory, Failure> {
    if path.exists() {
        return Err(Failure::usage(format!("{} already exists", path.display()))
            .advise("remove it, or specify a different directory with --dir"));
    }
    std::fs::create_dir_all(path).during(|| path.display().to_string())?;
    Ok(TemporaryDirectory::new(path.to_owned()))
}

/// The default of `--dir`: in the system's temporary directory, which PostgreSQL's user can reach.
pub fn default_directory() -> PathBuf {
    std::env::temp_dir().join(format!("jangbu-lab-{}", std::process::id()))
}

impl Drop for Nodes {
    fn drop(&mut self) {
        let Ok(Some(cluster)) = LocalCluster::open(&self.0) else { return };
        let running: Vec<ProcessHandle> = cluster.nodes.iter().filter_map(|node| cluster.process(node)).collect();
        for process in &running {
            let _ = process.kill(); // it has ended by itself
        }
        // Their directory is removed next.
        let began = Instant::now();
        while running.iter().any(ProcessHandle::is_running) && began.elapsed() < KILL_LIMIT {
            std::thread::sleep(Duration::from_millis(2));
        }
    }
}
