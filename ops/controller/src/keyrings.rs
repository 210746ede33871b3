//! The three keyrings: as the controller's Secret stores those in use, and as the operator's Secrets supply new ones.
//!
//! | keyring | keys in the controller's Secret | supplied by |
//! |---|---|---|
//! | clients | `client-authority.crt`, `.key` | the same keys in `ca_secret` |
//! | peers | `peer-authority.crt`, `.key` | the same keys in `ca_secret` |
//! | server | `server.crt`, `.key`, `server-issuer.crt`, `server-authority.crt` | `tls.crt`, `tls.key`, `ca.crt` in `tls_secret` |
//!
//! The controller keeps its own copy of a supplied key, because it signs with the old key until the new CA is trusted.
//!
//! Invariants
//! * What is supplied is checked before it is used. If it is refused, the keyring in use stays.
//! * The server's CA is trusted only by clients. It identifies no client, no peer, and not the controller.

use std::path::Path;

use jangbu_program::{
    Failure,
    issuer::{Ca, Files},
    text,
};
use sha2::{Digest as _, Sha256};

use crate::{
    bundle::Bundle,
    config::Config,
    kubernetes::Document,
    rotation::{Credential, Keyring},
};

pub(crate) const CLIENT_CA: &str = "client-authority";
pub(crate) const PEER_CA: &str = "peer-authority";

const CA_DAYS: u32 = 3_650;

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Keyrings {
    /// The CA of the clients, of the controller, and of the client ports that have no supplied certificate.
    pub(crate) clients: Keyring,
    pub(crate) peers: Keyring,
    /// The supplied certificate of the voters' client ports. The keyring is empty if there is none.
    pub(crate) server: Keyring,
}

impl Keyrings {
    /// Makes new CAs.
    pub(crate) fn generate(cluster: &str) -> Result<Keyrings, Failure> {
        let generate = |name, signs| {
            let pair = Ca::generate(cluster, signs, CA_DAYS)?;
            ca_keyring(name, &pair.certificate, &pair.key).map_err(Failure::general)
        };
        let clients = generate(CLIENT_CA, "clients")?;
        Ok(Keyrings { clients, peers: generate(PEER_CA, "nodes")?, server: Keyring::default() })
    }

    /// Reads the keyrings in use from the controller's Secret.
    pub(crate) fn read(secret: &Document) -> Result<Keyrings, String> {
        let get = |key: &str| secret.get(key).unwrap_or_default();
        let stored_ca = |name| ca_keyring(name, &get(&format!("{name}.crt")), &get(&format!("{name}.key")));
        let needs = bundle("server-issuer.crt", &get("server-issuer.crt"))?;
        let credential = Credential { certificate: get("server.crt"), key: get("server.key"), needs };
        let server = Keyring {
            trusted: bundle("server-authority.crt", &get("server-authority.crt"))?,
            credential: (!credential.certificate.is_empty()).then_some(credential),
        };
        Ok(Keyrings { clients: stored_ca(CLIENT_CA)?, peers: stored_ca(PEER_CA)?, server })
    }

    pub(crate) fn write(&self, secret: &mut Document) {
        for (name, keyring) in [(CLIENT_CA, &self.clients), (PEER_CA, &self.peers)] {
            secret.set(&format!("{name}.crt"), &keyring.trusted.pem());
            secret.set(&format!("{name}.key"), &signer(keyring).key);
        }
        let server = self.server.credential.as_ref();
        secret.set("server.crt", server.map_or("", |credential| &credential.certificate));
        secret.set("server.key", server.map_or("", |credential| &credential.key));
        secret.set("server-issuer.crt", &self.server.needs().pem());
        secret.set("server-authority.crt", &self.server.trusted.pem());
    }

    /// Returns the CAs by which clients verify the nodes.
    pub(crate) fn trusted_by_clients(&self) -> Bundle {
        self.clients.trusted.joined_with(&self.server.trusted)
    }

    /// Returns a hash of all that goes into the nodes' certificates. It changes with each step of a rotation, with each
    /// renewal of a supplied certificate, and with the configured names and lifetime.
    pub(crate) fn version(&self, config: &Config) -> String {
        let mut hash = Sha256::new();
        let lifetime_s = config.certificate_lifetime.as_secs();
        hash.update(format!("{} {} {lifetime_s}", config.extra_hosts.join(","), config.cluster_domain));
        for keyring in [&self.clients, &self.peers, &self.server] {
            let in_use = keyring.credential.as_ref().map_or("", |credential| &credential.certificate);
            hash.update(format!("trusted {} in use {in_use}", keyring.trusted.pem()));
        }
        text::hex(&hash.finalize()[..8])
    }

