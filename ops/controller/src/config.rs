//! The controller's configuration, and the names that follow from it.
//!
//! ```toml
//! name = "jangbu"
//! namespace = "pay"
//! cluster_domain = "cluster.local"
//! certificate_lifetime = "720h"
//! canary_seconds = 120
//! checksum = "5f1c…"
//! extra_hosts = ["ledger.example.org"]    # optional
//! ca_secret = "my-ca"                     # optional
//! tls_secret = "my-certificate"           # optional
//! restore_node_id = 1000                  # optional
//! restore_source = "s3://backups/pay"     # with restore_node_id
//!
//! [clients.admin]
//! roles = ["admin", "writer", "auditor"]
//! ledgers = "all"                         # or "700,701"
//! ```
//!
//! The file is read once. The number of voters isn't in it: that is the StatefulSet's.

use std::{collections::BTreeMap, path::Path, time::Duration};

use jangbu_program::{Failure, small_file, text};
use jangbu_proto::identity::{Grant, Identity};
use serde::{Deserialize, Deserializer, de::Error as _};

pub(crate) const CLIENT_PORT: u16 = 7400;
pub(crate) const PEER_PORT: u16 = 7401;
pub(crate) const ENROLLMENT_PORT: u16 = 7410;

/// The fewest voters to which the controller shrinks a cluster.
pub(crate) const VOTERS_MIN: usize = 3;

const LIFETIME_MIN: Duration = Duration::from_mins(1);
const LIFETIME_MAX: Duration = Duration::from_hours(10 * 365 * 24);

#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Config {
    /// The name of the release and of its StatefulSet, with which all other names begin.
    pub(crate) name: String,
    pub(crate) namespace: String,
    pub(crate) cluster_domain: String,
    /// How long the certificates of nodes and clients are valid.
    #[serde(deserialize_with = "lifetime")]
    pub(crate) certificate_lifetime: Duration,
    /// How long the first voter of an upgrade must be healthy before another voter is upgraded.
    pub(crate) canary_seconds: u32,
    /// The annotation `jangbu/checksum` of the StatefulSet that was rendered together with this file.
    pub(crate) checksum: String,
    /// Further names by which clients reach the voters.
    #[serde(default)]
    pub(crate) extra_hosts: Vec<String>,
    /// A Secret with the files of `jangbu cert ca`: `client-authority.crt` and `.key`, `peer-authority.crt` and
    /// `.key`, or both pairs. They take the place of the controller's own.
    pub(crate) ca_secret: Option<String>,
    /// A Secret with `tls.crt`, `tls.key` and `ca.crt`, whose certificate the voters show to clients.
    pub(crate) tls_secret: Option<String>,
    /// If this is set, no cluster is bootstrapped: the first voter restores a backup under this id, which must be above
    /// all ids of the old cluster.
    pub(crate) restore_node_id: Option<u64>,
    /// Describes that backup and the moment to restore. A cluster that began otherwise refuses the restore.
    #[serde(default)]
    pub(crate) restore_source: String,
    /// The clients whose certificates are kept in the Secrets `NAME-client-CLIENT`.
    #[serde(default, deserialize_with = "grants")]
    pub(crate) clients: Vec<Grant>,
}

impl Config {
    pub(crate) fn read(path: &Path) -> Result<Config, Failure> {
        toml::from_str(&small_file::read_toml(path)?)
            .map_err(|error| Failure::usage(format!("{}: {error}", path.display())))
    }

    /// Returns the name of one of the release's objects.
    pub(crate) fn name_of(&self, suffix: &str) -> String {
        format!("{}-{suffix}", self.name)
    }

    /// Returns the name by which all namespaces reach a Service.
    pub(crate) fn host(&self, service: &str) -> String {
        format!("{service}.{}.svc", self.namespace)
    }

    /// Returns all names of a Service, for a certificate.
    pub(crate) fn hosts(&self, service: &str) -> Vec<String> {
        let host = self.host(service);
        let fully_qualified = format!("{host}.{}", self.cluster_domain);
        vec![host, fully_qualified, format!("{service}.{}", self.namespace), service.to_owned()]
    }

    /// Returns the controller's host name, which is also the audience of the pods' tokens.
    pub(crate) fn controller_host(&self) -> String {
        self.host(&self.name_of("controller"))
    }
}

fn lifetime<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Duration, D::Error> {
    let lifetime = text::duration(&String::deserialize(deserializer)?).map_err(D::Error::custom)?;
    if !(LIFETIME_MIN..=LIFETIME_MAX).contains(&lifetime) {
        return Err(D::Error::custom("the certificate lifetime must be between one minute and ten years"));
    }
    Ok(lifetime)
}

fn grants<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Grant>, D::Error> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Client {
        roles: Vec<String>,
        ledgers: String,
    }

    let mut grants = Vec::new();
    for (name, client) in BTreeMap::<String, Client>::deserialize(deserializer)? {
        let invalid = |error| D::Error::custom(format!("clients.{name}: {error}"));
        Identity::check_name("name", &name).map_err(invalid)?;
        let roles = client.roles.join(",").parse().map_err(invalid)?;
        let ledgers = client.ledgers.parse().map_err(invalid)?;
        grants.push(Grant { name, roles, ledgers });
    }
    Ok(grants)
}
