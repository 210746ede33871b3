//! The loop that all sinks share: reads a page of change events, sends it in batches, and stores the position.
//!
//! Each message has its event's `cursor`, and as `previous` the cursor of the message before it. The first row that
//! matches says what a consumer does with a message. A consumer *knows* the cursors that it has applied, and all
//! cursors at or before its own start.
//!
//! | | the message | the consumer |
//! |---|---|---|
//! | it has undone `cursor` | is late, or an abandoned history is back | refuses it |
//! | it knows `cursor` | is a duplicate | acknowledges and drops it |
//! | it knows `previous` | is the next | undoes the events after `previous` (only after a restore), and applies it |
//! | neither | follows a gap, or a wrong rewind | refuses it |
//!
//! Invariants
//! * One batch is in flight. It is retried until the sink acknowledges it, and only then does the position advance.
//! * `previous` depends on the events and on `--from`, not on pages, batches or restarts: publishers with the same
//!   `--from` agree.
//! * A batch ends inside a linked chain only if the chain doesn't fit in one batch of the sink, or in one page.
//! * A signal ends only waits: the batch in flight is finished, so that an orderly restart repeats nothing. The
//!   exception is a command's batch, which is sent again (`exec.rs`).
//! * At most one page is in memory.

use std::{
    str::FromStr,
    time::{Duration, Instant},
};

use clap::Args;
use jangbu_client::{
    ChangeEvent, ChangeEvents, ChangeEventsFilter, Client, ClientError, Cursor, EventStream, EventsStart,
};
use jangbu_program::{
    Failure, backoff::Backoff, charts, connection, failure::Kind, interruption::interruptible, metrics::MetricsListener,
};
use jangbu_proto::chart::Charts;
use tokio::time::sleep;
use tracing::{info, warn};

use crate::{
    event_names,
    metrics::Metrics,
    position::{Position, Stored},
    sink::{Message, Sent, Sink, SinkError},
    source::{self, Retries, Source},
};

/// The position is stored after each page with events, and this often within a page or among other ledgers' events.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);

/// The pause after another publisher was faster, which lets that publisher finish its batch.
const OVERTAKEN_PAUSE: Duration = Duration::from_millis(10);

/// Options common to all sinks.
#[derive(Args)]
pub(crate) struct Options {
    /// Send only events from this ledger. The value is stored with the position and can't be changed later.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    ledger: Option<u32>,
    /// Where to begin if no position is stored: `start`, or a cursor to continue after. Ignored once a position is
    /// stored.
    ///
    /// Use the same value for the consumer and all of its publishers. If a NATS stream has lost its last message, you
    /// must specify a cursor.
    #[arg(long, value_name = "start|CURSOR")]
    from: Option<Start>,
    /// After a restore has removed events (exit code 7), continue after this cursor.
    ///
    /// Specify the event that the error reported, or an earlier event. The `previous` field of the next new message
    /// tells consumers to undo all later events. Remove the option afterwards. It has no effect while the history is
    /// unchanged, but would apply again if the publisher started after another restore.
    #[arg(long, value_name = "CURSOR")]
    rewind_to: Option<Cursor>,
    #[command(flatten)]
    metrics: MetricsListener,
    /// Exit when caught up, instead of waiting for more events.
    #[arg(long)]
    once: bool,
}

impl Options {
    /// Returns the ledger as the client's filter takes it, where 0 means all ledgers.
    pub(crate) fn ledger(&self) -> u32 {
        self.ledger.unwrap_or(source::ALL_LEDGERS)
    }
}

#[derive(Clone, Copy)]
enum Start {
    Beginning,
    After(Cursor),
}

impl FromStr for Start {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Start, Self::Err> {
        match text {
            "start" => Ok(Start::Beginning),
            _ => text.parse().map(Start::After).map_err(|_| "must be start, or a cursor in the form NUMBER-TIMESTAMP"),
        }
    }
}

