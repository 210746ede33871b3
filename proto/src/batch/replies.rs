//! The replies to a body's requests, as the state machine returns them and a packed stream carries them.
//!
//! ```text
//! reply 16      { timestamp u64, events_count u32, exceptions_count u32 }, then its exceptions, 16 bytes each
//! exception 16  { index u32, status u32, timestamp u64 }
//! or, to steps  { timestamp u64, steps_count u32, 0xFFFFFFFF, outcomes_bytes u32 }, then each `StepOutcome`
//! or, if the request's author is suspended and nothing was executed: 16 zero bytes
//! ```
//!
//! An event that was created at its own time costs no bytes: its result follows from the reply's timestamp and the
//! event's index.
//!
//! An outcome lists at most one item, of up to 81 bytes, for each leg that its step has just booked. An entry books at
//! most four times [`EVENTS_MAX`] legs, so the items of all its replies take less than 3 MiB.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use jangbu_ledger::{STEPS_MAX, StepOutcome};

use crate::{Malformed, batch::EVENTS_MAX, reader::Reader};

/// The status of a created event, for accounts and transfers alike.
const CREATED: u32 = u32::MAX;

/// This value in the place of `exceptions_count` marks the reply to a request of steps.
const OUTCOMES_FOLLOW: u32 = u32::MAX;

/// The result of one event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EventResult {
    /// The code of a create_accounts or create_transfers status.
    pub status: u32,
    /// The timestamp of the new or existing record, or the log time of a refused event.
    pub timestamp: u64,
}

/// A result other than "created, at the event's own time".
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Exception {
    /// The event's index in its request, from 0.
    pub index: u32,
    pub result: EventResult,
}

const EXCEPTION_BYTES: usize = 16;

/// The room that is reserved for an outcome, which suffices for a step with one item.
const OUTCOME_BYTES_USUAL: usize = 64;

/// Returns the result of a created event: event `index` of `events_count`, in a request whose last event happened at
/// `timestamp`.
fn created(timestamp: u64, events_count: u32, index: u32) -> EventResult {
    debug_assert!(index < events_count && events_count as u64 <= timestamp);
    EventResult { status: CREATED, timestamp: timestamp - (events_count - index - 1) as u64 }
}

/// Collects the replies to the requests of one body, in their order.
#[derive(Debug, Default)]
pub struct RepliesBuilder {
    replies: BytesMut,
}

impl RepliesBuilder {
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds the reply to one request: its time, and the result of each of its events, in order.
    pub fn push(&mut self, timestamp: u64, results: impl ExactSizeIterator<Item = EventResult>) {
        let events_count = u32::try_from(results.len()).expect("a request has at most 8,189 events");
        assert!(events_count > 0 && timestamp >= events_count as u64, "each event has a time of its own");
        self.replies.put_u64_le(timestamp);
        self.replies.put_u32_le(events_count);

        // The number of exceptions is filled in when it is known.
        let count_at = self.replies.len();
        self.replies.put_u32_le(0);
        let mut exceptions_count = 0u32;
        for (index, result) in (0..).zip(results) {
            if result != created(timestamp, events_count, index) {
                self.replies.put_u32_le(index);
                self.replies.put_u32_le(result.status);
                self.replies.put_u64_le(result.timestamp);
                exceptions_count += 1;
            }
        }
        self.replies[count_at..count_at + 4].copy_from_slice(&exceptions_count.to_le_bytes());
    }

    /// Adds the reply to a request of steps: its time, and the outcome of each step, in order.
    pub fn push_steps(&mut self, timestamp: u64, outcomes: &[StepOutcome]) {
        assert!((1..=STEPS_MAX).contains(&outcomes.len()), "a request has 1 to {STEPS_MAX} steps");
        let mut encoded = Vec::with_capacity(outcomes.len() * OUTCOME_BYTES_USUAL);
        for outcome in outcomes {
            outcome.encode(&mut encoded);
        }
        self.replies.put_u64_le(timestamp);
        self.replies.put_u32_le(outcomes.len() as u32);
        self.replies.put_u32_le(OUTCOMES_FOLLOW);
        self.replies.put_u32_le(encoded.len() as u32);
        self.replies.put_slice(&encoded);
    }

    /// Adds the reply to a request that wasn't executed, because its author's writes are suspended.
    pub fn push_suspended(&mut self) {
        self.replies.put_u64_le(0);
        self.replies.put_u32_le(0);
        self.replies.put_u32_le(0);
    }

    /// Adds a copy of the reply to any kind of request.
    pub fn push_view(&mut self, reply: &ReplyView) {
        match &reply.outcomes {
            _ if reply.is_suspended() => self.push_suspended(),
            Some(outcomes) => self.push_steps(reply.timestamp, outcomes),
            None => self.push(reply.timestamp, reply.results()),
        }
    }

    pub fn finish(self) -> Bytes {
        self.replies.freeze()
    }
}

/// The replies to the requests of one body, in their order. An expiry entry has none.
#[derive(Debug, Clone, Default)]
pub struct Replies {
    replies: Vec<ReplyView>,
}

