//! HTTP routes of the console: static pages for any client, data as far as its credentials allow.
//!
//! ```text
//! /, /accounts/ID, /transfers/ID, …    the page, which reads its own address
//! /assets/NAME                         scripts, styles, the runbook
//! /api/sign-in, /api/sign-in/…         the only calls of a team's console that need no token
//! /api/…                               JSON: ids, amounts and timestamps are decimal strings
//! ```
//!
//! Invariants
//! * A page of another site can't read or ask anything here, also not under a name that it points at this machine.
//! * Nothing is loaded from other hosts, and no cookie is set.
//! * No request waits here for one of another ledger.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    num::NonZeroU32,
    str::FromStr,
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{FutureExt as _, future::BoxFuture};
use http::{
    HeaderMap, HeaderValue, Method, Request, Response, StatusCode,
    header::{
        AUTHORIZATION, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_SECURITY_POLICY, CONTENT_TYPE, HOST, ORIGIN,
        REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS,
    },
};
use jangbu_client::{Client, ClientError, Consistency, reason};
use jangbu_cluster::{connection::GlobalOptions, replicas};
use jangbu_ledger::{AccountId, Name, TIMESTAMP_MAX, TransferId};
use jangbu_program::charts;
use jangbu_proto::{json::AccountView, statement::LINES_MAX};
use jangbu_transport::{Handler, RequestBody};
use serde::Serialize;

use crate::{
    assets,
    declarations::{self, LedgerView},
    ledger::{self, EventFilter, Period},
    lists, parties,
    problem::{Problem, is_suspended},
    sign_in::SignIn,
    transaction::{self, Extent},
    viewers::{Viewer, Viewers, lock, may_read, may_see_cluster},
};

const OWN_ONLY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                        base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/// The time limit of a recount, which reads the whole journal on every node.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(120);

/// The time limit of a trial balance, which reads all accounts and all change events since its day. One that takes
/// longer needs `jangbu balances`.
const TRIAL_BALANCE_TIMEOUT: Duration = Duration::from_secs(60);

/// The size limit of the request that finishes a sign-in. The codes of some providers have a few kilobytes.
const CALLBACK_BYTES_MAX: usize = 16 << 10;

pub struct Console {
    viewers: Viewers,
    sign_in: Option<SignIn>,
    /// The ledgers whose trial balance is being computed, where 0 means all ledgers. Each computation holds its
    /// accounts in memory.
    summing: Mutex<HashSet<u32>>,
}

/// A ledger's entry in `Console::summing`. Dropping removes it, also when the browser cancels its request.
struct Summing<'a> {
    ledgers: &'a Mutex<HashSet<u32>>,
    ledger: u32,
}

impl Drop for Summing<'_> {
    fn drop(&mut self) {
        lock(self.ledgers).remove(&self.ledger);
    }
}

type Answer = Result<Response<Bytes>, Problem>;

impl Handler for Console {
    fn answer(self: Arc<Self>, request: Request<RequestBody>) -> BoxFuture<'static, Response<Bytes>> {
        let (head, body) = request.into_parts();
        async move {
            let path = head.uri.path();
            let answer = match path.strip_prefix("/api/") {
                Some(call) => self.api(&head, call, body).await,
                None => page(&head.method, path),
            };
            let mut response = answer.unwrap_or_else(|problem| json(problem.status, &problem));
            let headers = response.headers_mut();
            headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(OWN_ONLY));
            headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
            headers.insert(REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
            headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
            response
        }
        .boxed()
    }
}

