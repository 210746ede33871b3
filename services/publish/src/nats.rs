//! Stores each event as one message of a NATS JetStream stream. The headers of the last message are the position.
//!
//! Each message has the header `Nats-Expected-Last-Sequence`, so the server stores it only at the sequence number that
//! this publisher expects. Of two publishers, only one stores an event, and a retry stores nothing twice.
//!
//! The first message of a batch is sent alone, and the rest are pipelined once it is stored. Otherwise, if an unrelated
//! message had taken the first one's sequence number, the second would be stored after it, and an event would be lost.
//! Within a batch that can't be prevented, so the publisher detects it and exits, and does so again after a restart.
//!
//! Invariants
//! * A publisher pipelines only after its own message, and every other publisher continues from the stream's last
//!   message. So all publishers assign the same event to a sequence number, even if their batches interleave.
//! * No message has `Nats-Expected-Last-Msg-Id`. Each replica checks that header against a value that isn't updated
//!   while the replica catches up, so a restarted replica would reject messages that the others store.
//! * No message has `Nats-Msg-Id`. The server would drop an event that is sent again after a purge or a rewind.

use std::{fmt::Display, future::ready, ops::Range, path::Path};

use async_nats::{
    ConnectErrorKind, ConnectOptions, Event, ServerAddr, ServerError,
    jetstream::{
        self, Context,
        context::PublishErrorKind,
        message::PublishMessage,
        stream::{LastRawMessageErrorKind, RetentionPolicy},
    },
    rustls::ClientConfig,
};
use futures_util::{StreamExt as _, stream::iter};
use jangbu_client::Cursor;
use jangbu_program::{
    Failure,
    failure::Kind,
    secret_file::{self, SecretFile},
    tls::{self, Trust},
};
use tokio::sync::watch;

use crate::{
    position::{Position, Stored},
    sink::{Message, Sent, Sink, SinkError},
};

/// The header with the cursor of the message's event.
const CURSOR_HEADER: &str = "Jangbu-Cursor";
/// The header with the publisher's `--ledger`, or 0 for all ledgers.
const LEDGER_HEADER: &str = "Jangbu-Ledger";

/// A batch is sent before its acknowledgements are read, and the NATS client blocks at 5,000 unread ones.
const BATCH_EVENTS_MAX: usize = 2_000;

/// How many stored messages are requested at the same time, so that a distant server doesn't delay a start for long.
const READS_IN_FLIGHT_MAX: usize = 32;

pub(crate) struct Nats {
    servers: Vec<ServerAddr>,
    /// The file with a token, or USER:PASSWORD. It is read for each connection.
    auth_file: Option<SecretFile<String>>,
    tls: ClientConfig,
    stream: String,
    subject: String,
    ledger: u32,
    /// The open connection. It is dropped at each failure, with all that it has buffered.
    connection: Option<Context>,
    /// The stream's sequence number of the message that the next batch follows.
    last_sequence: u64,
    /// Whether the end of the stream has been checked for a displaced event, which is done once after a start.
    has_checked_end: bool,
    /// The server's report of a missing permission. It arrives apart from the refused request, which gets no reply.
    violation: watch::Sender<Option<String>>,
}

impl Nats {
    /// Checks the servers' addresses and reads the credentials. Doesn't connect yet.
    pub(crate) fn new(
        servers: &str,
        allow_plaintext: bool,
        auth_file: Option<&Path>,
        stream: String,
        subject: String,
        ledger: u32,
    ) -> Result<Nats, Failure> {
        let servers = servers.split(',').map(parse_server).collect::<Option<Vec<_>>>().ok_or_else(|| {
            Failure::usage("invalid NATS server address")
                .advise("use nats://HOST:PORT or tls://HOST:PORT, and put credentials in --nats-auth-file")
        })?;
        if !allow_plaintext && !servers.iter().all(ServerAddr::tls_required) {
            return Err(Failure::usage("credentials and events could be sent in plain text (nats://)")
                .advise("use tls://, or pass --allow-plaintext"));
        }

        let auth_file = auth_file.map(|path| SecretFile::open(path, secret_file::any_text)).transpose()?;
        Ok(Nats {
            servers,
            auth_file,
            tls: tls::client_config(Trust::System)?,
            stream,
            subject,
            ledger,
            connection: None,
            last_sequence: 0,
            has_checked_end: false,
            violation: watch::Sender::new(None),
        })
    }

    /// Takes the connection, or opens one. The caller puts it back if it has worked.
    async fn take_connection(&mut self) -> Result<Context, SinkError> {
        if let Some(connection) = self.connection.take() {
            return Ok(connection);
        }
        match self.connect_options().connect(self.servers.clone()).await {
            Ok(client) => Ok(jetstream::new(client)),
            Err(error) if error.kind() == ConnectErrorKind::AuthorizationViolation => {
                let failure = Failure::new(Kind::Denied, "the NATS server refused the credentials")
                    .advise("put a valid token or USER:PASSWORD in the file specified by --nats-auth-file");
                Err(SinkError::Fatal(failure))
            }
            Err(error) => Err(self.failed(error)),
        }
    }

