//! Configures a client from the environment variables that the `jangbu` command reads.

use std::{env, fmt::Display, fs, sync::Arc};

use jangbu_proto::{Malformed, cluster_id::ClusterId};

use crate::{
    CertificateFiles, Client, ClientAuth, ClientConfig, ClientError, TcpTransport, TlsCredentials, TlsFiles,
    TlsTransport, TokenSource, Transport,
};

impl Client {
    /// Creates a client from these environment variables. An empty variable counts as unset.
    ///
    /// | variable | meaning |
    /// |---|---|
    /// | `JANGBU_GRPC_ENDPOINTS` | the nodes' client addresses, separated by commas; required |
    /// | `JANGBU_CLUSTER_ID` | [`ClientConfig::cluster_id`]; required for writes |
    /// | `JANGBU_CA` | the CA that signed the nodes' certificates; without it, connections are unencrypted |
    /// | `JANGBU_CERT`, `JANGBU_KEY` | the client's certificate and its key |
    /// | `JANGBU_TOKEN_FILE` | a file with an API token or a JWT |
    ///
    /// Fails with [`ClientError::InvalidRequest`] if a variable is missing or invalid, or if a file can't be read.
    pub fn from_env() -> Result<Self, ClientError> {
        let Some(endpoints) = variable("JANGBU_GRPC_ENDPOINTS") else {
            return Err(invalid("JANGBU_GRPC_ENDPOINTS", "is not set"));
        };
        let transport = transport()?;
        let config = ClientConfig { transport, ..ClientConfig::default() };
        Client::connect(endpoints.split(',').map(str::trim), config)
    }
}

/// Reads the cluster's id through `variable`, because a test can't safely change the environment of its own process.
pub(crate) fn cluster_id(variable: impl Fn(&str) -> Option<String>) -> Result<Option<ClusterId>, ClientError> {
    let Some(text) = variable("JANGBU_CLUSTER_ID") else { return Ok(None) };
    text.parse::<ClusterId>().map(Some).map_err(|error| invalid("JANGBU_CLUSTER_ID", error))
}

fn transport() -> Result<Arc<dyn Transport>, ClientError> {
    let own = match (file("JANGBU_CERT", variable)?, file("JANGBU_KEY", variable)?) {
        (Some(certificate), Some(key)) => Some(CertificateFiles { certificate: certificate.into(), key: key.into() }),
        (None, None) => None,
        _ => return Err(invalid("JANGBU_CERT", "must be set together with JANGBU_KEY")),
    };
    let token_file = file("JANGBU_TOKEN_FILE", variable)?;
    let Some(ca) = file("JANGBU_CA", variable)? else {
        if own.is_some() || token_file.is_some() {
            return Err(invalid("JANGBU_CA", "is required with a certificate or a token"));
        }
        return Ok(Arc::new(TcpTransport));
    };

    let credentials = TlsCredentials::open(TlsFiles { ca: ca.into(), own }, ClientAuth::Optional, None)
        .map_err(|error| invalid("JANGBU_CA, JANGBU_CERT or JANGBU_KEY", error))?;
    let mut tls = TlsTransport::to_hosts(Arc::new(TcpTransport), credentials);
    if let Some(path) = token_file {
        tls = tls.with_token(TokenSource::file(path).map_err(|error| invalid("JANGBU_TOKEN_FILE", error))?);
    }
    Ok(Arc::new(tls))
}

/// Returns the path in a variable, if it is set. The error doesn't repeat the value, which may be a token or a private
/// key that was set in place of a path.
fn file(name: &str, variable: impl Fn(&str) -> Option<String>) -> Result<Option<String>, ClientError> {
    let Some(path) = variable(name) else { return Ok(None) };
    match fs::metadata(&path) {
        Ok(_) => Ok(Some(path)),
        Err(error) => Err(invalid(name, format!("must be the path of a file: {error}"))),
    }
}

pub(crate) fn variable(name: &str) -> Option<String> {
    env::var(name).ok().filter(|value| !value.is_empty())
}

fn invalid(name: &str, reason: impl Display) -> ClientError {
    ClientError::InvalidRequest(Malformed::new(name, reason.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cluster_id_is_optional_but_must_be_valid() {
        let read = |value: &str| cluster_id(|name| (name == "JANGBU_CLUSTER_ID").then(|| value.to_owned()));
        assert_eq!(read(&"a1".repeat(16)), Ok(Some(ClusterId([0xa1; 16]))));
        assert_eq!(cluster_id(|_| None), Ok(None));

        let error = read("invalid").unwrap_err();
        assert!(matches!(error, ClientError::InvalidRequest(malformed) if malformed.field == "JANGBU_CLUSTER_ID"));
    }

    #[test]
    fn a_token_in_place_of_a_path_is_not_repeated() {
        let error = file("JANGBU_TOKEN_FILE", |_| Some("jangbu.shop.hunter2".to_owned())).unwrap_err();
        let printed = format!("{error} {error:?}");
        assert!(printed.contains("JANGBU_TOKEN_FILE") && !printed.contains("hunter2"), "{printed}");
    }
}