fn json(status: StatusCode, body: &impl Serialize) -> Response<Bytes> {
    let mut response = Response::new(Bytes::from(serde_json::to_vec(body).expect("the value is serializable")));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

fn ok(body: &impl Serialize) -> Answer {
    Ok(json(StatusCode::OK, body))
}

fn page(method: &Method, path: &str) -> Answer {
    if *method != Method::GET && *method != Method::HEAD {
        return Err(Problem::new(StatusCode::METHOD_NOT_ALLOWED, "error", "pages support only GET and HEAD"));
    }
    let name = path.strip_prefix("/assets/").unwrap_or("index.html");
    let asset = assets::get(name).ok_or_else(|| Problem::new(StatusCode::NOT_FOUND, "absent", "no such file"))?;
    let mut response = Response::new(asset.compressed.clone());
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(asset.content_type));
    response.headers_mut().insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    Ok(response)
}

/// How a browser can sign in, besides with a pasted token.
#[derive(Serialize)]
struct SignInOptions<'a> {
    /// The address to which the provider sends a browser back, if the console has a provider.
    redirect_url: Option<&'a str>,
}

/// What this browser may see, and the declarations of its ledgers.
#[derive(Serialize)]
struct Session {
    version: &'static str,
    ledgers: BTreeMap<u32, LedgerView>,
    may: Permissions,
}

#[derive(Serialize)]
struct Permissions {
    /// Whether the viewer may see the nodes, and check that the books balance.
    see_cluster: bool,
    see_ledger: bool,
    see_all_ledgers: bool,
}

impl Console {
    pub fn new(viewers: Viewers, sign_in: Option<SignIn>) -> Console {
        Console { viewers, sign_in, summing: Mutex::default() }
    }

    /// Checks and routes a request for `/api/CALL`.
    async fn api(&self, head: &http::request::Parts, call: &str, body: RequestBody) -> Answer {
        self.check_origin(head)?;
        self.viewers.check_own_token(bearer_token(&head.headers))?;
        if call.starts_with("sign-in") {
            self.sign_in_call(&head.method, call, body).await
        } else {
            self.call(head, call).await
        }
    }

    /// Refuses a request that a page of another site has sent, judging by the headers that browsers add.
    fn check_origin(&self, head: &http::request::Parts) -> Result<(), Problem> {
        let refused = |what: &str| Err(Problem::new(StatusCode::FORBIDDEN, "error", what));
        let text = |name| head.headers.get(name).and_then(|value: &HeaderValue| value.to_str().ok());
        let authority = head.uri.authority().map(|authority| authority.as_str());
        let Some(host) = text(HOST).or(authority) else { return refused("the request is missing the Host header") };
        // Another site can point its own name at this machine (DNS rebinding).
        if matches!(self.viewers, Viewers::Own { .. }) && !is_this_machine(host) {
            return refused("this console accepts requests only for 127.0.0.1 and localhost");
        }
        let is_own = |origin: &str| origin.split_once("://").is_some_and(|(_, origin)| origin == host);
        if text(ORIGIN).is_some_and(|origin| !is_own(origin)) {
            return refused("cross-site requests are not allowed");
        }
        match head.headers.get("sec-fetch-site").map(HeaderValue::as_bytes) {
            None | Some(b"same-origin" | b"none") => Ok(()),
            Some(_) => refused("cross-site requests are not allowed"),
        }
    }

    /// Routes a call of a browser that has no token yet.
    async fn sign_in_call(&self, method: &Method, call: &str, body: RequestBody) -> Answer {
        match (method.as_str(), call, self.sign_in.as_ref()) {
            ("GET", "sign-in", sign_in) => {
                ok(&SignInOptions { redirect_url: sign_in.map(|sign_in| sign_in.redirect_url.as_str()) })
            }
            ("POST", "sign-in/begin", Some(sign_in)) => ok(&sign_in.begin().await?),
            ("POST", "sign-in/finish", Some(sign_in)) => {
                let malformed = || Problem::malformed("the request must include `code`, `nonce` and `verifier`");
                let body = body.read(CALLBACK_BYTES_MAX).await.map_err(|_| malformed())?;
                let callback = serde_json::from_slice(&body).map_err(|_| malformed())?;
                ok(&sign_in.finish(&callback).await?)
            }
            _ => Err(Problem::malformed("unknown API endpoint")),
        }
    }

