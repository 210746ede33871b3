//! `jangbu top`: shows a cluster live, until q is pressed.
//!
//! It takes samples of the nodes, and draws the view between the last two (`top/screen.rs`).
//!
//! Invariants
//! * The terminal is restored, whether it ends by q, a signal, an error or a panic.
//! * A node that doesn't answer is shown as such, and delays nothing.
//!
//! Not here: samples and views (`ops/cluster`), history (Prometheus), and alerts (`ops/deploy`).

pub mod screen;

use std::{io::IsTerminal as _, time::Duration};

use clap::Args;
use crossterm::event::{self, Event, KeyCode, KeyEventKind, KeyModifiers};
use jangbu_cluster::{connection::GlobalOptions, health, nodes, sample::Sample, view::View};
use jangbu_program::{
    failure::{Failure, Kind},
    interruption::until_signal,
    output::{self, Output},
    text,
};
use tokio::{
    sync::mpsc,
    time::{MissedTickBehavior, interval},
};

/// The number of samples that the throughput chart shows.
const HISTORY: usize = 120;

#[derive(Debug, Args)]
#[command(after_help = "Press q, Esc or Ctrl-C to quit.

Examples:
  jangbu top
  jangbu top --interval 5s
  # one sample as text; exits with code 3 if there is a problem, or 4 if there is no leader
  jangbu top --once
  # the same as JSON
  jangbu top --once -o json
  # one line of JSON per sample
  jangbu top -o json")]
pub struct Arguments {
    /// The interval between samples. Rates are computed over this interval.
    #[arg(long, value_name = "DURATION", default_value = "1s", value_parser = text::duration)]
    pub interval: Duration,
    /// Show one sample and exit.
    #[arg(long)]
    pub once: bool,
}

impl Arguments {
    pub async fn run(self, global: &GlobalOptions) -> Result<(), Failure> {
        if self.interval < Duration::from_millis(100) {
            return Err(Failure::usage("--interval is too short").advise("use 100ms or longer"));
        }
        // A node that doesn't answer within the interval is shown as unreachable.
        let timeout_max = self.interval.max(Duration::from_secs(1));
        let global = GlobalOptions { timeout: global.timeout.min(timeout_max), ..global.clone() };
        match (self.once, global.output) {
            (true, output) => self.once(&global, output).await,
            (false, Output::Json) => until_signal(self.lines(&global)).await,
            (false, Output::Table) if !std::io::stdout().is_terminal() => {
                Err(Failure::usage("standard output is not a terminal").advise("use --once or -o json"))
            }
            (false, Output::Table) => until_signal(self.live(&global)).await,
        }
    }

    async fn once(&self, global: &GlobalOptions, output: Output) -> Result<(), Failure> {
        let before = Sample::take(global).await?;
        tokio::time::sleep(self.interval).await;
        let now = Sample::take(global).await?;
        let view = View::between(&before, &now);
        output::show(output, &view, screen::text)?;
        nodes::check_any_answer(&now.to_nodes())?;
        match (view.leader_id, view.problems.len()) {
            (None, _) => Err(Failure::new(Kind::Unavailable, "there is no leader")
                .advise(health::no_leader_advice(view.quorum_margin))),
            (Some(_), 0) => Ok(()),
            (Some(_), count) => Err(Failure::new(Kind::Unhealthy, format!("{count} problem(s)"))),
        }
    }

    /// Prints a line of JSON for each sample, until the reader closes the pipe.
    async fn lines(&self, global: &GlobalOptions) -> Result<(), Failure> {
        let mut before = Sample::take(global).await?;
        let mut ticks = ticks(self.interval).await;
        loop {
            ticks.tick().await;
            let now = Sample::take(global).await?;
            output::json_line(&View::between(&before, &now))?;
            before = now;
        }
    }

    /// Draws the full screen anew after each sample, until the user quits.
    async fn live(&self, global: &GlobalOptions) -> Result<(), Failure> {
        let mut before = Sample::take(global).await?;
        // Also restores the terminal after a panic.
        let mut terminal = ratatui::try_init()?;
        let _restored = Restored;
        let mut keys = keys();
        let mut ticks = ticks(self.interval).await;
        let mut view = View::between(&before, &before);
        let mut throughput: Vec<u64> = Vec::new();
        loop {
            terminal.draw(|frame| screen::draw(frame, &view, &throughput))?;
            tokio::select! {
                biased;
                key = keys.recv() => match key {
                    Some(Key::Redraw) => {}
                    Some(Key::Quit) | None => return Ok(()),
                },
                _ = ticks.tick() => {
                    let now = Sample::take(global).await?;
                    view = View::between(&before, &now);
                    before = now;
                    throughput.push(view.events_per_second.round() as u64);
                    let older = throughput.len().saturating_sub(HISTORY);
                    throughput.drain(..older);
                }
            }
        }
    }
}

/// Returns a timer whose first tick comes after one interval, because a rate needs two samples.
async fn ticks(every: Duration) -> tokio::time::Interval {
    let mut ticks = interval(every);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks.tick().await;
    ticks
}

/// Restores the terminal on drop.
struct Restored;

impl Drop for Restored {
    fn drop(&mut self) {
        ratatui::restore();
    }
}

enum Key {
    Quit,
    /// The terminal was resized.
    Redraw,
}

/// Reads the keyboard on a thread, which ends with the process.
fn keys() -> mpsc::Receiver<Key> {
    let (sender, keys) = mpsc::channel(16);
    std::thread::spawn(move || {
        while let Ok(event) = event::read() {
            let key = match event {
                Event::Key(key) if key.kind == KeyEventKind::Press => {
                    let control_c = key.code == KeyCode::Char('c') && key.modifiers.contains(KeyModifiers::CONTROL);
                    match key.code {
                        KeyCode::Char('q') | KeyCode::Esc => Key::Quit,
                        _ if control_c => Key::Quit,
                        _ => continue,
                    }
                }
                Event::Resize(..) => Key::Redraw,
                _ => continue,
            };
            if sender.blocking_send(key).is_err() {
                return;
            }
        }
    });
    keys
}
