//! Credentials of a program (certificate or token), and the connections that they open.
//!
//! Not here: what they allow (`node/src/auth/authorization.rs`), how certificates are issued (`issuer.rs`).

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
};

use clap::{ArgMatches, Args, Command, FromArgMatches, parser::ValueSource};
use jangbu_proto::Secret;
use jangbu_transport::{
    CertificateFiles, ClientAuth, TcpTransport, TlsCredentials, TlsFiles, TlsTransport, TokenSource, Transport,
};

use crate::failure::{Failure, Kind};

/// A transport that opens either TLS or plain-text connections.
pub type SharedTransport = Arc<dyn Transport>;

pub fn plain_text() -> SharedTransport {
    Arc::new(TcpTransport)
}

#[derive(Clone, Debug, Default, Args)]
pub struct Credentials {
    // The first field: clap forgets the source of a value when it fills that value's field.
    #[command(flatten)]
    pub precedence: Precedence,
    /// The certificate authority that signed the nodes' certificates (PEM).
    #[arg(long, global = true, value_name = "FILE", env = "JANGBU_CA", hide_env_values = true)]
    pub ca: Option<PathBuf>,
    /// Your client certificate (PEM). This option overrides JANGBU_TOKEN_FILE.
    #[arg(long, global = true, value_name = "FILE", env = "JANGBU_CERT", hide_env_values = true)]
    pub cert: Option<PathBuf>,
    /// The private key for your client certificate (PEM).
    #[arg(long, global = true, value_name = "FILE", env = "JANGBU_KEY", hide_env_values = true)]
    pub key: Option<PathBuf>,
    /// A file containing an API token or a JWT to use instead of a certificate. It is reloaded when it changes.
    #[arg(long, global = true, value_name = "FILE", env = "JANGBU_TOKEN_FILE", hide_env_values = true)]
    pub token_file: Option<PathBuf>,
    /// A token that came another way than by this command's options.
    #[arg(skip)]
    pub token: Option<Secret>,
}

/// Lets `--cert` override `JANGBU_TOKEN_FILE`. Otherwise both are sent, and the node takes the token's identity.
#[derive(Clone, Copy, Debug, Default)]
pub struct Precedence {
    is_token_file_overridden: bool,
}

impl FromArgMatches for Precedence {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Precedence, clap::Error> {
        let is_option = |id: &str| matches.value_source(id) == Some(ValueSource::CommandLine);
        Ok(Precedence { is_token_file_overridden: is_option("cert") && !is_option("token_file") })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Precedence::from_arg_matches(matches)?;
        Ok(())
    }
}

/// `Precedence` has no options of its own.
impl Args for Precedence {
    fn augment_args(command: Command) -> Command {
        command
    }

    fn augment_args_for_update(command: Command) -> Command {
        command
    }
}

impl Credentials {
    pub fn are_none(&self) -> bool {
        let Credentials { ca, cert, key, token_file, token, precedence: _ } = self;
        [ca, cert, key, token_file].iter().all(|file| file.is_none()) && token.is_none()
    }

    /// Returns a TLS transport that presents these credentials, or `None` if no credentials are given.
    pub fn transport(&self) -> Result<Option<SharedTransport>, Failure> {
        let own = match (&self.cert, &self.key) {
            (Some(certificate), Some(key)) => {
                Some(CertificateFiles { certificate: certificate.clone(), key: key.clone() })
            }
            (None, None) => None,
            _ => return Err(Failure::usage("--cert and --key must be specified together")),
        };
        let token = self.token()?;
        let Some(ca) = self.ca.clone() else {
            return match (own, token) {
                (None, None) => Ok(None),
                _ => Err(Failure::usage(
                    "--cert, --key and --token-file require --ca, the CA that signed the nodes' certificates",
                )),
            };
        };

        let unusable = |message: String| {
            Failure::new(Kind::Denied, message)
                .advise("issue certificates with `jangbu cert`, or specify different files")
        };
        check_exists("--ca or JANGBU_CA", &ca).map_err(unusable)?;
        if let Some(own) = &own {
            check_exists("--cert or JANGBU_CERT", &own.certificate).map_err(unusable)?;
            check_exists("--key or JANGBU_KEY", &own.key).map_err(unusable)?;
        }
        let credentials = TlsCredentials::open(TlsFiles { ca, own }, ClientAuth::Optional, None)
            .map_err(|error| unusable(error.to_string()))?;
        let tls = TlsTransport::to_hosts(plain_text(), credentials);
        let tls = match token {
            Some(token) => tls.with_token(token),
            None => tls,
        };
        Ok(Some(Arc::new(tls)))
    }

    /// Returns the file in which a new token can arrive while the program runs. A pipe doesn't count, because it is
    /// read only once.
    pub fn renewable_token_file(&self) -> Option<PathBuf> {
        if self.token.is_some() || self.precedence.is_token_file_overridden {
            return None;
        }
        self.token_file.clone().filter(|path| path.is_file())
    }

