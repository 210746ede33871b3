//! Issues and parses X.509 certificates.

use std::{
    fs,
    net::IpAddr,
    path::{Path, PathBuf},
    sync::Arc,
};

use jangbu_proto::identity::{Grant, Identity, Ledgers};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData as _, SanType, SignatureAlgorithm, SubjectPublicKeyInfo,
};
use time::{Duration, OffsetDateTime};
use x509_parser::{
    pem::{Pem, parse_x509_pem},
    prelude::{GeneralName, ParsedExtension, X509Certificate},
};

use crate::{
    atomic_file::{self, FileSet},
    failure::{Failure, IoContext as _, Kind},
};

/// How long before its creation a certificate becomes valid, so that a machine whose clock is late accepts it. A
/// shorter certificate is backdated only by its lifetime, because nodes warn by the share of its validity that is left.
const BACKDATED: Duration = Duration::minutes(10);

/// The algorithm of all keys. It isn't rcgen's default, P-384, whose handshakes take several times the CPU, and all
/// clients of a failed node need one at once.
static KEY_ALGORITHM: &SignatureAlgorithm = &PKCS_ECDSA_P256_SHA256;

/// The paths of a certificate and its key.
#[derive(Debug, Clone)]
pub struct Files {
    pub certificate: PathBuf,
    pub key: PathBuf,
}

impl Files {
    pub fn of(dir: &Path, name: &str) -> Files {
        Files { certificate: dir.join(format!("{name}.crt")), key: dir.join(format!("{name}.key")) }
    }

    pub fn client_ca(dir: &Path) -> Files {
        Files::of(dir, "client-authority")
    }

    pub fn peer_ca(dir: &Path) -> Files {
        Files::of(dir, "peer-authority")
    }

    pub fn node_to_peers(dir: &Path, id: u64) -> Files {
        Files::of(dir, &format!("node-{id}-peer"))
    }

    /// Returns the files for a node's client port. Configurations name this file, so under another name a renewal would
    /// not reach them.
    pub fn node_to_clients(dir: &Path, id: u64) -> Files {
        Files::of(dir, &format!("node-{id}-client-port"))
    }

    pub fn client(dir: &Path, name: &str) -> Files {
        Files::of(dir, &format!("client-{name}"))
    }

    /// Replaces existing files, the key first: a node that reloads them waits until key and certificate match.
    fn replace(&self, pair: &PemPair) -> Result<(), Failure> {
        for (path, text, mode) in [(&self.key, &pair.key, 0o600), (&self.certificate, &pair.certificate, 0o644)] {
            atomic_file::replace(path, text.as_bytes(), mode).during(|| path.display().to_string())?;
        }
        Ok(())
    }

    fn refuse_to_replace(&self) -> Result<(), Failure> {
        match [&self.certificate, &self.key].into_iter().find(|path| path.exists()) {
            Some(path) => Err(Failure::new(Kind::Conflict, format!("{} already exists", path.display())).advise(
                "specify another directory with --dir, or use --renew to replace a node or client certificate",
            )),
            None => Ok(()),
        }
    }

    /// Fails if the certificate is a CA's. It checks the content, as a CA may be copied to any name.
    fn refuse_to_replace_ca(&self) -> Result<(), Failure> {
        let pem = atomic_file::read(&self.certificate).unwrap_or_default();
        if parse_x509_pem(&pem).is_ok_and(|(_, pem)| pem.parse_x509().is_ok_and(|parsed| parsed.is_ca())) {
            let message = format!("{} is a certificate authority and can't be replaced", self.certificate.display());
            return Err(Failure::new(Kind::Conflict, message).advise("use a different name or a different --dir"));
        }
        Ok(())
    }
}

/// A certificate and its key, as text (PEM).
pub struct PemPair {
    pub certificate: String,
    pub key: String,
}

/// A new key pair, as text (PEM).
pub struct NewKey {
    pub private: String,
    pub public: String,
}

impl NewKey {
    pub fn generate() -> Result<NewKey, Failure> {
        let key = KeyPair::generate_for(KEY_ALGORITHM).map_err(not_issued)?;
        Ok(NewKey { private: key.serialize_pem(), public: key.public_key_pem() })
    }
}

