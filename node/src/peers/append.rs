//! Replicates log entries to one peer over a stream, which times out if it stops making progress.
//!
//! A stream may be idle for hours, so the call has no deadline. Instead, each request must get its response in time, or
//! the stream and its connection are dropped. Otherwise a dead connection could go unnoticed for 15 minutes. If much
//! data was in flight, the link may just be slow, so the next stream gets a longer timeout (`link_health.rs`).
//!
//! Invariants
//! * Responses arrive in request order. The peer closes its stream when the request stream ends.
//! * The entries of a request are contiguous, and directly follow the request's previous log id. The receiver checks
//!   this.
//!
//! Not here: the encoding of an entry (`proto::entry`).

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::{BufMut, Bytes, BytesMut};
use futures_util::{Stream, StreamExt, future::ready, stream};
use jangbu_proto::{
    Malformed,
    cluster::v1::{AppendReply, AppendRequest},
};
use jangbu_raft_store::{
    Entry, TypeConfig,
    panics::poisoned,
    type_config::{decode_entry, encode_entry},
};
use openraft::{
    base::BoxStream,
    errors::RPCError,
    raft::{AppendEntriesRequest, AppendResult},
};
use tokio::{
    sync::Notify,
    time::{Instant, sleep, sleep_until},
};
use tonic::{Status, Streaming};

use super::{
    Link, convert,
    errors::{ignored_response, network_error, rpc_error, silent},
    lost_entries::Baseline,
    read_replica::SentRange,
};

/// How long the notice of a commit waits for the next entries. Clients that were just answered have sent their next
/// requests by then.
const NOTICE_DELAY: Duration = Duration::from_millis(2);

/// The extra time for each byte of a request. It allows for a link of 5 Mbit/s that two transfers share.
const TIME_PER_BYTE: Duration = Duration::from_micros(4);

pub type Answer = Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>;

/// Sends the requests of `input`, and returns the responses.
pub async fn stream<'s, S>(link: Arc<Link>, input: S) -> Result<BoxStream<'s, Answer>, RPCError<TypeConfig>>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
{
    let common = link.common.clone();
    let mut input = input.take_while(move |_| ready(!common.is_silent()));
    // The peer accepts a stream by the envelope in its first request, so nothing is opened before there is one.
    let Some(first) = input.next().await else {
        return if link.common.is_silent() { Err(silent()) } else { Ok(Box::pin(stream::empty())) };
    };
    let progress = Arc::new(Progress::default());
    *link.append_progress.lock().unwrap_or_else(poisoned) = Arc::downgrade(&progress);
    let baseline = link.common.follower_logs.baseline(link.id, first.vote.leader_id);
    let requests = requests(&link, first, input, progress.clone());
    let mut client = link.client().map_err(|status| rpc_error(&link, status))?;
    let answers = unless_stalled(&link, &progress, client.append(requests)).await?.into_inner();
    Ok(answers_of(link, baseline, answers, progress))
}

/// Waits for the peer's next response. Fails and drops the connection if a request stays unanswered for too long.
async fn unless_stalled<T>(
    link: &Link,
    progress: &Progress,
    response: impl Future<Output = Result<T, Status>>,
) -> Result<T, RPCError<TypeConfig>> {
    let limit = link.common.timings.progress_timeout * link.timeout_backoff().factor();
    let response = tokio::select! {
        biased;
        response = response => response.map_err(|status| rpc_error(link, status)),
        () = progress.stalled(limit) => Err(stalled(link, limit)),
    };
    if response.is_err() {
        link.timeout_backoff().note_interruption(progress.bytes_in_flight());
    }
    response
}

/// Returns whether the entries follow `prev_log_id` and one another without a gap.
fn is_whole(request: &AppendEntriesRequest<TypeConfig>) -> bool {
    let first = request.prev_log_id.map_or(0, |id| id.index + 1);
    (first..).zip(&request.entries).all(|(index, entry)| entry.log_id.index == index)
}

/// Encodes the requests of a stream, and counts each in `progress` when it is sent.
fn requests<S>(
    link: &Arc<Link>,
    first: AppendEntriesRequest<TypeConfig>,
    rest: S,
    progress: Arc<Progress>,
) -> impl Stream<Item = AppendRequest> + Send + 'static
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
{
    let first = (SentRange::of(&first), first_to_wire(link, first));
    let rest = piggyback_commits(rest, link.commit_wanted.clone());
    let rest = rest.map(|request| (SentRange::of(&request), to_wire(request)));
    stream::iter([first]).chain(rest).map(move |(sent, request)| {
        progress.asked(sent, request.entries.iter().map(Bytes::len).sum());
        request
    })
}

