//! Unary gRPC calls directly on HTTP/2. With generated stubs one processor sends hardly more than a node answers.

use std::time::Duration;

use bytes::{BufMut as _, Bytes};
use h2::client::SendRequest;
use http::{
    HeaderMap, HeaderValue, Request, Uri,
    header::{AUTHORIZATION, CONTENT_TYPE, TE},
};
use jangbu_program::credentials::SharedTransport;
use jangbu_proto::token;
use prost::Message;
use tonic::{Code, Status};

/// Before each message: whether it is compressed, and four bytes of length.
const PREFIX_BYTES: usize = 5;

/// So that no answer waits for flow control.
const WINDOW_BYTES: u32 = 8 << 20;

/// Closed when it is dropped.
pub(super) struct GrpcConnection {
    sender: SendRequest<Bytes>,
    headers: HeaderMap,
    task: tokio::task::AbortHandle,
}

impl GrpcConnection {
    pub(super) async fn open(transport: &SharedTransport, address: &str) -> Result<GrpcConnection, Status> {
        let io = transport.connect(address.into()).await.map_err(|error| Status::unavailable(error.to_string()))?;
        let mut builder = h2::client::Builder::new();
        builder.initial_window_size(WINDOW_BYTES).initial_connection_window_size(WINDOW_BYTES);
        // Answers to calls that were cancelled are not errors of the node.
        builder.initial_max_send_streams(100).max_local_error_reset_streams(None);
        let (sender, connection) = builder.handshake(io).await.map_err(broken)?;
        let constant = [(CONTENT_TYPE, "application/grpc"), (TE, "trailers")];
        let mut headers = HeaderMap::from_iter(constant.map(|(name, value)| (name, HeaderValue::from_static(value))));
        if let Some(token) = transport.token() {
            headers.insert(
                AUTHORIZATION,
                format!("{}{}", token::SCHEME, token.current().reveal()).parse().map_err(broken)?,
            );
        }
        Ok(GrpcConnection { sender, headers, task: tokio::spawn(connection).abort_handle() })
    }

    pub(super) fn is_open(&self) -> bool {
        !self.task.is_finished()
    }

    /// Waits in order of arrival while the node allows no further streams, as gRPC libraries do.
    pub(super) async fn call<Reply: Message + Default>(
        &self,
        uri: &Uri,
        message: &impl Message,
        timeout: Duration,
    ) -> Result<Reply, Status> {
        let mut request = Request::post(uri).body(()).expect("it is a URI");
        *request.headers_mut() = self.headers.clone();
        let timeout = format!("{}m", (timeout.as_millis() + 1).min(99_999_999));
        request.headers_mut().insert("grpc-timeout", timeout.try_into().expect("digits and a letter"));
        let mut body = Vec::with_capacity(PREFIX_BYTES + message.encoded_len());
        body.put_uint(message.encoded_len() as u64, PREFIX_BYTES);
        message.encode(&mut body).expect("a vector grows");

        let (response, mut stream) = self.sender.clone().send_request(request, false).map_err(broken)?;
        stream.send_data(body.into(), true).map_err(broken)?;
        let (head, mut stream) = response.await.map_err(broken)?.into_parts();
        check(&head.headers)?;
        let mut body = Vec::new();
        while let Some(data) = stream.data().await.transpose().map_err(broken)? {
            stream.flow_control().release_capacity(data.len()).map_err(broken)?;
            body.extend_from_slice(&data);
        }
        check(&stream.trailers().await.map_err(broken)?.ok_or_else(|| broken("no status"))?)?;
        Reply::decode(body.get(PREFIX_BYTES..).ok_or_else(|| broken("no message"))?).map_err(broken)
    }
}

impl Drop for GrpcConnection {
    fn drop(&mut self) {
        self.task.abort();
    }
}

fn check(headers: &HeaderMap) -> Result<(), Status> {
    Status::from_header_map(headers).filter(|status| status.code() != Code::Ok).map_or(Ok(()), Err)
}

fn broken(error: impl ToString) -> Status {
    Status::unknown(error.to_string())
}
