//! Reads the certificates that the operator supplies in Secrets, and lets them replace the keyrings in use.
//!
//! Invariants
//! * Until a voter is enrolled, the supplied certificates are taken at once, and nothing is issued without them.
//! * Afterwards, a Secret that is refused changes nothing, and renewals and repairs go on.
//! * A state from before a rotation, as in an old copy of the controller's Secret, never brings back a dropped CA.

use std::{env, time::Duration};

use jangbu_proto::identity::Identity;
use jangbu_shared::{Failure, atomic_file, clock};
use jangbu_transport::{CertificateFiles, ClientAuth, OwnName, TlsCredentials, TlsFileError, TlsFiles};

use crate::{
    authorities::{self, SERVER_AUTHORITIES_KEY},
    bundle::Bundle,
    config::{CLIENT_PORT, Config},
    https,
    keyrings::{self, CLIENT_AUTHORITY, Keyrings, PEER_AUTHORITY},
    kubernetes::{Document, Kubernetes, Store},
    problems::{Problem, Reason},
    rotation::Keyring,
    state::State,
};

/// What the operator's Secrets ask for.
pub(crate) struct Supply {
    /// The keyrings to reach. Where a Secret is refused, they are those in use.
    pub(crate) wanted: Keyrings,
    pub(crate) refusals: Vec<Problem>,
}

impl Supply {
    /// Reads the operator's Secrets. Blocks on Kubernetes.
    pub(crate) async fn read(config: &Config, kubernetes: &Kubernetes, in_use: &Keyrings) -> Result<Supply, Failure> {
        let mut supply = Supply { wanted: in_use.clone(), refusals: Vec::new() };
        if let Some(name) = &config.authorities_secret {
            let secret = kubernetes.read(Store::Secret, name).await?;
            if let Err(why) = supply.wanted.supply_authorities(&secret, clock::now_s()) {
                supply.refuse(name, &why);
            }
        }
        let Some(name) = &config.tls_secret else {
            supply.wanted.server = Keyring::default();
            return Ok(supply);
        };
        let secret = kubernetes.read(Store::Secret, name).await?;
        let voters_count = kubernetes.stateful_set().await?["spec"]["replicas"].as_u64().unwrap_or(0);
        match server_keyring(config, &secret, voters_count) {
            Ok(server) => supply.wanted.server = server,
            Err(why) => supply.refuse(name, &why),
        }
        Ok(supply)
    }

    fn refuse(&mut self, secret: &str, why: &str) {
        self.refusals.push(Problem::new(Reason::CertificateRefused, format!("{secret}: {why}")));
    }

    /// Takes the wanted keyrings at once, and the cluster's name from them. It is for a cluster without voters.
    pub(crate) fn begin(&self, config: &Config, state: &mut State, in_use: &mut Keyrings) -> Result<(), Failure> {
        *in_use = self.wanted.clone();
        // With the CA's name for the cluster, the certificates that `jangbu cert` issues from that CA are valid here.
        let organization = authorities::parse(CLIENT_AUTHORITY, &in_use.clients)?.organization;
        let name = organization.filter(|name| Identity::check_name("cluster", name).is_ok());
        state.cluster = name.unwrap_or_else(|| config.name.clone());
        Ok(())
    }

    /// Takes the safe steps towards the wanted keyrings, and returns their descriptions. Fails if the keyrings in use are
    /// older than those in the ConfigMap, and the supplied Secrets don't have the newer keys.
    pub(crate) fn advance(
        &mut self,
        config: &Config,
        config_map: &Document,
        in_use: &mut Keyrings,
        is_settled: bool,
    ) -> Result<Vec<String>, Problem> {
        for (key, in_use, wanted) in [
            (format!("{CLIENT_AUTHORITY}.crt"), &mut in_use.clients, &self.wanted.clients),
            (format!("{PEER_AUTHORITY}.crt"), &mut in_use.peers, &self.wanted.peers),
            (SERVER_AUTHORITIES_KEY.to_owned(), &mut in_use.server, &self.wanted.server),
        ] {
            let published = Bundle::parse(&config_map.get(&key).unwrap_or_default()).unwrap_or_default();
            if published.is_empty() || published.includes(&in_use.needs()) {
                continue;
            }
            if !published.includes(&wanted.needs()) {
                return Err(Problem::new(Reason::StateOutdated, &config.name));
            }
            *in_use = wanted.clone();
        }
        if let Err(why) = self.wanted.check_keeps_signers_of(in_use) {
            self.refuse(config.authorities_secret.as_deref().unwrap_or_default(), &why);
            self.wanted = Keyrings { server: self.wanted.server.clone(), ..in_use.clone() };
        }
        Ok(in_use.advance(&self.wanted, is_settled))
    }
}

/// Parses a TLS Secret, and checks it as a node would: the key, the chain, the validity, and the name of each voter.
fn server_keyring(config: &Config, secret: &Document, voters_count: u64) -> Result<Keyring, String> {
    let keyring = keyrings::supplied_server(secret)?;
    let directory = env::temp_dir().join("supplied");
    std::fs::create_dir_all(&directory).map_err(|error| error.to_string())?;
    let [authority, certificate, key] = ["ca.crt", "tls.crt", "tls.key"].map(|name| {
        let path = directory.join(name);
        let written = atomic_file::replace(&path, secret.get(name).unwrap_or_default().as_bytes(), 0o600);
        written.map(|()| path).map_err(|error| error.to_string())
    });
    let files =
        TlsFiles { authority: authority?, own: Some(CertificateFiles { certificate: certificate?, key: key? }) };
    // The operator knows the files by their keys in the Secret.
    let describe = |error: TlsFileError| error.to_string().replace(&format!("{}/", directory.display()), "");

    let voters = (1..=voters_count).map(|ordinal| config.name_of(&ordinal.to_string()));
    for service in voters.chain([config.name.clone()]) {
        let name = OwnName::Address { address: https::address(&config.host(&service), CLIENT_PORT), authority: None };
        let credentials = TlsCredentials::open(files.clone(), ClientAuth::Optional, Some(name)).map_err(describe)?;
        if let Some(fault) = credentials.faults(Duration::from_nanos(clock::now_ns())).into_iter().next() {
            return Err(describe(fault));
        }
    }
    Ok(keyring)
}