/// What a certificate says about its holder.
pub struct Subject<'a> {
    pub common_name: &'a str,
    /// A certificate with an identity can be shown by a TLS client.
    pub identity: Option<&'a Identity>,
    /// The names and addresses at which the holder is a TLS server.
    pub hosts: &'a [String],
}

/// Creates the files of one command, all or none: a key without its certificate would block the next attempt.
struct Installation {
    set: FileSet,
    dir: PathBuf,
    renew: bool,
}

impl Installation {
    /// Removes what a killed command has left under this name, and checks that the wanted files may be written. With
    /// `renew`, none of them may be a CA's. Without it, none of them may exist.
    fn begin(dir: &Path, name: &str, wanted: &[&Files], renew: bool) -> Result<Installation, Failure> {
        let set = FileSet::begin(dir, name).during(|| dir.display().to_string())?;
        for files in wanted {
            if renew {
                files.refuse_to_replace_ca()?;
            } else {
                files.refuse_to_replace()?;
            }
        }
        Ok(Installation { set, dir: dir.to_owned(), renew })
    }

    /// Writes the files. New files are created all or none; renewed files are replaced one by one.
    fn put(self, pairs: &[(&Files, PemPair)]) -> Result<(), Failure> {
        if self.renew {
            return pairs.iter().try_for_each(|(files, pair)| files.replace(pair));
        }
        let mut files: Vec<(&Path, &[u8], u32)> = Vec::new();
        for (Files { certificate, key }, pair) in pairs {
            files.push((key.as_path(), pair.key.as_bytes(), 0o600));
            files.push((certificate.as_path(), pair.certificate.as_bytes(), 0o644));
        }
        self.set.create(&files).during(|| self.dir.display().to_string())
    }
}

/// How long a certificate is valid, and whether it replaces another.
#[derive(Debug, Clone, Copy)]
pub struct Validity {
    pub days: u32,
    pub renew: bool,
}

/// Creates the certificate authorities for clients and for nodes.
pub fn create_cas(dir: &Path, cluster: &str, days: u32) -> Result<(), Failure> {
    check_name("--cluster", cluster)?;
    fs::create_dir_all(dir).during(|| dir.display().to_string())?;
    let clients = Files::client_ca(dir);
    let peers = Files::peer_ca(dir);
    let installation = Installation::begin(dir, "authorities", &[&clients, &peers], false)?;
    let make = |signs: &str| Ca::generate(cluster, signs, days);
    installation.put(&[(&clients, make("clients")?), (&peers, make("nodes")?)])
}

/// Issues the certificates that a node shows to peers and to clients.
pub fn node(dir: &Path, id: u64, hosts: &[String], validity: Validity) -> Result<[Files; 2], Failure> {
    member(dir, id, hosts, validity, |cluster| Identity::Node { cluster, id })
}

/// Issues the certificates that a read replica shows to peers and to clients.
pub fn read_replica(dir: &Path, id: u64, hosts: &[String], validity: Validity) -> Result<[Files; 2], Failure> {
    member(dir, id, hosts, validity, |cluster| Identity::Replica { cluster, id })
}

/// Fails if a renewal would give a read replica the rights of a voter.
fn refuse_to_promote(files: &Files, new: &Identity) -> Result<(), Failure> {
    let pem = atomic_file::read(&files.certificate).unwrap_or_default();
    let old: Option<Identity> = read(&pem).ok().and_then(|old| Identity::from_uri(&old.identity).ok());
    if let (Some(Identity::Replica { id, .. }), Identity::Node { .. }) = (old, new) {
        return Err(Failure::new(Kind::Conflict, format!("node {id} is a read replica")).advise("add --read-replica"));
    }
    Ok(())
}

fn member(
    dir: &Path,
    id: u64,
    hosts: &[String],
    validity: Validity,
    identity_in: impl FnOnce(String) -> Identity,
) -> Result<[Files; 2], Failure> {
    let peers = Ca::open(Files::peer_ca(dir))?;
    let clients = Ca::open(Files::client_ca(dir))?;
    let to_peers = Files::node_to_peers(dir, id);
    let to_clients = Files::node_to_clients(dir, id);
    let identity = identity_in(peers.cluster()?);
    refuse_to_promote(&to_peers, &identity)?;
    let installation = Installation::begin(dir, &format!("node-{id}"), &[&to_peers, &to_clients], validity.renew)?;
    let common_name = &format!("node {id}");
    let shown_to_peers = peers.issue(&Subject { common_name, identity: Some(&identity), hosts }, validity)?;
    let shown_to_clients = clients.issue(&Subject { common_name, identity: None, hosts }, validity)?;
    installation.put(&[(&to_peers, shown_to_peers), (&to_clients, shown_to_clients)])?;
    Ok([to_peers, to_clients])
}

