//! Admits an HTTP request to a listener: checks where it comes from, finds its actor, and reads its input strictly.
//!
//! Terms
//! * The *actor* is the person, merchant or operator on whose behalf a call is made.
//! * The *session* is the gateway's tag for one sign-in of that actor. A gateway may supply none.
//!
//! Invariants
//! * The actor is believed only of a caller that has the listener's token. Only development mode has no token.
//! * The operator acts on the operator's listener only, and no other actor does.
//! * No page of another site can make a call through a browser.
//! * If the gateway supplies a session, a person's call changes nothing unless it was approved in that session.
//! * Input that a route doesn't take is refused, never dropped.

use std::{error::Error as _, net::IpAddr, time::Duration};

use axum::{
    body::{Bytes, to_bytes},
    extract::{FromRequest, Query, Request},
    http::{HeaderMap, Method, request::Parts, uri::Authority},
};
use http_body_util::LengthLimitError;
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use super::Listener;
use crate::{actor::Actor, problem::Problem, secret::Secret};

/// The largest body on the public listener, where a body is a few numbers.
const BODY_BYTES_MAX: usize = 1_024;
/// The largest body on the operator's listener: a compensation for 10,000 wallets of 39 digits.
const OPERATOR_BODY_BYTES_MAX: usize = 512 * 1_024;
const BODY_TIMEOUT: Duration = Duration::from_secs(10);

/// Who may call a listener.
pub struct Access {
    /// Whether the listener admits only the operator. Otherwise it admits only people and merchants.
    pub is_for_operator: bool,
    /// The gateway's bearer token. There is none in development mode.
    pub token: Option<Secret>,
    /// The host names that callers use, besides those of loopback.
    pub hosts: Vec<String>,
}

impl Access {
    /// Checks a request's origin and token, and returns the actor that the gateway names.
    fn actor(&self, headers: &HeaderMap) -> Result<Actor, Problem> {
        self.check_origin(headers)?;
        self.check_token(headers)?;
        let actor = header(headers, "voucher-actor")?;
        let actor = actor.ok_or_else(|| Problem::unauthenticated("the Voucher-Actor header is required"))?;
        let actor: Actor = actor.parse().map_err(|error: String| Problem::malformed("Voucher-Actor", error))?;
        if (actor == Actor::Operator) != self.is_for_operator {
            return Err(Problem::forbidden(
                "the operator must use the operator listener, and no other actor may use it",
            ));
        }
        Ok(actor)
    }

    /// Refuses a request that a page of another site has made through a browser, or that names an unknown host.
    fn check_origin(&self, headers: &HeaderMap) -> Result<(), Problem> {
        let host = header(headers, "host")?.unwrap_or_default();
        if !host.parse::<Authority>().is_ok_and(|authority| self.is_own_host(authority.host())) {
            return Err(Problem::forbidden("this Host header is not allowed: see the service's --host option"));
        }
        let is_same = |origin: &str| origin.split_once("://").is_some_and(|(_, origin)| origin == host);
        let is_same_site = matches!(header(headers, "sec-fetch-site")?, None | Some("same-origin" | "none"));
        if !is_same_site || !header(headers, "origin")?.is_none_or(is_same) {
            return Err(Problem::forbidden("cross-site requests are not allowed"));
        }
        Ok(())
    }

    fn is_own_host(&self, name: &str) -> bool {
        let is_loopback = name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
        is_loopback || name == "localhost" || self.hosts.iter().any(|own| own.eq_ignore_ascii_case(name))
    }

    fn check_token(&self, headers: &HeaderMap) -> Result<(), Problem> {
        let Some(token) = &self.token else { return Ok(()) };
        if let Some(authorization) = header(headers, "authorization")?
            && let Some((scheme, sent)) = authorization.split_once(' ')
            && scheme.eq_ignore_ascii_case("bearer")
            && Secret::parse(sent).is_ok_and(|sent| sent == *token)
        {
            return Ok(());
        }
        Err(Problem::unauthenticated("the request is missing the gateway's bearer token for this listener"))
    }
}