    /// Takes the CAs of the operator's Secret. It may lack one of the two CAs, or a key: these then stay as they are.
    pub(crate) fn supply_cas(&mut self, secret: &Document, now_s: i64) -> Result<(), String> {
        let clients = supplied_ca(secret, CLIENT_CA, &self.clients, now_s)?;
        let peers = supplied_ca(secret, PEER_CA, &self.peers, now_s)?;
        if clients.is_none() && peers.is_none() {
            return Err(format!("the Secret doesn't exist, or contains neither {CLIENT_CA}.crt nor {PEER_CA}.crt"));
        }
        self.clients = clients.unwrap_or_else(|| self.clients.clone());
        self.peers = peers.unwrap_or_else(|| self.peers.clone());
        Ok(())
    }

    /// Fails if these keyrings lack a CA that signs in the keyrings in use. Only the operator knows whether the clients
    /// are ready for its end, so the controller doesn't bridge such a change.
    pub(crate) fn check_keeps_signers_of(&self, in_use: &Keyrings) -> Result<(), String> {
        let pairs = [(CLIENT_CA, &self.clients, &in_use.clients), (PEER_CA, &self.peers, &in_use.peers)];
        for (name, wanted, in_use) in pairs {
            if !wanted.trusted.includes(&in_use.needs()) {
                let signer = in_use.needs().names();
                return Err(format!(
                    "{name}.crt is missing the CA {signer}, which the members still use: add its certificate"
                ));
            }
        }
        Ok(())
    }

    /// Takes the next safe step of each keyring, and returns the descriptions of the steps.
    pub(crate) fn advance(&mut self, wanted: &Keyrings, is_settled: bool) -> Vec<String> {
        let steps = [
            ("clients", self.clients.advance(&wanted.clients, is_settled)),
            ("peers", self.peers.advance(&wanted.peers, is_settled)),
            ("the client ports", self.server.advance(&wanted.server, is_settled)),
        ];
        steps.into_iter().filter_map(|(purpose, step)| Some(format!("for {purpose}, {}", step?))).collect()
    }
}

/// Returns the credential of a CA's keyring.
pub(crate) fn signer(keyring: &Keyring) -> &Credential {
    keyring.credential.as_ref().expect("the keyring of a CA has its key")
}

/// Parses a Secret of the type `kubernetes.io/tls`.
pub(crate) fn supplied_server(secret: &Document) -> Result<Keyring, String> {
    let get = |key| {
        secret.get(key).filter(|text| !text.is_empty()).ok_or(format!("the Secret doesn't exist or is missing {key}"))
    };
    // Parsing the chain as a bundle keeps a key in it from being stored as a certificate.
    let certificate = bundle("tls.crt", &get("tls.crt")?)?.pem();
    let trusted = bundle("ca.crt", &get("ca.crt")?)?;
    Ok(Keyring { credential: Some(Credential { certificate, key: get("tls.key")?, needs: trusted.clone() }), trusted })
}

fn supplied_ca(secret: &Document, name: &str, in_use: &Keyring, now_s: i64) -> Result<Option<Keyring>, String> {
    let (certificates, key) = match (secret.get(&format!("{name}.crt")), secret.get(&format!("{name}.key"))) {
        (None, None) => return Ok(None),
        (None, Some(_)) => return Err(format!("the Secret contains {name}.key but no {name}.crt")),
        (Some(certificates), key) => (certificates, key.unwrap_or_else(|| signer(in_use).key.clone())),
    };
    let keyring = ca_keyring(name, &certificates, &key)?;
    for certificate in keyring.needs().certificates() {
        if !certificate.may_sign {
            return Err(format!("{name}.crt: {} is not a CA", certificate.name));
        }
        if !(certificate.valid_from_s..certificate.expires_at_s).contains(&now_s) {
            return Err(format!("{name}.crt: {} has expired or isn't valid yet", certificate.name));
        }
    }
    Ok(Some(keyring))
}

/// Parses the files `NAME.crt` and `NAME.key`. The key chooses the certificate that signs.
fn ca_keyring(name: &str, certificates: &str, key: &str) -> Result<Keyring, String> {
    let trusted = bundle(&format!("{name}.crt"), certificates)?;
    let files = Files::of(Path::new(""), name);
    Ca::parse(&trusted.pem(), key, &files).map_err(|failure| failure.message)?;
    let of_key = trusted.certificates().iter().filter(|own| Ca::parse(&own.pem, key, &files).is_ok());
    let own = of_key.max_by_key(|own| own.expires_at_s).expect("the bundle has a certificate of the key");
    let credential = Credential { certificate: own.pem.clone(), key: key.to_owned(), needs: Bundle::of(own) };
    Ok(Keyring { trusted, credential: Some(credential) })
}

