//! The section `[tls]` of the configuration. Plain text is never a default.

use std::path::PathBuf;

use jangbu_proto::identity::Identity;
use jangbu_transport::{ClientAuth, is_loopback};
use serde::Deserialize;

use super::Listen;

/// Mutual authentication with TLS 1.3: one CA for clients, another for nodes.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Tls {
    /// Whether TLS is used. With `off`, traffic is plain text, and every caller may do everything.
    pub mode: Option<TlsMode>,
    /// Allows `off` on addresses that other machines can reach.
    pub allow_insecure_remote: bool,
    /// The cluster's name, as certificates have it. 1 to 64 letters, digits, dots, hyphens and underscores.
    pub cluster: String,
    /// Whether a client needs a certificate to connect at all. A client with neither a certificate nor a token may only
    /// check health.
    pub client_certificates: ClientCertificates,
    /// The CAs by which clients verify this node, if they aren't those of `client.ca`. The node checks
    /// its own certificate with this file, and accepts no client because of it.
    pub server_ca: Option<PathBuf>,
    /// The files that the ports for clients use.
    pub client: Option<TlsFiles>,
    /// The files that the peer port and the calls to other nodes use.
    pub peer: Option<TlsFiles>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TlsMode {
    On,
    Off,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ClientCertificates {
    #[default]
    Required,
    Optional,
}

impl From<ClientCertificates> for ClientAuth {
    fn from(certificates: ClientCertificates) -> Self {
        match certificates {
            ClientCertificates::Required => ClientAuth::Required,
            ClientCertificates::Optional => ClientAuth::Optional,
        }
    }
}

/// PEM files. They are checked every second; changes apply to new connections.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TlsFiles {
    /// This node's certificate, followed by the intermediate ones, if any.
    pub certificate: PathBuf,
    pub key: PathBuf,
    /// The CA whose certificates are accepted. While it is being replaced, the file holds the old and the new.
    pub ca: PathBuf,
}

impl Tls {
    /// Returns settings that allow plain text on any address, for simulations and tests.
    pub fn off() -> Self {
        Self { mode: Some(TlsMode::Off), allow_insecure_remote: true, ..Self::default() }
    }

    pub fn is_on(&self) -> bool {
        self.mode == Some(TlsMode::On)
    }

    /// Returns the name of the cluster whose certificates are accepted, or `None` if TLS is off.
    pub fn accepted_cluster(&self) -> Option<String> {
        if self.is_on() { Some(self.cluster.clone()) } else { None }
    }

    /// Checks that a mode was chosen, and that the other settings suit that mode.
    pub(super) fn check(&self, listen: &Listen) -> Result<(), String> {
        match self.mode {
            None => Err(
                "tls.mode is not set: create certificates (jangbu cert) and set it to \"on\", or set it to \"off\" for \
                 plain text"
                    .into(),
            ),
            Some(TlsMode::Off) => self.check_off(listen),
            Some(TlsMode::On) => {
                Identity::check_name("tls.cluster", &self.cluster).map_err(|malformed| malformed.to_string())?;
                for (name, keys) in [("client", &self.client), ("peer", &self.peer)] {
                    if keys.is_none() {
                        return Err(format!(
                            "tls.mode = \"on\" requires tls.{name}.certificate, tls.{name}.key and tls.{name}.ca"
                        ));
                    }
                }
                Ok(())
            }
        }
    }

    /// Refuses plain text on an address that other machines can reach, unless `allow_insecure_remote` allows it.
    fn check_off(&self, listen: &Listen) -> Result<(), String> {
        let api = listen.api.iter().map(|address| ("api", address));
        for (name, address) in [("client", &listen.client), ("peer", &listen.peer)].into_iter().chain(api) {
            if !self.allow_insecure_remote && !is_loopback(address) {
                return Err(format!(
                    "tls.mode = \"off\", but listen.{name} = \"{address}\" is reachable from other machines, which \
                     could then move money. Set tls.mode = \"on\" (jangbu cert creates the certificates), or allow \
                     this with tls.allow_insecure_remote = true"
                ));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use crate::config::tests::{SMALLEST, read};

    #[test]
    fn plain_text_must_be_configured_explicitly() {
        let unset = SMALLEST.replace("mode = \"off\"", "");
        assert!(read(&unset).unwrap_err().starts_with("tls.mode is not set"));
        let beyond = SMALLEST.replace("127.0.0.1:7400", "10.0.0.1:7400");
        let error = read(&beyond).unwrap_err();
        assert!(error.contains("listen.client") && error.contains("tls.allow_insecure_remote = true"), "{error}");
        assert!(read(&format!("{beyond}\nallow_insecure_remote = true")).is_ok());
        for here in ["localhost:1", "[::1]:1", "127.8.8.8:1"] {
            assert!(read(&SMALLEST.replace("127.0.0.1:7401", here)).is_ok(), "{here}");
        }
    }

    #[test]
    fn tls_that_lacks_its_keys_is_refused_by_name() {
        let on = SMALLEST.replace("mode = \"off\"", "mode = \"on\"\ncluster = \"demo\"");
        assert!(read(&on).unwrap_err().contains("tls.client.certificate"));
        let unnamed = SMALLEST.replace("mode = \"off\"", "mode = \"on\"");
        assert!(read(&unnamed).unwrap_err().contains("tls.cluster"));
        let keys = |port: &str| format!("\n[tls.{port}]\ncertificate = \"a\"\nkey = \"b\"\nca = \"c\"");
        let whole = read(&(on + &keys("client") + &keys("peer"))).unwrap();
        assert_eq!(whole.tls.accepted_cluster().as_deref(), Some("demo"));
    }
}