/// Issues a client's certificate.
pub fn client(dir: &Path, grant: Grant, validity: Validity) -> Result<Files, Failure> {
    check_name("NAME", &grant.name)?;
    // Some file systems ignore case.
    if grant.name.eq_ignore_ascii_case("authority") {
        return Err(Failure::usage("a client can't be named `authority`: its file names would conflict with the CA's")
            .advise("use another name"));
    }
    let ca = Ca::open(Files::client_ca(dir))?;
    let files = Files::client(dir, &grant.name);
    let name = grant.name.clone();
    let installation = Installation::begin(dir, &format!("client-{name}"), &[&files], validity.renew)?;
    let identity = Identity::Client { cluster: ca.cluster()?, grant: Arc::new(grant) };
    let shown = ca.issue(&Subject { common_name: &name, identity: Some(&identity), hosts: &[] }, validity)?;
    installation.put(&[(&files, shown)])?;
    Ok(files)
}

/// A certificate authority (CA) with its key, ready to sign.
pub struct Ca {
    /// The organization in the CA's subject. `jangbu cert ca` puts the cluster's name there.
    pub organization: Option<String>,
    pub expires_at_s: i64,
    issuer: Issuer<'static, KeyPair>,
}

impl Ca {
    /// Generates the key and the certificate of a new CA. `signs` says for whom it is: "clients" or "nodes".
    pub fn generate(cluster: &str, signs: &str, days: u32) -> Result<PemPair, Failure> {
        let mut params =
            params(&format!("{cluster} authority for {signs}"), Some(cluster), Duration::days(days.into()));
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = KeyPair::generate_for(KEY_ALGORITHM).map_err(not_issued)?;
        let certificate = params.self_signed(&key).map_err(not_issued)?;
        Ok(PemPair { certificate: certificate.pem(), key: key.serialize_pem() })
    }

    fn open(files: Files) -> Result<Ca, Failure> {
        let read = |path: &Path| {
            crate::small_file::read_pem(path).map_err(|failure| failure.advise("create the CAs first: jangbu cert ca"))
        };
        Ca::parse(&read(&files.certificate)?, &read(&files.key)?, &files)
    }

    fn cluster(&self) -> Result<String, Failure> {
        self.organization.clone().ok_or_else(|| {
            Failure::usage("the CA's subject is missing the organization, which identifies the cluster")
                .advise("use a CA created with `jangbu cert ca`")
        })
    }

    /// Parses a CA's key (PKCS#8, PKCS#1 or SEC1) and the certificate of that key. Errors name the `files`.
    pub fn parse(certificate: &str, key: &str, files: &Files) -> Result<Ca, Failure> {
        let invalid = |why: String| Failure::usage(format!("{}: {why}", files.certificate.display()));
        let key =
            KeyPair::from_pem(key).map_err(|error| Failure::usage(format!("{}: {error}", files.key.display())))?;
        // The file has two certificates while a CA is replaced.
        let has_key = |pem: &Pem| {
            pem.parse_x509().is_ok_and(|parsed| parsed.public_key().subject_public_key.data == key.public_key_raw())
        };
        let pem = Pem::iter_from_buffer(certificate.as_bytes()).map_while(Result::ok).find(has_key);
        let pem = pem.ok_or_else(|| {
            invalid(format!("the file contains no certificate that matches the key {}", files.key.display()))
        })?;
        let parsed = pem.parse_x509().map_err(|error| invalid(error.to_string()))?;
        let organization = parsed.subject().iter_organization().next().and_then(|name| name.as_str().ok());
        let issuer = Issuer::from_ca_cert_der(&pem.contents.as_slice().into(), key)
            .map_err(|error| invalid(error.to_string()))?;
        let expires_at_s = parsed.validity().not_after.timestamp();
        Ok(Ca { organization: organization.map(str::to_owned), issuer, expires_at_s })
    }