    /// Returns the options of a connection: TLS, the credentials, and a callback that records a missing permission.
    fn connect_options(&self) -> ConnectOptions {
        let violation = self.violation.clone();
        let record_violation = move |event: Event| {
            if let Event::ServerError(ServerError::Other(report)) = event
                && report.to_lowercase().contains("permissions violation")
            {
                violation.send_replace(Some(report));
            }
            ready(())
        };
        let options = ConnectOptions::new()
            .event_callback(record_violation)
            .name("jangbu-publish")
            .tls_client_config(self.tls.clone())
            // The publisher does the retrying. A NATS client without this limit would keep reconnecting after its last
            // use.
            .max_reconnects(self.servers.len());

        let is_tls = self.servers.iter().any(ServerAddr::tls_required);
        let options = if is_tls { options.require_tls(true) } else { options.tls_optional() };
        let Some(auth_file) = &self.auth_file else { return options };
        let secret = auth_file.current();
        match secret.split_once(':') {
            Some((user, password)) => options.user_and_password(user.to_owned(), password.to_owned()),
            None => options.token(secret),
        }
    }

    /// Reads the position from the headers of the stream's last message, and remembers that message's sequence number.
    ///
    /// Fails if the stream deletes consumed messages, or if its last message isn't a publisher's on this subject.
    async fn read_position(&mut self, connection: &Context) -> Result<Stored, SinkError> {
        let stream = connection.get_stream(&self.stream).await.map_err(|error| self.failed(error))?;
        let info = stream.cached_info();
        if !matches!(info.config.retention, RetentionPolicy::Limits) {
            let message = format!(
                "stream {} uses work-queue or interest retention, which would delete the stored position",
                self.stream
            );
            return Err(Failure::usage(message).advise("use a stream with limits-based retention").into());
        }

        self.last_sequence = info.state.last_sequence;
        if self.last_sequence == 0 {
            return Ok(Stored::Nothing);
        }
        let last = match stream.get_raw_message(self.last_sequence).await {
            Ok(last) => last,
            Err(error) if error.kind() == LastRawMessageErrorKind::NoMessageFound => return Ok(Stored::Lost),
            Err(error) => return Err(self.failed(error)),
        };

        let cursor = last.headers.get(CURSOR_HEADER).and_then(|value| value.as_str().parse::<Cursor>().ok());
        let ledger = last.headers.get(LEDGER_HEADER).and_then(|value| value.as_str().parse::<u32>().ok());
        match cursor.zip(ledger) {
            Some((cursor, ledger)) if last.subject.as_str() == self.subject => {
                if !self.has_checked_end {
                    let first = self.last_sequence.saturating_sub(BATCH_EVENTS_MAX as u64).max(1);
                    self.require_events(connection, first..self.last_sequence).await?;
                    self.has_checked_end = true;
                }
                Ok(Stored::At(Position::after(cursor, ledger)))
            }
            _ => {
                let message = format!(
                    "the last message in stream {} (sequence {}) was not published by jangbu-publish to subject {}",
                    self.stream, self.last_sequence, self.subject
                );
                let advice = "check --stream and --subject; or delete that message and start with --from CURSOR, \
                     using the cursor of the last event in the stream";
                Err(Failure::usage(message).advise(advice).into())
            }
        }
    }

    /// Publishes the first message of a batch, and then the rest if that message was stored.
    async fn write_batch(&mut self, connection: &Context, batch: &[Message]) -> Result<Sent, SinkError> {
        let (first, rest) = batch.split_at(1);
        if self.write_after(connection, self.last_sequence, first).await? == Sent::Overtaken {
            return Ok(Sent::Overtaken);
        }
        if self.write_after(connection, self.last_sequence + 1, rest).await? == Sent::Overtaken {
            return Ok(Sent::Overtaken);
        }
        // The sequence number advances only now, because a retry begins with the first message again.
        self.last_sequence += batch.len() as u64;
        Ok(Sent::Acknowledged)
    }