/// A request that was admitted. Each method returns its actor, and refuses the input that it doesn't return.
pub(super) struct Call {
    actor: Actor,
    pub(super) session: Option<String>,
    head: Parts,
    body: Bytes,
}

impl FromRequest<Listener> for Call {
    type Rejection = Problem;

    async fn from_request(request: Request, listener: &Listener) -> Result<Call, Problem> {
        let (head, body) = request.into_parts();
        let actor = listener.access.actor(&head.headers)?;
        let session = session(&head, actor)?;
        let bytes_max = if listener.access.is_for_operator { OPERATOR_BODY_BYTES_MAX } else { BODY_BYTES_MAX };
        match timeout(BODY_TIMEOUT, to_bytes(body, bytes_max)).await {
            Ok(Ok(body)) => Ok(Call { actor, session, head, body }),
            Ok(Err(error)) if error.source().is_some_and(|cause| cause.is::<LengthLimitError>()) => {
                Err(Problem::malformed("body", error))
            }
            Ok(Err(_)) | Err(_) => Err(Problem::incomplete_body()),
        }
    }
}

impl Call {
    pub(super) fn without_input(self) -> Result<Actor, Problem> {
        self.refuse_query()?;
        self.refuse_body()?;
        Ok(self.actor)
    }

    pub(super) fn with_query<T: DeserializeOwned>(self) -> Result<(Actor, T), Problem> {
        self.refuse_body()?;
        let query = Query::<T>::try_from_uri(&self.head.uri);
        let Query(query) = query.map_err(|error| Problem::malformed("query", error.body_text()))?;
        Ok((self.actor, query))
    }

    pub(super) fn with_body<T: DeserializeOwned>(self) -> Result<(Actor, T), Problem> {
        self.refuse_query()?;
        // serde would also take an array of the fields' values.
        if !self.body.trim_ascii_start().starts_with(b"{") {
            return Err(Problem::malformed("body", "must be a JSON object"));
        }
        let media_type = header(&self.head.headers, "content-type")?.and_then(|value| value.split(';').next());
        if !media_type.is_some_and(|name| name.trim().eq_ignore_ascii_case("application/json")) {
            return Err(Problem::not_json());
        }
        let body = serde_json::from_slice(&self.body).map_err(|error| Problem::malformed("body", error))?;
        Ok((self.actor, body))
    }

    fn refuse_query(&self) -> Result<(), Problem> {
        match self.head.uri.query() {
            None | Some("") => Ok(()),
            Some(_) => Err(Problem::malformed("query", "this route doesn't accept query parameters")),
        }
    }

    fn refuse_body(&self) -> Result<(), Problem> {
        if self.body.is_empty() { Ok(()) } else { Err(Problem::malformed("body", "this route doesn't accept a body")) }
    }
}

/// Returns the gateway's tag for the sign-in. Fails if the request was approved in another sign-in.
///
/// A page can't check this by itself, because someone can sign in again while the page is open.
fn session(head: &Parts, actor: Actor) -> Result<Option<String>, Problem> {
    let session = header(&head.headers, "voucher-session")?.filter(|tag| !tag.is_empty());
    let signed_in = match session {
        Some(tag) => format!("{actor} {tag}"),
        None => actor.to_string(),
    };
    // The header is required here, or a gateway that drops it would silently disable the check.
    let needs_approver = session.is_some() && matches!(actor, Actor::Person(_)) && head.method != Method::GET;
    let is_approved = match header(&head.headers, "voucher-approved-by")? {
        Some(approver) => approver == signed_in,
        None => !needs_approver,
    };
    if is_approved { Ok(session.map(str::to_owned)) } else { Err(Problem::session_changed()) }
}

/// Returns a header's only value. Two values are refused, as one may be the gateway's and one the caller's.
fn header<'a>(headers: &'a HeaderMap, name: &str) -> Result<Option<&'a str>, Problem> {
    let mut values = headers.get_all(name).iter();
    match (values.next(), values.next()) {
        (None, _) => Ok(None),
        (Some(value), None) => value.to_str().map(Some).map_err(|error| Problem::malformed(name, error)),
        (Some(_), Some(_)) => Err(Problem::malformed(name, "must be sent only once")),
    }
}
