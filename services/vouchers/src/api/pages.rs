//! Serves the pages of a person and of a merchant, and their files, from the binary.

use std::future::ready;

use axum::{
    Router,
    http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE},
    routing::get,
};

use super::Listener;

/// The content security policy: nothing is loaded from elsewhere, and no other page may show these.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; worker-src 'self'; \
    img-src 'self'; form-action 'none'; base-uri 'none'; frame-ancestors 'none'";

const HTML: &str = "text/html; charset=utf-8";
const SCRIPT: &str = "text/javascript; charset=utf-8";

/// The path, the media type and the text of each file.
const FILES: [(&str, &str, &str); 17] = [
    ("/", HTML, include_str!("../page/index.html")),
    ("/merchant", HTML, include_str!("../page/merchant.html")),
    ("/page.css", "text/css; charset=utf-8", include_str!("../page/page.css")),
    ("/icon.svg", "image/svg+xml", include_str!("../page/icon.svg")),
    ("/common.js", SCRIPT, include_str!("../page/common.js")),
    ("/person.js", SCRIPT, include_str!("../page/person.js")),
    ("/merchant.js", SCRIPT, include_str!("../page/merchant.js")),
    ("/operations.js", SCRIPT, include_str!("../page/operations.js")),
    ("/outcomes.js", SCRIPT, include_str!("../page/outcomes.js")),
    ("/shop-requests.js", SCRIPT, include_str!("../page/shop-requests.js")),
    ("/reasons.js", SCRIPT, include_str!("../page/reasons.js")),
    ("/notes.js", SCRIPT, include_str!("../page/notes.js")),
    ("/sales.js", SCRIPT, include_str!("../page/sales.js")),
    ("/allowance.js", SCRIPT, include_str!("../page/allowance.js")),
    ("/worker.js", SCRIPT, include_str!("../page/worker.js")),
    // This is `index.mjs` of the package lean-qr 2.7.4, unmodified.
    ("/lean-qr.js", SCRIPT, include_str!("../page/lean-qr.js")),
    ("/lean-qr.LICENSE", "text/plain; charset=utf-8", include_str!("../page/lean-qr.LICENSE")),
];

/// Returns a route for each file. In development mode the pages are marked, so that they let the user choose an actor.
pub(super) fn routes(is_dev: bool) -> Router<Listener> {
    let mut router = Router::new();
    for (path, media_type, text) in FILES {
        let text = if is_dev && media_type == HTML { text.replace("<body>", "<body data-dev>") } else { text.into() };
        let headers = [(CONTENT_TYPE, media_type), (CONTENT_SECURITY_POLICY, POLICY), (CACHE_CONTROL, "no-cache")];
        router = router.route(path, get(move || ready((headers, text))));
    }
    router
}
