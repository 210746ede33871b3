//! Selects the credentials of a browser's request: the command's own on this machine, else the token that the browser
//! sends.
//!
//! Invariants
//! * Samples and connections belong to one credential, so that no browser sees what another one was allowed to read.
//! * A token that no node has accepted gets no data, not even the nodes' addresses in an error.
//! * Such a token keeps no connection, and only a few are checked at once: anyone can invent tokens.
//! * A cluster that authenticates no one isn't served to others, unless `--bind` asks for that.

use std::{
    collections::HashMap,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use aws_lc_rs::constant_time;
use http::StatusCode;
use jangbu_client::{Client, ClientError, Consistency, reason};
use jangbu_cluster::connection::{self, GlobalOptions};
use jangbu_ledger::{AccountId, QueryFilter, TIMESTAMP_MAX};
use jangbu_program::failure::{Failure, Kind};
use jangbu_proto::{Secret, token::BearerToken};
use tokio::{sync::Semaphore, task::JoinSet};

use crate::{
    cluster::Watch,
    problem::{Problem, is_suspended},
    sign_in::random_text,
};

/// The most tokens whose viewers are kept. A token that is no longer accepted is evicted first, then the least recently
/// used token.
const VIEWERS_MAX: usize = 200;

/// The most unknown tokens that are checked at once, each on connections of its own. The others wait in line.
const CHECKS_MAX: usize = 16;

/// The time limit of a call, shorter than people wait.
const TIMEOUT_MAX: Duration = Duration::from_secs(5);

/// The time for which a viewer that found no quorum uses stale reads, before it looks for a quorum again.
const CUT_OFF_FOR: Duration = Duration::from_secs(5);

pub enum Viewers {
    /// The command's own credentials, for a browser that sends `token`, which the console prints in its URL.
    Own { viewer: Arc<Viewer>, token: Secret },
    /// The credentials that each browser sends.
    Tokens { global: Box<GlobalOptions>, known: Mutex<HashMap<String, Arc<Viewer>>>, checks: Semaphore },
}

/// The clients of one credential, and the samples that were taken with it.
pub struct Viewer {
    pub global: GlobalOptions,
    pub watch: tokio::sync::Mutex<Watch>,
    pub(crate) client: Client,
    /// The client of the newest replica, for reads without a quorum, and the time until which it is used.
    cut_off: Mutex<Option<(Client, Instant)>>,
    used_at: Mutex<Instant>,
    /// Whether the last node that answered has accepted the credential.
    is_accepted: AtomicBool,
}

pub fn no_ca() -> Failure {
    Failure::usage("--listen requires a cluster with TLS, because the nodes must authorize tokens")
        .advise("specify the nodes' certificate authority with --ca")
}

impl Viewers {
    pub fn with_own_credentials(global: &GlobalOptions) -> Result<Viewers, Failure> {
        Ok(Viewers::Own { viewer: Arc::new(Viewer::new(global)?), token: Secret::new(random_text()) })
    }

    pub fn with_tokens(global: &GlobalOptions) -> Result<Viewers, Failure> {
        global.credentials()?.ca.ok_or_else(no_ca)?;
        Ok(Viewers::Tokens {
            global: Box::new(global.clone()),
            known: Mutex::default(),
            checks: Semaphore::new(CHECKS_MAX),
        })
    }

    /// Refuses a request to a console with its own credentials unless it has the token of the printed URL. Every user
    /// of the machine can connect to the port.
    pub(crate) fn check_own_token(&self, sent: Option<&str>) -> Result<(), Problem> {
        let Viewers::Own { token, .. } = self else { return Ok(()) };
        let sent = sent.unwrap_or_default();
        constant_time::verify_slices_are_equal(sent.as_bytes(), token.reveal().as_bytes()).map_err(|_| {
            let message = "the console's token is missing or wrong: open the URL that `jangbu console` printed";
            Problem::new(StatusCode::UNAUTHORIZED, "no_token", message)
        })
    }

    /// Returns the viewer for a request, or `None` if the browser has to send a well-formed token. A new token is
    /// checked by a node before its viewer is kept.
    pub(crate) async fn find(&self, token: Option<&str>) -> Result<Option<Arc<Viewer>>, Problem> {
        let (global, known, checks) = match self {
            Viewers::Own { viewer, .. } => return Ok(Some(viewer.clone())),
            Viewers::Tokens { global, known, checks } => (global, known, checks),
        };
        let Some(token) = token.and_then(|token| well_formed(token.trim())) else { return Ok(None) };
        if let Some(viewer) = lock(known).get(token.reveal()) {
            *lock(&viewer.used_at) = Instant::now();
            return Ok(Some(viewer.clone()));
        }
        let _checking = checks.acquire().await;
        let viewer = Arc::new(Viewer::new(&global.with_token(token.clone())?)?);
        viewer.authenticate().await?;
        viewer.require_role().await?;
        let mut known = lock(known);
        if known.len() >= VIEWERS_MAX {
            let idle = known.iter().min_by_key(|(_, viewer)| (viewer.is_accepted(), *lock(&viewer.used_at)));
            if let Some(token) = idle.map(|(token, _)| token.clone()) {
                known.remove(&token);
            }
        }
        Ok(Some(known.entry(token.reveal().to_owned()).or_insert(viewer).clone()))
    }
}

impl Viewer {
    fn new(global: &GlobalOptions) -> Result<Viewer, Failure> {
        let global = GlobalOptions { timeout: global.timeout.min(TIMEOUT_MAX), ..global.clone() };
        Ok(Viewer {
            client: global.client()?,
            global,
            watch: tokio::sync::Mutex::default(),
            cut_off: Mutex::default(),
            used_at: Mutex::new(Instant::now()),
            is_accepted: AtomicBool::new(false),
        })
    }

    pub fn is_accepted(&self) -> bool {
        self.is_accepted.load(Ordering::Relaxed)
    }

    /// Asks a node whether the credential is valid, whatever its role. While no node answers, the last response holds.
    pub async fn authenticate(&self) -> Result<(), ClientError> {
        let checked = match check(&self.client.with_consistency(Consistency::Local)).await {
            Ok(_) => Ok(()),
            Err(ClientError::NotAllowed { reason, .. }) if reason == reason::ROLE_MISSING => Ok(()),
            Err(ClientError::NotAllowed { reason, message }) if connection::is_denial(&reason) => {
                Err(ClientError::NotAllowed { reason, message })
            }
            Err(error) if is_suspended(&error) => Err(error),
            Err(_) if self.is_accepted() => Ok(()),
            Err(_) => {
                let message = "failed to verify the token: no node is responding".into();
                Err(ClientError::Unavailable { reason: String::new(), message })
            }
        };
        self.is_accepted.store(checked.is_ok(), Ordering::Relaxed);
        checked
    }

    /// Refuses a valid credential that has no role at all, such as a JWT that no rule of `[[oidc]]` matches.
    async fn require_role(&self) -> Result<(), Problem> {
        if let Err(refusal @ ClientError::NotAllowed { .. }) =
            check(&self.client.with_consistency(Consistency::Local)).await
            && !may_see_cluster(&self.global).await?
        {
            return Err(refusal.into());
        }
        Ok(())
    }

    /// Returns a client whose reads see every acknowledged write. Without a quorum, returns a client for stale reads
    /// from the newest replica that responds, and reuses that client for a few seconds.
    pub async fn reader(&self) -> Result<Client, ClientError> {
        let cut_off = lock(&self.cut_off).clone();
        if let Some((client, _)) = cut_off.filter(|(_, until)| Instant::now() < *until) {
            return Ok(client);
        }
        let unavailable = match check(&self.client).await {
            Ok(_) => return Ok(self.client.clone()),
            Err(error) if is_suspended(&error) => return Err(error),
            Err(error @ ClientError::Unavailable { .. }) => error,
            // The client reports a foreign node only if none of its own cluster has served the call.
            Err(ClientError::NotAllowed { reason, message }) if reason == reason::WRONG_CLUSTER => {
                ClientError::NotAllowed { reason, message }
            }
            Err(error) => return Err(error),
        };
        // One replica for all reads of a page: two of them may differ by some entries.
        let Some(client) = self.newest_replica().await else { return Err(unavailable) };
        *lock(&self.cut_off) = Some((client.clone(), Instant::now() + CUT_OFF_FOR));
        Ok(client)
    }

    async fn newest_replica(&self) -> Option<Client> {
        let transport = self.global.transport().ok()?;
        let mut asking = JoinSet::new();
        for endpoint in self.global.endpoints().ok()? {
            let client =
                connection::client(&[endpoint], self.global.cluster_id, self.global.timeout, &transport).ok()?;
            let client = client.with_consistency(Consistency::Local);
            asking.spawn(async move { Some((check(&client).await.ok()?, client)) });
        }
        let replicas = asking.join_all().await.into_iter().flatten();
        replicas.max_by_key(|(log_index, _)| *log_index).map(|(_, client)| client)
    }
}

/// Returns a token if it has the form of an API token or of a JWT. Only a node can tell whether it is valid.
fn well_formed(token: &str) -> Option<Secret> {
    let is_well_formed = BearerToken::parse(token).is_ok() || jangbu_jwt::Unverified::parse(token).is_ok();
    is_well_formed.then(|| Secret::new(token.to_owned()))
}

/// Returns whether the credential may read a node's status. The first node that allows or denies the read decides. If
/// no node does, returns true.
pub(crate) async fn may_see_cluster(global: &GlobalOptions) -> Result<bool, Failure> {
    let mut asking = JoinSet::new();
    for endpoint in global.endpoints()? {
        let operator = global.operator(&endpoint)?;
        asking.spawn(async move { operator.status().await });
    }
    while let Some(answer) = asking.join_next().await {
        match answer {
            Ok(Ok(_)) => return Ok(true),
            Ok(Err(failure)) if failure.kind == Kind::Denied => return Ok(false),
            _ => {}
        }
    }
    Ok(true)
}

/// Returns whether a client may read a ledger, or all ledgers for ledger 0. It tries a query that matches nothing.
pub(crate) async fn may_read(client: &Client, ledger: u32) -> Result<bool, ClientError> {
    let filter = QueryFilter { ledger, timestamp_min: TIMESTAMP_MAX, limit: 1, ..QueryFilter::default() };
    match client.query_transfers(&filter).await {
        Ok(_) => Ok(true),
        Err(ClientError::NotAllowed { reason, .. }) if connection::is_denial(&reason) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Makes a small read, and returns the log index at which it was served.
async fn check(client: &Client) -> Result<u64, ClientError> {
    Ok(client.lookup_accounts(&[AccountId(1)]).await?.at.log_index)
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