    /// Authenticates a request, and routes it by `call`, which is its path after `/api/`.
    async fn call(&self, head: &http::request::Parts, call: &str) -> Answer {
        let token = bearer_token(&head.headers);
        let viewer = self.viewers.find(token).await?.ok_or_else(|| {
            Problem::new(
                StatusCode::UNAUTHORIZED,
                "sign_in",
                "a token is required: create one with `jangbu token create`",
            )
        })?;
        // The other calls have every read checked by a node; these two also show what the console itself knows.
        if matches!(self.viewers, Viewers::Tokens { .. })
            && (!viewer.is_accepted() || ["session", "status"].contains(&call))
        {
            viewer.authenticate().await?;
        }
        let query = Query::of(head.uri.query().unwrap_or_default());
        let parts: Vec<&str> = call.split('/').collect();
        match (head.method.as_str(), &parts[..]) {
            ("GET", ["session"]) => ok(&self.session(&viewer).await?),
            ("GET", ["ledgers"]) => ok(&declared_ledgers(&viewer, viewer.reader().await).await?),
            ("GET", ["status"]) => {
                let mut watch = viewer.watch.lock().await;
                ok(&watch.look(&viewer.global).await?)
            }
            ("GET", ["find", id]) => {
                let client = viewer.reader().await?;
                with_parties(&client, ledger::find(&client, parse(id)?).await?).await
            }
            ("GET", ["references"]) => {
                let ledger = query.number("ledger")?.map(NonZeroU32::get);
                let client = viewer.reader().await?;
                with_parties(&client, lists::search(&client, query.text("reference")?, ledger).await?).await
            }
            ("GET", ["named"]) => {
                let client = viewer.reader().await?;
                let charts = charts::read(&client).await?;
                let named = lists::named_accounts(&client, &charts, &query.text("name")?).await?;
                ok(&Vec::from_iter(named.iter().map(AccountView::from)))
            }
            ("GET", ["ledgers", ledger, "transaction"]) => {
                let ledger: NonZeroU32 = ledger.parse().map_err(|_| Problem::absent())?;
                let id = Name::new(&query.text("id")?).map_err(|_| Problem::absent())?;
                let client = viewer.reader().await?;
                found(&client, transaction::read(&client, ledger.get(), &id, Extent::WithSteps).await?).await
            }
            ("GET", ["accounts"]) => {
                let ledger = query.number("ledger")?.unwrap_or(0);
                let code = query.number("code")?.unwrap_or(0);
                let after = query.time("after")?.unwrap_or(0);
                let client = viewer.reader().await?;
                with_parties(&client, lists::accounts(&client, ledger, code, after).await?).await
            }
            ("GET", ["trial-balance"]) => {
                let ledger = query.number("ledger")?.unwrap_or(0);
                let at = query.time("at")?;
                self.trial_balance(&viewer, ledger, at).await
            }
            ("GET", ["accounts", id, "statement"]) => {
                let limit = query.number("limit")?.unwrap_or(LINES_MAX).clamp(1, LINES_MAX);
                let period = query.period()?;
                let client = viewer.reader().await?;
                found(&client, ledger::statement(&client, AccountId(parse(id)?), period, limit).await?).await
            }
            ("GET", ["accounts", id, "notes"]) => {
                let period = query.period()?;
                let client = viewer.reader().await?;
                found(&client, ledger::notes(&client, AccountId(parse(id)?), period).await?).await
            }
            ("GET", ["accounts", id, "holds"]) => {
                let client = viewer.reader().await?;
                found(&client, ledger::holds(&client, AccountId(parse(id)?)).await?).await
            }
            ("GET", ["transfers", id]) => {
                let client = viewer.reader().await?;
                let id = TransferId(parse(id)?);
                match ledger::transfer(&client, id).await? {
                    Some(transfer) => with_parties(&client, transfer).await,
                    None => found(&client, ledger::refusal(&client, id).await?).await,
                }
            }
            ("GET", ["events"]) => {
                let wanted = EventFilter {
                    account_id: AccountId(query.number("account")?.unwrap_or(0)),
                    ledger: query.number("ledger")?.unwrap_or(0),
                    code: query.number("code")?.unwrap_or(0),
                    amount_min: query.number("amount")?.unwrap_or(0),
                };
                let client = viewer.reader().await?;
                with_parties(&client, ledger::events(&client, query.number("cursor")?, wanted).await?).await
            }
            ("POST", ["verify"]) => self.verify(&viewer).await,
            _ => Err(Problem::malformed("unknown API endpoint")),
        }
    }

