//! Configures reqwest, the HTTP client of the programs beside the node.
//!
//! Invariants
//! * No redirect is followed, because it could carry a credential or a payment's data to another host.
//! * Only `https` goes through a proxy, in a tunnel. So a proxy sees no request.
//! * An invalid `HTTPS_PROXY` is an error, and never leads to a direct connection.
//! * [`cause`] quotes no URL, because a URL can hold a secret.
//!
//! Not here: TLS versions and CAs (`tls.rs`).

use std::{env, error::Error, iter, path::Path, time::Duration};

use bytes::Bytes;
use http::{Request, Response, Uri};
use http_body_util::{BodyExt as _, Limited};
pub use reqwest::{Client, RequestBuilder, Url};
use reqwest::{ClientBuilder, NoProxy, Proxy, redirect};

use crate::{
    failure::{Failure, Kind, root_cause},
    secret_file::SecretFile,
    tls::{self, Trust},
};

/// The longest time to connect. reqwest divides it among the addresses of a name, so a silent address is left.
const CONNECT_LIMIT: Duration = Duration::from_secs(10);

/// The names of Kubernetes' API within its cluster, where no proxy can reach it. That API can be an identity provider.
const KUBERNETES_NAMES: [&str; 3] =
    ["kubernetes.default", "kubernetes.default.svc", "kubernetes.default.svc.cluster.local"];

const PROXY_ADVICE: &str = "use the format http://[USER:PASSWORD@]HOST:PORT, and percent-encode the user and password";

/// Returns a client for another system, which honours `HTTPS_PROXY`, `HTTPS_PROXY_FILE` and `NO_PROXY`. `time_limit`
/// applies to each request with its whole response. Fails if a variable or a file of CAs is invalid.
pub fn external(trust: Trust<'_>, time_limit: Duration) -> Result<Client, Failure> {
    let mut builder = builder(trust, time_limit)?;
    if let Some(proxy) = proxy_from_environment()? {
        builder = builder.proxy(proxy);
    }
    build(builder)
}

/// Returns a client that uses no proxy: for nodes, the controller, Kubernetes' API and local credential endpoints.
pub fn direct(trust: Trust<'_>, time_limit: Duration) -> Result<Client, Failure> {
    build(builder(trust, time_limit)?)
}

fn builder(trust: Trust<'_>, time_limit: Duration) -> Result<ClientBuilder, Failure> {
    Ok(Client::builder()
        .tls_backend_preconfigured(tls::client_config(trust)?)
        // reqwest's own reading of the variables would ignore an invalid proxy.
        .no_proxy()
        .redirect(redirect::Policy::none())
        // Firewalls often refuse a request without a user agent.
        .user_agent(concat!("jangbu/", env!("CARGO_PKG_VERSION")))
        .connect_timeout(CONNECT_LIMIT.min(time_limit))
        .timeout(time_limit))
}

fn build(builder: ClientBuilder) -> Result<Client, Failure> {
    builder.build().map_err(|error| Failure::general(format!("failed to create the HTTP client: {}", cause(&error))))
}

fn proxy_from_environment() -> Result<Option<Proxy>, Failure> {
    let proxy = match (variable("HTTPS_PROXY_FILE"), variable("HTTPS_PROXY")) {
        (Some(path), _) => proxy_from_file(Path::new(&path))?,
        (None, Some(text)) => proxy_from_text(text.trim())?,
        (None, None) => return Ok(None),
    };

    let listed = variable("NO_PROXY").unwrap_or_default();
    let kubernetes_address = env::var("KUBERNETES_SERVICE_HOST").unwrap_or_default();
    // reqwest knows neither spaces as separators nor `*.example.com`, and both are common.
    let mut exceptions: Vec<&str> = listed.split([',', ' ']).map(|entry| entry.trim_start_matches("*.")).collect();
    exceptions.extend(KUBERNETES_NAMES);
    exceptions.push(&kubernetes_address);
    Ok(Some(proxy.no_proxy(NoProxy::from_string(&exceptions.join(",")))))
}

fn proxy_from_text(text: &str) -> Result<Proxy, Failure> {
    let proxy = parse_proxy(text).and_then(|url| Proxy::https(url).ok());
    // The error doesn't repeat the value, which may hold a password.
    proxy.ok_or_else(|| {
        Failure::usage("HTTPS_PROXY (or https_proxy) is not a valid HTTP proxy URL").advise(PROXY_ADVICE)
    })
}

