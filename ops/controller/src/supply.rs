//! Reads the certificates that the operator supplies in Secrets, and lets them replace the keyrings in use.
//!
//! Invariants
//! * Until a voter is enrolled, the supplied certificates are taken at once, and nothing is issued without them.
//! * Afterwards, a Secret that is refused changes nothing, and renewals and repairs go on.
//! * A state from before a rotation, as in an old copy of the controller's Secret, never brings back a dropped CA.

use std::{fs, time::Duration};

use jangbu_program::{
    Failure, clock,
    issuer::{NewKey, Subject},
};
use jangbu_proto::identity::Identity;
use jangbu_transport::{CertificateFiles, ClientAuth, OwnName, TlsCredentials, TlsFileError, TlsFiles};

use crate::{
    bundle::Bundle,
    config::{CLIENT_PORT, Config},
    https,
    issuance::{self, SERVER_CAS_KEY},
    keyrings::{self, CLIENT_CA, Keyrings, PEER_CA},
    kubernetes::{Document, Kubernetes, Store},
    problems::{Problem, Reason},
    rotation::{Credential, Keyring},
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
        if let Some(name) = &config.ca_secret {
            let secret = kubernetes.read(Store::Secret, name).await?;
            match supplied_cas(config, &secret, in_use) {
                Ok(wanted) => supply.wanted = wanted,
                Err(why) => supply.refuse(name, &why),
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
        let organization = issuance::parse(CLIENT_CA, &in_use.clients)?.organization;
        let name = organization.filter(|name| Identity::check_name("cluster", name).is_ok());
        state.cluster = name.unwrap_or_else(|| config.name.clone());
        Ok(())
    }

    /// Takes the safe steps towards the wanted keyrings, and returns their descriptions. Fails if the keyrings in use
    /// are older than those in the ConfigMap, and the supplied Secrets don't have the newer keys.
    pub(crate) fn advance(
        &mut self,
        config: &Config,
        config_map: &Document,
        in_use: &mut Keyrings,
        is_settled: bool,
    ) -> Result<Vec<String>, Problem> {
        for (key, in_use, wanted) in [
            (format!("{CLIENT_CA}.crt"), &mut in_use.clients, &self.wanted.clients),
            (format!("{PEER_CA}.crt"), &mut in_use.peers, &self.wanted.peers),
            (SERVER_CAS_KEY.to_owned(), &mut in_use.server, &self.wanted.server),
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
            self.refuse(config.ca_secret.as_deref().unwrap_or_default(), &why);
            self.wanted = Keyrings { server: self.wanted.server.clone(), ..in_use.clone() };
        }
        Ok(in_use.advance(&self.wanted, is_settled))
    }
}

/// Returns the keyrings with the CAs of the operator's Secret. A CA that isn't in use yet must pass a trial.
fn supplied_cas(config: &Config, secret: &Document, in_use: &Keyrings) -> Result<Keyrings, String> {
    let mut wanted = in_use.clone();
    wanted.supply_cas(secret, clock::now_s())?;
    if wanted.clients.credential != in_use.clients.credential {
        try_ca(CLIENT_CA, &wanted.clients, &trial_hosts(config))?;
    }
    if wanted.peers.credential != in_use.peers.credential {
        try_ca(PEER_CA, &wanted.peers, &[])?;
    }
    Ok(wanted)
}

/// Fails if the clients' CA in use can't sign the configured names, as after a change of `extra_hosts`.
pub(crate) fn check_names(config: &Config, in_use: &Keyrings) -> Result<(), Problem> {
    try_ca(CLIENT_CA, &in_use.clients, &trial_hosts(config)).map_err(|why| Problem::new(Reason::NamesRefused, why))
}

/// Returns a name of each kind that the clients' CA signs.
fn trial_hosts(config: &Config) -> Vec<String> {
    let services = [config.name.clone(), config.name_of("1"), config.name_of("read"), config.name_of("controller")];
    let mut hosts: Vec<String> = services.iter().flat_map(|service| config.hosts(service)).collect();
    hosts.extend(config.extra_hosts.iter().cloned());
    hosts.push("localhost".into());
    hosts
}

/// Signs a certificate with an identity and these hosts, and verifies it as nodes do, for a server and for a client.
///
/// That fails if the CA has name constraints that exclude these names. It also fails if the CA's subject repeats an
/// attribute, as in `DC=org, DC=example`, because rcgen can't write such an issuer.
fn try_ca(name: &str, keyring: &Keyring, hosts: &[String]) -> Result<(), String> {
    let identity = Identity::Node { cluster: "trial".into(), id: 1 };
    let key = NewKey::generate().map_err(|failure| failure.message)?;
    let subject = Subject { common_name: "trial", identity: Some(&identity), hosts };
    let signed = issuance::parse(name, keyring).and_then(|ca| ca.sign(&subject, &key.public, 60));
    let certificate = signed.map_err(|failure| failure.message)?;
    let own = Credential { certificate, key: key.private, needs: keyring.needs() };
    check_as_node(&own, [OwnName::Node(identity)]).map_err(|why| {
        format!(
            "{name}.crt: nodes would refuse certificates from this CA; use a CA that has no name constraints and no \
             repeated attributes in its subject ({why})"
        )
    })
}

/// Parses a TLS Secret, and checks that its certificate suits each voter.
fn server_keyring(config: &Config, secret: &Document, voters_count: u64) -> Result<Keyring, String> {
    let keyring = keyrings::supplied_server(secret)?;
    let voters = (1..=voters_count).map(|ordinal| config.name_of(&ordinal.to_string()));
    let addresses =
        voters.chain([config.name.clone()]).map(|service| https::address(&config.host(&service), CLIENT_PORT));
    let names = addresses.map(|address| OwnName::Address { address, ca: None });
    check_as_node(keyring.credential.as_ref().expect("a TLS Secret has a certificate"), names)?;
    Ok(keyring)
}

/// Checks a certificate with the node's own code: its key, its chain, its validity, and each of these names.
fn check_as_node(own: &Credential, names: impl IntoIterator<Item = OwnName>) -> Result<(), String> {
    let directory = tempfile::tempdir().map_err(|error| error.to_string())?;
    let write = |name: &str, text: &str| {
        let path = directory.path().join(name);
        fs::write(&path, text).map(|()| path).map_err(|error| error.to_string())
    };
    let own_files =
        CertificateFiles { certificate: write("tls.crt", &own.certificate)?, key: write("tls.key", &own.key)? };
    let files = TlsFiles { ca: write("ca.crt", &own.needs.pem())?, own: Some(own_files) };
    // The operator knows the files by their keys in the Secret.
    let describe = |error: TlsFileError| error.to_string().replace(&format!("{}/", directory.path().display()), "");

    for name in names {
        let credentials = TlsCredentials::open(files.clone(), ClientAuth::Optional, Some(name)).map_err(describe)?;
        if let Some(fault) = credentials.faults(Duration::from_nanos(clock::now_ns())).into_iter().next() {
            return Err(describe(fault));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, GeneralSubtree, IsCa, KeyPair, NameConstraints};

    use super::*;

    fn config() -> Config {
        let text = r#"name = "jangbu"
            namespace = "pay"
            cluster_domain = "cluster.local"
            certificate_lifetime = "1d"
            canary_seconds = 120
            checksum = """#;
        toml::from_str(text).unwrap()
    }

    fn supply(name_constraints: Option<NameConstraints>) -> Result<Keyrings, String> {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.name_constraints = name_constraints;
        let key = KeyPair::generate().unwrap();
        let mut secret = Document::unsaved_secret();
        secret.set("client-authority.crt", &params.self_signed(&key).unwrap().pem());
        secret.set("client-authority.key", &key.serialize_pem());
        supplied_cas(&config(), &secret, &Keyrings::generate("jangbu").unwrap())
    }

    #[test]
    fn a_ca_whose_certificates_nodes_would_refuse_is_refused() {
        assert!(supply(None).is_ok());
        let permitted_subtrees = vec![GeneralSubtree::DnsName("example.org".into())];
        let refusal = supply(Some(NameConstraints { permitted_subtrees, excluded_subtrees: Vec::new() })).unwrap_err();
        assert!(refusal.starts_with("client-authority.crt: nodes would refuse"), "{refusal}");
    }

    #[test]
    fn a_name_that_the_ca_in_use_excludes_is_refused() {
        let excluded_subtrees = vec![GeneralSubtree::DnsName("example.org".into())];
        let in_use = supply(Some(NameConstraints { permitted_subtrees: Vec::new(), excluded_subtrees })).unwrap();
        assert_eq!(check_names(&config(), &in_use), Ok(()));
        let changed = Config { extra_hosts: vec!["ledger.example.org".into()], ..config() };
        assert_eq!(check_names(&changed, &in_use).unwrap_err().reason, Reason::NamesRefused);
    }
}
