//! Serves the history of the operator's notices, as JSON and as an Atom feed.
//!
//! These routes need no token and no actor, and ask neither the ledger nor the bank, so they work during an outage.

use axum::{
    extract::{Query, State},
    http::{
        StatusCode, Uri,
        header::{CACHE_CONTROL, CONTENT_TYPE},
    },
    response::{IntoResponse as _, Response},
};
use serde::Deserialize;
use serde_json::json;

use super::{Handled, Listener, json_response};
use crate::{notices::Language, problem::Problem};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct FeedQuery {
    lang: Language,
}

pub(super) async fn list(State(Listener { api, .. }): State<Listener>) -> Response {
    let notices = api.status.notices();
    json_response(StatusCode::OK, json!({"notices": notices.as_ref()}))
}

pub(super) async fn feed(State(Listener { api, .. }): State<Listener>, uri: Uri) -> Handled {
    let query = Query::<FeedQuery>::try_from_uri(&uri);
    let Query(FeedQuery { lang }) = query.map_err(|error| Problem::malformed("query", error.body_text()))?;
    let headers = [(CONTENT_TYPE, "application/atom+xml; charset=utf-8"), (CACHE_CONTROL, "no-store")];
    Ok((headers, api.status.notices().atom(lang)).into_response())
}
