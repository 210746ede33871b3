//! The headers that an application adds to its requests, such as `traceparent`.
//!
//! Invariants
//! * An application can't set a header by which the client or gRPC itself works.
//! * A request that several calls share has only the headers that all of them have. So no request appears in the trace
//!   of another caller.

use std::sync::Arc;

use jangbu_proto::Malformed;
use tonic::{
    Request,
    metadata::{AsciiMetadataKey, AsciiMetadataValue},
};

/// The most bytes of all names and values together. It is enough for the W3C's `baggage`, and leaves room for a token.
const BYTES_MAX: usize = 16 << 10;
/// The most headers. Each counts for 32 further bytes against a node's limit.
const COUNT_MAX: usize = 64;

const RESERVED_PREFIXES: [&str; 4] = ["content-", "grpc-", "jangbu-", "proxy-"];
const RESERVED_NAMES: [&str; 9] =
    ["authorization", "connection", "expect", "host", "keep-alive", "te", "transfer-encoding", "upgrade", "user-agent"];

type Header = (AsciiMetadataKey, AsciiMetadataValue);

/// A set of headers that is cheap to clone. Most clients have no headers, which is `None`.
#[derive(Debug, Clone, Default)]
pub(crate) struct Headers(Option<Arc<[Header]>>);

impl Headers {
    /// Adds a header, in place of any header with the same name. The error doesn't quote the value.
    pub(crate) fn insert(&mut self, name: &str, value: &str) -> Result<(), Malformed> {
        let malformed = |reason: &str| Malformed::new(format!("headers[{name:?}]"), reason);
        let key: AsciiMetadataKey = name.parse().map_err(|_| malformed("is not a valid name for an ASCII header"))?;
        let has_reserved_prefix = RESERVED_PREFIXES.iter().any(|prefix| key.as_str().starts_with(prefix));
        if has_reserved_prefix || RESERVED_NAMES.contains(&key.as_str()) {
            return Err(malformed("is reserved by the client library"));
        }
        let value: AsciiMetadataValue = match value.parse() {
            Ok(parsed) if value.is_ascii() => parsed,
            _ => return Err(malformed("must be printable ASCII")),
        };

        let mut headers = self.as_slice().to_vec();
        headers.retain(|(other_key, _)| *other_key != key);
        headers.push((key, value));
        let bytes: usize = headers.iter().map(|(key, value)| key.as_str().len() + value.len()).sum();
        if bytes > BYTES_MAX || headers.len() > COUNT_MAX {
            return Err(malformed("exceeds the limit of 64 headers or 16 KiB in total"));
        }
        self.0 = Some(headers.into());
        Ok(())
    }

    /// Removes each header that `other` doesn't have with the same value.
    pub(crate) fn keep_common(&mut self, other: &Headers) {
        let is_common = |header: &Header| other.as_slice().contains(header);
        if !self.as_slice().iter().all(is_common) {
            self.0 = Some(self.as_slice().iter().filter(|header| is_common(header)).cloned().collect());
        }
    }

    pub(crate) fn add_to<M>(&self, mut request: Request<M>) -> Request<M> {
        for (key, value) in self.as_slice() {
            request.metadata_mut().insert(key.clone(), value.clone());
        }
        request
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        let (_, value) = self.as_slice().iter().find(|(key, _)| key.as_str().eq_ignore_ascii_case(name))?;
        value.to_str().ok()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.as_slice().is_empty()
    }

    fn as_slice(&self) -> &[Header] {
        self.0.as_deref().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;

    use crate::{
        ClientError,
        fake::{Act, Cluster, no_leader, payment},
    };

    #[tokio::test(start_paused = true)]
    async fn each_attempt_has_the_headers_of_its_own_call_also_while_a_stream_is_open() {
        let cluster = Cluster::start(1).await;
        let client = cluster.client();
        cluster.nodes[0].script([Act::Fail(no_leader())]);
        for id in 1..=10 {
            let traced = client.with_headers([("traceparent", id.to_string())]).unwrap();
            traced.create_transfers(&[payment(id, 1)]).await.unwrap();
            client.create_transfers(&[payment(100 + id, 1)]).await.unwrap();
        }

        assert_eq!(cluster.nodes[0].received().len(), 21);
        for request in cluster.nodes[0].received() {
            let id = request.transfers()[0].id.0;
            let expected = if id <= 10 { Some(id.to_string()) } else { None };
            assert_eq!(request.header("traceparent"), expected.as_deref());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_shared_request_has_only_the_headers_that_all_its_calls_have() {
        let cluster = Cluster::start(1).await;
        let client = cluster.client().with_headers([("x-service", "shop")]).unwrap();
        let pay = async |id: u128| {
            let traced = client.with_headers([("traceparent", id.to_string())]).unwrap();
            traced.create_transfers(&[payment(id, 1)]).await.unwrap();
        };
        join_all((1..=20).map(pay)).await;

        let request = &cluster.nodes[0].received()[0];
        assert_eq!(request.transfers().len(), 20);
        assert_eq!(request.header("x-service"), Some("shop"));
        assert_eq!(request.header("traceparent"), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_reserved_or_malformed_header_is_refused_by_its_name() {
        let client = Cluster::start(1).await.client();
        let long = "a".repeat(20_000);
        for (name, value) in
            [("Authorization", "a"), ("grpc-timeout", "1n"), ("a b", "c"), ("x", "a\r\n"), ("x", &long)]
        {
            let error = client.with_headers([(name, value)]).err();
            assert!(matches!(&error, Some(ClientError::InvalidRequest(it)) if it.field.contains(name)), "{error:?}");
        }
    }
}
