//! A credential for another system, in a file that may be rotated while the program runs.
//!
//! The file is opened by its path for each use. So a write in place, a rename, and Kubernetes' swap of a symbolic link
//! all have the same effect.
//!
//! Invariants
//! * A credential is only replaced by a well-formed credential. A missing, empty or damaged file changes nothing.
//! * No error and no log record quotes the file.
//!
//! Not here: tokens and certificates for the cluster (`credentials.rs`).

use std::{
    fmt,
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError},
};

use tracing::warn;

use crate::{failure::Failure, small_file::read_secret};

/// Converts the text of a file to a credential. The error is printed, so it must not quote the text.
pub type Parse<T> = fn(&str) -> Result<T, String>;

pub struct SecretFile<T> {
    path: PathBuf,
    /// Whether the path names a regular file. A pipe is read only once, because a second read could block indefinitely.
    is_regular: bool,
    parse: Parse<T>,
    state: Mutex<State<T>>,
}

struct State<T> {
    secret: T,
    /// Whether the last read failed. Only the first of several failures is logged.
    is_unusable: bool,
}

impl<T: Clone> SecretFile<T> {
    /// Reads the file for the first time. Fails if the file has no well-formed credential now.
    pub fn open(path: &Path, parse: Parse<T>) -> Result<SecretFile<T>, Failure> {
        let state = State { secret: read_secret(path, parse)?, is_unusable: false };
        Ok(SecretFile { path: path.to_owned(), is_regular: path.is_file(), parse, state: Mutex::new(state) })
    }

    /// Returns the credential to use now. Blocks on the disk.
    pub fn current(&self) -> T {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if self.is_regular {
            match read_secret(&self.path, self.parse) {
                Ok(secret) => *state = State { secret, is_unusable: false },
                Err(_) if state.is_unusable => {}
                Err(failure) => {
                    warn!(error = %failure, "failed to reload a credential; still using the previous one");
                    state.is_unusable = true;
                }
            }
        }
        state.secret.clone()
    }
}

/// Shows only the path.
impl<T> fmt::Debug for SecretFile<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("SecretFile").field(&self.path).finish()
    }
}

/// Parses a credential that can be any text, such as a password.
pub fn any_text(text: &str) -> Result<String, String> {
    if text.is_empty() {
        return Err("the file is empty".to_owned());
    }
    Ok(text.to_owned())
}

#[cfg(test)]
mod tests {
    use std::{fs, process::Command, thread};

    use super::*;

    #[test]
    fn only_a_well_formed_credential_replaces_the_previous_one() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("password");
        fs::write(&path, "first\n").unwrap();
        let file = SecretFile::open(&path, any_text).unwrap();

        fs::write(&path, "").unwrap();
        assert_eq!(file.current(), "first");
        fs::remove_file(&path).unwrap();
        assert_eq!(file.current(), "first");
        fs::write(&path, "second\n").unwrap();
        assert_eq!(file.current(), "second");
    }

    #[test]
    fn a_pipe_is_read_only_once() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("pipe");
        assert!(Command::new("mkfifo").arg(&path).status().unwrap().success());
        let file = thread::scope(|scope| {
            scope.spawn(|| fs::write(&path, "first").unwrap());
            SecretFile::open(&path, any_text).unwrap()
        });

        fs::remove_file(&path).unwrap();
        fs::write(&path, "second").unwrap();
        assert_eq!(file.current(), "first");
    }
}
