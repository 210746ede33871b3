//! How far a publisher has come, and the cursor file that stores it.
//!
//! The file is one line of JSON: `{"cursor":"9-1700","previous":"7-1500","ledger":410}`. It is replaced atomically.

use std::{
    fs::{self, File, TryLockError},
    io,
    path::PathBuf,
};

use jangbu_client::Cursor;
use jangbu_program::{Failure, atomic_file, failure::IoContext as _};
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Position {
    /// The cursor of the last event that was examined, which may be of another ledger. Reading continues after it.
    pub(crate) cursor: Cursor,
    /// The next message's `previous`: the filter's last event up to `cursor`, or where the publisher began.
    pub(crate) previous: Cursor,
    /// The ledger whose events are published. As in the client's filter, 0 means all ledgers.
    pub(crate) ledger: u32,
}

/// What a sink knows of its position.
pub(crate) enum Stored {
    At(Position),
    /// The sink never had a position.
    Nothing,
    /// The sink had a position, in a message that is gone.
    Lost,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct PositionView {
    cursor: String,
    previous: String,
    ledger: u32,
}

impl Position {
    pub(crate) fn after(cursor: Cursor, ledger: u32) -> Position {
        Position { cursor, previous: cursor, ledger }
    }

    /// Refuses a position that was reached with another filter: consumers would miss events without seeing a gap.
    pub(crate) fn check_ledger(self, ledger: u32) -> Result<Position, Failure> {
        let name = crate::source::describe_ledger;
        if self.ledger == ledger {
            return Ok(self);
        }
        Err(Failure::usage(format!("the stored position is for {}, not for {}", name(self.ledger), name(ledger)))
            .advise("use the same --ledger as before, or a different cursor file or stream"))
    }

    fn to_line(self) -> String {
        let view =
            PositionView { cursor: self.cursor.to_string(), previous: self.previous.to_string(), ledger: self.ledger };
        serde_json::to_string(&view).expect("a view has only strings as keys") + "\n"
    }

    fn from_line(line: &str) -> Option<Position> {
        let view: PositionView = serde_json::from_str(line).ok()?;
        Some(Position { cursor: view.cursor.parse().ok()?, previous: view.previous.parse().ok()?, ledger: view.ledger })
    }
}

/// A cursor file that no other publisher uses.
pub(crate) struct CursorFile {
    path: PathBuf,
    /// The lock is on a separate file. The cursor file is replaced by renaming, which would lose a lock on it.
    _lock: File,
}

impl CursorFile {
    /// Locks the cursor file at `path`, which need not exist yet. Fails if another publisher holds the lock.
    pub(crate) fn lock(path: PathBuf) -> Result<CursorFile, Failure> {
        let lock_path = path.with_added_extension("lock");
        let lock = atomic_file::open(&lock_path, File::options().create(true).append(true));
        let lock = lock.map_err(|error| Failure::usage(format!("failed to open {}: {error}", lock_path.display())))?;
        match lock.try_lock() {
            Ok(()) => Ok(CursorFile { path, _lock: lock }),
            Err(TryLockError::WouldBlock) => {
                Err(Failure::general(format!("{} is locked by another publisher", path.display()))
                    .advise("give each publisher its own --cursor-file"))
            }
            Err(TryLockError::Error(error)) => {
                Err(Failure::general(format!("failed to lock {}: {error}", lock_path.display())))
            }
        }
    }

    pub(crate) fn load(&self) -> Result<Stored, Failure> {
        match fs::read_to_string(&self.path) {
            Ok(line) => Position::from_line(&line).map(Stored::At).ok_or_else(|| {
                Failure::usage(format!("{} is not a cursor file", self.path.display())).advise(
                    "specify a different file; or remove it and start with --from CURSOR, using the cursor of the \
                     last event that the consumer applied",
                )
            }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Stored::Nothing),
            Err(error) => Err(Failure::unreadable(&self.path, &error)),
        }
    }

    /// Stores a position durably. Blocks on the disk.
    pub(crate) fn save(&self, position: Position) -> Result<(), Failure> {
        atomic_file::replace(&self.path, position.to_line().as_bytes(), 0o600)
            .during(|| format!("writing {}", self.path.display()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cursor(number: u64) -> Cursor {
        Cursor { number, timestamp: number * 100 }
    }

    #[test]
    fn a_link_under_the_name_of_the_lock_is_not_followed() {
        let directory = tempfile::tempdir().unwrap();
        let elsewhere = directory.path().join("elsewhere");
        std::os::unix::fs::symlink(&elsewhere, directory.path().join("cursor.lock")).unwrap();
        assert!(CursorFile::lock(directory.path().join("cursor")).is_err());
        assert!(!elsewhere.exists());
    }

    #[test]
    fn the_format_of_a_position_is_fixed() {
        let line = "{\"cursor\":\"9-900\",\"previous\":\"7-700\",\"ledger\":410}\n";
        let position = Position { cursor: cursor(9), previous: cursor(7), ledger: 410 };
        assert_eq!(position.to_line(), line);
        assert_eq!(Position::from_line(line), Some(position));
        for damaged in ["", "9-900", &line[..30], &line.replace("7-700", "7"), &line.replace(",\"ledger\":410", "")] {
            assert_eq!(Position::from_line(damaged), None, "{damaged}");
        }
    }
}
