//! Runs a closed loop of orders or rides in a Python process. `bench/lab/compare.py` describes its output.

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
    workload::{ACCOUNTS_COUNT, Row, Work},
};

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/compare.py");

/// A running load. Its process is killed on drop.
pub struct PythonLoad {
    pub began: Instant,
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl PythonLoad {
    /// Starts the process, and waits until its client has connected.
    pub async fn begin(system: &dyn System, row: &Row, seed: u64, lasts: Duration) -> Result<PythonLoad> {
        let work = if row.work == Work::Ride { "ride" } else { "order" };
        let addresses = system.python_addresses().await?;
        let mut command = Command::new("python3");
        command.args(["-B", SCRIPT, system.name(), work, addresses.as_str()]);
        command.envs(system.python_environment());
        command.arg(format!("--accounts={ACCOUNTS_COUNT}"));
        command.arg(format!("--callers={}", row.callers_count));
        command.arg(format!("--seconds={}", lasts.as_secs_f64()));
        command.arg(format!("--seed={seed}"));
        // In its own process group, Python doesn't receive the terminal's Ctrl-C, which the lab handles.
        command.process_group(0).kill_on_drop(true).stdout(Stdio::piped());
        let mut child = command.spawn().context("failed to start python3")?;

        let mut lines = BufReader::new(child.stdout.take().expect("the output is a pipe")).lines();
        let first_line = lines.next_line().await?;
        ensure!(first_line.as_deref() == Some("ready"), "compare.py failed to start; see the error above");
        Ok(PythonLoad { began: Instant::now(), child, lines })
    }

    /// Waits for the process to exit, and returns its responses.
    pub async fn finish(mut self) -> Result<Answers> {
        let mut tally = Tally::new(self.began);
        while let Some(line) = self.lines.next_line().await? {
            let (sent_ns, latency_ns) = line.split_once(' ').context("compare.py wrote a malformed line")?;
            let sent = self.began + Duration::from_nanos(sent_ns.parse()?);
            let latency = Duration::from_nanos(latency_ns.parse()?);
            tally.record(0, sent, latency, Outcome::Answered);
        }
        let status = self.child.wait().await?;
        ensure!(status.success(), "compare.py failed ({status}); see the error above");
        Ok(tally.answers(|_| true))
    }
}