/// Drops a request without entries if another request follows within `NOTICE_DELAY`. `wanted` ends that wait early.
///
/// openraft sends an empty request after each commit, which doubles the messages per entry. The next request has the
/// commit index, too, and its response counts for both.
fn piggyback_commits<S>(input: S, wanted: Arc<Notify>) -> impl Stream<Item = S::Item> + Send
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin,
{
    stream::unfold((input.fuse(), wanted), |(mut input, wanted)| async {
        let mut request = input.next().await?;
        let due = Instant::now() + NOTICE_DELAY;
        while request.entries.is_empty() {
            let next = tokio::select! {
                biased;
                next = input.next() => next,
                () = wanted.notified() => None,
                () = sleep_until(due) => None,
            };
            let Some(next) = next else { break };
            request = next;
        }
        Some((request, (input, wanted)))
    })
}

/// Decodes the responses of a stream. They end with an error if the call fails or a response is overdue.
fn answers_of<'s>(
    link: Arc<Link>,
    baseline: Baseline,
    answers: Streaming<AppendReply>,
    progress: Arc<Progress>,
) -> BoxStream<'s, Answer> {
    let unfolded = stream::unfold(Some((answers, progress, link)), move |state| async move {
        let (mut answers, progress, link) = state?;
        match unless_stalled(&link, &progress, answers.message()).await {
            Ok(Some(reply)) => {
                let sent = progress.answered();
                let answer = answer_of(&link, baseline, sent, reply);
                Some((answer, Some((answers, progress, link))))
            }
            Ok(None) => None,
            Err(error) => Some((Err(error), None)),
        }
    });
    Box::pin(unfolded)
}

/// Decodes a follower's reply to entries or to a heartbeat, and notes what it says about the follower. `sent` is
/// `None` if no request was unanswered.
pub fn answer_of(link: &Link, baseline: Baseline, sent: Option<SentRange>, reply: AppendReply) -> Answer {
    let result = convert::append_result_from_wire(reply).map_err(|error| network_error(error.to_string()))?;
    // A conflict that proves a lost entry becomes an error. openraft would take it as a sign of a healthy follower.
    link.common.follower_logs.observe(baseline, &result).map_err(|lost| network_error(lost.to_string()))?;
    if link.is_read_replica {
        let acknowledged = link.common.follower_logs.acknowledged_now(baseline);
        if !sent.is_some_and(|sent| sent.allows(&result, acknowledged)) {
            return Err(ignored_response());
        }
    }
    Ok(result)
}

/// Drops the connection of a stream that has stalled, and returns the error for openraft.
fn stalled(link: &Link, limit: Duration) -> RPCError<TypeConfig> {
    link.drop_channel();
    network_error(format!("no response from node {} within {limit:?}; dropping the connection", link.id))
}

/// Requests that were sent and not answered yet.
#[derive(Default)]
pub(super) struct Progress(Mutex<Unanswered>);

#[derive(Default)]
struct Unanswered {
    /// Each request, with the bytes of its entries.
    requests: VecDeque<(SentRange, usize)>,
    /// When the oldest unanswered request was sent, or the last response arrived, whichever was later.
    since: Option<Instant>,
}

impl Progress {
    fn asked(&self, sent: SentRange, bytes: usize) {
        let mut state = self.state();
        state.requests.push_back((sent, bytes));
        if state.requests.len() == 1 {
            state.since = Some(Instant::now());
        }
    }

    /// Removes the oldest unanswered request, and returns it.
    fn answered(&self) -> Option<SentRange> {
        let mut state = self.state();
        let sent = state.requests.pop_front().map(|(sent, _bytes)| sent);
        state.since = if state.requests.is_empty() { None } else { Some(Instant::now()) };
        sent
    }

    fn bytes_in_flight(&self) -> usize {
        self.state().requests.iter().map(|(_, bytes)| bytes).sum()
    }

    /// Returns the time that the oldest unanswered request may need on a slow link.
    pub(super) fn transfer_time(&self) -> Duration {
        self.state().requests.front().map_or(Duration::ZERO, |(_, bytes)| TIME_PER_BYTE * *bytes as u32)
    }

    /// Returns once a request has been unanswered for `limit`, beyond its transfer time.
    async fn stalled(&self, limit: Duration) {
        loop {
            let since = self.state().since;
            let allowed = limit + self.transfer_time();
            match since {
                // A request that is sent during this sleep can't be overdue before the sleep ends.
                None => sleep(limit).await,
                Some(since) if since.elapsed() >= allowed => return,
                Some(since) => sleep_until(since + allowed).await,
            }
        }
    }

    fn state(&self) -> std::sync::MutexGuard<'_, Unanswered> {
        self.0.lock().unwrap_or_else(poisoned)
    }
}

