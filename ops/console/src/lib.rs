//! `jangbu console`: web pages that show the cluster and its books. They change nothing.
//!
//! ```text
//!     routes        a browser's request, checked ──► a page, or JSON
//!     problem       the error that a browser gets
//!     sign_in       signing in at an OpenID Connect provider
//!     viewers       whose credentials a browser uses, and the connections that they open
//!     cluster       the status screen: the nodes, the rates and the problems
//!     ledger        accounts, statements, transfers, change events
//!     transaction   a transaction with its steps
//!     lists         the search, the list of accounts, the trial balance
//!     parties       the names and references of the accounts in a response
//!     declarations  the currencies, time zones and kinds of the viewer's ledgers
//!     assets        the pages themselves (web/), compressed
//! ```
//!
//! Invariants
//! * No request of a browser changes anything in the cluster.
//! * A browser sees what the credentials allow with which it was let in, and nothing that others have read.
//!
//! Not here: connections, their limits and TLS (`transport`), words in Korean and English (`web/ko.js`, `web/en.js`).

pub mod assets;
pub mod cluster;
mod declarations;
pub mod ledger;
pub mod lists;
mod parties;
mod problem;
pub mod routes;
pub mod sign_in;
mod transaction;
pub mod viewers;

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use clap::Args;
use jangbu_cluster::connection::GlobalOptions;
use jangbu_program::{
    charts::NAMES_FILE_REMOVED,
    clock,
    credentials::{self, SharedTransport},
    failure::{Failure, IoContext as _, Kind},
    interruption, output,
};
use jangbu_transport::{
    CertificateFiles, ClientAuth, Http2Settings, TlsCredentials, TlsFiles, TlsTransport, is_loopback, serve_http,
};
use serde::Serialize;

use self::{
    routes::Console,
    sign_in::{SignIn, SignInArgs},
    viewers::Viewers,
};

/// How long requests in progress have after a signal.
const GRACE: Duration = Duration::from_secs(1);

/// The most connections of browsers; a new connection replaces an old one. The rest of a process's usual 1,024 file
/// descriptors is for connections to nodes.
const CONNECTIONS_MAX: usize = 200;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  # for local use: open the URL that it prints
  jangbu console
  # for a team: each user signs in with a token, which determines what they can see
  jangbu console --listen 10.0.0.9:443 --listen-cert console.crt --listen-key console.key
  # for a team that signs in through an identity provider, behind a TLS proxy
  jangbu console --listen 127.0.0.1:7480 --oidc-issuer https://login.example.com \\
    --oidc-client-id jangbu --oidc-redirect-url https://console.example.com/

Without --listen, the console uses your credentials, and requires the random token in the URL that it prints.
See docs/operating/console.md.")]
pub struct Arguments {
    /// The port to listen on at 127.0.0.1. Use 0 for any free port.
    #[arg(long, value_name = "PORT", default_value_t = 7480, conflicts_with = "listen")]
    pub port: u16,
    /// Bind to this IP address instead, for use in a container whose port is published on 127.0.0.1. Allowed only with
    /// nodes that don't use TLS, since those nodes don't authenticate clients anyway.
    #[arg(long, value_name = "IP", conflicts_with = "listen")]
    pub bind: Option<IpAddr>,
    /// Accept connections from remote browsers on this address (host:port). Each user must sign in.
    #[arg(long, value_name = "ADDRESS")]
    pub listen: Option<String>,
    /// The TLS certificate to present to browsers (PEM). Required unless listening on a loopback address.
    #[arg(long, value_name = "FILE", requires = "listen", requires = "listen_key")]
    pub listen_cert: Option<PathBuf>,
    /// The private key for --listen-cert (PEM).
    #[arg(long, value_name = "FILE", requires = "listen_cert")]
    pub listen_key: Option<PathBuf>,
    /// This option was removed. It is parsed only to explain what replaces it.
    #[arg(long, value_name = "FILE", env = "JANGBU_NAMES", hide = true)]
    pub names: Option<PathBuf>,
    #[command(flatten)]
    pub sign_in: SignInArgs,
}

#[derive(Serialize)]
struct Serving {
    url: String,
}