    /// Publishes messages at the sequence numbers that follow `sequence`. Then awaits their acknowledgements.
    async fn write_after(&self, connection: &Context, sequence: u64, messages: &[Message]) -> Result<Sent, SinkError> {
        let mut acknowledgements = Vec::with_capacity(messages.len());
        for (last_sequence, message) in (sequence..).zip(messages) {
            let publish = PublishMessage::build()
                .payload(message.json.clone())
                .header(CURSOR_HEADER, message.cursor.to_string())
                .header(LEDGER_HEADER, self.ledger.to_string())
                .expected_stream(&self.stream)
                .expected_last_sequence(last_sequence);
            let sent = connection.send_publish(self.subject.clone(), publish).await;
            acknowledgements.push(sent.map_err(|error| self.failed(error))?);
        }

        let mut sent = Sent::Acknowledged;
        let mut was_previous_refused = false;
        for (acknowledgement, previous) in acknowledgements.into_iter().zip(sequence..) {
            match acknowledgement.await {
                // Another publisher has stored the previous event, or an unrelated message has taken its place.
                Ok(_) if was_previous_refused => {
                    self.require_events(connection, previous..previous + 1).await?;
                    was_previous_refused = false;
                }
                Ok(_) => {}
                Err(error) if error.kind() == PublishErrorKind::WrongLastSequence => {
                    sent = Sent::Overtaken;
                    was_previous_refused = true;
                }
                Err(error) => return Err(self.failed(error)),
            }
        }
        Ok(sent)
    }

    /// Fails if one of these messages isn't a publisher's. It has then taken the place of an event.
    async fn require_events(&self, connection: &Context, sequences: Range<u64>) -> Result<(), SinkError> {
        let stream = connection.get_stream_no_info(&self.stream).await.map_err(|error| self.failed(error))?;
        let mut reads = iter(sequences).map(|sequence| stream.get_raw_message(sequence)).buffered(READS_IN_FLIGHT_MAX);
        while let Some(read) = reads.next().await {
            match read {
                Ok(stored) if stored.headers.get(CURSOR_HEADER).is_none() => {
                    let message = format!(
                        "an event is missing from stream {}: the message with sequence {} was not published by \
                         jangbu-publish",
                        self.stream, stored.sequence
                    );
                    let advice = "stop the other client, purge the stream once its consumers have reached that \
                         message, and start with --from CURSOR, using the last event that they have applied";
                    return Err(Failure::usage(message).advise(advice).into());
                }
                Err(error) if error.kind() != LastRawMessageErrorKind::NoMessageFound => return Err(self.failed(error)),
                _ => {}
            }
        }
        Ok(())
    }

    /// Returns a future that ends once the server has reported a missing permission.
    fn permission_denied(&self) -> impl Future<Output = SinkError> + use<> {
        let mut violation = self.violation.subscribe();
        let Nats { stream, subject, .. } = self;
        let advice = format!(
            "allow the user to publish to {subject}, $JS.API.STREAM.INFO.{stream} and \
             $JS.API.STREAM.MSG.GET.{stream}, and to subscribe to _INBOX.>"
        );
        async move {
            let report = violation.wait_for(Option::is_some).await.expect("the sink keeps the sender");
            let message = format!("the NATS user is missing a permission: {}", report.as_deref().unwrap_or_default());
            SinkError::Fatal(Failure::new(Kind::Denied, message).advise(advice))
        }
    }

    fn failed(&self, error: impl Display) -> SinkError {
        SinkError::Transient(format!("NATS stream {}: {error}", self.stream))
    }
}

impl Sink for Nats {
    fn fitting_count(messages: &[Message]) -> usize {
        messages.len().min(BATCH_EVENTS_MAX)
    }

    async fn load(&mut self) -> Result<Stored, SinkError> {
        let connection = self.take_connection().await?;
        let stored = tokio::select! {
            error = self.permission_denied() => return Err(error),
            stored = self.read_position(&connection) => stored?,
        };
        self.connection = Some(connection);
        Ok(stored)
    }

    async fn send(&mut self, batch: &[Message]) -> Result<Sent, SinkError> {
        let connection = self.take_connection().await?;
        let sent = tokio::select! {
            error = self.permission_denied() => return Err(error),
            sent = self.write_batch(&connection, batch) => sent?,
        };
        self.connection = Some(connection);
        Ok(sent)
    }

    /// Does nothing, because each message carries the position.
    fn save(&self, _: Position) -> Result<(), Failure> {
        Ok(())
    }
}

/// Parses a server's address. Refuses credentials in it, because every user of a machine can read a command line.
fn parse_server(address: &str) -> Option<ServerAddr> {
    let server: ServerAddr = address.parse().ok()?;
    if address.contains('@') || server.is_websocket() || server.host().is_empty() {
        return None;
    }
    Some(server)
}

pub(crate) fn stream_name(text: &str) -> Result<String, &'static str> {
    if !is_token(text) {
        return Err("a stream name must not contain spaces, dots or wildcards");
    }
    Ok(text.to_owned())
}

pub(crate) fn subject(text: &str) -> Result<String, &'static str> {
    if !text.split('.').all(is_token) {
        return Err("a subject must consist of dot-separated tokens, without wildcards");
    }
    Ok(text.to_owned())
}

fn is_token(text: &str) -> bool {
    !text.is_empty() && !text.contains(|c: char| c.is_whitespace() || c.is_control() || matches!(c, '.' | '*' | '>'))
}
