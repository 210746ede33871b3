//! The controller's loop. Each round reads the state, observes, replies to the queued pods, and takes one action.
//!
//! Invariants
//! * The state is stored by compare-and-set before a certificate is issued or a cluster is bootstrapped. So neither a
//!   crash nor a second controller gives one id to two volumes.
//! * A request is decided on an observation that began after the request arrived.
//! * No new state and no new CAs are made while a marked claim, or the ConfigMap of earlier CAs,
//!   exists.
//! * While the configuration contradicts the state, nothing is issued, published or done. A controller that starts so
//!   doesn't open the enrolment port.
//! * The controller becomes ready only when the cluster is as the chart's values describe it.

use std::{
    env, fs,
    sync::Arc,
    time::{Duration, Instant},
};

use jangbu_program::{
    Failure, clock,
    credentials::{SharedTransport, plain_text},
    failure::IoContext as _,
    interruption,
    operator::Operator,
    text,
};
use jangbu_transport::{TlsCredentials, TlsTransport};
use serde_json::json;
use tokio::time::sleep;

use crate::{
    admission::{Admission, Refusal, accept_restore, admit},
    config::Config,
    decision::{Action, decide, disruption_budget, learn},
    enrollment::{EnrollmentPort, Queued},
    issuance::{self, Issuer},
    keyrings::Keyrings,
    kubernetes::{Document, EventType, Kubernetes, Store},
    metrics::Metrics,
    observation::{Observation, Role, Voter, claim_name, observe},
    problems::{Problem, Problems, Reason, diagnose},
    recovery,
    rollout::{self, HealthHistory},
    rotation::Spread,
    state::State,
    supply::{self, Supply},
};

const ROUND_PAUSE: Duration = Duration::from_secs(1);

/// How often the controller's own certificates, the clients' Secrets and the keys of tokens are brought up to date.
const REFRESH_EVERY: Duration = Duration::from_secs(10);

/// The time limit of a change of the membership.
const CHANGE_LIMIT: Duration = Duration::from_secs(10);

const STATE_KEY: &str = "state.json";

/// The file in the temporary directory for which the pod's readiness probe waits, and with it `helm --wait`.
const READY_FILE: &str = "ready";

pub(crate) async fn run(config: Config, metrics: Metrics) -> Result<(), Failure> {
    let mut controller = Controller {
        config: &config,
        kubernetes: Kubernetes::in_cluster(&config)?,
        port: EnrollmentPort::new(&config, metrics.enrollments_denied.clone()),
        metrics,
        problems: Problems::default(),
        health: HealthHistory::default(),
        spread: Spread::default(),
        has_supplied_keyrings: false,
        last_secret: None,
        server_credentials: None,
        transport: plain_text(),
        refresh_at: Instant::now(),
    };
    loop {
        if let Err(failure) = controller.round().await {
            controller.note_failure("complete a round", &failure);
        }
        controller.problems.report(&controller.kubernetes, &controller.metrics).await;
        // The operator's client lists its changes for the report of an interruption. Here the list would only grow.
        interruption::rolled_back();
        sleep(ROUND_PAUSE).await;
    }
}

struct Controller<'a> {
    config: &'a Config,
    kubernetes: Kubernetes,
    port: Arc<EnrollmentPort>,
    metrics: Metrics,
    problems: Problems,
    health: HealthHistory,
    spread: Spread,
    /// Whether the keyrings in use were those that the operator supplies, in the last round.
    has_supplied_keyrings: bool,
    /// The controller's Secret, as it was last read or written.
    last_secret: Option<Document>,
    /// The certificate of the enrolment port, once that is served.
    server_credentials: Option<Arc<TlsCredentials>>,
    /// The transport to the voters. Each refresh replaces it, and the first refresh precedes the first call.
    transport: SharedTransport,
    refresh_at: Instant,
}

