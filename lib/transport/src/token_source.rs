//! The bearer token that a client sends: a fixed token, or the token in a file that another program rotates.
//!
//! The file is opened by its path each time, and its content is compared. So a write in place, a rename, and
//! Kubernetes' swap of a symbolic link all have the same effect. The caller that needs the token reads the file.
//!
//! Invariants
//! * A token is only replaced by a well-formed token. A missing, empty or damaged file changes nothing.
//! * No error and no log record quotes the file.
//!
//! Not here: repeating a call whose token was refused (`clients/rust/src/retry.rs`).

use std::{
    io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use http::HeaderValue;
use jangbu_proto::{
    Malformed, Secret,
    token::{self, check_form},
};
use tokio::time::Instant;

use crate::small_file;

/// How long a token is used before its file is read again.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

/// A bearer token, which is an API token or a JWT. Clones share the token.
#[derive(Debug, Clone)]
pub struct TokenSource(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    token: Secret,
    /// How often the token has been replaced.
    version: u64,
    file: Option<TokenFile>,
}

#[derive(Debug)]
struct TokenFile {
    path: PathBuf,
    read_at: Instant,
    /// Whether the last read failed. Only the first of several failures is logged.
    is_unusable: bool,
}

impl From<Secret> for TokenSource {
    fn from(token: Secret) -> Self {
        Self::new(token, None)
    }
}

impl TokenSource {
    /// Reads the token in a file, and follows the file's changes from then on. Fails if the file has no token now.
    pub fn file(path: impl Into<PathBuf>) -> io::Result<Self> {
        let path = path.into();
        let token = read_token(&path)?;
        // A pipe is read only once, because a second read could block for ever.
        let file = path.is_file().then(|| TokenFile { path, read_at: Instant::now(), is_unusable: false });
        Ok(Self::new(token, file))
    }

    fn new(token: Secret, file: Option<TokenFile>) -> Self {
        Self(Arc::new(Mutex::new(State { token, version: 0, file })))
    }

    /// Returns the token to send now.
    pub fn current(&self) -> Secret {
        self.fresh_state().token.clone()
    }

    /// Returns a number that changes whenever the token does.
    pub fn version(&self) -> u64 {
        self.fresh_state().version
    }

    /// Reads the file at once, if there is one.
    pub fn reload(&self) {
        self.lock().reload();
    }

    /// Checks that the token has the form of an API token or of a JWT.
    pub(crate) fn check(&self) -> Result<(), Malformed> {
        check_form(self.lock().token.reveal())
    }

    /// Returns the `authorization` header. It is marked as sensitive, so that printed headers don't show it. The source
    /// must have passed [`Self::check`].
    pub(crate) fn header(&self) -> HeaderValue {
        let text = [token::SCHEME, self.fresh_state().token.reveal()].concat();
        let mut value = HeaderValue::try_from(text).expect("a token has only characters that a header allows");
        value.set_sensitive(true);
        value
    }

    /// Returns the state, after reading the file if that is due.
    fn fresh_state(&self) -> MutexGuard<'_, State> {
        let mut state = self.lock();
        if state.file.as_ref().is_some_and(|file| file.read_at.elapsed() >= RELOAD_INTERVAL) {
            state.reload();
        }
        state
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn reload(&mut self) {
        let Some(file) = &mut self.file else { return };
        let read = read_token(&file.path);
        if let Err(error) = &read
            && !file.is_unusable
        {
            let path = file.path.display();
            tracing::warn!(%path, %error, "failed to load the token file; still using the previous token");
        }
        file.is_unusable = read.is_err();
        file.read_at = Instant::now();

        if let Ok(token) = read
            && token != self.token
        {
            self.token = token;
            self.version += 1;
        }
    }
}

/// Returns the token in a file, without a byte order mark and without the white space around it.
fn read_token(path: &Path) -> io::Result<Secret> {
    let text = small_file::read(path)?;
    let token = text.trim_ascii();
    check_form(token).map_err(|malformed| io::Error::new(io::ErrorKind::InvalidData, malformed.to_string()))?;
    Ok(Secret::new(token))
}

#[cfg(test)]
mod tests;
