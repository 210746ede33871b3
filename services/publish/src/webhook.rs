//! Sends batches as HTTP POST requests, signed as <https://www.standardwebhooks.com> specifies.
//!
//! Invariants
//! * Only status 2xx acknowledges a batch. Redirects are not followed.
//! * Errors name the host alone: a URL's path or query may be a secret, and a response may repeat the events.

use std::{
    path::PathBuf,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use aws_lc_rs::hmac;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use http::HeaderMap;
use jangbu_program::{
    Failure,
    http_client::{self, Client, RequestBuilder, Url},
    secret_file::SecretFile,
    tls::Trust,
};
use tokio::time::timeout;

use crate::{
    position::{CursorFile, Position, Stored},
    sink::{Message, Sent, Sink, SinkError},
    source::ALL_LEDGERS,
};

/// The length of the shortest secret that the specification allows.
const SECRET_BYTES_MIN: usize = 24;

/// The most events in one request. Without references and memos, they take about 90 KB.
const BATCH_EVENTS_MAX: usize = 100;
/// The size of the largest body. It is within the default limit of the Express framework, because a receiver would
/// refuse a larger body in each retry. One message has less than 5 KB.
const BODY_BYTES_MAX: usize = 100_000;

const BODY_START: &[u8] = br#"{"type":"jangbu.events","data":["#;
const BODY_END: &[u8] = b"]}";

/// The connection is closed instead of reused if a response's body is longer than this.
const RESPONSE_BYTES_MAX: usize = 64 << 10;
/// The connection is closed instead of reused if a response's body takes longer than this to arrive.
const RESPONSE_BODY_LIMIT: Duration = Duration::from_millis(100);

/// The longest pause that a receiver can ask for, so that a wrong `Retry-After` doesn't stop delivery for days.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(5 * 60);

pub(crate) struct Webhook {
    client: Client,
    url: Url,
    /// The files with the signing secrets. They are read for each request.
    keys: Vec<SecretFile<hmac::Key>>,
    time_limit: Duration,
    file: CursorFile,
}

impl Webhook {
    /// Checks the URL, reads the signing secrets, and chooses the proxy. Doesn't connect yet.
    pub(crate) fn new(
        url: &str,
        allow_plaintext: bool,
        secret_files: &[PathBuf],
        time_limit: Duration,
        file: CursorFile,
    ) -> Result<Webhook, Failure> {
        let url = parse_url(url, allow_plaintext)?;
        let keys =
            secret_files.iter().map(|path| SecretFile::open(path, parse_secret)).collect::<Result<Vec<_>, _>>()?;
        let client = http_client::external(Trust::System, time_limit)?;
        Ok(Webhook { client, url, keys, time_limit, file })
    }

    /// Builds the request for a batch, with one signature for each secret.
    ///
    /// Each attempt needs a new request, because receivers refuse a timestamp that is more than a few minutes old.
    fn request(&self, batch: &[Message]) -> RequestBuilder {
        let messages: Vec<&[u8]> = batch.iter().map(|message| &message.json[..]).collect();
        let mut body = BODY_START.to_vec();
        body.extend(messages.join(&b','));
        body.extend_from_slice(BODY_END);

        let id = webhook_id(batch);
        let timestamp = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let signatures: Vec<String> =
            self.keys.iter().map(|key| signature(&key.current(), &id, timestamp, &body)).collect();
        self.client
            .post(self.url.clone())
            .header("content-type", "application/json")
            .header("user-agent", concat!("jangbu-publish/", env!("CARGO_PKG_VERSION")))
            .header("webhook-id", id)
            .header("webhook-timestamp", timestamp)
            .header("webhook-signature", signatures.join(" "))
            .body(body)
    }
}

impl Sink for Webhook {
    fn fitting_count(messages: &[Message]) -> usize {
        let mut bytes = BODY_START.len() + BODY_END.len();
        let mut count = 0;
        for message in messages.iter().take(BATCH_EVENTS_MAX) {
            bytes += message.json.len() + ",".len();
            if bytes > BODY_BYTES_MAX {
                break;
            }
            count += 1;
        }
        count.max(1)
    }

    async fn load(&mut self) -> Result<Stored, SinkError> {
        Ok(self.file.load()?)
    }

    /// Posts a batch once. Anything but status 2xx is an error after which the publisher retries.
    async fn send(&mut self, batch: &[Message]) -> Result<Sent, SinkError> {
        let host = self.url.host_str().unwrap_or_default();
        let failed = |cause: String| SinkError::Transient(format!("{host}: {cause}"));
        let response = match self.request(batch).send().await {
            Ok(response) => response,
            Err(error) if error.is_timeout() && !error.is_connect() => {
                return Err(failed(format!("no response within {:?}", self.time_limit)));
            }
            Err(error) => return Err(failed(http_client::cause(&error.without_url()))),
        };

        let status = response.status();
        let pause = retry_after(response.headers());
        // The body is read only so that the connection can be used again.
        let _ = timeout(RESPONSE_BODY_LIMIT, http_client::read_whole(response, RESPONSE_BYTES_MAX)).await;
        if status.is_success() {
            return Ok(Sent::Acknowledged);
        }
        match pause {
            Some(pause) => {
                let cause = format!("{host}: status {status} with Retry-After; waiting {pause:.0?}");
                Err(SinkError::Throttled { cause, pause })
            }
            None => Err(failed(format!("status {status}"))),
        }
    }

    fn save(&self, position: Position) -> Result<(), Failure> {
        self.file.save(position)
    }
}

/// Returns the id of a batch, which a receiver may use as an idempotency key. The id is the same for the same messages,
/// in each attempt and from each publisher.
fn webhook_id(batch: &[Message]) -> String {
    let first = &batch[0];
    let last = &batch[batch.len() - 1];
    let id = format!("msg_{}_{}_{}", first.cursor, last.cursor, batch.len());
    if first.ledger_filter == ALL_LEDGERS {
        return id;
    }
    // With a filter, the event doesn't determine `previous`: `--from` can be the cursor of another ledger's event.
    format!("{id}_ledger_{}_after_{}", first.ledger_filter, first.previous)
}

/// Returns the pause that a response asks for, in seconds or as a date, up to [`RETRY_AFTER_MAX`].
fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get("retry-after")?.to_str().ok()?;
    if let Ok(seconds) = text.parse::<f64>() {
        return Duration::try_from_secs_f64(seconds.clamp(0.0, RETRY_AFTER_MAX.as_secs_f64())).ok();
    }
    // The date is by the receiver's clock, which may differ from this machine's.
    let now = date_header(headers, "date").unwrap_or_else(SystemTime::now);
    let pause = date_header(headers, "retry-after")?.duration_since(now).ok()?;
    Some(pause.min(RETRY_AFTER_MAX))
}