fn bundle(file: &str, text: &str) -> Result<Bundle, String> {
    Bundle::parse(text).map_err(|why| format!("{file}: {why}"))
}

#[cfg(test)]
mod tests {
    use jangbu_program::clock;
    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};

    use super::*;

    /// Returns what an operator wants who supplies these files for the peers' CA.
    fn wanted(in_use: &Keyrings, certificates: &[&Keyrings], key: Option<&Keyrings>) -> Result<Keyrings, String> {
        let mut secret = Document::unsaved_secret();
        secret.set("peer-authority.crt", &certificates.iter().map(|each| each.peers.needs().pem()).collect::<String>());
        if let Some(key) = key {
            secret.set("peer-authority.key", &signer(&key.peers).key);
        }
        let mut wanted = in_use.clone();
        wanted.supply_cas(&secret, clock::now_s())?;
        wanted.check_keeps_signers_of(in_use)?;
        Ok(wanted)
    }

    fn two_generations() -> [Keyrings; 2] {
        [(); 2].map(|()| Keyrings::generate("bank").unwrap())
    }

    #[test]
    fn a_new_ca_signs_only_once_it_is_trusted_and_the_old_one_is_dropped_only_once_it_is_unused() {
        let [old, new] = two_generations();
        let mut in_use = old.clone();
        let both = wanted(&in_use, &[&old, &new], Some(&new)).unwrap();
        assert!(in_use.advance(&both, true)[0].contains("also trust"));
        assert_eq!(in_use.advance(&both, false), [""; 0]);
        assert_eq!(in_use.peers.credential, old.peers.credential);
        assert!(wanted(&in_use, &[&new], Some(&new)).unwrap_err().contains("which the members still use"));

        assert!(in_use.advance(&both, true)[0].contains("use"));
        let only_new = wanted(&in_use, &[&new], Some(&new)).unwrap();
        assert_eq!(in_use.advance(&only_new, false), [""; 0]);
        assert!(in_use.peers.trusted.includes(&old.peers.trusted));
        assert!(in_use.advance(&only_new, true)[0].contains("no longer trust"));
        assert_eq!(in_use.peers, new.peers);
    }

    #[test]
    fn a_bundle_without_a_key_is_only_trusted() {
        let [old, new] = two_generations();
        let mut in_use = old.clone();
        let both = wanted(&in_use, &[&new, &old], None).unwrap();
        in_use.advance(&both, true);
        assert_eq!(in_use.advance(&both, true), [""; 0]);
        assert_eq!((&in_use, &in_use.peers.credential), (&both, &old.peers.credential));
    }

    #[test]
    fn a_certificate_that_is_reissued_for_the_same_key_is_taken_at_once() {
        let key = KeyPair::generate().unwrap();
        let [first, reissued] = [2_100, 2_200].map(|year| {
            let mut params = CertificateParams::default();
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            params.not_after = rcgen::date_time_ymd(year, 1, 1);
            ca_keyring("ca", &params.self_signed(&key).unwrap().pem(), &key.serialize_pem()).unwrap()
        });
        let mut in_use = first;
        assert_eq!(in_use.advance(&reissued, false), None);
        assert_eq!(in_use, reissued);
    }

    #[test]
    fn a_server_certificate_comes_and_goes_in_steps_that_survive_a_restart() {
        let [own, company] = two_generations();
        let with_server = Keyrings { server: company.clients, ..own.clone() };
        let mut in_use = own.clone();
        let mut secret = Document::unsaved_secret();
        for (wanted, step) in
            [(&with_server, "also trust"), (&with_server, "use"), (&own, "own certificates"), (&own, "no longer")]
        {
            assert!(in_use.advance(wanted, true)[0].contains(step), "{step}");
            assert!(in_use.trusted_by_clients().includes(&in_use.server.needs()));
            in_use.write(&mut secret);
            assert_eq!(Keyrings::read(&secret).as_ref(), Ok(&in_use));
        }
        assert_eq!(in_use, own);
    }

    #[test]
    fn a_key_in_a_bundle_is_refused() {
        let own = Keyrings::generate("bank").unwrap();
        let Credential { certificate, key, .. } = signer(&own.peers);
        let refusal = ca_keyring(PEER_CA, &format!("{certificate}{key}"), key).unwrap_err();
        assert_eq!(refusal, "peer-authority.crt: the bundle must contain only certificates");
    }
}
