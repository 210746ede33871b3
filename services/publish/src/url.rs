//! Parses the URLs of webhooks and proxies.

use http::Uri;

/// Parses an http or https URL. Refuses credentials and an invalid port, which the HTTP client would ignore.
pub(crate) fn parse(text: &str) -> Option<Uri> {
    let url: Uri = text.parse().ok()?;
    let authority = url.authority()?;
    if authority.host().is_empty() || authority.as_str().contains('@') {
        return None;
    }
    let has_port = authority.as_str() != authority.host();
    if has_port && authority.port_u16().is_none() {
        return None;
    }
    match url.scheme_str() {
        Some("http" | "https") => Some(url),
        _ => None,
    }
}