/// Publishes until a signal, a failure that no retry can cure, or, with `--once`, the end of the events.
pub(crate) async fn run<S: Sink>(sink: S, source: Source, options: Options) -> Result<(), Failure> {
    let metrics = Metrics::start(&options.metrics).await?;
    let mut publisher = Publisher {
        sink,
        retries: Retries::new(&source, options.once, &metrics),
        client: source.client,
        charts: Charts::default(),
        position: Position::after(Cursor::START, options.ledger()),
        saved: None,
        sink_backoff: metrics.backoff("sink"),
        metrics,
        options,
    };
    let ended = publisher.publish().await;

    // However the publisher has ended, its last progress is stored.
    let saved = match publisher.saved {
        Some(saved) if saved.position != publisher.position => publisher.sink.save(publisher.position),
        _ => Ok(()),
    };
    match ended {
        Ok(()) => saved,
        // Without `--once`, a signal is the normal way to end.
        Err(failure) if failure.kind.is_signal() && !publisher.options.once => saved,
        Err(failure) => Err(failure),
    }
}

/// A position that was stored, and when.
#[derive(Clone, Copy)]
struct Saved {
    position: Position,
    at: Instant,
}

struct Publisher<S> {
    sink: S,
    client: Client,
    /// The declarations that were read last.
    charts: Charts,
    options: Options,
    /// The sink has acknowledged every event up to here.
    position: Position,
    /// The position that was stored last. It is `None` until the cluster has accepted the starting cursor, because a
    /// mistyped cursor must not be stored.
    saved: Option<Saved>,
    sink_backoff: Backoff,
    retries: Retries,
    metrics: Metrics,
}

impl<S: Sink> Publisher<S> {
    /// Reads page after page from the stored position on, and sends each page to the sink. With `--once`, returns when
    /// caught up.
    async fn publish(&mut self) -> Result<(), Failure> {
        let first = self.first_position().await?;
        info!(cursor = %first.cursor, previous = %first.previous, "publishing");
        let mut changes = self.continue_at(first);
        loop {
            let page = match self.read(&mut changes).await? {
                Ok(page) => page,
                Err(ClientError::HistoryChanged { last_common }) => {
                    changes = self.rewind(last_common).await?;
                    continue;
                }
                Err(error) => return Err(connection::failure(error)),
            };
            let read_at = Instant::now();
            source::check_complete(&page, self.position.cursor, self.options.ledger())?;
            // `--rewind-to` was meant for a restore before this start, not for a restore while the publisher runs.
            self.options.rewind_to = None;
            // The starting position is stored before any event is sent. Only then does `run` store the progress at a
            // signal.
            self.save_if_older(SAVE_INTERVAL).await?;

            match self.send(&page.events).await? {
                Sent::Acknowledged => {
                    self.position.cursor = page.cursor;
                    let age = if page.events.is_empty() { SAVE_INTERVAL } else { Duration::ZERO };
                    self.save_if_older(age).await?;
                }
                Sent::Overtaken => {
                    changes = self.continue_at_sink().await?;
                    let sink_timestamp = self.position.previous.timestamp;
                    let sink_lacks_events = page.events.last().is_some_and(|last| sink_timestamp < last.timestamp);
                    if sink_lacks_events {
                        continue;
                    }
                }
            }

            if !page.has_more {
                self.metrics.caught_up(read_at);
                if self.options.once {
                    return Ok(());
                }
            }
        }
    }

    /// Returns the stored position, or else the position that `--from` names.
    async fn first_position(&mut self) -> Result<Position, Failure> {
        let cursor = match (self.load().await?, self.options.from) {
            (Stored::At(position), _) => return Ok(position),
            (_, Some(Start::After(cursor))) => cursor,
            (Stored::Lost, _) => return Err(position_lost()),
            (Stored::Nothing, Some(Start::Beginning)) => Cursor::START,
            (Stored::Nothing, None) => {
                return Err(Failure::usage("no position is stored yet")
                    .advise("specify where to begin with --from start or --from CURSOR"));
            }
        };
        Ok(Position::after(cursor, self.options.ledger()))
    }

