//! Adds the read replicas to the cluster, and reads from them: through the library's read endpoints, and directly.
//!
//! Invariants
//! * A read with bounded staleness shows all that its session has seen, whether at a voter or at a read replica.
//! * A read makes at most one short attempt at a read endpoint, and fails only after it has asked a voter.
//! * Writes, `resolve`, and a clone without read endpoints use only the voters.
//! * A read replica refuses writes and operators' calls, and serves no read before it has first caught up.
//!
//! Not here: the check of what a read returns (`auditor.rs`), and the faults (`plan/generate/read_replicas.rs`).

use std::{
    sync::{Arc, mpsc},
    time::Duration,
};

use futures_util::future::{join_all, join3};
use jangbu_client::{AttemptHook, AttemptReport, Client, ClientConfig, ClusterId};
use jangbu_ledger::TransferId;
use jangbu_proto::cluster::v1::{AddMemberRequest, StatusRequest};
use tokio::time::{sleep, timeout};

use super::{
    CallerConfig, HEALING_MAX, OperatorApi, RETRY_PAUSE, Retries, Stub, balance_inquiry, client_address, client_config,
    connect, first_id, next_payment, peer_address, recorded_call,
};
use crate::{
    auditor::records::{Answer, Level, Op},
    client_adapter,
    invariants::{READ_ENDPOINTS_ARE_OPTIONAL, READ_REPLICAS_REFUSE_RIGHTLY},
    marks,
    random::Rng,
    recorder::{Phase, Recorder},
};

/// The session's number among the clients. The direct readers have the numbers that follow.
pub const NUMBER: u32 = 8_650;

/// This deadline is long enough for the library to give a read endpoint its full 250 ms.
const DEADLINE: Duration = Duration::from_millis(1_200);

/// The deadline of a client that knows a single node, and so needs no time to fall back to another.
const SINGLE_NODE_DEADLINE: Duration = Duration::from_millis(400);

/// The documented limit of an attempt at a read endpoint, and a few steps of the simulated clock.
const ATTEMPT_MAX: Duration = Duration::from_millis(255);

/// Each short session opens a connection to every node, which slows a run.
const SHORT_SESSION_PAUSE: Duration = Duration::from_millis(300);

/// Even a node that is cut off meets this bound, so only the session keeps such a read from going back in time.
const LOOSELY_BOUNDED: Level = Level::Bounded { max_ms: 10_000 };

const LEVELS: [Level; 4] = [Level::Linearizable, Level::Bounded { max_ms: 100 }, LOOSELY_BOUNDED, Level::Local];

/// Makes the read replicas members, if the run has any. Repeats the call until it succeeds.
pub(super) async fn add_to_cluster(recorder: &Recorder, operator: &OperatorApi) {
    let peer_addresses: Vec<String> = recorder.data().read_replicas.iter().copied().map(peer_address).collect();
    if peer_addresses.is_empty() {
        return;
    }
    let request = AddMemberRequest { peer_addresses };
    while let Err(error) = operator.call(Stub::add_member, request.clone()).await {
        recorder.line("bootstrap", "note", format!("add read replicas: {}", error.message()));
        sleep(Duration::from_millis(200)).await;
    }
}

/// Runs the sessions with read endpoints, and one direct reader for each read replica, until the load ends.
pub async fn readers(recorder: Recorder, config: CallerConfig) {
    let replicas = recorder.data().read_replicas.clone();
    let config = CallerConfig { deadline: DEADLINE, attempts_max: 1, ..config };
    let session = Session::new(&recorder, &config, &replicas);
    let direct_readers = replicas.iter().map(|replica| read_directly(&recorder, &config, *replica));

    recorder.data().callers_running += 1;
    join3(session.run(), run_short_sessions(&recorder, &config, &replicas), join_all(direct_readers)).await;
    recorder.data().callers_running -= 1;
}

/// Pauses until the next call is due. Returns `false` if the load has ended.
async fn wait_for_turn(recorder: &Recorder, rng: &mut Rng) -> bool {
    while recorder.phase() <= Phase::Load {
        sleep(Duration::from_millis(rng.range(50, 300))).await;
        if recorder.is_under_load() {
            return true;
        }
    }
    false
}

/// Creates a client whose only ordinary endpoint is this node.
fn client_of(config: &CallerConfig, node: usize) -> Client {
    connect([node], config.client_config())
}

/// Returns the cluster's id, if the latest status of any node names a leader.
fn cluster_id(recorder: &Recorder) -> Option<ClusterId> {
    let data = recorder.data();
    let mut statuses = data.observations.values().map(|observation| &observation.status);
    let status = statuses.find(|status| status.leader_id != 0)?;
    <[u8; 16]>::try_from(&status.cluster_id[..]).ok().map(ClusterId)
}