/// Returns a proxy whose URL is read from a file for each connection, so that its password can be rotated.
fn proxy_from_file(path: &Path) -> Result<Proxy, Failure> {
    let file = SecretFile::open(path, parse_proxy_file).map_err(|failure| failure.advise(PROXY_ADVICE))?;
    Ok(Proxy::custom(move |target: &Url| (target.scheme() == "https").then(|| file.current())))
}

fn parse_proxy_file(text: &str) -> Result<Url, String> {
    parse_proxy(text).ok_or_else(|| "the file doesn't contain a valid HTTP proxy URL".to_owned())
}

/// Reads a variable that isn't empty. Its name in lower case takes precedence, as in curl.
fn variable(name: &str) -> Option<String> {
    for name in [name.to_lowercase(), name.to_owned()] {
        let value = env::var_os(name).unwrap_or_default();
        if !value.is_empty() {
            return Some(value.to_string_lossy().into_owned());
        }
    }
    None
}

/// Parses `[SCHEME://][USER:PASSWORD@]HOST[:PORT]`.
fn parse_proxy(text: &str) -> Option<Url> {
    let (scheme, address) = text.split_once("://").unwrap_or(("http", text));
    let url = Url::parse(&format!("{scheme}://{address}")).ok()?;
    // A `/`, `?` or `#` in a password ends the host early, so the wrong host would be taken for the proxy.
    let ends_after_host = url.path() == "/" && url.query().is_none() && url.fragment().is_none();
    if !is_http(&url) || !ends_after_host {
        return None;
    }
    Some(url)
}

/// Parses an `http` or `https` URL without a user or password.
///
/// The text must also be a valid URI as it stands. `Url` alone would guess at spaces, backslashes and missing slashes.
pub fn parse_url(text: &str) -> Option<Url> {
    let uri: Uri = text.parse().ok()?;
    if uri.scheme().is_none() || uri.authority()?.as_str().contains('@') {
        return None;
    }
    Url::parse(text).ok().filter(is_http)
}

/// Returns whether a request can be sent to this URL.
fn is_http(url: &Url) -> bool {
    matches!(url.scheme(), "http" | "https") && url.as_str().parse::<Uri>().is_ok()
}

/// Sends a request, and returns its whole response whatever the status is. Fails if the response has more than
/// `bytes_max` bytes. The failure names the URL, so the URL must hold no secret.
pub async fn exchange(client: &Client, request: Request<String>, bytes_max: usize) -> Result<Response<Bytes>, Failure> {
    let url = request.uri().clone();
    let failed = |why: String| Failure::new(Kind::Unavailable, format!("{url}: {why}"));
    let request = reqwest::Request::try_from(request).map_err(|error| failed(cause(&error)))?;
    let response = client.execute(request).await.map_err(|error| failed(cause(&error)))?;
    read_whole(response, bytes_max).await.map_err(failed)
}

/// Reads a response to its end. Fails as soon as its body exceeds `bytes_max`.
pub async fn read_whole(response: reqwest::Response, bytes_max: usize) -> Result<Response<Bytes>, String> {
    let (head, body) = Response::<reqwest::Body>::from(response).into_parts();
    let body = Limited::new(body, bytes_max).collect().await.map_err(|error| cause(&*error))?;
    Ok(Response::from_parts(head, body.to_bytes()))
}

/// Says why a request has failed, and names the setting that cures a common cause.
pub fn cause(error: &dyn Error) -> String {
    let root = root_cause(error);
    // hyper doesn't export the type of a tunnel's error.
    let mut sources = iter::successors(error.source(), |&source| source.source());
    if sources.any(|source| source.to_string().starts_with("tunnel error")) {
        return format!("failed to connect through the proxy in HTTPS_PROXY: {root}");
    }
    if root.contains("UnknownIssuer") {
        return format!("{root} (specify the server's CA with the command's CA option or in SSL_CERT_FILE)");
    }
    root
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proxy_needs_no_scheme_but_must_speak_http() {
        for valid in ["proxy:3128", "a:b%40@proxy:3128", "https://proxy/", "http://[::1]:3128"] {
            assert!(parse_proxy(valid).is_some(), "{valid}");
        }
        for invalid in ["socks5://proxy:1080", "proxy:99999", "http://", "http://:3128", "a:12/b@proxy", "a b", "a{b"] {
            assert!(parse_proxy(invalid).is_none(), "{invalid}");
        }
    }

    #[test]
    fn a_url_is_never_guessed() {
        for invalid in ["localhost:9000", "https:a", "https://a/b c", "https://a\n", "https://u@a", "https://a:99999"] {
            assert_eq!(parse_url(invalid), None, "{invalid:?}");
        }
    }
}
