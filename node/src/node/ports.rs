//! Serves the ports of a node: for clients and operators, for other nodes, and for monitoring.
//!
//! Not here: the services behind them (`api`), HTTP/2 and TLS (`transport`).

use std::{convert::Infallible, future::pending, sync::Arc, time::Duration};

use futures_util::StreamExt as _;
use jangbu_proto::{
    CLIENT_API_DESCRIPTORS, PEER_MESSAGE_BYTES_MAX,
    batch::ADMIN_BYTES_MAX,
    cluster::v1::{operator_server::OperatorServer, peer_server::PeerServer},
    jangbu::v1::ledger_server::LedgerServer,
};
use jangbu_transport::{Http2Settings, Listener, Server, Transport, serve, serve_http};
use tokio::{
    sync::mpsc,
    time::{MissedTickBehavior, interval},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::service::Routes;
use tonic_health::{
    ServingStatus,
    server::{HealthReporter, health_reporter},
};

use crate::{
    api::{
        SMALL_MESSAGE_BYTES_MAX, authentication::PeerAuthorizer, backup::BackupApi, client_gate::ClientGate,
        early_refusal::LedgerRefusal, handshake_gate::handshake_gate, http::HttpApi, ledger::LedgerApi,
        monitoring::MonitoringPort, operator::OperatorApi, peer::PeerApi, starting::StartingAuthorizer,
    },
    auth::{authorization::ClientAuthorizer, credentials::Credentials, oidc::Oidc, tls::TlsIdentity},
    config::{Listen, NodeConfig},
    environment::Environment,
    error::NodeError,
    group::{Group, tokens::ReplicaTokens},
    integrity::verification::Verifier,
    limits::concurrency::ClientPort,
    peers::member_addresses::MemberAddresses,
    process::Process,
    service::LedgerService,
};

/// How often gRPC's health service is updated from the node's status.
const HEALTH_EVERY: Duration = Duration::from_millis(100);

/// How long a read replica keeps a client's connection. A new read replica gets its share of the clients in this time.
const READ_REPLICA_CONNECTION_AGE: Duration = Duration::from_secs(30);

/// Opens and serves the monitoring port, if one is configured.
pub async fn open_monitoring(
    config: &NodeConfig,
    environment: &Environment,
) -> Result<Option<MonitoringPort>, NodeError> {
    let Some(address) = &config.listen.metrics else { return Ok(None) };
    // No TLS: health and metrics hold no secret, and monitoring systems rarely have certificates.
    let listener = listen(&*environment.transport, address).await?;
    Ok(Some(MonitoringPort::serve(listener, config.http2_of_monitoring())))
}

/// Binds the port for other nodes.
pub async fn bind_peer_port(
    config: &NodeConfig,
    environment: &Environment,
    tls: Option<&TlsIdentity>,
) -> Result<Listener, NodeError> {
    let plain = environment.transport.clone();
    match tls {
        Some(tls) => listen(&tls.peer_transport(plain), &config.listen.peer).await,
        None => listen(&*plain, &config.listen.peer).await,
    }
}

/// Closes each connection that arrives, so that its caller waits for no timeout. Runs until it is dropped.
pub async fn close_connections(listener: &mut Listener) -> Infallible {
    while let Some(connection) = listener.incoming.next().await {
        drop(connection);
    }
    pending().await
}

/// Answers the peers that ask whether they may start (`api/starting.rs`). Runs until it is dropped, which closes their
/// connections but leaves the port bound.
pub async fn serve_while_starting(process: &Process, listener: &mut Listener) -> Infallible {
    let authorizer = StartingAuthorizer {
        cluster: process.config.tls.accepted_cluster(),
        clock: process.environment.clock.clone(),
        peers: process.peers.common.clone(),
    };
    let server = Server::with_auth(Routes::default(), Arc::new(authorizer));
    let (connections, incoming) = mpsc::channel(1);
    let borrowed = Listener { address: listener.address.clone(), incoming: ReceiverStream::new(incoming).boxed() };
    let pass_on = async {
        while let Some(connection) = listener.incoming.next().await {
            let _ = connections.send(connection).await;
        }
    };
    let settings = process.config.http2();
    tokio::join!(pass_on, serve(server, borrowed, &settings, Arc::default(), pending(), Duration::ZERO));
    pending().await
}

/// The ports for clients and for other nodes, bound but not yet served.
pub struct Listeners {
    pub client: Listener,
    pub peer: Listener,
    pub api: Option<Listener>,
}

impl Listeners {
    /// Binds the ports for clients, beside the peer port that is bound already.
    pub async fn open(
        peer: Listener,
        config: &NodeConfig,
        environment: &Environment,
        tls: Option<&TlsIdentity>,
    ) -> Result<Self, NodeError> {
        let plain = environment.transport.clone();
        let client = match tls {
            Some(tls) => listen(&tls.client_transport(plain.clone()), &config.listen.client).await?,
            None => listen(&*plain, &config.listen.client).await?,
        };

        let Some(api_address) = &config.listen.api else { return Ok(Self { client, peer, api: None }) };
        let api = match tls {
            Some(tls) => listen(&tls.client_transport(plain).accepting_http1(), api_address).await?,
            None => listen(&*plain, api_address).await?,
        };
        Ok(Self { client, peer, api: Some(api) })
    }

    /// Replaces each address with port 0 by the one that was bound, so that a node that reopens keeps its ports.
    pub fn keep_chosen_ports(&self, listen: &mut Listen) {
        let api = listen.api.as_mut().zip(self.api.as_ref());
        let required = [(&mut listen.client, &self.client), (&mut listen.peer, &self.peer)];
        for (address, listener) in required.into_iter().chain(api) {
            if port_of(address) == 0 {
                address.clone_from(&listener.address);
            }
        }
    }

    /// Serves these ports, each until its tasks are stopped, and lets the monitoring port report the node's health.
    pub async fn serve(
        self,
        process: &Arc<Process>,
        group: &Arc<Group>,
        monitoring: Option<&MonitoringPort>,
    ) -> Result<(), NodeError> {
        let operator = OperatorServer::new(OperatorApi {
            process: process.clone(),
            group: group.clone(),
            backup: BackupApi::new(process.clone(), group.clone()),
            verifier: Arc::new(Verifier::new(group.state.clone())),
            metrics_port: monitoring.map_or(0, |monitoring| port_of(&monitoring.address)),
        });
        // Both ports for clients share the gate, so that a caller's rate limit covers all its calls.
        let gate = Arc::new(ClientGate {
            authorizer: client_authorizer(process, group),
            identity: process.identity.clone(),
            outcomes: group.outcomes.clone(),
        });
        let client = client_server(process, group, gate.clone(), operator.clone()).await?;
        let peer = peer_server(process, group, operator);

        spawn_peer_port(process, group, peer, self.peer);
        spawn_client_port(process, group, client, self.client);
        if let Some(listener) = self.api {
            let service = LedgerService::new(process, group);
            let api = Arc::new(HttpApi { process: process.clone(), service, gate });
            spawn_api_port(process, api, listener);
        }
        if let Some(monitoring) = monitoring {
            monitoring.report(Some(group.clone()));
        }
        Ok(())
    }
}

/// Serves other nodes until the background tasks are stopped.
fn spawn_peer_port(process: &Process, group: &Group, server: Server, listener: Listener) {
    let members = MemberAddresses::default();
    process.background.spawn(members.clone().follow(group.raft.clone(), process.environment.transport.clone()));
    let listener = members.mark_connections(listener);

    let connection_ended = process.peers.common.connection_ended.clone();
    let stop = process.background.stop.clone();
    let settings = process.config.http2();
    process.background.spawn_to_end(async move {
        serve(server, listener, &settings, connection_ended, stop.cancelled(), Duration::ZERO).await;
    });
}

/// Serves gRPC clients until the clients' tasks are stopped, and then lets their calls finish.
fn spawn_client_port(process: &Process, group: &Group, server: Server, listener: Listener) {
    let stop = process.clients.stop.clone();
    let grace = process.config.limits.drain_max();
    let settings = settings_of_clients(process);
    let state = group.state.clone();
    let refusal = LedgerRefusal::new(process.concurrency.clone(), &process.metrics, move || state.charts());
    let server = server.with_gate(handshake_gate(process, ClientPort::Grpc));
    let listener = listener.with_early_refusal(refusal, settings.streams_max);
    process.clients.spawn_to_end(async move {
        serve(server, listener, &settings, Arc::default(), stop.cancelled(), grace).await;
    });
}

/// Serves the HTTP API until the clients' tasks are stopped, and then lets its calls finish.
fn spawn_api_port(process: &Process, api: Arc<HttpApi>, listener: Listener) {
    let stop = process.clients.stop.clone();
    let grace = process.config.limits.drain_max();
    let settings = settings_of_clients(process);
    process.clients.spawn_to_end(async move {
        serve_http(api, listener, &settings, stop.cancelled(), grace).await;
    });
}

fn settings_of_clients(process: &Process) -> Http2Settings {
    let connection_age_max = process.identity.info.read_replica.then_some(READ_REPLICA_CONNECTION_AGE);
    Http2Settings { connection_age_max, ..process.config.http2_of_clients() }
}

async fn listen(transport: &dyn Transport, address: &str) -> Result<Listener, NodeError> {
    let listening = transport.listen(address.to_owned()).await;
    listening.map_err(|source| NodeError::Listen { address: address.to_owned(), source })
}

fn port_of(address: &str) -> u16 {
    address.rsplit_once(':').and_then(|(_, port)| port.parse().ok()).unwrap_or(0)
}

fn client_authorizer(process: &Process, group: &Group) -> ClientAuthorizer {
    let credentials = process.config.tls.accepted_cluster().map(|cluster| Credentials {
        cluster,
        clock: process.clock.clone(),
        tokens: Arc::new(ReplicaTokens { state: group.state.clone(), reader: group.reader.clone() }),
        oidc: start_oidc(process),
    });
    let authorizer = ClientAuthorizer::new(credentials, process.config.limits.identity_calls_per_second)
        .naming_callers(process.environment.caller_name_without_tls);
    if process.identity.info.read_replica { authorizer.of_read_replica() } else { authorizer }
}

/// Reads the keys of the OIDC providers, and starts the task that follows them. Returns `None` without a provider.
fn start_oidc(process: &Process) -> Option<Arc<Oidc>> {
    if process.config.oidc.is_empty() {
        return None;
    }
    let oidc = Arc::new(Oidc::open(&process.config.oidc, process.metrics.clone()));
    process.background.spawn(oidc.clone().watch());
    Some(oidc)
}

/// Builds the gRPC server of the client port, with the ledger, operator, health and reflection services. Also starts
/// the task that keeps the health service up to date.
async fn client_server(
    process: &Arc<Process>,
    group: &Arc<Group>,
    gate: Arc<ClientGate>,
    operator: OperatorServer<OperatorApi>,
) -> Result<Server, NodeError> {
    let (reporter, health_service) = health_reporter();
    // A new reporter says "serving", so the true status must be set before the port is served.
    let reported = report(&reporter, group, None).await;
    // Operators are answered also without a quorum.
    reporter.set_service_status("cluster.v1.Operator", ServingStatus::Serving).await;
    process.background.spawn(report_health(reporter, group.clone(), reported));

    let reflection = tonic_reflection::server::Builder::configure()
        .register_encoded_file_descriptor_set(CLIENT_API_DESCRIPTORS)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
        .build_v1()
        .map_err(|error| NodeError::Config(error.to_string()))?;
    let limits = &process.config.limits;
    let service = LedgerService::new(process, group);
    let ledger = LedgerServer::new(LedgerApi { process: process.clone(), service, outcomes: group.outcomes.clone() });
    let routes = Routes::new(ledger.max_decoding_message_size(limits.message_bytes_max))
        .add_service(operator.max_decoding_message_size(ADMIN_BYTES_MAX))
        .add_service(health_service.max_decoding_message_size(SMALL_MESSAGE_BYTES_MAX))
        .add_service(reflection.max_decoding_message_size(SMALL_MESSAGE_BYTES_MAX));
    Ok(Server::with_auth(routes, gate))
}

fn peer_server(process: &Arc<Process>, group: &Arc<Group>, operator: OperatorServer<OperatorApi>) -> Server {
    let cluster = process.config.tls.accepted_cluster();
    let clock = process.clock.clone();
    let authorizer = PeerAuthorizer { cluster, clock, envelope_check: group.envelope_check.clone() };
    let backup = BackupApi::new(process.clone(), group.clone());
    let peer = PeerServer::new(PeerApi { process: process.clone(), group: group.clone(), backup })
        .max_decoding_message_size(PEER_MESSAGE_BYTES_MAX)
        .max_encoding_message_size(PEER_MESSAGE_BYTES_MAX);
    Server::with_auth(Routes::new(peer).add_service(operator), Arc::new(authorizer))
}

/// Keeps gRPC's health service up to date, which load balancers ask.
async fn report_health(reporter: HealthReporter, group: Arc<Group>, mut reported: ServingStatus) {
    let mut ticks = interval(HEALTH_EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        reported = report(&reporter, &group, Some(reported)).await;
    }
}

/// Returns the current serving status. Reports it only if it differs from `before`, because each report is sent to
/// every client that watches.
async fn report(reporter: &HealthReporter, group: &Group, before: Option<ServingStatus>) -> ServingStatus {
    let status = match group.status().not_ready_because() {
        None => ServingStatus::Serving,
        Some(_) => ServingStatus::NotServing,
    };
    if before != Some(status) {
        for service in ["", "jangbu.v1.Ledger"] {
            reporter.set_service_status(service, status).await;
        }
    }
    status
}