impl Controller<'_> {
    async fn round(&mut self) -> Result<(), Failure> {
        let requests = self.port.take_requests();
        let Some(mut secret) = self.read_secret().await? else {
            self.problems.note(Problem::new(Reason::StateLost, &self.config.name));
            return Ok(());
        };
        let mut state = State::parse(&secret.get(STATE_KEY).unwrap_or_default())
            .map_err(|why| Failure::general(format!("{STATE_KEY} in the controller's Secret: {why}")))?;
        let restore_source = self.config.restore_node_id.map(|_| self.config.restore_source.as_str());
        if let Err(problem) = accept_restore(&mut state, restore_source) {
            self.problems.note(problem);
            return Ok(());
        }
        let Some(keyrings) = self.update_keyrings(&mut secret, &mut state).await? else { return Ok(()) };
        let issuer = Issuer::new(self.config, &state.cluster, keyrings)?;
        if self.refresh_at <= Instant::now() {
            self.refresh(&issuer).await?;
        }

        let (mut seen, leaders) = observe(self.config, &self.kubernetes, &self.transport).await?;
        recovery::choose_leader(&state, &mut seen, leaders);
        self.health.update(&mut seen);
        learn(&mut state, &seen);
        self.store(&mut secret, &state).await?;
        self.metrics.voters_outdated.set(seen.voters.iter().filter(|voter| seen.is_outdated(voter)).count() as i64);
        for problem in diagnose(&state, &seen).into_iter().chain(issuer.problems()) {
            self.problems.note(problem);
        }

        for (pod_uid, Queued { request, reply }) in requests {
            let outcome = match admit(&mut state, &seen, self.config.restore_node_id, &pod_uid, &request) {
                Ok(admission) => {
                    if self.store(&mut secret, &state).await? {
                        tracing::info!(?admission, "enrolled a node");
                    }
                    self.mark_claim(&admission, &seen).await;
                    if let Some(node_id) = admission.node_id() {
                        self.spread.note_installed(node_id, &request.version);
                    }
                    issuer.reply(admission, &request).map_err(|failure| failure.message)
                }
                Err(Refusal::Wait(why)) => Err(why.to_owned()),
                Err(Refusal::Problem(problem)) => {
                    self.problems.note(problem.clone());
                    Err(problem.to_string())
                }
            };
            // A pod that no longer waits asks again, and gets the same id.
            let _ = reply.send(outcome);
        }
        self.spread.note_members(&seen);
        self.act(&mut secret, &state, &seen).await;
        if has_reached_values(&seen) && self.has_supplied_keyrings && self.spread.has_reached_members() {
            let path = env::temp_dir().join(READY_FILE);
            fs::write(&path, "").during(|| path.display().to_string())?;
        }
        Ok(())
    }

    /// Moves the keyrings towards those that the operator supplies, and stores them with the state. Returns `None` if
    /// there are no keyrings from which anything may be issued.
    async fn update_keyrings(&mut self, secret: &mut Document, state: &mut State) -> Result<Option<Keyrings>, Failure> {
        let mut keyrings =
            Keyrings::read(secret).map_err(|why| Failure::general(format!("the controller's Secret: {why}")))?;
        if let Err(problem) = supply::check_names(self.config, &keyrings) {
            self.problems.note(problem);
            return Ok(None);
        }
        // The last round may have stored a step without learning that it has.
        self.note_version(&keyrings);
        let mut supply = Supply::read(self.config, &self.kubernetes, &keyrings).await?;
        let has_reached_clients = self.spread.has_reached_clients(clock::now_s());
        let mut steps = Vec::new();
        if state.voters.is_empty() {
            supply.begin(self.config, state, &mut keyrings)?;
        } else {
            let config_map = self.kubernetes.read(Store::ConfigMap, &self.config.name_of("ca")).await?;
            let is_settled = has_reached_clients && self.spread.has_reached_members();
            match supply.advance(self.config, &config_map, &mut keyrings, is_settled) {
                Ok(taken) => steps = taken,
                Err(problem) => {
                    self.problems.note(problem);
                    return Ok(None);
                }
            }
        }

        let is_refused = !supply.refusals.is_empty();
        for problem in supply.refusals {
            self.problems.note(problem);
        }
        if is_refused && state.voters.is_empty() {
            return Ok(None);
        }
        let is_rotating = keyrings != supply.wanted;
        if is_rotating && has_reached_clients {
            for id in self.spread.lagging_ids() {
                self.problems.note(Problem::new(Reason::RotationStalled, id));
            }
        }
        self.has_supplied_keyrings = !is_rotating && !is_refused;

        keyrings.write(secret);
        self.store(secret, state).await?;
        for step in steps {
            self.kubernetes.report(EventType::Normal, "Rotated", &step).await;
        }
        self.note_version(&keyrings);
        Ok(Some(keyrings))
    }

    fn note_version(&mut self, keyrings: &Keyrings) {
        if self.spread.set_version(&keyrings.version(self.config)) {
            self.refresh_at = Instant::now();
        }
    }

    /// Returns the controller's Secret, which it creates at the first installation. Returns `None` if it is lost.
    async fn read_secret(&mut self) -> Result<Option<Document>, Failure> {
        let mut secret = self.kubernetes.read(Store::Secret, &self.config.name_of("controller")).await?;
        if !secret.exists() {
            if let Some(last) = &self.last_secret {
                tracing::warn!("the controller's Secret was deleted; recreating it");
                secret.copy_data_from(last);
            } else if self.has_earlier_cluster().await? {
                return Ok(None);
            } else {
                Keyrings::generate(&self.config.name)?.write(&mut secret);
                secret.set(STATE_KEY, &json!(State::new()).to_string());
            }
            self.kubernetes.write(&mut secret).await?;
        }
        if secret.get(STATE_KEY).is_none() {
            return Ok(None);
        }
        self.last_secret = Some(secret.clone());
        Ok(Some(secret))
    }

    async fn has_earlier_cluster(&self) -> Result<bool, Failure> {
        let config_map = self.kubernetes.read(Store::ConfigMap, &self.config.name_of("ca")).await?;
        Ok(config_map.exists() || self.kubernetes.has_marked_claim().await?)
    }

    /// Marks the claim of an admitted voter. After a failure, the pod's next request tries again.
    async fn mark_claim(&mut self, admission: &Admission, seen: &Observation) {
        let Admission::Voter { name, .. } = admission else { return };
        let is_unmarked = seen.voters.iter().any(|voter| voter.name == *name && !voter.is_claim_marked);
        if is_unmarked && let Err(failure) = self.kubernetes.mark_claim(&claim_name(name)).await {
            self.note_failure("mark a voter's claim", &failure);
        }
    }

    /// Puts the state into the Secret, and stores the Secret if it has changed. Returns whether it has.
    async fn store(&mut self, secret: &mut Document, state: &State) -> Result<bool, Failure> {
        secret.set(STATE_KEY, &json!(state).to_string());
        if self.last_secret.as_ref().is_some_and(|last| last.has_data_of(secret)) {
            return Ok(false);
        }
        self.kubernetes.write(secret).await?;
        self.last_secret = Some(secret.clone());
        Ok(true)
    }

    /// Brings keys and certificates up to date. The first call also opens the enrolment port.
    async fn refresh(&mut self, issuer: &Issuer<'_>) -> Result<(), Failure> {
        self.port.set_keys(self.kubernetes.token_keys().await?);
        let directory = env::temp_dir();
        self.transport = Arc::new(issuer.operator_transport(&directory)?);
        let server_files = issuer.issue_server_files(&directory)?;
        if let Some(credentials) = &self.server_credentials {
            issuance::reload(credentials)?;
        } else {
            let credentials = issuance::load(server_files)?;
            self.port.clone().start(TlsTransport::to_hosts(plain_text(), credentials.clone())).await?;
            self.server_credentials = Some(credentials);
        }
        // A client's Secret that can't be written must not keep the nodes from renewing.
        match issuer.publish(&self.kubernetes).await {
            Ok(()) => {
                self.spread.note_published(clock::now_s());
                self.refresh_at = Instant::now() + REFRESH_EVERY;
            }
            Err(failure) => self.note_failure("publish the clients' certificates", &failure),
        }
        Ok(())
    }

    /// Tries the actions that are safe now, until one succeeds.
    async fn act(&mut self, secret: &mut Document, state: &State, seen: &Observation) {
        // The budget rises before a new voter's pod can become ready.
        if let Some(min_available) = disruption_budget(seen)
            && let Err(failure) = self.kubernetes.set_disruption_budget(min_available).await
        {
            self.note_failure("set the voters' disruption budget", &failure);
        }
        for action in decide(state, seen) {
            match self.execute(&action, secret, state, seen).await {
                Ok(()) => {
                    self.metrics.actions.inc();
                    self.kubernetes.report(EventType::Normal, "Reconciled", &format!("done: {action}")).await;
                    return;
                }
                Err(failure) => self.note_failure(&action.to_string(), &failure),
            }
        }
    }

    async fn execute(
        &mut self,
        action: &Action,
        secret: &mut Document,
        state: &State,
        seen: &Observation,
    ) -> Result<(), Failure> {
        let operator = |address: &str| Operator::new(&self.transport, address, CHANGE_LIMIT);
        let leader = || operator(&seen.leader.as_ref().expect("members change only under a leader").client_address);
        match action {
            Action::EnterPhase(phase) => {
                let mut state = state.clone();
                recovery::enter_phase(&mut state, seen, phase.clone());
                self.store(secret, &state).await.map(drop)
            }
            Action::Bootstrap { client_address, peer_addresses } => {
                operator(client_address)?.initialize(peer_addresses.clone(), None).await.map(drop)
            }
            Action::Add { peer_address, .. } => leader()?.add_members(vec![peer_address.clone()]).await.map(drop),
            Action::Promote { id } => leader()?.promote_members(vec![*id]).await.map(drop),
            Action::Remove { id } => leader()?.remove_member(*id, false).await.map(drop),
            Action::EvictPod { name, uid } => self.kubernetes.evict_pod(name, uid).await,
            Action::DeletePod { name, uid, .. } => self.kubernetes.delete_pod(name, uid).await,
        }
    }

    fn note_failure(&mut self, task: &str, failure: &Failure) {
        tracing::warn!("failed to {task}, will retry: {}", text::printable(&failure.message));
        self.problems.note(Problem::new(Reason::ReconcileFailed, task));
    }
}

/// Returns whether the cluster has exactly the voters of the chart's values, and all serve with the present revision.
fn has_reached_values(seen: &Observation) -> bool {
    let Some(leader) = &seen.leader else { return false };
    let members_count = leader.members.iter().filter(|member| member.role != Role::Replica).count();
    // A warning of all voters, such as a full disk, is probably due to the values, and may stop payments.
    let do_all_warn = seen.voters.iter().all(Voter::has_warning);
    seen.has_own_values && rollout::is_complete(seen) && members_count == seen.voters.len() && !do_all_warn
}
