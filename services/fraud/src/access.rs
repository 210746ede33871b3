//! The options that give access to the watched ledger and to the alerts' ledger.

use std::path::PathBuf;

use aws_lc_rs::hmac;
use clap::Args;
use jangbu_client::Client;
use jangbu_program::{Failure, connection::Cluster, credentials::Credentials, small_file};

/// The cluster connection, and the credentials and secret for both ledgers.
#[derive(Args)]
pub(crate) struct Access {
    /// A file containing at least 32 random characters, such as the output of `openssl rand -hex 32`. Back it up,
    /// because the ids of alerts and freezes are derived from it.
    #[arg(long, value_name = "FILE", env = "JANGBU_FRAUD_SECRET_FILE", hide_env_values = true)]
    secret_file: Option<PathBuf>,
    /// A file containing the token for the alerts ledger. Default: the credential for the watched ledger.
    #[arg(long, value_name = "FILE", env = "JANGBU_FRAUD_ALERTS_TOKEN_FILE")]
    alerts_token_file: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) cluster: Cluster,
}

impl Access {
    /// Returns a client with the credential for the alerts' ledger.
    pub(crate) fn alerts_client(&self) -> Result<Client, Failure> {
        let Some(token_file) = self.alerts_token_file.clone() else { return self.cluster.client() };
        let credentials =
            Credentials { ca: self.cluster.credentials.ca.clone(), token_file: Some(token_file), ..Default::default() };
        Cluster { credentials, ..self.cluster.clone() }.client()
    }

    /// Reads the secret from which the ids of records and freezes are derived.
    pub(crate) fn key(&self) -> Result<hmac::Key, Failure> {
        let path =
            self.secret_file.as_ref().ok_or_else(|| Failure::usage("--secret-file is required to read the alerts"))?;
        small_file::read_secret(path, |secret| match secret.len() {
            32.. => Ok(hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes())),
            _ => Err("the secret must be at least 32 characters long"),
        })
    }
}