fn date_header(headers: &HeaderMap, name: &str) -> Option<SystemTime> {
    let text = headers.get(name)?.to_str().ok()?;
    httpdate::parse_http_date(text).ok()
}

/// Parses the webhook's URL. This isn't left to clap, whose errors would repeat a URL that may hold a secret.
fn parse_url(url: &str, allow_plaintext: bool) -> Result<Url, Failure> {
    let invalid =
        || Failure::usage("the URL is invalid").advise("use https://HOST[:PORT]/PATH, without a user name or password");
    let url = http_client::parse_url(url).ok_or_else(invalid)?;
    if url.scheme() == "http" && !allow_plaintext {
        return Err(Failure::usage("the events would be sent in plain text (http)")
            .advise("use https, or pass --allow-plaintext"));
    }
    Ok(url)
}

fn parse_secret(text: &str) -> Result<hmac::Key, String> {
    let example = r#"echo "whsec_$(head -c 32 /dev/urandom | base64)""#;
    let invalid = format!(
        "the secret must be whsec_ followed by at least {SECRET_BYTES_MIN} bytes in base64; generate one with: \
         {example}"
    );
    parse_key(text).ok_or(invalid)
}

fn parse_key(text: &str) -> Option<hmac::Key> {
    let secret = BASE64_STANDARD.decode(text.trim().strip_prefix("whsec_")?).ok()?;
    if secret.len() < SECRET_BYTES_MIN {
        return None;
    }
    Some(hmac::Key::new(hmac::HMAC_SHA256, &secret))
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
    fn retry_after_is_seconds_or_a_date_and_at_most_five_minutes() {
        for (value, seconds) in [
            ("60", Some(60)),
            ("99999999999999999999999", Some(300)),
            ("-1", Some(0)),
            ("Thu, 01 Jan 2015 00:01:30 GMT", Some(90)),
            ("Fri, 02 Jan 2015 00:00:00 GMT", Some(300)),
            ("Wed, 31 Dec 2014 00:00:00 GMT", None),
            ("NaN", None),
            ("soon", None),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert("date", "Thu, 01 Jan 2015 00:00:00 GMT".parse().unwrap());
            headers.insert("retry-after", value.parse().unwrap());
            assert_eq!(retry_after(&headers), seconds.map(Duration::from_secs), "{value}");
        }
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