    async fn session(&self, viewer: &Viewer) -> Result<Session, Problem> {
        let client = viewer.reader().await;
        let see_ledger = match &client {
            Err(error) if is_suspended(error) => return Err(error.clone().into()),
            Ok(_) | Err(ClientError::Unavailable { .. }) => true,
            Err(ClientError::NotAllowed { reason, .. }) if reason == reason::ROLE_MISSING => false,
            Err(error) => return Err(error.clone().into()),
        };
        // This only hides a button, so a node that doesn't answer is not a reason to fail.
        let see_all_ledgers = match &client {
            Ok(client) => may_read(client, 0).await.unwrap_or(true),
            Err(_) => see_ledger,
        };
        let may = Permissions { see_cluster: may_see_cluster(&viewer.global).await?, see_ledger, see_all_ledgers };
        let ledgers = match declared_ledgers(viewer, client).await {
            // The status page must open while no node responds. Each page reads the declarations again.
            Err(ClientError::Unavailable { .. }) => BTreeMap::new(),
            ledgers => ledgers?,
        };
        Ok(Session { version: env!("CARGO_PKG_VERSION"), ledgers, may })
    }

    async fn trial_balance(&self, viewer: &Viewer, ledger: u32, at: Option<u64>) -> Answer {
        let client = viewer.reader().await?;
        // Before `sum`: a viewer could otherwise keep a ledger busy that it may not read.
        if !may_read(&client, ledger).await? {
            return Err(Problem::new(StatusCode::FORBIDDEN, "denied", "choose a ledger that you have read access to"));
        }
        self.sum(&client, ledger, at).await
    }

    async fn sum(&self, client: &Client, ledger: u32, at: Option<u64>) -> Answer {
        if !lock(&self.summing).insert(ledger) {
            let message = "a trial balance is already being calculated for this ledger: retry when it has finished";
            return Err(Problem::new(StatusCode::TOO_MANY_REQUESTS, "busy", message));
        }
        let _summing = Summing { ledgers: &self.summing, ledger };
        match tokio::time::timeout(TRIAL_BALANCE_TIMEOUT, lists::trial_balance(client, ledger, at)).await {
            Ok(trial) => ok(&trial?),
            Err(_) => Err(Problem::new(StatusCode::GATEWAY_TIMEOUT, "too_long", "use `jangbu balances --by code`")),
        }
    }

    /// Makes all replicas recount, and compares them. The console needs no limit here: the nodes limit recounts.
    async fn verify(&self, viewer: &Viewer) -> Answer {
        #[derive(Serialize)]
        struct Verified {
            #[serde(flatten)]
            replicas: replicas::Replicas,
            digests_are_equal: bool,
            debits_equal_credits: bool,
            problems: Vec<String>,
            took_ms: u64,
        }
        let began = std::time::Instant::now();
        let replicas = replicas::ask(&GlobalOptions { timeout: VERIFY_TIMEOUT, ..viewer.global.clone() }).await?;
        // Refusals of all nodes must not be shown as books that differ.
        if replicas.replicas.is_empty() {
            let reasons: Vec<String> = replicas.damage.into_values().chain(replicas.absent).collect();
            return Err(Problem::new(StatusCode::BAD_GATEWAY, "error", reasons.join("; ")));
        }
        ok(&Verified {
            digests_are_equal: replicas.digests_are_equal(),
            debits_equal_credits: replicas.debits_equal_credits(),
            problems: replicas.problems(false),
            took_ms: began.elapsed().as_millis() as u64,
            replicas,
        })
    }
}

