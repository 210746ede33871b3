//! `jangbu backup test-restore`: tests the newest backup by restoring it and starting a node with it.
//!
//! The node has a temporary directory, and listens on loopback only. Other users of the machine can reach that, so it
//! accepts only certificates that are made for this run.
//!
//! A run holds a lock on its directory. An unlocked directory was left by a killed run, and the next run removes it.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use clap::Args;
use jangbu_cluster::{
    connection::GlobalOptions,
    local_cluster::free_ports,
    private_directory,
    process::{self, Lifetime},
};
use jangbu_formats::backup::repository::RESUMES;
use jangbu_program::{
    credentials::Credentials,
    failure::{Failure, IoContext as _, Kind},
    issuer::{self, Files},
    operator::Operator,
    output,
    temporary_directory::TemporaryDirectory,
    text,
};
use jangbu_proto::{cluster::v1::VerifyReply, entry::NodeInfo};
use serde::Serialize;

use super::{
    LocationArguments,
    recorded_end::RecordedEnd,
    restore::{Moment, Restored, restore},
};
use crate::development::dev::{self, NotServing};

/// The time limit for the node's start. It is enough for 100 million accounts and a terabyte of history.
const START_TIMEOUT: Duration = Duration::from_secs(900);
/// The time limit for the deep verification. It is enough for 100 million accounts and a terabyte of history.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(24 * 3_600);
const STOP_TIMEOUT: Duration = Duration::from_secs(30);

/// The cluster's name in the test node's certificates.
const CLUSTER: &str = "test-restore";

/// The name of a run's directory is this prefix and a random number of 16 hexadecimal digits.
const DIRECTORY_PREFIX: &str = "jangbu-test-restore-";

#[derive(Debug, Args)]
pub struct Arguments {
    #[command(flatten)]
    pub location: LocationArguments,
    /// A directory with enough disk space for the restored state. Default: the system's temporary directory.
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
    /// Path to the node binary. Default: `jangbud` in the same directory as this binary.
    #[arg(long, value_name = "PATH", env = "JANGBU_JANGBUD")]
    pub jangbud: Option<PathBuf>,
}

#[derive(Serialize)]
struct Report {
    restored: Restored,
    recorded_to: RecordedEnd,
    started_after_seconds: f64,
    /// The time that it took to read every value and recompute the digest.
    verified_after_seconds: f64,
    accounts_count: u64,
    events_count: u64,
    digest: String,
    values_read_count: u64,
    seconds: f64,
}

impl Arguments {
    /// Restores the whole backup into a temporary directory, starts a node with it, and has that node verify its data.
    /// After the report, it checks that the backup reaches as far as the cluster has recorded.
    pub async fn run(self, global: &GlobalOptions) -> Result<(), Failure> {
        let repository = self.location.existing(global).await?;
        // The cluster is asked first, so that all that it has recorded is stored when the restore begins.
        let recorded = RecordedEnd::ask(global, &repository).await;
        let jangbud = dev::jangbud(self.jangbud.as_deref())?;
        let parent = self.dir.unwrap_or_else(std::env::temp_dir);
        // The test node runs in another directory.
        let parent = std::path::absolute(&parent).during(|| parent.display().to_string())?;
        let directory = WorkDirectory::create(&parent)?;
        let began = Instant::now();

        let ports = free_ports(2).during(|| "looking for free ports".into())?;
        let client_address = format!("127.0.0.1:{}", ports[0]);
        let peer_address = format!("127.0.0.1:{}", ports[1]);
        let node = NodeInfo {
            client_address: client_address.clone(),
            peer_address: peer_address.clone(),
            ..Default::default()
        };
        // This id is above all ids that the cluster has used.
        let node_id = u64::MAX >> 1;
        let data = directory.path().join("data");
        let restored = restore(&repository, Moment::End, &data, node_id, node).await;
        let restored = restored.map_err(|failure| directory.correct_advice(failure))?;

        let (tls, credentials) = make_certificates(&directory.path().join("certs"), node_id)?;
        let config = format!(
            "node_id = {node_id}\ndata_dir = {data:?}\nnetwork = \"loopback\"\n[listen]\nclient = {client_address:?}\n\
             peer = {peer_address:?}\n{tls}"
        );
        let transport = credentials.transport()?.expect("they name a CA");
        let started = Instant::now();
        let test_node = TestNode::start(&jangbud, directory.path(), &config)?;
        let operator = Operator::new(&transport, &client_address, VERIFY_TIMEOUT)?;
        test_node.wait_until_ready(&operator).await?;
        let started_after_seconds = started.elapsed().as_secs_f64();
        let verified = operator.verify_deep().await?;
        let verified_after_seconds = started.elapsed().as_secs_f64() - started_after_seconds;
        test_node.stop().await?;
        compare(&restored, &verified)?;
        let report = Report {
            restored,
            recorded_to: recorded.as_ref().ok().copied().unwrap_or_default(),
            started_after_seconds,
            verified_after_seconds,
            accounts_count: verified.accounts_count,
            events_count: verified.events_count,
            digest: text::hex(&verified.digest),
            values_read_count: verified.values_read_count,
            seconds: began.elapsed().as_secs_f64(),
        };
        output::show(global.output, &report, text_of)?;
        recorded?.check(report.restored.log_index)
    }
}

