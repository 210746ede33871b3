//! `jangbu oidc`: copies the public keys of an OpenID Connect provider to the file that a node watches.
//!
//! Invariants
//! * The file is replaced atomically, and only by a well-formed key set. An empty set withdraws all keys.
//! * The file's modification time is that of the last successful fetch. Nodes export it for an alert.
//! * The provider's bearer token goes only to origins that the command line names.
//!
//! Not here: how tokens are verified (`lib/jwt`).

use std::{
    fs::File,
    io,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use clap::{Args, Subcommand};
use jangbu_cluster::connection::GlobalOptions;
use jangbu_jwt::{KeySet, KeySetError};
use jangbu_program::{
    atomic_file,
    failure::{Failure, IoContext as _},
    interruption,
    oidc_provider::{Provider, Url},
    output::{self, Output},
    text,
};
use serde::Serialize;

/// The longest pause after a failure. It is short, because a new node accepts no token until it has the keys.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// The keys are public, and the node may run as another user.
const FILE_MODE: u32 = 0o644;

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Copy a provider's public keys to the file that a node reads them from.
    #[command(after_help = "Examples:
  jangbu oidc keys https://login.example.com --file corp.json
  # run as a service alongside each node
  jangbu oidc keys https://login.example.com --file /var/lib/jangbu-oidc/corp.json --follow

If the fetch fails, the file is left unchanged. A key set with no usable key is reported as a failure, but is still \
written so that withdrawn keys stop working. See docs/operating/oidc.md.")]
    Keys(KeysArgs),
}

#[derive(Debug, Args)]
pub struct KeysArgs {
    /// The provider's URL, exactly as it appears in the `iss` claim of its tokens.
    pub issuer: Url,
    /// The file to write, which is `keys_file` in the node's configuration.
    #[arg(long, value_name = "FILE")]
    pub file: PathBuf,
    /// Keep the file up to date until interrupted. Failures are reported and retried.
    #[arg(long)]
    pub follow: bool,
    /// The interval between fetches.
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = text::duration, requires = "follow")]
    pub interval: Duration,
    /// The URL of the key set. Default: the URL in the provider's discovery document.
    #[arg(long, value_name = "URL")]
    pub jwks_url: Option<Url>,
    /// The certificate authority that signed the provider's certificate (PEM). Default: the system trust store.
    #[arg(long, value_name = "FILE")]
    pub provider_ca: Option<PathBuf>,
    /// A file containing a bearer token for the provider, as required by the Kubernetes API server. The token is sent
    /// only to the issuer's origin and to `--jwks-url`.
    #[arg(long, value_name = "FILE")]
    pub provider_token_file: Option<PathBuf>,
}

#[derive(Serialize)]
struct Refreshed {
    file: PathBuf,
    changed: bool,
    usable_key_count: usize,
}

impl Refreshed {
    fn require_usable_key(self) -> Result<Self, Failure> {
        if self.usable_key_count > 0 {
            return Ok(self);
        }
        let fault = KeySetError::NoUsableKey;
        Err(Failure::general(format!(
            "{}, but {fault}, so nodes will refuse all of the provider's tokens",
            self.text()
        )))
    }

    fn text(&self) -> String {
        let state = if self.changed { "now has" } else { "already has" };
        format!("{} {state} the provider's keys", self.file.display())
    }
}

impl Command {
    pub async fn run(self, global: &GlobalOptions) -> Result<(), Failure> {
        let Command::Keys(args) = self;
        if args.interval.is_zero() {
            return Err(Failure::usage("--interval must be greater than 0"));
        }
        let provider = Provider::new(args.issuer.clone(), args.provider_ca.as_deref(), global.timeout)?
            .with_token_file(args.provider_token_file.clone());
        if args.follow {
            return interruption::until_signal(args.keep_current(&provider, global.output)).await;
        }
        let refreshed = args.refresh(&provider).await?.require_usable_key()?;
        output::show(global.output, &refreshed, Refreshed::text)
    }
}

impl KeysArgs {
    /// Refreshes the file for ever. Reports each change, each failure, and the first success after a failure.
    async fn keep_current(&self, provider: &Provider, format: Output) -> Result<(), Failure> {
        let mut was_current = false;
        loop {
            let result = match self.refresh(provider).await {
                Ok(refreshed) => refreshed.require_usable_key(),
                Err(failure) => Err(Failure::general(format!("{failure}; {} was left unchanged", self.file.display()))),
            };
            match &result {
                Ok(refreshed) if was_current && !refreshed.changed => {}
                Ok(refreshed) if format == Output::Json => output::json_line(refreshed)?,
                Ok(refreshed) => output::line(&refreshed.text())?,
                Err(failure) => output::note(format!("warning: {failure}")),
            }
            was_current = result.is_ok();
            let pause = if was_current { self.interval } else { self.interval.min(RETRY_PAUSE) };
            tokio::time::sleep(pause).await;
        }
    }

    /// Fetches the keys, and writes them. If the file has them already, only renews its modification time.
    async fn refresh(&self, provider: &Provider) -> Result<Refreshed, Failure> {
        let url = self.keys_url(provider).await?;
        let keys = provider.get(&url).await?;
        let usable_key_count = match KeySet::parse(&keys) {
            Ok(usable) => usable.len(),
            Err(KeySetError::NoUsableKey) => 0,
            Err(error @ KeySetError::Malformed(_)) => return Err(Failure::general(format!("{url}: {error}"))),
        };

        let is_current = atomic_file::read(&self.file).is_ok_and(|known| known == keys);
        // Only a file's owner can set its time, so the file of another user is replaced.
        if !is_current || touch(&self.file).is_err() {
            atomic_file::replace(&self.file, &keys, FILE_MODE).during(|| self.file.display().to_string())?;
        }
        Ok(Refreshed { file: self.file.clone(), changed: !is_current, usable_key_count })
    }

    async fn keys_url(&self, provider: &Provider) -> Result<Url, Failure> {
        if let Some(url) = &self.jwks_url {
            return Ok(url.clone());
        }
        let url = provider.discover().await?.jwks_uri;
        if self.provider_token_file.is_some() && !url.has_origin_of(&self.issuer) {
            return Err(Failure::usage(format!(
                "{url} is outside the issuer's origin; to send the --provider-token-file token to it, specify it with \
                 --jwks-url"
            )));
        }
        Ok(url)
    }
}

/// Sets a file's modification time to now. Unlike a replacement, that doesn't sync the disk, which the node may share.
fn touch(path: &Path) -> io::Result<()> {
    atomic_file::open(path, File::options().read(true))?.set_modified(SystemTime::now())
}