/// Returns the declared ledgers that a viewer may see. `reader` is the result of [`Viewer::reader`].
async fn declared_ledgers(
    viewer: &Viewer,
    reader: Result<Client, ClientError>,
) -> Result<BTreeMap<u32, LedgerView>, ClientError> {
    let client = match reader {
        // An operator reads no account, but sees the totals of ledgers, also without a quorum.
        Err(ClientError::NotAllowed { .. }) => viewer.client.with_consistency(Consistency::Local),
        reader => reader?,
    };
    declarations::read(&client).await
}

/// Responds with `body`, and with the names and references of its accounts.
async fn with_parties(client: &Client, body: impl Serialize) -> Answer {
    ok(&parties::with_references(client, body).await?)
}

/// Responds as [`with_parties`] does, or with 404 if nothing was found.
async fn found(client: &Client, body: Option<impl Serialize>) -> Answer {
    with_parties(client, body.ok_or_else(Problem::absent)?).await
}

fn bearer_token(headers: &HeaderMap) -> Option<&str> {
    let (scheme, token) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    // The name of a scheme is case-insensitive, and several spaces may follow it (RFC 9110, 11.1 and 11.4).
    scheme.eq_ignore_ascii_case("bearer").then_some(token.trim_start())
}

/// Returns whether `host`, with or without a port, is a loopback name, which can never refer to another machine.
fn is_this_machine(host: &str) -> bool {
    let name = match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => name,
        _ => host,
    };
    ["127.0.0.1", "localhost", "[::1]"].contains(&name)
}

fn parse<T: FromStr>(text: &str) -> Result<T, Problem> {
    text.parse().map_err(|_| Problem::malformed("an id must be a decimal number below 2^128"))
}

/// The parameters of a call.
struct Query<'a>(HashMap<&'a str, &'a str>);