/// Fails unless the node's verification confirms the restore:
/// * The digest that the node has recomputed equals the one that it keeps.
/// * The kept digest equals the restored one. This check is skipped if the node has new events, which are the expiries
///   of pending transfers.
/// * Debits equal credits, and no account is over its limit.
fn compare(restored: &Restored, verified: &VerifyReply) -> Result<(), Failure> {
    let recomputed = text::hex(&verified.digest_recount);
    let kept = text::hex(&verified.digest);
    let has_new_events = verified.events_count > restored.events_count;
    let balanced = verified
        .totals
        .iter()
        .all(|sums| sums.debits_posted == sums.credits_posted && sums.debits_pending == sums.credits_pending);
    let why = if recomputed != kept {
        format!("the node recomputed digest {recomputed}, but its stored digest is {kept}")
    } else if !has_new_events && kept != restored.digest {
        format!("the node has digest {kept}, but the restored digest was {}", restored.digest)
    } else if !balanced || verified.accounts_over_limit > 0 {
        "debits don't equal credits, or an account is over its limit".to_owned()
    } else {
        return Ok(());
    };
    Err(Failure::new(Kind::Unhealthy, why).advise("this backup can't be trusted: take a new full backup now"))
}

fn text_of(report: &Report) -> String {
    output::pairs([
        ("backup of cluster", report.restored.source_cluster_id.clone()),
        ("restored", format!("entry {}, digest {}", text::grouped(report.restored.log_index), report.restored.digest)),
        ("verified", report.restored.proof()),
        ("recorded in the cluster", report.recorded_to.to_string()),
        ("restore", format!("{:.1} s", report.restored.seconds)),
        ("start", format!("{:.1} s until the node was ready", report.started_after_seconds)),
        (
            "recount",
            format!(
                "{:.1} s: {} accounts, {} events, {} values read; digest {}",
                report.verified_after_seconds,
                text::grouped(report.accounts_count),
                text::grouped(report.events_count),
                text::grouped(report.values_read_count),
                report.digest
            ),
        ),
        ("total", format!("{:.1} s; the restored files were removed", report.seconds)),
    ])
}

/// The directory of one run. It is locked until it is removed on drop.
struct WorkDirectory {
    directory: TemporaryDirectory,
    _lock: File,
}

impl WorkDirectory {
    /// Removes the directories that killed runs have left in `parent`, and creates a new directory there.
    fn create(parent: &Path) -> Result<WorkDirectory, Failure> {
        remove_abandoned_directories(parent);
        let path = parent.join(format!("{DIRECTORY_PREFIX}{:016x}", rand::random::<u64>()));
        private_directory::create(&path).map_err(|failure| failure.advise("specify another directory with --dir"))?;
        let directory = TemporaryDirectory::new(path);
        let locking = || format!("locking {}", directory.path().display());
        let lock = File::open(directory.path()).during(locking)?;
        lock.lock().during(locking)?;
        Ok(WorkDirectory { directory, _lock: lock })
    }

    fn path(&self) -> &Path {
        self.directory.path()
    }

    /// Replaces a restore's advice to continue in this directory or to keep it, because the directory will be removed.
    fn correct_advice(&self, failure: Failure) -> Failure {
        let Some(advice) = failure.advice.clone() else { return failure };
        if !advice.contains(&self.path().display().to_string()) {
            return failure.advise(advice.trim_end_matches(RESUMES));
        }
        match failure.kind {
            Kind::Unhealthy => {
                failure.advise("take a new full backup now; to analyse this backup, use jangbu backup restore")
            }
            _ => failure
                .advise("check the free disk space or choose another directory with --dir, then run the command again"),
        }
    }
}

/// Removes this user's directories of killed runs. An error is only reported, because the test can still succeed.
fn remove_abandoned_directories(parent: &Path) {
    let Ok(entries) = fs::read_dir(parent) else { return };
    for entry in entries.flatten() {
        let path = entry.path();
        if !is_work_directory_name(&entry.file_name().to_string_lossy()) || private_directory::check(&path).is_err() {
            continue;
        }
        if let Err(error) = remove_if_abandoned(&path)
            && error.kind() != io::ErrorKind::NotFound
        {
            output::note(format!("warning: failed to remove {}: {error}", path.display()));
        }
    }
}

fn is_work_directory_name(name: &str) -> bool {
    let Some(number) = name.strip_prefix(DIRECTORY_PREFIX) else { return false };
    number.len() == 16 && number.bytes().all(|digit| digit.is_ascii_hexdigit())
}