/// Calls a read replica as its only endpoint, so that no voter hides what the read replica answers.
async fn read_directly(recorder: &Recorder, config: &CallerConfig, replica: usize) {
    let number = NUMBER + replica as u32;
    let client = client_of(config, replica).with_deadline(SINGLE_NODE_DEADLINE);
    let mut rng = Rng::new(config.seed, &format!("reader of read replica {replica}"));
    let mut ids = first_id(number)..;
    let mut has_failed = false;

    while wait_for_turn(recorder, &mut rng).await {
        let answer = if has_failed && rng.percent(80) {
            // The read replica may be restarting, and a local read is the first that it could serve too early.
            recorded_call(recorder, &client, number, balance_inquiry(), Level::Local, Retries::Off).await
        } else if rng.percent(8) {
            recorded_call(recorder, &client, number, next_payment(&mut ids), Level::Linearizable, Retries::Off).await
        } else {
            recorded_call(recorder, &client, number, balance_inquiry(), *rng.pick(&LEVELS), Retries::Off).await
        };
        has_failed = !matches!(answer, Answer::Read { .. });

        let mistake = match answer {
            Answer::Written { .. } => "accepted a write",
            Answer::Read { staleness_ns: u64::MAX, .. } => "served a read before it had first caught up",
            _ => continue,
        };
        recorder.violation(READ_REPLICAS_REFUSE_RIGHTLY, format!("the read replica n{} {mistake}", replica + 1));
    }
}

/// Starts one new session after another. Each reads at the read replicas, and then continues at every voter.
///
/// A long session has a recent log index from a voter, which alone rules out a node that lags. A new session has only
/// the log index of a read replica.
async fn run_short_sessions(recorder: &Recorder, config: &CallerConfig, replicas: &[usize]) {
    let mut rng = Rng::new(config.seed, "short sessions");
    let mut replicas = replicas.to_vec();
    while wait_for_turn(recorder, &mut rng).await {
        replicas.rotate_left(1);
        Session::new(recorder, config, &replicas).visit_every_node(*rng.pick(&LEVELS)).await;
        sleep(SHORT_SESSION_PAUSE).await;
    }
}

/// A client with read endpoints that makes one call at a time, so that each attempt belongs to a known call.
struct Session {
    recorder: Recorder,
    rng: Rng,
    client: Client,
    /// Each of these clients knows one voter. They take the session over by its token.
    voter_clients: Vec<Client>,
    read_endpoints: Vec<String>,
    attempts: mpsc::Receiver<AttemptReport>,
    /// The highest log index in a response to `client` so far.
    seen_index: u64,
}

/// The attempts of one call.
#[derive(Default)]
struct Attempts {
    /// How long each attempt at a read endpoint took.
    at_read_endpoints: Vec<Duration>,
    has_asked_voter: bool,
}

impl Session {
    /// Creates a session whose client has `replicas` as read endpoints, and reports each of its attempts.
    fn new(recorder: &Recorder, config: &CallerConfig, replicas: &[usize]) -> Self {
        let read_endpoints: Vec<String> = replicas.iter().copied().map(client_address).collect();
        let (sender, attempts) = mpsc::channel();
        let hook: AttemptHook = Arc::new(move |attempt: &AttemptReport| {
            let _ = sender.send(attempt.clone());
        });
        let client = config.client_with(ClientConfig {
            read_endpoints: read_endpoints.clone(),
            // A client that has yet to learn the id sends its first read to a voter.
            cluster_id: cluster_id(recorder),
            on_attempt: Some(hook),
            batching: false,
            ..config.client_config()
        });
        Self {
            recorder: recorder.clone(),
            rng: Rng::new(config.seed, "session with read endpoints"),
            client,
            voter_clients: config.nodes.iter().map(|node| client_of(config, *node)).collect(),
            read_endpoints,
            attempts,
            seen_index: 0,
        }
    }

    /// Pays and reads until the load ends. Each round ends with a call that must avoid the read endpoints, a handover
    /// to a voter, or another read.
    async fn run(mut self) {
        let mut ids = first_id(NUMBER)..;
        while wait_for_turn(&self.recorder, &mut self.rng).await {
            if self.rng.percent(40) {
                self.call(&self.client.clone(), next_payment(&mut ids), Level::Linearizable).await;
                self.expect_only_voters("a write");
            }
            self.read().await;

            match self.rng.below(10) {
                0 => {
                    let _ = self.client.resolve(&[TransferId(ids.start)]).await;
                    self.expect_only_voters("resolve");
                }
                1 | 2 => {
                    self.call(&self.client.without_read_endpoints(), balance_inquiry(), LOOSELY_BOUNDED).await;
                    self.expect_only_voters("a clone without read endpoints");
                }
                3..=6 => {
                    let voter_client = self.rng.pick(&self.voter_clients).clone();
                    self.hand_over(&voter_client).await;
                }
                _ => self.read().await,
            }
        }
    }

    /// Reads once for each read endpoint, and then hands the session over to all voters at once.
    async fn visit_every_node(mut self, first_level: Level) {
        let client = self.client.clone();
        self.call(&client, balance_inquiry(), first_level).await;
        // The read endpoints take turns.
        for _ in 1..self.read_endpoints.len() {
            self.call(&client, balance_inquiry(), LOOSELY_BOUNDED).await;
        }
        join_all(self.voter_clients.iter().map(|voter_client| self.hand_over(voter_client))).await;
    }

