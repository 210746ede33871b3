//! Sends batches as HTTP POST requests, signed as <https://www.standardwebhooks.com> specifies.
//!
//! Invariants
//! * Only status 2xx acknowledges a batch. Redirects are not followed.
//! * Errors name the host alone: a URL's path or query may be a secret, and a response may repeat the events.

use std::{
    path::{Path, PathBuf},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use http::{Request, Uri};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper_util::client::legacy::Client;
use jangbu_shared::{
    Failure,
    dialer::{Dialer, root_cause},
    small_file,
};
use ring::hmac;
use tokio::time::timeout;

use crate::{
    position::{CursorFile, Position, Stored},
    sink::{Message, Sink, SinkError},
};

/// The least that the specification allows.
const SECRET_BYTES_MIN: usize = 24;

/// About 90 KB without text.
const BATCH_EVENTS_MAX: usize = 100;
/// Within Express's default limit: a receiver would refuse a larger body in each retry. One message has less than 5 KB.
const BODY_BYTES_MAX: usize = 100_000;

const BODY_START: &[u8] = br#"{"type":"jangbu.events","data":["#;
const BODY_END: &[u8] = b"]}";

/// A response's body is read only so that the connection can be used again. If it is longer or slower, the connection is closed.
const RESPONSE_BYTES_MAX: usize = 64 << 10;
const RESPONSE_BODY_LIMIT: Duration = Duration::from_millis(100);

pub(crate) struct Webhook {
    client: Client<Dialer, Full<Bytes>>,
    url: Uri,
    keys: Vec<hmac::Key>,
    time_limit: Duration,
    file: CursorFile,
}

impl Webhook {
    pub(crate) fn new(
        url: &str,
        allow_plain_text: bool,
        secret_files: &[PathBuf],
        time_limit: Duration,
        file: CursorFile,
    ) -> Result<Webhook, Failure> {
        let url = parse_url(url, allow_plain_text)?;
        let keys = secret_files.iter().map(|path| read_key(path)).collect::<Result<Vec<_>, _>>()?;
        Ok(Webhook { client: Dialer::new(None)?.client(), url, keys, time_limit, file })
    }

    /// Signed anew for each attempt: receivers refuse a timestamp that is more than a few minutes old.
    fn request(&self, batch: &[Message]) -> Request<Full<Bytes>> {
        let messages: Vec<&[u8]> = batch.iter().map(|message| &message.json[..]).collect();
        let mut body = BODY_START.to_vec();
        body.extend(messages.join(&b','));
        body.extend_from_slice(BODY_END);
        // The same for the same events, in each attempt and from each publisher.
        let id = format!("msg_{}_{}_{}", batch[0].cursor, batch[batch.len() - 1].cursor, batch.len());
        let timestamp = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let signatures: Vec<String> = self.keys.iter().map(|key| signature(key, &id, timestamp, &body)).collect();
        Request::post(self.url.clone())
            .header("content-type", "application/json")
            .header("user-agent", concat!("jangbu-publish/", env!("CARGO_PKG_VERSION")))
            .header("webhook-id", id)
            .header("webhook-timestamp", timestamp)
            .header("webhook-signature", signatures.join(" "))
            .body(Full::new(Bytes::from(body)))
            .expect("the headers are printable ASCII")
    }
}

impl Sink for Webhook {
    fn batch_count(messages: &[Message]) -> usize {
        let mut bytes = BODY_START.len() + BODY_END.len();
        let fitting = messages.iter().take(BATCH_EVENTS_MAX).take_while(|message| {
            bytes += message.json.len() + 1; // with its comma
            bytes <= BODY_BYTES_MAX
        });
        fitting.count().max(1)
    }

    async fn load(&mut self) -> Result<Stored, SinkError> {
        Ok(self.file.load()?)
    }

    async fn send(&mut self, batch: &[Message]) -> Result<bool, SinkError> {
        let failed = |cause: String| SinkError::Transient(format!("{}: {cause}", self.url.host().unwrap_or_default()));
        let response = timeout(self.time_limit, self.client.request(self.request(batch))).await;
        let response = response.map_err(|_| failed(format!("no response within {:?}", self.time_limit)))?;
        let response = response.map_err(|error| failed(root_cause(&error)))?;
        let status = response.status();
        let _ = timeout(RESPONSE_BODY_LIMIT, Limited::new(response.into_body(), RESPONSE_BYTES_MAX).collect()).await;
        if status.is_success() { Ok(true) } else { Err(failed(format!("status {status}"))) }
    }

    fn save(&self, position: Position) -> Result<(), Failure> {
        self.file.save(position)
    }
}

/// Not a parser for clap, whose errors repeat the value.
fn parse_url(url: &str, allow_plain_text: bool) -> Result<Uri, Failure> {
    let invalid =
        || Failure::usage("the URL is invalid").advise("write https://HOST[:PORT]/PATH, without a user or password");
    let url: Uri = url.parse().map_err(|_| invalid())?;
    let authority = url.authority().ok_or_else(invalid)?;
    // The host, and nothing else but a valid port: the HTTP client would ignore the rest.
    let rest = authority.as_str().strip_prefix(authority.host());
    if authority.as_str().contains('@') || (rest != Some("") && authority.port_u16().is_none()) {
        return Err(invalid());
    }
    match url.scheme_str() {
        Some("http") if !allow_plain_text => Err(Failure::usage("the events would be sent in plain text (http)")
            .advise("use https, or allow it with --allow-plain-text")),
        Some("http" | "https") => Ok(url),
        _ => Err(invalid()),
    }
}

fn read_key(path: &Path) -> Result<hmac::Key, Failure> {
    let example = r#"echo "whsec_$(head -c 32 /dev/urandom | base64)""#;
    let invalid = format!("a secret is whsec_ and the base64 of at least {SECRET_BYTES_MIN} bytes, as from: {example}");
    small_file::read_secret(path, |text| parse_key(text).ok_or(invalid))
}

fn parse_key(text: &str) -> Option<hmac::Key> {
    let secret = BASE64_STANDARD.decode(text.trim().strip_prefix("whsec_")?).ok()?;
    (secret.len() >= SECRET_BYTES_MIN).then(|| hmac::Key::new(hmac::HMAC_SHA256, &secret))
}

fn signature(key: &hmac::Key, id: &str, timestamp: u64, body: &[u8]) -> String {
    let mut context = hmac::Context::with_key(key);
    context.update(format!("{id}.{timestamp}.").as_bytes());
    context.update(body);
    format!("v1,{}", BASE64_STANDARD.encode(context.sign()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_signature_matches_the_test_vector_of_standard_webhooks() {
        let key = parse_key("whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw\n").unwrap();
        let signed = signature(&key, "msg_p5jXN8AQM9LWM0D4loKWxJek", 1_614_265_330, br#"{"test": 2432232314}"#);
        assert_eq!(signed, "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=");
    }

    #[test]
    fn a_refused_url_is_not_repeated() {
        for url in ["http://a/hidden", "https://u:hidden@a/", "https://a:99999/hidden", "ftp://a/hidden", "/hidden"] {
            assert!(!format!("{:?}", parse_url(url, false).unwrap_err()).contains("hidden"), "{url}");
        }
        assert!(parse_url("https://a/hook?token=1", false).is_ok());
        assert!(parse_url("http://[::1]:8080", true).is_ok());
    }
}