fn remove_if_abandoned(path: &Path) -> io::Result<()> {
    // An empty directory may belong to a run that is about to lock it.
    if fs::read_dir(path)?.next().is_none() {
        return Ok(());
    }
    let lock = File::open(path)?;
    if lock.try_lock().is_ok() {
        fs::remove_dir_all(path)?;
        output::note(format!("removed {}, which an earlier run left behind", path.display()));
    }
    Ok(())
}

/// Issues certificates for the test node. Returns the `tls` section of its configuration, and the credentials of its
/// only client.
fn make_certificates(certs: &Path, node_id: u64) -> Result<(String, Credentials), Failure> {
    issuer::for_local_cluster(certs, CLUSTER, std::iter::once((node_id, "127.0.0.1")))?;
    let section = |port: &str, Files { certificate, key }: Files, ca: Files| {
        format!("[tls.{port}]\ncertificate = {certificate:?}\nkey = {key:?}\nca = {:?}\n", ca.certificate)
    };
    let client = section("client", Files::node_to_clients(certs, node_id), Files::client_ca(certs));
    let peer = section("peer", Files::node_to_peers(certs, node_id), Files::peer_ca(certs));
    let own = Files::client(certs, issuer::DEV_CLIENT);
    let credentials = Credentials {
        ca: Some(Files::client_ca(certs).certificate),
        cert: Some(own.certificate),
        key: Some(own.key),
        ..Credentials::default()
    };
    Ok((format!("[tls]\nmode = \"on\"\ncluster = {CLUSTER:?}\n{client}{peer}"), credentials))
}

/// The process of the test node. It is killed on drop, and by the system if this process is killed.
struct TestNode {
    process: process::ProcessHandle,
    log: PathBuf,
}

impl TestNode {
    fn start(jangbud: &Path, directory: &Path, config: &str) -> Result<TestNode, Failure> {
        let path = directory.join("node.toml");
        let log = directory.join("node.log");
        fs::write(&path, config).during(|| path.display().to_string())?;
        let mut command = std::process::Command::new(jangbud);
        command.arg("--config").arg(path).current_dir(directory);
        let process =
            process::start(command, Lifetime::OfParent, &log).during(|| format!("starting {}", jangbud.display()))?;
        Ok(TestNode { process, log })
    }

    async fn wait_until_ready(&self, operator: &Operator) -> Result<(), Failure> {
        let served =
            dev::wait_for_status(operator, || self.process.is_running(), START_TIMEOUT, |status| status.ready).await;
        served.map(drop).map_err(|why| {
            let why = match why {
                NotServing::Exited => dev::last_log_message(&self.log),
                NotServing::TimedOut(why) => why,
            };
            Failure::new(Kind::Unhealthy, format!("failed to start a node from the restored data: {why}"))
                .advise("restore the backup into a directory to inspect it: jangbu backup restore")
        })
    }

    async fn stop(self) -> Result<(), Failure> {
        self.process.terminate()?;
        // If it doesn't end in time, drop kills it.
        dev::wait_ended(&self.process, STOP_TIMEOUT).await;
        Ok(())
    }
}

impl Drop for TestNode {
    fn drop(&mut self) {
        let _ = self.process.kill(); // it usually has ended
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_removes_the_directories_of_killed_runs_and_nothing_else() {
        let parent = tempfile::tempdir().unwrap();
        let running = WorkDirectory::create(parent.path()).unwrap();
        let [abandoned, link, unrelated] = ["0123456789abcdef", "fedcba9876543210", "notes"]
            .map(|suffix| parent.path().join(format!("{DIRECTORY_PREFIX}{suffix}")));
        for directory in [running.path(), abandoned.as_path(), unrelated.as_path()] {
            private_directory::create(directory).unwrap();
            fs::write(directory.join("data"), "books").unwrap();
        }
        std::os::unix::fs::symlink(&unrelated, &link).unwrap();

        let _next = WorkDirectory::create(parent.path()).unwrap();
        assert!(!abandoned.exists());
        for kept in [running.path(), link.as_path(), unrelated.as_path()] {
            assert!(kept.join("data").exists(), "{}", kept.display());
        }
    }

    #[test]
    fn no_advice_refers_to_the_removed_directory() {
        let parent = tempfile::tempdir().unwrap();
        let directory = WorkDirectory::create(parent.path()).unwrap();
        let corrected = |advice: &str| directory.correct_advice(Failure::general("").advise(advice)).advice.unwrap();
        let advice = corrected(&format!("empty {}/data to start again", directory.path().display()));
        assert!(advice.contains("--dir") && !advice.contains(DIRECTORY_PREFIX), "{advice}");
        assert_eq!(corrected(&format!("rerun the command{RESUMES}")), "rerun the command");
    }
}
