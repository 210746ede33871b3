//! Runs a closed loop of orders or rides in Python processes. `bench/lab/compare.py` describes their input and output.

use std::{
    process::Stdio,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use jangbu_cli::development::load::tally::{Answers, Outcome, Tally};
use tokio::{
    io::{AsyncBufReadExt as _, BufReader, Lines},
    process::{Child, ChildStdout, Command},
};

use super::{
    system::System,
    workload::{ACCOUNTS_COUNT, Access, Row, Work},
};

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/compare.py");

/// A running load. Its processes are killed on drop.
pub struct PythonLoad {
    pub began: Instant,
    processes: Vec<Process>,
}

struct Process {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl PythonLoad {
    /// Starts the processes, waits until all their clients have connected, and starts the load.
    pub async fn begin(system: &dyn System, row: &Row, seed: u64, lasts: Duration) -> Result<PythonLoad> {
        let work = if row.work == Work::Ride { "ride" } else { "order" };
        let addresses = system.python_addresses().await?;
        let roles: Vec<String> = match row.access {
            Access::PythonWorkers => (0..row.callers_count).map(|number| format!("--worker={number}")).collect(),
            _ => vec![format!("--callers={}", row.callers_count)],
        };
        let mut processes = Vec::new();
        for role in roles {
            let mut command = Command::new("python3");
            command.args(["-B", SCRIPT, system.name(), work, addresses.as_str(), role.as_str()]);
            command.envs(system.python_environment());
            command.arg(format!("--accounts={ACCOUNTS_COUNT}"));
            command.arg(format!("--fee-accounts={}", row.fee_accounts_count));
            command.arg(format!("--seconds={}", lasts.as_secs_f64()));
            command.arg(format!("--seed={seed}"));
            processes.push(Process::start(command).await?);
        }
        for process in &mut processes {
            drop(process.child.stdin.take());
        }
        Ok(PythonLoad { began: Instant::now(), processes })
    }

    /// Waits for the processes to exit, and returns their responses.
    pub async fn finish(self) -> Result<Answers> {
        let mut tally = Tally::new(self.began);
        for mut process in self.processes {
            while let Some(line) = process.lines.next_line().await? {
                let (sent_ns, latency_ns) = line.split_once(' ').context("compare.py wrote a malformed line")?;
                let sent = self.began + Duration::from_nanos(sent_ns.parse()?);
                let latency = Duration::from_nanos(latency_ns.parse()?);
                tally.record(0, sent, latency, Outcome::Answered);
            }
            let status = process.child.wait().await?;
            ensure!(status.success(), "compare.py failed ({status}); see the error above");
        }
        Ok(tally.answers(|_| true))
    }
}

impl Process {
    /// Starts a process, and waits until its client has connected.
    async fn start(mut command: Command) -> Result<Process> {
        // In its own process group, Python doesn't receive the terminal's Ctrl-C, which the lab handles.
        command.process_group(0).kill_on_drop(true).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn().context("failed to start python3")?;

        let mut lines = BufReader::new(child.stdout.take().expect("the output is a pipe")).lines();
        let first_line = lines.next_line().await?;
        ensure!(first_line.as_deref() == Some("ready"), "compare.py failed to start; see the error above");
        Ok(Process { child, lines })
    }
}