    /// Continues after `--rewind-to`, when the cluster no longer has the event of the present position.
    ///
    /// Fails with advice if the option is missing, or if its event can't be in both the old and the new history.
    /// `last_common` is the last event that the cluster takes to be in both.
    async fn rewind(&mut self, last_common: Cursor) -> Result<EventStream, Failure> {
        let from = self.position.cursor;
        let may_be_common =
            |to: &Cursor| to.timestamp <= last_common.timestamp && to.next_number() < from.next_number();
        if let Some(cursor) = self.options.rewind_to.filter(may_be_common) {
            // This read only tests that the cluster accepts the cursor.
            let mut changes = self.client.follow(self.filter(cursor));
            if self.read(&mut changes).await?.is_ok() {
                let previous = self.last_match(cursor).await?;
                warn!(%from, to = %cursor, %previous, "the history has changed: rewinding");
                return Ok(self.continue_at(Position { cursor, previous, ..self.position }));
            }
        }

        let advice = if may_be_common(&last_common) {
            format!("--rewind-to {last_common}, or an earlier event in the cluster")
        } else {
            format!(
                "--rewind-to set to the last event that both the cluster and the consumer have; {last_common} is not \
                 common to both"
            )
        };
        Err(Failure::new(Kind::Conflict, format!("the history has changed: the cluster doesn't have event {from}"))
            .advise(format!("check that this is the right cluster; after a restore, start again with {advice}")))
    }

    /// Returns the cursor of the last event, at or before `cursor`, that passes the ledger filter. Returns
    /// `Cursor::START` if there is no such event.
    ///
    /// Events can only be read forwards. So this reads a window that ends at `cursor`, and doubles the window until it
    /// has a match.
    async fn last_match(&mut self, cursor: Cursor) -> Result<Cursor, Failure> {
        let end = cursor.next_number();
        let mut window_start = end;
        let mut last = None;
        while last.is_none() && window_start > 0 {
            let window_length = end - window_start;
            window_start = window_start.saturating_sub(window_length.max(1));
            let filter = ChangeEventsFilter {
                start: EventsStart::Number(window_start),
                timestamp_max: cursor.timestamp,
                ..self.filter(cursor)
            };

            let mut changes = self.client.follow(filter);
            let mut has_more = true;
            while has_more {
                let page = self.read(&mut changes).await?.map_err(connection::failure)?;
                // A page completes its last chain, also beyond `timestamp_max`.
                if let Some(event) = page.events.iter().rfind(|event| event.number < end) {
                    last = Some(event.cursor());
                }
                has_more = page.has_more;
            }
        }
        Ok(last.unwrap_or(Cursor::START))
    }

    /// Continues after what another publisher, or a batch of unknown outcome, has stored in the sink.
    async fn continue_at_sink(&mut self) -> Result<EventStream, Failure> {
        sleep(OVERTAKEN_PAUSE).await;
        match self.load().await? {
            Stored::At(position) => Ok(self.continue_at(position)),
            Stored::Nothing | Stored::Lost => Err(position_lost()),
        }
    }

    /// Moves to a position, and returns the stream of the events after it.
    fn continue_at(&mut self, position: Position) -> EventStream {
        self.position = position;
        self.saved = None;
        self.client.follow(self.filter(position.cursor))
    }

    fn filter(&self, cursor: Cursor) -> ChangeEventsFilter {
        source::events_after(cursor, self.options.ledger())
    }

    /// Waits for the next page. The two errors are those of `Retries::read`.
    async fn read(&mut self, changes: &mut EventStream) -> Result<Result<ChangeEvents, ClientError>, Failure> {
        self.retries.read(async || changes.next_page().await).await
    }