    /// Generates a key and signs its certificate. Fails if the certificate would outlive the CA.
    fn issue(&self, subject: &Subject, validity: Validity) -> Result<PemPair, Failure> {
        let lifetime_s = i64::from(validity.days) * 86_400;
        if OffsetDateTime::now_utc().unix_timestamp() + lifetime_s > self.expires_at_s {
            let days_left = (self.expires_at_s - OffsetDateTime::now_utc().unix_timestamp()) / 86_400;
            return Err(Failure::usage(format!("the CA itself expires in {days_left} days")).advise(format!(
                "use a shorter validity period, such as --days {}, or create a new CA",
                days_left.max(0)
            )));
        }
        let key = NewKey::generate()?;
        Ok(PemPair { certificate: self.sign(subject, &key.public, lifetime_s)?, key: key.private })
    }

    /// Signs a certificate for a public key (PEM), which must be of the kind that [`NewKey`] generates.
    pub fn sign(&self, subject: &Subject, public_key: &str, lifetime_s: i64) -> Result<String, Failure> {
        let public_key = SubjectPublicKeyInfo::from_pem(public_key).map_err(not_issued)?;
        if public_key.algorithm() != KEY_ALGORITHM {
            return Err(Failure::usage("the public key must use the P-256 curve"));
        }
        let mut params = params(subject.common_name, self.organization.as_deref(), Duration::seconds(lifetime_s));
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.use_authority_key_identifier_extension = true;
        if !matches!(subject.identity, Some(Identity::Client { .. })) {
            params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
        }
        if let Some(identity) = subject.identity {
            params.extended_key_usages.push(ExtendedKeyUsagePurpose::ClientAuth);
            params.subject_alt_names.push(uri(identity)?);
        }
        for host in subject.hosts {
            params.subject_alt_names.push(host_name(host)?);
        }
        Ok(params.signed_by(&public_key, &self.issuer).map_err(not_issued)?.pem())
    }
}

fn params(name: &str, organization: Option<&str>, lifetime: Duration) -> CertificateParams {
    let mut params = CertificateParams::default();
    let now = OffsetDateTime::now_utc();
    params.not_before = now - BACKDATED.min(lifetime);
    params.not_after = now + lifetime;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    if let Some(organization) = organization {
        params.distinguished_name.push(DnType::OrganizationName, organization);
    }
    params
}

fn uri(identity: &Identity) -> Result<SanType, Failure> {
    Ok(SanType::URI(identity.to_uri().try_into().map_err(not_issued)?))
}

fn host_name(host: &str) -> Result<SanType, Failure> {
    match host.parse::<IpAddr>() {
        Ok(address) => Ok(SanType::IpAddress(address)),
        Err(_) => Ok(SanType::DnsName(host.to_owned().try_into().map_err(not_issued)?)),
    }
}

fn not_issued(error: rcgen::Error) -> Failure {
    Failure::general(format!("failed to issue the certificate: {error}"))
}

/// What a certificate contains.
pub struct CertificateInfo {
    pub identity: String,
    pub hosts: Vec<String>,
    pub ca: String,
    pub expires_at_s: i64,
}

/// Reads the first certificate of a PEM file.
pub fn read(pem: &[u8]) -> Result<CertificateInfo, String> {
    let (_, pem) = parse_x509_pem(pem).map_err(|_| "the file contains no certificate (PEM)".to_string())?;
    let certificate = pem.parse_x509().map_err(|error| error.to_string())?;
    let mut identity = None;
    let mut hosts = Vec::new();
    for name in alternative_names(&certificate) {
        match name {
            GeneralName::URI(uri) if Identity::has_scheme(uri) => identity = Some(uri.to_string()),
            GeneralName::DNSName(name) => hosts.push(name.to_string()),
            GeneralName::IPAddress(bytes) => hosts.extend(address(bytes).map(|address| address.to_string())),
            _ => {}
        }
    }
    let common_name = |name: &x509_parser::x509::X509Name| {
        name.iter_common_name().next().and_then(|name| name.as_str().ok()).unwrap_or("-").to_owned()
    };
    Ok(CertificateInfo {
        identity: identity.unwrap_or_else(|| common_name(certificate.subject())),
        hosts,
        ca: common_name(certificate.issuer()),
        expires_at_s: certificate.validity().not_after.timestamp(),
    })
}

