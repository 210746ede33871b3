//! TLS tests: only valid credentials are reloaded, and a failed handshake reports its cause.

use std::{fs, path::PathBuf, sync::atomic::AtomicU32, sync::atomic::Ordering};

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, date_time_ymd};
use tempfile::TempDir;
use tokio_rustls::{
    TlsConnector,
    rustls::{
        ClientConfig, RootCertStore,
        crypto::{
            CryptoProvider,
            aws_lc_rs::{default_provider, kx_group},
        },
    },
};

use super::*;

const HOST: &str = "node.example";

type Ca = CertifiedIssuer<'static, KeyPair>;

/// Seconds since the Unix epoch.
fn day(year: i32, month: u8, day: u8) -> Duration {
    Duration::from_secs(date_time_ymd(year, month, day).unix_timestamp() as u64)
}

fn now() -> Duration {
    day(2026, 6, 1)
}

fn ca_params(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params
}

fn ca(name: &str) -> Ca {
    Ca::self_signed(ca_params(name), KeyPair::generate().unwrap()).unwrap()
}

/// Certificate and key for a host, valid for the given years.
fn certificate(issuer: &Ca, host: &str, years: std::ops::Range<i32>) -> (String, String) {
    let mut params = CertificateParams::new([host.to_owned()]).unwrap();
    params.not_before = date_time_ymd(years.start, 1, 1);
    params.not_after = date_time_ymd(years.end, 1, 1);
    let key = KeyPair::generate().unwrap();
    (params.signed_by(&key, issuer).unwrap().pem(), key.serialize_pem())
}

/// A directory with the files of one port.
struct Files {
    directory: TempDir,
    count: AtomicU32,
}