impl Arguments {
    pub async fn run(self, global: &GlobalOptions) -> Result<(), Failure> {
        if self.names.is_some() {
            return Err(Failure::usage(NAMES_FILE_REMOVED));
        }
        let (address, viewers) = match &self.listen {
            None => (self.own_address(global)?.to_string(), Viewers::with_own_credentials(global)?),
            Some(address) => (address.clone(), Viewers::with_tokens(global)?),
        };
        let sign_in = SignIn::new(&self.sign_in, global.timeout)?;
        let transport = self.transport(global)?;
        let listener = transport.listen(address.clone()).await.during(|| format!("listening on {address}"))?;
        let serving = Serving { url: self.url(&listener.address, &viewers) };
        output::show(global.output, &serving, |serving| format!("{}\npress Ctrl-C to stop", serving.url))?;
        let mut shutdown = interruption::graceful_shutdown("");
        let console = Arc::new(Console::new(viewers, sign_in));
        let settings = Http2Settings {
            anonymous_connections_max: Some(CONNECTIONS_MAX),
            // With room for those that are being closed.
            connections_max: CONNECTIONS_MAX + 50,
            ..Http2Settings::default()
        };
        serve_http(console, listener, &settings, shutdown.requested(), GRACE).await;
        Ok(())
    }

    /// Returns the URL at which a browser opens a console that listens on `address`.
    fn url(&self, address: &str, viewers: &Viewers) -> String {
        let Viewers::Own { token, .. } = viewers else {
            let scheme = if self.listen_cert.is_some() { "https" } else { "http" };
            return format!("{scheme}://{address}/");
        };
        let mut address: SocketAddr = address.parse().expect("it is the bound form of an IP address");
        if !address.ip().is_loopback() {
            // With --bind, the browser connects to the container's published port.
            address.set_ip(Ipv4Addr::LOCALHOST.into());
        }
        // A browser never sends a fragment, so the token stays out of logs and referrers.
        format!("http://{address}/#token={}", token.reveal())
    }

    /// Returns the address of a console that uses the command's own credentials.
    fn own_address(&self, global: &GlobalOptions) -> Result<SocketAddr, Failure> {
        let ip = self.bind.unwrap_or(Ipv4Addr::LOCALHOST.into());
        if !ip.is_loopback() && !global.credentials()?.are_none() {
            return Err(Failure::usage(format!("--bind {ip} would let other machines use your credentials"))
                .advise("use --listen, which requires each user to sign in"));
        }
        Ok(SocketAddr::new(ip, self.port))
    }

    /// Returns the transport for browsers: TLS if a certificate is given, otherwise plain text. Plain text is allowed
    /// only on loopback, because elsewhere others could read the tokens.
    fn transport(&self, global: &GlobalOptions) -> Result<SharedTransport, Failure> {
        let (Some(certificate), Some(key)) = (self.listen_cert.clone(), self.listen_key.clone()) else {
            return match &self.listen {
                Some(address) if !is_loopback(address) => Err(Failure::usage(format!(
                    "--listen {address} requires --listen-cert and --listen-key"
                ))
                .advise(
                    "without TLS, tokens could be intercepted; specify both options, or listen on 127.0.0.1 behind a \
                     TLS proxy",
                )),
                _ => Ok(credentials::plain_text()),
            };
        };
        let ca = global.credentials()?.ca.ok_or_else(viewers::no_ca)?;
        let files = TlsFiles { ca, own: Some(CertificateFiles { certificate, key }) };
        let credentials = TlsCredentials::open(files, ClientAuth::Optional, None)
            .map_err(|error| Failure::new(Kind::Usage, error.to_string()))?;
        tokio::spawn(follow_renewals(credentials.clone()));
        Ok(Arc::new(TlsTransport::to_hosts(credentials::plain_text(), credentials).accepting_http1()))
    }
}

/// Reloads the console's certificate when its files change, until the process ends.
async fn follow_renewals(credentials: Arc<TlsCredentials>) {
    loop {
        tokio::time::sleep(Duration::from_secs(1)).await;
        if let Err(error) = credentials.refresh(Duration::from_nanos(clock::now_ns())) {
            eprintln!("warning: failed to load the new certificate, so the old one remains in use: {error}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_loopback_addresses_need_no_certificate() {
        for address in ["127.0.0.1:80", "[::1]:7480", "localhost:0"] {
            assert!(is_loopback(address), "{address}");
        }
        for address in ["0.0.0.0:80", "[::]:80", "10.0.0.9:443", "console.example.org:443", "localhost.evil.org:1"] {
            assert!(!is_loopback(address), "{address}");
        }
    }
}
