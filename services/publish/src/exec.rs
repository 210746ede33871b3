//! Runs a command for each batch, with the messages as JSON lines on its standard input.
//!
//! Invariants
//! * The input is an unlinked file that is complete before the command starts. With a pipe, a publisher that is killed
//!   would leave the command a truncated line.
//! * Only exit code 0 acknowledges a batch, and not after a stop signal. The command may have received that signal too,
//!   and kcat then exits with code 0 without delivering its input.
//! * The command doesn't outlive the publisher. The processes that it starts may.

use std::{
    env,
    ffi::{OsStr, OsString},
    fs::File,
    io::{self, BufWriter, Seek as _, Write as _},
    os::unix::{fs::PermissionsExt as _, process::parent_id},
    path::Path,
    time::Duration,
};

use jangbu_program::{Failure, interruption};
use tokio::{
    process::Command,
    time::{sleep, timeout},
};

use crate::{
    position::{CursorFile, Position, Stored},
    sink::{Message, Sent, Sink, SinkError},
};

/// How long the publisher waits for a stop signal before it trusts exit code 0. A supervisor signals the processes of a
/// service one by one, so the command can exit before the publisher's own signal is sent.
const SIGNAL_DELAY_MAX: Duration = Duration::from_millis(100);

pub(crate) struct Exec {
    /// The binary, then its arguments.
    command: Vec<OsString>,
    /// Whether the command has ever started. From then on a failure to start it is transient, because the binary may be
    /// in the middle of an upgrade.
    has_started: bool,
    time_limit: Duration,
    file: CursorFile,
}

impl Exec {
    pub(crate) fn new(command: Vec<OsString>, time_limit: Duration, file: CursorFile) -> Result<Exec, Failure> {
        // The binary is checked now, because the first batch may be hours away.
        if !is_executable(&command[0]) {
            return Err(Failure::usage(format!("failed to start {}: no such executable file", command[0].display())));
        }
        Ok(Exec { command, has_started: false, time_limit, file })
    }
}

impl Sink for Exec {
    async fn load(&mut self) -> Result<Stored, SinkError> {
        Ok(self.file.load()?)
    }

    /// Runs the command with a batch as its input, and waits for its exit. Kills it at the time limit.
    async fn send(&mut self, batch: &[Message]) -> Result<Sent, SinkError> {
        let name = self.command[0].display();
        let input = input_file(batch)
            .map_err(|error| SinkError::Transient(format!("failed to write a temporary file: {error}")))?;
        let mut command = Command::new(&self.command[0]);
        // The command gets a process group of its own, so that the time limit also ends the children of a script.
        command.args(&self.command[1..]).stdin(input).process_group(0);
        kill_with_publisher(&mut command);
        let mut child = command.spawn().map_err(|error| {
            let cause = format!("failed to start {name}: {error}");
            if self.has_started { SinkError::Transient(cause) } else { SinkError::Fatal(Failure::usage(cause)) }
        })?;
        self.has_started = true;

        let ended = timeout(self.time_limit, child.wait()).await;
        let cause = match ended {
            Ok(Ok(status)) if status.success() => {
                sleep(SIGNAL_DELAY_MAX).await;
                if !interruption::has_caught_signal() {
                    return Ok(Sent::Acknowledged);
                }
                "exit code 0 is ignored after a stop signal".to_owned()
            }
            Ok(Ok(status)) => status.to_string(),
            Ok(Err(error)) => error.to_string(),
            Err(_) => {
                if let Some(id) = child.id() {
                    // SAFETY: kill takes only numbers. The child hasn't been reaped, so the group with its id is still
                    // its own.
                    unsafe { libc::kill(-(id as libc::pid_t), libc::SIGKILL) };
                }
                // This reaps the command, and also kills it if it has left its process group.
                let _ = child.kill().await;
                format!("killed after {:?}", self.time_limit)
            }
        };
        Err(SinkError::Transient(format!("{name}: {cause}")))
    }

    fn save(&self, position: Position) -> Result<(), Failure> {
        self.file.save(position)
    }
}

/// Makes the kernel kill the command when the *thread* that spawns it ends, so that must be the main thread.
fn kill_with_publisher(command: &mut Command) {
    let publisher_id = std::process::id();
    let request_signal = move || {
        // SAFETY: this prctl takes only numbers.
        if unsafe { libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL as libc::c_ulong) } != 0 {
            return Err(io::Error::last_os_error());
        }
        // No signal comes if the publisher has ended before that call.
        if parent_id() == publisher_id { Ok(()) } else { Err(io::Error::from_raw_os_error(libc::ESRCH)) }
    };
    // SAFETY: between fork and exec, the closure only makes system calls. It neither allocates nor locks.
    unsafe { command.pre_exec(request_signal) };
}

/// Writes a batch as JSON lines to an unlinked file, which is then ready to be read from its start.
fn input_file(batch: &[Message]) -> io::Result<File> {
    let mut writer = BufWriter::new(tempfile::tempfile()?);
    for message in batch {
        writer.write_all(&message.json)?;
        writer.write_all(b"\n")?;
    }
    let mut file = writer.into_inner()?;
    file.rewind()?;
    Ok(file)
}

/// Returns whether a command's name leads to an executable file. Searches `PATH` as `execvp` does.
fn is_executable(name: &OsStr) -> bool {
    let is_found =
        |path: &Path| path.metadata().is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0);
    if name.as_encoded_bytes().contains(&b'/') {
        return is_found(Path::new(name));
    }
    let directories = env::var_os("PATH").unwrap_or_else(|| "/bin:/usr/bin".into());
    env::split_paths(&directories).any(|directory| is_found(&directory.join(name)))
}