impl Files {
    fn new(ca: &str, (certificate, key): &(String, String)) -> Self {
        let files = Self { directory: TempDir::new().unwrap(), count: AtomicU32::new(0) };
        files.put("ca", ca);
        files.put_own(certificate, key);
        files
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Replaces a file by another one, which is told from all earlier ones by its inode: they are still there.
    fn put(&self, name: &str, text: &str) {
        let new = self.path(&self.count.fetch_add(1, Ordering::Relaxed).to_string());
        fs::write(&new, text).unwrap();
        let _ = fs::remove_file(self.path(name)); // there may be none yet
        fs::hard_link(&new, self.path(name)).unwrap();
    }

    fn put_own(&self, certificate: &str, key: &str) {
        self.put("key", key);
        self.put("certificate", certificate);
    }

    fn open(&self) -> Arc<TlsCredentials> {
        self.open_verified_by(None)
    }

    fn open_verified_by(&self, ca: Option<PathBuf>) -> Arc<TlsCredentials> {
        let own = Some(CertificateFiles { certificate: self.path("certificate"), key: self.path("key") });
        let files = TlsFiles { ca: self.path("ca"), own };
        let name = OwnName::Address { address: format!("{HOST}:7400"), ca };
        TlsCredentials::open(files, ClientAuth::Optional, Some(name)).unwrap()
    }
}

/// What is reported of files that are there for several seconds: the first time nothing, as they may be half-written.
fn refusal(credentials: &TlsCredentials) -> String {
    assert!(!credentials.refresh(now()).expect("it isn't reported at once"));
    let refusal = credentials.refresh(now()).expect_err("it is refused");
    assert!(!credentials.refresh(now()).expect("it is reported once"));
    refusal.to_string()
}

#[test]
fn files_with_byte_order_marks_are_read_whole() {
    let root = ca("root");
    let marked = |pem: &str| format!("\u{feff}{pem}");
    let (certificate, key) = certificate(&root, HOST, 2026..2027);
    let bundle = marked(&ca("other").pem()) + &marked(&root.pem());
    let files = Files::new(&bundle, &(marked(&certificate), marked(&key)));
    assert!(files.open().faults(now()).is_empty());
}

#[test]
fn a_certificate_that_others_refuse_replaces_none_that_they_accept() {
    let root = ca("root");
    let other = ca("other");
    let good = certificate(&root, HOST, 2026..2027);
    let files = Files::new(&root.pem(), &good);
    let credentials = files.open();
    assert!(credentials.faults(now()).is_empty());
    let expires_at_s = credentials.own().unwrap().expires_at_s;

    let between_key = KeyPair::generate().unwrap();
    let between = Ca::signed_by(ca_params("between"), between_key, &root).unwrap();
    let chained = certificate(&between, HOST, 2026..2028);
    let new = certificate(&root, HOST, 2026..2028);
    let refused = [
        (certificate(&root, HOST, 2025..2026), "has expired"),
        (certificate(&root, HOST, 2027..2028), "shows an earlier time"),
        (certificate(&other, HOST, 2026..2028), "any CA in"),
        (chained.clone(), "intermediate certificates must follow"),
        (certificate(&root, "another.example", 2026..2028), "isn't valid for the host in node.example:7400"),
        ((new.0.clone(), good.1.clone()), "doesn't match the certificate"),
        ((between.pem() + &chained.0, chained.1.clone()), "that matches the key must come first"),
        ((String::new(), new.1.clone()), "contains no certificate"),
    ];
    for ((certificate, key), expected) in refused {
        files.put_own(&certificate, &key);
        let refusal = refusal(&credentials);
        assert!(refusal.contains(expected) && refusal.contains(files.directory.path().to_str().unwrap()), "{refusal}");
        assert_eq!(credentials.own().unwrap().expires_at_s, expires_at_s, "{expected}: the old one stays in use");
    }
    // A CA that hasn't signed the certificate beside it.
    files.put_own(&good.0, &good.1);
    files.put("ca", &other.pem());
    assert!(refusal(&credentials).contains("any CA in"));

    files.put("ca", &(other.pem() + &root.pem()));
    files.put_own(&(chained.0 + &between.pem()), &chained.1);
    assert!(credentials.refresh(now()).unwrap());
    assert!(credentials.own().unwrap().expires_at_s > expires_at_s);
    assert!(!credentials.refresh(now()).unwrap());
}

#[test]
fn a_certificate_is_not_used_before_it_is_valid() {
    let root = ca("root");
    let files = Files::new(&root.pem(), &certificate(&root, HOST, 2026..2028));
    let credentials = files.open();
    let (certificate, key) = certificate(&root, HOST, 2027..2029);
    files.put_own(&certificate, &key);
    refusal(&credentials);
    assert!(credentials.refresh(day(2027, 1, 2)).unwrap(), "though the files haven't changed since");
}

#[test]
fn a_certificate_with_a_fault_is_opened_and_named_and_its_successor_may_have_the_same() {
    // The clients know this CA, and the node doesn't.
    let clients = ca("clients");
    let public = ca("public");
    let files = Files::new(&clients.pem(), &certificate(&public, HOST, 2025..2026));
    let credentials = files.open();
    let faults: Vec<String> = credentials.faults(now()).iter().map(ToString::to_string).collect();
    assert!(faults.len() == 2 && faults[0].contains("has expired") && faults[1].contains("any CA in"), "{faults:?}");
    let (certificate, key) = certificate(&public, HOST, 2026..2027);
    files.put_own(&certificate, &key);
    assert!(credentials.refresh(now()).unwrap());
    assert_eq!(credentials.faults(now()).len(), 1);
}

#[test]
fn a_server_can_change_to_a_ca_that_only_its_clients_trust() {
    let clients = ca("clients");
    let company = ca("company");
    let files = Files::new(&clients.pem(), &certificate(&clients, HOST, 2026..2027));
    files.put("trusted by clients", &(clients.pem() + &company.pem()));
    let credentials = files.open_verified_by(Some(files.path("trusted by clients")));

    let (chain, key) = certificate(&ca("stranger"), HOST, 2026..2027);
    files.put_own(&chain, &key);
    assert!(refusal(&credentials).contains("trusted by clients; any intermediate"));

    let (chain, key) = certificate(&company, HOST, 2026..2027);
    files.put_own(&chain, &key);
    assert!(credentials.refresh(now()).unwrap());
    assert_eq!(credentials.faults(now()), []);
}

#[test]
fn a_renewal_is_overdue_in_the_last_tenth_of_the_lifetime_but_at_most_for_a_week() {
    let root = ca("root");
    let yearly = Files::new(&root.pem(), &certificate(&root, HOST, 2026..2027)).open();
    assert!(!yearly.is_renewal_overdue(day(2026, 12, 24)));
    assert!(yearly.is_renewal_overdue(day(2026, 12, 26)));

    let mut params = CertificateParams::new([HOST.to_owned()]).unwrap();
    params.not_before = date_time_ymd(2026, 1, 1);
    params.not_after = date_time_ymd(2026, 1, 2);
    let key = KeyPair::generate().unwrap();
    let daily = Files::new(&root.pem(), &(params.signed_by(&key, &root).unwrap().pem(), key.serialize_pem())).open();
    assert!(!daily.is_renewal_overdue(day(2026, 1, 1) + Duration::from_hours(21)));
    assert!(daily.is_renewal_overdue(day(2026, 1, 1) + Duration::from_hours(22)));
    assert!(daily.is_renewal_overdue(day(2026, 1, 3)), "it has expired");
}

/// The client's and the server's end of a new connection.
async fn ends(client: &Arc<TlsCredentials>, server: &Arc<TlsCredentials>) -> (Io, Io) {
    let [client, server] = [client, server].map(|own| TlsTransport::to_hosts(Arc::new(TcpTransport), own.clone()));
    let Listener { address, mut incoming } = server.listen("127.0.0.1:0".into()).await.unwrap();
    let accepting = async {
        let mut io = incoming.next().await.unwrap().io;
        io.flush().await.expect("the handshake succeeds");
        io
    };
    let (opened, accepted) = tokio::join!(client.connect(address), accepting);
    (opened.unwrap(), accepted)
}

#[tokio::test]
async fn a_client_connects_with_replaced_files_without_being_told_to_reload_them() {
    let [old, new] = ["old", "new"].map(ca);
    let issue = |issuer: &Ca| certificate(issuer, "127.0.0.1", 2020..2100);
    let client_files = Files::new(&old.pem(), &issue(&old));
    let client = client_files.open();

    let (chain, key) = issue(&new);
    client_files.put("ca", &new.pem());
    client_files.put_own(&chain, &key);
    ends(&client, &Files::new(&new.pem(), &issue(&new)).open()).await;
}

#[tokio::test]
async fn the_key_exchange_is_post_quantum_if_the_client_offers_that() {
    let root = ca("root");
    let files = Files::new(&root.pem(), &certificate(&root, "127.0.0.1", 2020..2100));
    let server = TlsTransport::to_hosts(Arc::new(TcpTransport), files.open());
    let Listener { address, mut incoming } = server.listen("127.0.0.1:0".into()).await.unwrap();
    let mut roots = RootCertStore::empty();
    roots.add(root.der().clone()).unwrap();

    let usual = (default_provider().kx_groups, kx_group::X25519MLKEM768);
    let classical = (vec![kx_group::X25519], kx_group::X25519);
    for (kx_groups, expected) in [usual, classical] {
        let provider = Arc::new(CryptoProvider { kx_groups, ..default_provider() });
        let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
        let config = builder.with_root_certificates(roots.clone()).with_no_client_auth();
        let io = TcpTransport.connect(address.clone()).await.unwrap();
        let connecting = TlsConnector::from(Arc::new(config)).connect("127.0.0.1".try_into().unwrap(), io);
        let mut accepted = incoming.next().await.unwrap().io;

        // The server refuses the client for its missing certificate, but only after the key exchange.
        let (connected, _) = tokio::join!(connecting, accepted.flush());
        let (_, session) = connected.unwrap().into_inner();
        assert_eq!(session.negotiated_key_exchange_group().unwrap().name(), expected.name());
    }
}

#[tokio::test]
async fn removing_a_ca_closes_only_its_connections_whichever_end_has_opened_them() {
    let old = ca("old");
    let new = ca("new");
    let both = [old.pem(), new.pem()].concat();
    let files_of = |issuer: &Ca| Files::new(&both, &certificate(issuer, "127.0.0.1", 2020..2100));
    for (issuer, stays) in [(&old, false), (&new, true)] {
        let files = files_of(&new);
        let here = files.open();
        let there = files_of(issuer).open();
        let (opened, mut its_server) = ends(&here, &there).await;
        let (mut its_client, accepted) = ends(&there, &here).await;
        for other_end in [&mut its_server, &mut its_client] {
            other_end.write_u8(7).await.unwrap();
            other_end.flush().await.unwrap();
        }
        files.put("ca", &new.pem());
        assert!(here.refresh(now()).unwrap());
        for mut end in [opened, accepted] {
            assert_eq!(end.read_u8().await.is_ok(), stays);
            assert_eq!(end.write_u8(7).await.is_ok(), stays);
        }
    }
}

#[tokio::test]
async fn tls_against_plain_text_or_the_reverse_is_reported_as_such() {
    let root = ca("root");
    let files = Files::new(&root.pem(), &certificate(&root, "127.0.0.1", 2020..2100));
    let tls: Arc<dyn Transport> = Arc::new(TlsTransport::to_hosts(Arc::new(TcpTransport), files.open()));
    let plain: Arc<dyn Transport> = Arc::new(TcpTransport);
    let settings = Http2Settings::default();
    for (here, there, expected) in [(&plain, &tls, "the node speaks TLS"), (&tls, &plain, "this port uses plain text")]
    {
        let listener = there.listen("127.0.0.1:0".into()).await.unwrap();
        let address = listener.address.clone();
        let echo = Echo { hold: Arc::new(tokio::sync::Semaphore::new(1_000)) };
        let server = Server::new(Routes::new(echo));
        let serving = tokio::spawn(async move {
            let never = std::future::pending();
            serve(server, listener, &Http2Settings::default(), Arc::default(), never, Duration::ZERO).await
        });
        let refused = ask(&channel(here.clone(), &address, &settings).unwrap()).await.unwrap_err();
        assert!(refused.message().contains(expected), "{refused:?}");
        assert!(is_echo(ask(&channel(there.clone(), &address, &settings).unwrap()).await));
        serving.abort();
    }
}