impl Replies {
    pub fn parse(replies: Bytes) -> Result<Self, Malformed> {
        let mut reader = Reader::new(replies, "replies");
        let mut views = Vec::new();
        while reader.remaining() > 0 {
            let timestamp = reader.u64("timestamp")?;
            let events_count = reader.u32("events_count")?;
            let exceptions_count = reader.u32("exceptions_count")? as usize;
            if timestamp == 0 && events_count == 0 && exceptions_count == 0 {
                views.push(ReplyView::SUSPENDED);
                continue;
            }
            if exceptions_count == OUTCOMES_FOLLOW as usize {
                let outcomes = Some(read_outcomes(&mut reader, events_count)?);
                views.push(ReplyView { timestamp, events_count, exceptions: Bytes::new(), outcomes });
                continue;
            }
            let exceptions = reader.take(exceptions_count.saturating_mul(EXCEPTION_BYTES), "exceptions")?;
            views.push(ReplyView::new(timestamp, events_count, exceptions)?);
        }
        Ok(Self { replies: views })
    }

    pub fn len(&self) -> usize {
        self.replies.len()
    }

    pub fn is_empty(&self) -> bool {
        self.replies.is_empty()
    }

    pub fn iter(&self) -> impl ExactSizeIterator<Item = &ReplyView> {
        self.replies.iter()
    }

    pub fn into_views(self) -> Vec<ReplyView> {
        self.replies
    }
}

/// Takes the outcomes of one request's steps from the front of `reader`.
fn read_outcomes(reader: &mut Reader, steps_count: u32) -> Result<Box<[StepOutcome]>, Malformed> {
    if !(1..=STEPS_MAX).contains(&(steps_count as usize)) {
        return Err(reader.malformed("steps_count", format!("{steps_count} is not between 1 and {STEPS_MAX}")));
    }
    let outcomes_bytes = reader.u32("outcomes_bytes")? as usize;
    let encoded = reader.take(outcomes_bytes, "outcomes")?;

    let mut rest = &encoded[..];
    let outcomes: Result<Box<[StepOutcome]>, _> = (0..steps_count).map(|_| StepOutcome::decode(&mut rest)).collect();
    let outcomes = outcomes.map_err(|invalid| Malformed::from(invalid).within("replies.outcomes"))?;
    if !rest.is_empty() {
        return Err(reader.malformed("outcomes", format!("have {} trailing bytes", rest.len())));
    }
    Ok(outcomes)
}

/// The reply to one request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplyView {
    /// The request's time: that of its last event.
    pub timestamp: u64,
    pub events_count: u32,
    exceptions: Bytes,
    /// Only the reply to a request of steps has outcomes. It has no results and no exceptions.
    outcomes: Option<Box<[StepOutcome]>>,
}

impl ReplyView {
    const SUSPENDED: ReplyView = ReplyView { timestamp: 0, events_count: 0, exceptions: Bytes::new(), outcomes: None };

    /// Creates a reply from its parts. Fails unless the count of events is allowed, each event has a time of its own,
    /// and `exceptions` holds whole exceptions whose indexes ascend within the request.
    pub fn new(timestamp: u64, events_count: u32, exceptions: Bytes) -> Result<Self, Malformed> {
        if events_count == 0 || events_count as usize > EVENTS_MAX {
            return Err(Malformed::new("events_count", format!("{events_count} is not between 1 and {EVENTS_MAX}")));
        }
        if timestamp < events_count as u64 {
            return Err(Malformed::new("timestamp", "is too small to give each event its own timestamp"));
        }
        if !exceptions.len().is_multiple_of(EXCEPTION_BYTES) {
            let reason = format!("{} bytes are not a whole number of exceptions", exceptions.len());
            return Err(Malformed::new("exceptions", reason));
        }

        let view = Self { timestamp, events_count, exceptions, outcomes: None };
        let mut index_min = 0;
        for exception in view.exceptions() {
            if exception.index < index_min || exception.index >= events_count {
                return Err(Malformed::new("exceptions", "are not ascending within the request"));
            }
            index_min = exception.index + 1;
        }
        Ok(view)
    }

    /// Returns whether the request wasn't executed, because its author's writes are suspended. Such a reply has no time
    /// and no results.
    pub fn is_suspended(&self) -> bool {
        self.events_count == 0
    }

    /// Iterates over the results other than "created, at the event's own time".
    pub fn exceptions(&self) -> impl ExactSizeIterator<Item = Exception> + '_ {
        self.exceptions.as_chunks::<EXCEPTION_BYTES>().0.iter().map(|bytes| {
            let mut bytes = &bytes[..];
            let index = bytes.get_u32_le();
            let status = bytes.get_u32_le();
            let timestamp = bytes.get_u64_le();
            Exception { index, result: EventResult { status, timestamp } }
        })
    }

    pub fn exceptions_bytes(&self) -> &Bytes {
        &self.exceptions
    }

    /// Returns the outcome of each step, in order. The reply to accounts or transfers has none.
    pub fn step_outcomes(&self) -> Vec<StepOutcome> {
        self.outcomes.as_deref().unwrap_or_default().to_vec()
    }

    /// Returns the same as [`Self::step_outcomes`], without copying.
    pub fn into_step_outcomes(self) -> Vec<StepOutcome> {
        self.outcomes.unwrap_or_default().into_vec()
    }

    /// Iterates over the result of each account or transfer, in order. The reply to steps has none.
    pub fn results(&self) -> impl ExactSizeIterator<Item = EventResult> + '_ {
        let mut exceptions = self.exceptions().peekable();
        let results_count = if self.outcomes.is_some() { 0 } else { self.events_count };
        (0..results_count).map(move |index| match exceptions.next_if(|exception| exception.index == index) {
            Some(exception) => exception.result,
            None => created(self.timestamp, self.events_count, index),
        })
    }
}