/// Encodes the first request of a stream. It names both ends, and tells a follower that has lost an entry to stop.
pub fn first_to_wire(link: &Link, request: AppendEntriesRequest<TypeConfig>) -> AppendRequest {
    let lost_entry = link.common.follower_logs.lost_entry(link.id);
    AppendRequest {
        envelope: Some(link.envelope()),
        lost_entry: lost_entry.as_ref().map(convert::log_id_to_wire),
        ..to_wire(request)
    }
}

/// Encodes any later request of a stream.
pub fn to_wire(request: AppendEntriesRequest<TypeConfig>) -> AppendRequest {
    AppendRequest {
        envelope: None,
        lost_entry: None,
        vote: Some(convert::vote_to_wire(&request.vote)),
        prev_log_id: request.prev_log_id.as_ref().map(convert::log_id_to_wire),
        leader_commit: request.leader_commit.as_ref().map(convert::log_id_to_wire),
        entries: request.entries.iter().map(entry_to_bytes).collect(),
    }
}

pub fn from_wire(request: AppendRequest) -> Result<AppendEntriesRequest<TypeConfig>, Malformed> {
    let request = AppendEntriesRequest {
        vote: convert::vote_from_wire(request.vote)?,
        prev_log_id: request.prev_log_id.map(convert::log_id_from_wire),
        entries: request.entries.into_iter().map(decode_entry).collect::<Result<_, _>>()?,
        leader_commit: request.leader_commit.map(convert::log_id_from_wire),
    };
    // openraft trusts the sender, and would append entries with a gap behind whatever is in the log.
    if !is_whole(&request) {
        return Err(Malformed::new("entries", "there is a gap before or between them"));
    }
    Ok(request)
}

fn entry_to_bytes(entry: &Entry) -> Bytes {
    let (header, payload) = encode_entry(entry);
    let mut bytes = BytesMut::with_capacity(header.len() + payload.len());
    bytes.put_slice(&header);
    bytes.put_slice(&payload);
    bytes.freeze()
}

#[cfg(test)]
mod tests {
    use jangbu_raft_store::{Vote, log_id};
    use openraft::entry::RaftEntry;

    use super::*;

    const LIMIT: Duration = Duration::from_secs(1);

    fn request(prev: Option<u64>, entries: &[u64]) -> AppendEntriesRequest<TypeConfig> {
        let entry = |index: &u64| Entry::new_blank(log_id(1, 1, *index));
        AppendEntriesRequest {
            vote: Vote::new_committed(1, 1),
            prev_log_id: prev.map(|index| log_id(1, 1, index)),
            entries: entries.iter().map(entry).collect(),
            leader_commit: None,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_commit_goes_with_the_next_entries_or_alone_when_it_is_wanted_or_due() {
        for (is_wanted, delay) in [(false, NOTICE_DELAY), (true, Duration::ZERO)] {
            let input = stream::iter([request(Some(7), &[]), request(Some(7), &[8]), request(Some(8), &[])]);
            let wanted = Arc::new(Notify::new());
            let began = Instant::now();
            let mut output = Box::pin(piggyback_commits(input.chain(stream::pending()), wanted.clone()));
            assert_eq!((output.next().await.unwrap().entries.len(), began.elapsed()), (1, Duration::ZERO));
            if is_wanted {
                wanted.notify_one();
            }
            assert_eq!((output.next().await.unwrap().entries.len(), began.elapsed()), (0, delay));
        }
    }

    #[test]
    fn a_request_with_a_gap_is_refused() {
        let arrives = |prev, entries: &[u64]| from_wire(to_wire(request(prev, entries))).is_ok();
        assert!(arrives(Some(7), &[8, 9]) && arrives(None, &[0, 1]) && arrives(Some(7), &[]));
        assert!(!arrives(Some(7), &[9]), "before them");
        assert!(!arrives(Some(7), &[8, 10]), "between them");
        assert!(!arrives(None, &[1]), "before the first one there is");
    }

    #[tokio::test(start_paused = true)]
    async fn a_stream_that_idles_is_not_stalled() {
        let progress = Progress::default();
        progress.asked(SentRange::of(&request(None, &[])), 0);
        progress.answered();
        assert!(tokio::time::timeout(LIMIT * 3_600, progress.stalled(LIMIT)).await.is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_without_a_response_stalls_the_stream() {
        let progress = Progress::default();
        progress.asked(SentRange::of(&request(None, &[])), 0);
        let before = Instant::now();
        progress.stalled(LIMIT).await;
        assert_eq!(before.elapsed(), LIMIT);
    }

    #[tokio::test(start_paused = true)]
    async fn each_response_resets_the_timeout() {
        let progress = Progress::default();
        progress.asked(SentRange::of(&request(None, &[])), 0);
        progress.asked(SentRange::of(&request(None, &[])), 0);
        tokio::time::advance(LIMIT / 2).await;
        progress.answered();
        let before = Instant::now();
        progress.stalled(LIMIT).await;
        assert_eq!(before.elapsed(), LIMIT);
    }
}