fn alternative_names<'a>(certificate: &'a X509Certificate<'a>) -> impl Iterator<Item = &'a GeneralName<'a>> {
    let names = certificate.extensions().iter().filter_map(|extension| match extension.parsed_extension() {
        ParsedExtension::SubjectAlternativeName(names) => Some(&names.general_names),
        _ => None,
    });
    names.flatten()
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}

/// Creates everything that a local cluster needs: CAs, nodes' certificates, and a client with all roles.
/// `nodes` yields the id of each node, and the host on which it listens.
pub fn for_local_cluster<'a>(
    dir: &Path,
    cluster: &str,
    nodes: impl Iterator<Item = (u64, &'a str)>,
) -> Result<(), Failure> {
    fs::create_dir_all(dir).during(|| dir.display().to_string())?;
    let validity = Validity { days: 365, renew: false };
    create_cas(dir, cluster, 3_650)?;
    for (id, host) in nodes {
        let mut hosts = [host, "127.0.0.1", "::1", "localhost"].map(String::from).to_vec();
        hosts.dedup();
        node(dir, id, &hosts, validity)?;
    }
    let roles = jangbu_proto::identity::Role::ALL.into_iter().collect();
    client(dir, Grant { name: DEV_CLIENT.into(), roles, ledgers: Ledgers::All }, validity)?;
    Ok(())
}

/// The name of the client that has all roles in a local cluster.
pub const DEV_CLIENT: &str = "dev";