impl<'a> Query<'a> {
    fn of(query: &'a str) -> Query<'a> {
        Query(query.split('&').filter_map(|parameter| parameter.split_once('=')).collect())
    }

    fn number<T: FromStr>(&self, name: &str) -> Result<Option<T>, Problem> {
        let number = self.0.get(name).map(|text| text.parse());
        number.transpose().map_err(|_| Problem::malformed(format!("`{name}` is not a valid number")))
    }

    /// Decodes a parameter from percent-encoded UTF-8. An absent parameter is the empty string.
    fn text(&self, name: &str) -> Result<String, Problem> {
        let malformed = || Problem::malformed(format!("`{name}` is not percent-encoded UTF-8"));
        let mut parts = self.0.get(name).copied().unwrap_or_default().split('%');
        let mut bytes = parts.next().unwrap_or_default().as_bytes().to_vec();
        for part in parts {
            let (digits, rest) = part.split_at_checked(2).ok_or_else(malformed)?;
            bytes.push(u8::from_str_radix(digits, 16).map_err(|_| malformed())?);
            bytes.extend_from_slice(rest.as_bytes());
        }
        String::from_utf8(bytes).map_err(|_| malformed())
    }

    /// Parses a parameter as a time in nanoseconds since 1970.
    fn time(&self, name: &str) -> Result<Option<u64>, Problem> {
        match self.number(name)? {
            Some(time) if time >= TIMESTAMP_MAX => {
                Err(Problem::malformed(format!("`{name}` is too far in the future")))
            }
            time => Ok(time),
        }
    }

    fn period(&self) -> Result<Period, Problem> {
        Ok(Period { since: self.time("since")?.unwrap_or(0), until: self.time("until")?.unwrap_or(0) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn console() -> Console {
        let global = GlobalOptions {
            endpoints: vec!["127.0.0.1:1".into()],
            cluster_id: None,
            output: Default::default(),
            timeout: Duration::from_millis(50),
            credentials: Default::default(),
        };
        Console::new(Viewers::with_own_credentials(&global).expect("it connects later"), None)
    }

    #[tokio::test]
    async fn other_sites_are_refused() {
        let console = console();
        let check = |headers: &[(&str, &str)]| {
            let mut request = Request::builder().uri("/api/session");
            for (name, value) in headers {
                request = request.header(*name, *value);
            }
            console.check_origin(&request.body(()).expect("a request").into_parts().0).is_ok()
        };
        assert!(check(&[("host", "127.0.0.1:7480")]));
        assert!(check(&[("host", "localhost:9"), ("origin", "http://localhost:9"), ("sec-fetch-site", "same-origin")]));
        assert!(!check(&[]));
        assert!(!check(&[("host", "rebound.example.org:7480")]), "a name that was pointed at this machine");
        assert!(!check(&[("host", "127.0.0.1:7480"), ("origin", "http://127.0.0.1:80")]));
        assert!(!check(&[("host", "127.0.0.1:7480"), ("origin", "null")]));
        assert!(!check(&[("host", "127.0.0.1:7480"), ("sec-fetch-site", "cross-site")]));
    }

    #[tokio::test]
    async fn a_local_console_accepts_only_its_own_token() {
        let [first, second] = [console(), console()];
        let Viewers::Own { token, .. } = &first.viewers else { panic!("it uses its own credentials") };
        let token = token.reveal();
        assert!(first.viewers.check_own_token(Some(token)).is_ok());
        assert!(second.viewers.check_own_token(Some(token)).is_err(), "each start has a new token");
        for wrong in [None, Some(""), Some(&token[1..])] {
            assert!(first.viewers.check_own_token(wrong).is_err(), "{wrong:?}");
        }
    }

    #[tokio::test]
    async fn a_trial_balance_excludes_only_those_of_its_ledger() {
        let console = console();
        let viewer = console.viewers.find(None).await.expect("no node is asked").expect("it is the command's own");
        let client = viewer.global.client().expect("it connects later");
        // `None`: it runs, and waits for the node.
        let refusal = |ledger: u32| {
            let answer = console.sum(&client, ledger, None).now_or_never();
            answer.and_then(Result::err).map(|problem| problem.status)
        };
        let mut running = Box::pin(console.sum(&client, 1, None));
        assert!(running.as_mut().now_or_never().is_none());
        let busy = Some(StatusCode::TOO_MANY_REQUESTS);
        assert_eq!([refusal(1), refusal(2), refusal(0), refusal(1)], [busy, None, None, busy]);
        drop(running);
        assert_eq!(refusal(1), None, "a cancelled request frees its ledger");
    }

    #[test]
    fn a_text_parameter_is_percent_decoded() {
        let text = |query: &str| Query::of(query).text("reference").ok();
        assert_eq!(text("reference=%EC%A3%BC%2F1%26a%25").as_deref(), Some("주/1&a%"));
        assert_eq!(["reference=%E", "reference=%zz", "reference=%FF"].map(text), [None, None, None]);
    }

    #[test]
    fn every_address_is_a_page_and_only_files_are_assets() {
        let status = |path| page(&Method::GET, path).map_or_else(|problem| problem.status, |page| page.status());
        assert_eq!(status("/accounts/7"), StatusCode::OK);
        assert_eq!(status("/assets/app.js"), StatusCode::OK);
        assert_eq!(status("/assets/../routes.rs"), StatusCode::NOT_FOUND);
        assert!(page(&Method::POST, "/").is_err());
    }
}