    /// Returns the bearer token, if one is given and `--cert` doesn't override it.
    ///
    /// The options take only the name of a token's file, because every user of a machine can read command lines, and
    /// child processes inherit the environment.
    fn token(&self) -> Result<Option<TokenSource>, Failure> {
        if let Some(token) = &self.token {
            return Ok(Some(token.clone().into()));
        }
        if self.precedence.is_token_file_overridden {
            return Ok(None);
        }
        let open = |path: &Path| open_token_file("--token-file or JANGBU_TOKEN_FILE", path);
        self.token_file.as_deref().map(open).transpose()
    }
}

/// Fails if a setting doesn't name a file. The message doesn't repeat the value, which may be a token or a private key
/// that was set in place of a path.
fn check_exists(setting: &str, path: &Path) -> Result<(), String> {
    fs::metadata(path).map(drop).map_err(|error| format!("{setting} must be the path of a file: {error}"))
}

/// Reads the file with an API token or a JWT that `setting` names, and follows its changes from then on.
pub fn open_token_file(setting: &str, path: &Path) -> Result<TokenSource, Failure> {
    check_exists(setting, path).map_err(Failure::usage)?;
    TokenSource::file(path).map_err(|error| match error.kind() {
        io::ErrorKind::InvalidData | io::ErrorKind::FileTooLarge => {
            Failure::usage(format!("{}: {error}", path.display()))
        }
        _ => Failure::unreadable(path, &error),
    })
}

/// Returns the failure for a call that has reached no node.
///
/// If the message blames TLS, `advice` is replaced, because any command that it suggests would fail in the same way.
pub fn unavailable(message: String, advice: &str) -> Failure {
    let advice = if message.contains("certificate") || message.contains("TLS") {
        "nothing was done; check that --ca, --cert and --key belong to this cluster"
    } else {
        advice
    };
    Failure::new(Kind::Unavailable, message).advise(advice)
}

/// Returns the failure for a credential that the node doesn't know, that has expired, or that was revoked.
pub fn unauthenticated(message: String) -> Failure {
    Failure { is_unauthenticated: true, ..denied(message) }
}

/// Returns the failure for credentials that the node doesn't accept, or that don't allow the call.
pub fn denied(message: String) -> Failure {
    Failure::new(Kind::Denied, message).advise(
        "use another certificate with --cert and --key (jangbu cert show FILE shows its roles), or a token with \
         --token-file; JANGBU_CERT is ignored if JANGBU_TOKEN_FILE is set",
    )
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures_util::StreamExt as _;
    use jangbu_proto::identity::{Grant, Ledgers, Role, Roles};
    use jangbu_transport::Listener;
    use tokio::io::AsyncWriteExt as _;

    use super::*;
    use crate::issuer::{self, Files, Validity};

    #[test]
    fn a_secret_in_place_of_a_path_is_not_repeated() {
        let secret = || Some(PathBuf::from("jangbu.shop.hunter2"));
        let file = || Some(PathBuf::from("/dev/null"));
        let as_token = Credentials { ca: file(), token_file: secret(), ..Credentials::default() };
        let as_key = Credentials { ca: file(), cert: file(), key: secret(), ..Credentials::default() };
        for (credentials, setting) in [(as_token, "--token-file"), (as_key, "--key")] {
            let Err(failure) = credentials.transport() else { panic!("{setting} names no file") };
            let printed = format!("{failure:?}");
            assert!(printed.contains(setting) && !printed.contains("hunter2"), "{printed}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_ends_with_its_certificate_and_the_next_has_the_renewed_one() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        issuer::for_local_cluster(dir, "demo", [(1, "127.0.0.1")].into_iter()).unwrap();
        let ca = Files::client_ca(dir).certificate;
        let Files { certificate, key } = Files::node_to_clients(dir, 1);
        let files = TlsFiles { ca: ca.clone(), own: Some(CertificateFiles { certificate, key }) };
        let server =
            TlsTransport::to_hosts(plain_text(), TlsCredentials::open(files, ClientAuth::Required, None).unwrap());
        let Listener { address, incoming } = server.listen("127.0.0.1:0".into()).await.unwrap();
        tokio::spawn(incoming.for_each_concurrent(None, |mut accepted| async move {
            let _ = tokio::io::copy(&mut accepted.io, &mut tokio::io::sink()).await;
        }));

        let grant = Grant { name: "shop".into(), roles: Roles::of([Role::Reader]), ledgers: Ledgers::All };
        let issue = |days| issuer::client(dir, grant.clone(), Validity { days, renew: true }).unwrap();
        let Files { certificate, key } = issue(1);
        let credentials =
            Credentials { ca: Some(ca), cert: Some(certificate), key: Some(key), ..Credentials::default() };
        let client = credentials.transport().unwrap().unwrap();
        let mut old = client.connect(address.clone()).await.unwrap();
        issue(2);
        let mut renewed = client.connect(address).await.unwrap();

        old.write_all(b"a").await.unwrap();
        tokio::time::advance(Duration::from_hours(24)).await;
        old.write_all(b"a").await.unwrap_err();
        renewed.write_all(b"a").await.unwrap();
    }
}