    /// Sends `events` in batches, and advances the position after each batch that the sink acknowledges. Stops early if
    /// the sink turns out to be at another position.
    async fn send(&mut self, events: &[ChangeEvent]) -> Result<Sent, Failure> {
        if !events.iter().all(|event| event_names::are_known(event, &self.charts)) {
            self.charts = self.retries.read(async || charts::read(&self.client).await).await??;
        }
        let messages = Message::from_events(self.position.previous, self.position.ledger, events, &self.charts);
        let mut sent_count = 0;
        while sent_count < messages.len() {
            if sent_count > 0 {
                // If a signal has arrived, this ends the publisher between two batches.
                interruptible(std::future::ready(())).await?;
                self.save_if_older(SAVE_INTERVAL).await?;
            }

            let batch = first_batch::<S>(&messages[sent_count..]);
            if self.send_batch(batch).await? == Sent::Overtaken {
                return Ok(Sent::Overtaken);
            }
            self.position = Position::after(batch[batch.len() - 1].cursor, self.position.ledger);
            self.metrics.events.inc_by(batch.len() as u64);
            sent_count += batch.len();
        }
        Ok(Sent::Acknowledged)
    }

    /// Sends one batch, and retries transient errors. A signal ends only the pauses between attempts.
    async fn send_batch(&mut self, batch: &[Message]) -> Result<Sent, Failure> {
        loop {
            let result = self.sink.send(batch).await;
            if let Some(sent) = self.value_or_back_off(result).await? {
                return Ok(sent);
            }
        }
    }

    /// Waits for the sink's position.
    async fn load(&mut self) -> Result<Stored, Failure> {
        loop {
            let loaded = interruptible(self.sink.load()).await?;
            match self.value_or_back_off(loaded).await? {
                Some(Stored::At(position)) => return position.check_ledger(self.options.ledger()).map(Stored::At),
                Some(stored) => return Ok(stored),
                None => {}
            }
        }
    }

    /// Waits until the position is stored, unless it is unchanged or the stored one is younger than `age`.
    async fn save_if_older(&mut self, age: Duration) -> Result<(), Failure> {
        if self.saved.is_some_and(|saved| saved.position == self.position || saved.at.elapsed() < age) {
            return Ok(());
        }
        while let Err(failure) = self.sink.save(self.position) {
            interruptible(self.sink_backoff.failed(&failure.message)).await?;
        }
        self.saved = Some(Saved { position: self.position, at: Instant::now() });
        Ok(())
    }

    /// Returns the value of a successful call of the sink. If the call must be repeated, pauses and returns `None`.
    async fn value_or_back_off<T>(&mut self, result: Result<T, SinkError>) -> Result<Option<T>, Failure> {
        match result {
            Ok(value) => {
                self.sink_backoff.succeeded();
                Ok(Some(value))
            }
            Err(SinkError::Transient(cause)) => {
                interruptible(self.sink_backoff.failed(&cause)).await?;
                Ok(None)
            }
            Err(SinkError::Throttled { cause, pause }) => {
                // The timer starts here, so the longer of the two pauses applies.
                let requested_pause = sleep(pause);
                interruptible(self.sink_backoff.failed(&cause)).await?;
                interruptible(requested_pause).await?;
                Ok(None)
            }
            Err(SinkError::Fatal(failure)) => Err(failure),
        }
    }
}

/// Returns as many whole chains as fit in a batch of the sink. If the first chain doesn't fit, returns a part of it.
fn first_batch<S: Sink>(messages: &[Message]) -> &[Message] {
    let fitting = &messages[..S::fitting_count(messages)];
    match fitting.iter().rposition(|message| !message.continues) {
        Some(chain_end) => &fitting[..=chain_end],
        None => fitting,
    }
}

fn position_lost() -> Failure {
    Failure::usage(
        "the stream has lost its last message, which held the position: the stream was purged or replaced, or the \
         message expired",
    )
    .advise("start with --from CURSOR, using the cursor of the last event that all consumers have applied")
}
