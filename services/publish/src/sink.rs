//! What the publisher requires of a sink, and the messages that it sends there.

use std::time::Duration;

use bytes::Bytes;
use jangbu_client::{ChangeEvent, Cursor};
use jangbu_program::Failure;
use jangbu_proto::{chart::Charts, json::ChangeEventView};
use serde::Serialize;

use crate::{
    event_names,
    position::{Position, Stored},
};

/// A destination of events, with the place where its position is stored. Each call ends within a time limit.
pub(crate) trait Sink {
    /// Returns how many of the first `messages` fit in one batch of this sink: at least one.
    fn fitting_count(messages: &[Message]) -> usize {
        messages.len()
    }

    /// Reads the stored position.
    async fn load(&mut self) -> Result<Stored, SinkError>;

    /// Sends a batch that isn't empty, and waits for the sink's response.
    async fn send(&mut self, batch: &[Message]) -> Result<Sent, SinkError>;

    /// Stores the position durably, unless `send` does. Blocks on the disk.
    fn save(&self, position: Position) -> Result<(), Failure>;
}

/// The sink's response to a batch.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sent {
    /// The sink has the whole batch.
    Acknowledged,
    /// The sink is no longer where `load` or this publisher's last batch left it. It may have stored a first part of
    /// the batch, and `load` says where to continue.
    Overtaken,
}

pub(crate) enum SinkError {
    /// The call is repeated. The cause is logged, so it holds no secret and nothing of an event.
    Transient(String),
    /// The call is repeated as after `Transient`, but not before the pause that the sink has asked for.
    Throttled { cause: String, pause: Duration },
    /// The publisher exits.
    Fatal(Failure),
}

impl From<Failure> for SinkError {
    fn from(failure: Failure) -> SinkError {
        SinkError::Fatal(failure)
    }
}

/// One event as it is sent.
pub(crate) struct Message {
    pub(crate) cursor: Cursor,
    /// The cursor of the message before this one.
    pub(crate) previous: Cursor,
    /// The publisher's `--ledger`, or 0 for all ledgers.
    pub(crate) ledger_filter: u32,
    /// Whether the next message belongs to the same linked chain.
    pub(crate) continues: bool,
    /// The message as one line of JSON, without a line feed.
    pub(crate) json: Bytes,
}

#[derive(Serialize)]
struct MessageView {
    #[serde(flatten)]
    event: ChangeEventView,
    previous: String,
    ledger_filter: u32,
}

impl Message {
    /// Returns the messages of `events`. Each message names the event before it, and the first message names
    /// `previous`.
    pub(crate) fn from_events(
        mut previous: Cursor,
        ledger_filter: u32,
        events: &[ChangeEvent],
        charts: &Charts,
    ) -> Vec<Message> {
        let mut messages = Vec::with_capacity(events.len());
        for event in events {
            let view =
                MessageView { event: event_names::view(event, charts), previous: previous.to_string(), ledger_filter };
            let json = serde_json::to_vec(&view).expect("a view has only strings as keys");
            messages.push(Message {
                cursor: event.cursor(),
                previous,
                ledger_filter,
                continues: event.continues,
                json: json.into(),
            });
            previous = event.cursor();
        }
        messages
    }
}
