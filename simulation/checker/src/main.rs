//! `jangbu-check-history`: checks a history of the simulator for linearizability, with Porcupine.
//!
//! Read `model.rs` first. `history.rs` translates calls into the model's operations, and `search.rs` calls Porcupine.

mod format;
mod history;
mod model;
mod search;
#[cfg(test)]
mod tests;

use std::{error::Error, process::ExitCode, time::Duration};

use history::History;
use search::Verdict;

const USAGE: &str = "usage: jangbu-check-history FILE [--timeout-seconds N]

Checks a file written by `jangbu-sim replay --history FILE`. The timeout is per wallet, and defaults to 10 seconds.
Exit codes: 0 linearizable, 1 not linearizable, 2 bad input, 3 timeout.";

/// The search keeps each state that it has seen, so the timeout also limits its memory.
const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Exit {
    Success = 0,
    NotLinearizable = 1,
    BadInput = 2,
    TimedOut = 3,
}

struct Report {
    exit: Exit,
    text: String,
}

/// Why one wallet's history is not linearizable. Rejections sort by their time.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Rejection {
    at_ns: i64,
    text: String,
}

fn main() -> ExitCode {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    match run(&arguments) {
        Ok(report) => {
            println!("{}", report.text);
            ExitCode::from(report.exit as u8)
        }
        Err(error) => {
            eprintln!("jangbu-check-history: {error}");
            ExitCode::from(Exit::BadInput as u8)
        }
    }
}

/// Parses the arguments, and checks the history file that they name.
fn run(arguments: &[String]) -> Result<Report, Box<dyn Error>> {
    let timeout = match arguments {
        [option] if option == "--help" => return Ok(Report { exit: Exit::Success, text: USAGE.into() }),
        [_] => TIMEOUT,
        [_, option, seconds] if option == "--timeout-seconds" => {
            Duration::from_secs(seconds.parse().map_err(|_| format!("{seconds} is not a number of seconds"))?)
        }
        _ => return Err(USAGE.into()),
    };
    let file = &arguments[0];
    let text = std::fs::read_to_string(file).map_err(|error| format!("{file}: {error}"))?;
    let history = History::parse(&text).map_err(|error| {
        format!("{file}: {error}\nNothing was checked. Use the whole history of a scenario whose clients only `race`.")
    })?;
    Ok(judge(&history, timeout))
}

/// Checks each wallet by itself. The report begins with the earliest rejection, and a rejection outranks a timeout.
fn judge(history: &History, timeout: Duration) -> Report {
    let mut rejections = Vec::new();
    let mut timeouts = Vec::new();
    for (wallet, entries) in history.wallets.iter().filter(|(_, entries)| !entries.is_empty()) {
        let doubtful = history.doubtful_writes.get(wallet).map(Vec::as_slice).unwrap_or_default();
        match search::check(entries, doubtful, timeout) {
            Verdict::Linearizable => {}
            Verdict::NotLinearizable { at_ns, explanation } => {
                let text = format!("NOT LINEARIZABLE: wallet {wallet}\n{explanation}");
                rejections.push(Rejection { at_ns, text });
            }
            Verdict::TimedOut => timeouts.push(format!(
                "UNDECIDED: wallet {wallet} took more than {timeout:?}. Use fewer clients, or raise --timeout-seconds."
            )),
        }
    }

    if rejections.is_empty() && timeouts.is_empty() {
        let text = format!("Linearizable: {} calls, {} wallets.", history.calls_count, history.wallets.len());
        return Report { exit: Exit::Success, text };
    }
    let exit = if rejections.is_empty() { Exit::TimedOut } else { Exit::NotLinearizable };
    rejections.sort();
    let mut paragraphs = Vec::from_iter(rejections.into_iter().map(|rejection| rejection.text));
    paragraphs.extend(timeouts);
    Report { exit, text: paragraphs.join("\n") }
}