fn check_name(field: &str, name: &str) -> Result<(), Failure> {
    Identity::check_name(field, name).map_err(|malformed| Failure::usage(malformed.to_string()))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use jangbu_proto::identity::{Ledgers, Role, Roles};

    use super::*;

    fn directory(name: &str) -> PathBuf {
        std::env::temp_dir().join(format!("jangbu-cert-{name}-{}", std::process::id()))
    }

    fn shop() -> Grant {
        Grant { name: "shop".into(), roles: Roles::of([Role::Writer]), ledgers: Ledgers::Only(vec![700]) }
    }

    const YEAR: Validity = Validity { days: 365, renew: false };

    #[test]
    fn a_ca_signs_only_as_the_certificate_of_its_key() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        create_cas(dir, "demo", 3_650).unwrap();
        let own = Files::client_ca(dir).certificate;
        let other = Files::peer_ca(dir).certificate;
        let both = [fs::read(&other).unwrap(), fs::read(&own).unwrap()];
        fs::write(&own, &both[0]).unwrap();
        assert!(client(dir, shop(), YEAR).unwrap_err().message.contains("no certificate that matches the key"));
        fs::write(&own, both.concat()).unwrap();
        let issued = fs::read(client(dir, shop(), YEAR).unwrap().certificate).unwrap();
        assert_eq!(read(&issued).unwrap().ca, "demo authority for clients");
    }

    #[test]
    fn certificates_have_their_identity_and_only_the_owner_reads_keys() {
        let dir = directory("made");
        create_cas(&dir, "demo", 3_650).unwrap();
        let [to_peers, to_clients] = node(&dir, 3, &["10.0.0.1".into(), "node3.example".into()], YEAR).unwrap();
        let shop = client(&dir, shop(), YEAR).unwrap();
        let seen = |files: &Files| read(&fs::read(&files.certificate).unwrap()).unwrap();
        assert_eq!(seen(&to_peers).identity, "jangbu://demo/node/3");
        assert_eq!(seen(&to_peers).ca, "demo authority for nodes");
        assert_eq!(seen(&to_clients).hosts, ["10.0.0.1", "node3.example"]);
        assert_eq!(seen(&shop).identity, "jangbu://demo/client/shop?roles=writer&ledgers=700");
        assert_eq!(seen(&shop).ca, "demo authority for clients");
        for files in [&to_peers, &to_clients, &shop, &Files::client_ca(&dir), &Files::peer_ca(&dir)] {
            let key = KeyPair::from_pem(&fs::read_to_string(&files.key).unwrap()).unwrap();
            assert_eq!(key.algorithm(), &PKCS_ECDSA_P256_SHA256);
            let mode = fs::metadata(&files.key).unwrap().permissions().mode();
            assert_eq!(mode & 0o777, 0o600, "{}", files.key.display());
        }
        fs::remove_dir_all(dir).unwrap();
    }

    #[test]
    fn only_renewed_certificates_are_overwritten() {
        let dir = directory("kept");
        create_cas(&dir, "demo", 3_650).unwrap();
        let files = client(&dir, shop(), YEAR).unwrap();
        let before = fs::read(&files.key).unwrap();
        let ca = fs::read(Files::client_ca(&dir).key).unwrap();
        assert_eq!(client(&dir, shop(), YEAR).unwrap_err().kind, Kind::Conflict);
        assert_eq!(create_cas(&dir, "demo", 3_650).unwrap_err().kind, Kind::Conflict);
        assert_eq!(fs::read(&files.key).unwrap(), before);
        client(&dir, shop(), Validity { renew: true, ..YEAR }).unwrap();
        assert_ne!(fs::read(&files.key).unwrap(), before);
        assert_eq!(fs::read(Files::client_ca(&dir).key).unwrap(), ca);
        let left: Vec<_> = fs::read_dir(&dir).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        assert!(left.iter().all(|name| !name.to_string_lossy().starts_with('.')), "{left:?}");
        fs::remove_dir_all(dir).unwrap();
    }

    #[test]
    fn a_renewal_never_replaces_a_ca() {
        let dir = directory("ca");
        create_cas(&dir, "demo", 3_650).unwrap();
        let renew = |name: &str| client(&dir, Grant { name: name.into(), ..shop() }, Validity { renew: true, ..YEAR });
        for name in ["authority", "Authority"] {
            assert_eq!(renew(name).unwrap_err().kind, Kind::Usage, "{name}");
        }
        fs::copy(Files::client_ca(&dir).certificate, Files::client(&dir, "old").certificate).unwrap();
        assert_eq!(renew("old").unwrap_err().kind, Kind::Conflict);
        fs::remove_dir_all(dir).unwrap();
    }

    #[test]
    fn a_renewal_replaces_a_link_and_not_its_target() {
        let dir = directory("link");
        create_cas(&dir, "demo", 3_650).unwrap();
        let target = Files::peer_ca(&dir).key;
        let before = fs::read(&target).unwrap();
        std::os::unix::fs::symlink(&target, Files::client(&dir, &shop().name).key).unwrap();
        client(&dir, shop(), Validity { renew: true, ..YEAR }).unwrap();
        assert_eq!(fs::read(&target).unwrap(), before);
        fs::remove_dir_all(dir).unwrap();
    }

    /// As after a kill between the first and the second of four files, and between the last two.
    #[test]
    fn certificates_of_a_killed_command_are_issued_again() {
        let dir = directory("killed");
        create_cas(&dir, "demo", 3_650).unwrap();
        let [to_peers, to_clients] = node(&dir, 3, &["old.example".into()], YEAR).unwrap();
        let all = [&to_peers.key, &to_peers.certificate, &to_clients.key, &to_clients.certificate];
        for put in [1, 3] {
            let making = dir.join("node-3.making");
            fs::create_dir(&making).unwrap();
            for path in all {
                fs::rename(path, making.join(path.file_name().unwrap())).unwrap();
            }
            for path in &all[..put] {
                fs::hard_link(making.join(path.file_name().unwrap()), path).unwrap();
            }
            node(&dir, 3, &["new.example".into()], YEAR).unwrap();
            assert_eq!(read(&fs::read(&to_clients.certificate).unwrap()).unwrap().hosts, ["new.example"]);
            assert_eq!(fs::read_dir(&dir).unwrap().count(), 8, "no other files are left");
        }
        fs::remove_dir_all(dir).unwrap();
    }

    #[test]
    fn no_certificate_outlives_its_ca() {
        let dir = directory("short");
        create_cas(&dir, "demo", 10).unwrap();
        let failure = client(&dir, shop(), YEAR).unwrap_err();
        assert!(failure.message.contains("expires in"), "{}", failure.message);
        assert!(client(&dir, shop(), Validity { days: 5, renew: false }).is_ok());
        fs::remove_dir_all(dir).unwrap();
    }

    #[test]
    fn a_missing_ca_is_reported_with_advice() {
        let failure = client(&directory("none"), shop(), YEAR).unwrap_err();
        assert!(failure.advice.unwrap().contains("jangbu cert ca"));
    }
}
