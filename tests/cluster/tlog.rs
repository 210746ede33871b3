//! The transparency log in a bucket, and audits of a cluster that lies.
//!
//! Not here: formats, receipts, crashes and other tampering (`services/tlog/tests`).

use std::{
    convert::Infallible,
    fs,
    path::PathBuf,
    sync::atomic::{AtomicBool, Ordering},
    task::{Context, Poll},
};

use jangbu_ledger::Transfer;
use jangbu_proto::jangbu::v1::{Cursor, GetChangeEventsReply, GetChangeEventsRequest, Uint128};
use jangbu_tests::{
    Cluster, DEADLINE, NodeClient, Settings, command_without_aws_variables, damage, jangbu_tlog, open_accounts,
    payment, until_ok,
};
use serde_json::Value;
use tokio::net::TcpListener;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::{
    Request, Response, Status,
    body::Body,
    codegen::{BoxFuture, Service, http},
    server::{Grpc, UnaryService},
    transport::Server,
};
use tonic_prost::ProstCodec;

use crate::backup::signing_storage;
use crate::command::{SUCCESS, UNHEALTHY};

const WRITE: &str = "write --signing-key log.key --salt-file salt";
const AUDIT: &str = "audit --policy policy --signing-key auditor.key --salt-file salt";

/// The number of the event whose amount is altered: in the first tile.
const ALTERED: u64 = 137;