    /// Reads with a random consistency. Checks that the read made at most one short attempt at a read endpoint, and
    /// that it fell back to a voter if that attempt failed.
    async fn read(&mut self) {
        let level = if self.rng.percent(30) { LOOSELY_BOUNDED } else { *self.rng.pick(&LEVELS) };
        let answer = self.call(&self.client.clone(), balance_inquiry(), level).await;

        let attempts = self.take_attempts();
        let durations = attempts.at_read_endpoints;
        let Some(first) = durations.first() else { return };
        if durations.len() > 1 || *first > ATTEMPT_MAX {
            let text = format!("the attempts of one read at read endpoints took {durations:?}");
            self.recorder.violation(READ_ENDPOINTS_ARE_OPTIONAL, text);
        }

        if attempts.has_asked_voter {
            self.recorder.mark(&marks::READ_FELL_BACK);
        } else if matches!(answer, Answer::Read { .. }) {
            self.recorder.mark(&marks::READ_ENDPOINT_ANSWERED);
        } else {
            let text = format!("a read failed at a read endpoint, and no voter was asked: {answer:?}");
            self.recorder.violation(READ_ENDPOINTS_ARE_OPTIONAL, text);
        }
    }

    /// Continues the session at one voter, which may be behind the read replica that has just answered.
    async fn hand_over(&self, voter_client: &Client) {
        let client = voter_client.with_deadline(SINGLE_NODE_DEADLINE);
        client.observe(&self.client.session());
        let answer =
            recorded_call(&self.recorder, &client, NUMBER, balance_inquiry(), LOOSELY_BOUNDED, Retries::Off).await;
        self.check_monotone(&answer);
        if !matches!(answer, Answer::Read { .. }) {
            // A failed read must not make the client forget what the session has seen.
            let answer =
                recorded_call(&self.recorder, &client, NUMBER, balance_inquiry(), LOOSELY_BOUNDED, Retries::Off).await;
            self.check_monotone(&answer);
        }
    }

    /// Makes a call through a clone of the session's client.
    async fn call(&mut self, client: &Client, op: Op, level: Level) -> Answer {
        let answer = recorded_call(&self.recorder, client, NUMBER, op, level, Retries::Off).await;
        if matches!(level, Level::Bounded { .. }) {
            self.check_monotone(&answer);
        }
        if let Answer::Written { log_index, .. } | Answer::Read { log_index, .. } = answer {
            self.seen_index = self.seen_index.max(log_index);
        }
        answer
    }

    /// Checks that a read is not older than what the session has already seen.
    fn check_monotone(&self, answer: &Answer) {
        if let Answer::Read { log_index, .. } = answer
            && *log_index < self.seen_index
        {
            let text = format!("c{NUMBER} read at log index {log_index}; its session had seen {}", self.seen_index);
            self.recorder.violation("a_session_is_monotone", text);
        }
    }

    /// Checks that the last call made no attempt at a read endpoint. `what` names the call in the violation.
    fn expect_only_voters(&self, what: &str) {
        let attempts = self.take_attempts();
        if !attempts.at_read_endpoints.is_empty() {
            self.recorder.violation(READ_ENDPOINTS_ARE_OPTIONAL, format!("{what} used a read endpoint"));
        }
    }

    /// Removes and returns the attempts that the client has reported so far.
    fn take_attempts(&self) -> Attempts {
        let mut attempts = Attempts::default();
        for attempt in self.attempts.try_iter() {
            if self.read_endpoints.contains(&attempt.address) {
                attempts.at_read_endpoints.push(attempt.duration);
            } else {
                attempts.has_asked_voter = true;
            }
        }
        attempts
    }
}

/// Waits until each read replica that the plan hasn't destroyed serves a linearizable read, and checks that it refuses
/// an operator's call. Returns the indexes of these read replicas.
pub(super) async fn catch_up(recorder: &Recorder, seed: u64) -> Result<Vec<usize>, String> {
    let mut replicas = recorder.data().read_replicas.clone();
    replicas.retain(|replica| !recorder.data().lost_nodes.contains(replica));

    for &replica in &replicas {
        let name = format!("the read replica n{}", replica + 1);
        let config = client_config(seed, &name, DEADLINE, 1);
        let client = connect([replica], config);
        let limit = recorder.network().scale(HEALING_MAX);
        let served = timeout(limit, wait_until_readable(&client)).await;
        served.map_err(|_| format!("{name} did not catch up within {limit:?}"))?;

        let operator = OperatorApi::new([replica], DEADLINE, 1);
        if operator.call(Stub::status, StatusRequest {}).await.is_ok() {
            recorder.violation(READ_REPLICAS_REFUSE_RIGHTLY, format!("{name} answered an operator's call"));
        }
    }
    Ok(replicas)
}

/// Repeats a linearizable read until it is served. The calls aren't recorded.
async fn wait_until_readable(client: &Client) {
    loop {
        let answer = client_adapter::call(client, &balance_inquiry(), Level::Linearizable).await;
        if matches!(answer, Answer::Read { .. }) {
            return;
        }
        sleep(RETRY_PAUSE).await;
    }
}