#[tokio::test(flavor = "multi_thread")]
async fn a_log_in_a_bucket_is_written_and_audited_and_gives_receipts() {
    let (cluster, mut tlog) = start().await;
    let buckets = tlog.directory.join("buckets");
    tlog.environment.extend(signing_storage(&buckets).await);
    let location = "s3://money/log";
    let cosigned = "s3://money/cosigned";

    // The second round replaces both checkpoints, and a partial tile by a full one.
    for (count, size, option) in [(200, "200 ", "--init"), (100, "300 ", "--full")] {
        let id = pay(&cluster, count).await[0].id.to_string();
        let (written, _) = tlog.run(SUCCESS, &format!("{WRITE} {location}"));
        let (audited, _) = tlog.run(SUCCESS, &format!("{AUDIT} {location} --out {cosigned} {option}"));
        assert!(written.starts_with(size), "{written}");
        assert_eq!(audited, written);

        let receipt = format!("receipt {location} --policy policy --salt-file salt --checkpoint {cosigned}");
        // Followed, this link would cost the log its key.
        let planted = tlog.directory.join(format!("{id}.tlog-proof"));
        std::os::unix::fs::symlink("log.key", &planted).expect("a link");
        tlog.run(SUCCESS, &format!("{receipt} --transfer {id}"));
        assert!(!planted.is_symlink());
        let (proven, _) = tlog.run(SUCCESS, &format!("verify --policy policy {id}.tlog-proof -o json"));
        let proven: Value = serde_json::from_str(&proven).expect("JSON was asked for");
        assert_eq!(proven["transfer"]["id"], id.as_str(), "{proven}");
    }

    let tiles = buckets.join("money/log/tile");
    let expected = ["0/000", "0/001.p/44", "1/000.p/1", "entries/000", "entries/001.p/44"];
    assert_eq!(damage::files_under(&tiles), expected.map(|name| tiles.join(name)));
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_full_audit_finds_an_altered_old_event() {
    let (cluster, honest) = start().await;
    pay(&cluster, 600).await;
    honest.run(SUCCESS, &format!("{WRITE} log"));
    honest.run(SUCCESS, &format!("{AUDIT} log --out cosigned --init"));

    let alter_amount: Lie = |reply| {
        if let Some(event) = reply.events.iter_mut().find(|event| event.number == ALTERED) {
            event.transfer.as_mut().expect("an event has a transfer").amount = Some(Uint128 { high: 0, low: 1 });
        }
    };
    let deceived = honest.deceived(&cluster, alter_amount).await;

    pay(&cluster, 10).await;
    deceived.run(SUCCESS, &format!("{WRITE} log"));
    let (audited, _) = deceived.run(SUCCESS, &format!("{AUDIT} log --out cosigned"));
    assert!(audited.starts_with("610 "), "{audited}");
    let cosigned = || fs::read(honest.directory.join("cosigned/checkpoint")).expect("there is one");
    let before = cosigned();
    // The operator writes a second log with its own key, to match the altered event.
    deceived.run(SUCCESS, &format!("{WRITE} rewritten"));

    pay(&cluster, 10).await;
    honest.run(SUCCESS, &format!("{WRITE} log"));
    let named = format!("at event {ALTERED}\n");
    let (_, errors) = deceived.run(UNHEALTHY, &format!("{AUDIT} log --out cosigned --full"));
    assert!(errors.contains(&named), "{errors}");

    // An unaltered replica shows which event it is. Without one, the auditor's last checkpoint shows that there is one.
    deceived.run(SUCCESS, &format!("{WRITE} rewritten"));
    let (_, errors) = honest.run(UNHEALTHY, &format!("{AUDIT} rewritten --out cosigned --full"));
    assert!(errors.contains(&named), "{errors}");
    for options in ["--out cosigned --full", "--out cosigned"] {
        let (_, errors) = deceived.run(UNHEALTHY, &format!("{AUDIT} rewritten {options}"));
        assert!(errors.contains("the first 610 events don't match the root"), "{errors}");
    }
    assert_eq!(cosigned(), before);

    honest.run(SUCCESS, &format!("{AUDIT} log --out cosigned --full"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backdated_event_and_a_withheld_one_are_alarms() {
    let (cluster, honest) = start().await;
    pay(&cluster, 3).await;
    honest.run(SUCCESS, &format!("{WRITE} log"));

    let backdate: Lie = |reply| reply.events[1].timestamp = reply.events[0].timestamp;
    // Once only, so that an auditor that just asks again ends, and fails the test.
    let withhold: Lie = |reply| {
        static HAS_LIED: AtomicBool = AtomicBool::new(false);
        if !HAS_LIED.swap(true, Ordering::Relaxed) {
            reply.events.clear();
            reply.cursor = Some(Cursor::default());
            reply.has_more = true;
        }
    };
    for (lie, message) in [(backdate, "event 1 has a timestamp"), (withhold, "withholding event 0")] {
        let deceived = honest.deceived(&cluster, lie).await;
        let (_, errors) = deceived.run(UNHEALTHY, &format!("{AUDIT} log --out cosigned --init"));
        assert!(errors.contains(message), "{errors}");
    }
    assert!(!honest.directory.join("cosigned/checkpoint").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_that_is_dated_in_the_future_does_not_escape_the_merge_delay() {
    const DAY_NS: u64 = 86_400 * 1_000_000_000;
    let (cluster, honest) = start().await;
    honest.run(SUCCESS, &format!("{WRITE} log"));
    pay(&cluster, 1).await;

    let postdate: Lie = |reply| {
        for event in &mut reply.events {
            event.timestamp += DAY_NS;
        }
    };
    let deceived = honest.deceived(&cluster, postdate).await;
    let (_, errors) = deceived.run(UNHEALTHY, &format!("{AUDIT} log --out cosigned --init"));
    assert!(errors.contains("in the future"), "{errors}");
}

/// Where and with which environment `jangbu-tlog` runs.
struct Tlog {
    directory: PathBuf,
    environment: Vec<(&'static str, String)>,
}

impl Tlog {
    /// Asserts the exit code, and returns standard output and standard error.
    fn run(&self, expected: i32, arguments: &str) -> (String, String) {
        let mut command = command_without_aws_variables(&jangbu_tlog());
        command.args(arguments.split(' ')).current_dir(&self.directory).envs(self.environment.clone());
        let ended = tokio::task::block_in_place(|| command.output()).expect("the command starts");
        let [output, errors] = [&ended.stdout, &ended.stderr].map(|bytes| String::from_utf8_lossy(bytes).into_owned());
        assert_eq!(ended.status.code(), Some(expected), "jangbu-tlog {arguments}:\n{output}\n{errors}");
        (output, errors)
    }

    /// The same directory, with a [`Forger`] in the place of the cluster.
    async fn deceived(&self, cluster: &Cluster, lie: Lie) -> Tlog {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("it is bound").to_string();
        let forger = Forger(cluster.client(1).clone(), lie);
        tokio::spawn(Server::builder().serve_with_incoming(forger, TcpListenerStream::new(listener)));
        Tlog { directory: self.directory.clone(), environment: vec![("JANGBU_GRPC_ENDPOINTS", address)] }
    }
}

/// Starts one node, and makes keys, a salt, a policy, and the certificate of a reader of all ledgers.
async fn start() -> (Cluster, Tlog) {
    let cluster = Cluster::start_with(Settings { nodes_count: 1, ..Settings::default() }).await;
    open_accounts(&cluster, 1).await;
    let certs = cluster.certs.as_ref().expect("it has TLS");
    let reader = certs.client("tlog", "reader", "all");
    let environment = vec![
        ("JANGBU_GRPC_ENDPOINTS", cluster.node(1).addresses.client.clone()),
        ("JANGBU_CA", certs.dir.join("client-authority.crt").display().to_string()),
        ("JANGBU_CERT", reader.certificate.display().to_string()),
        ("JANGBU_KEY", reader.key.display().to_string()),
    ];
    let tlog = Tlog { directory: cluster.node(1).data.with_file_name("tlog"), environment };
    fs::create_dir(&tlog.directory).expect("the test's directory takes directories");
    let (log_key, _) = tlog.run(SUCCESS, "keygen ledger.example/1 --out log.key");
    let (auditor_key, _) = tlog.run(SUCCESS, "keygen auditor.example --out auditor.key --cosigner");
    fs::write(tlog.directory.join("policy"), [log_key, auditor_key].concat()).expect("the directory takes files");
    tlog.run(SUCCESS, "saltgen --out salt");
    (cluster, tlog)
}

async fn pay(cluster: &Cluster, count: usize) -> Vec<Transfer> {
    let transfers: Vec<Transfer> = (0..count).map(|_| payment(100)).collect();
    until_ok("the payments are made", async || cluster.client(1).create_transfers(&transfers, DEADLINE).await).await;
    transfers
}

type Lie = fn(&mut GetChangeEventsReply);

/// A proxy for a node's `GetChangeEvents`, in plain text, that changes each reply.
#[derive(Clone)]
struct Forger(NodeClient, Lie);

impl UnaryService<GetChangeEventsRequest> for Forger {
    type Response = GetChangeEventsReply;
    type Future = BoxFuture<Response<GetChangeEventsReply>, Status>;

    fn call(&mut self, request: Request<GetChangeEventsRequest>) -> Self::Future {
        let mut node = self.0.ledger();
        let lie = self.1;
        Box::pin(async move {
            let mut reply = node.get_change_events(request.into_inner()).await?.into_inner();
            lie(&mut reply);
            Ok(Response::new(reply))
        })
    }
}

impl Service<http::Request<Body>> for Forger {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<http::Response<Body>, Infallible>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        assert_eq!(request.uri().path(), "/jangbu.v1.Ledger/GetChangeEvents");
        let forger = self.clone();
        Box::pin(async move {
            let mut grpc = Grpc::new(ProstCodec::<GetChangeEventsReply, GetChangeEventsRequest>::default());
            Ok(grpc.unary(forger, request).await)
        })
    }
}
