//! Reads a sequence of objects in order, with several requests in flight, because a bucket has a high latency.
//!
//! Each read is a task, so that it doesn't time out while the caller is busy.
//!
//! Invariants
//! * The caller gets the object that it names, or that object's error, whatever else was read ahead.
//! * By their listed sizes, the objects that are read ahead have at most `BYTES_MAX`, unless there is only one.

use std::{collections::VecDeque, io, time::Instant};

use jangbu_formats::backup::{
    repository::Repository,
    segment::{Segment, Span},
};
use jangbu_program::failure::Failure;
use tokio::task::JoinHandle;

/// The most requests that a command has in flight. With 25 ms for each, a day's 43,200 segments take 34 s.
pub const REQUESTS_MAX: usize = 32;

/// The limit of the bytes in flight on a slow link. It is the size of one piece, for which the S3 timeout allows.
const BYTES_MIN: u64 = 8 << 20;

/// The limit of the bytes in flight on a fast link. Decryption briefly doubles the memory of each object.
const BYTES_MAX: u64 = 32 << 20;

/// The time in which the bytes in flight should arrive. It is far below the S3 timeout.
const TRANSFER_MS: u64 = 10_000;

pub struct ReadAhead<'a> {
    pub repository: &'a Repository,
    /// The name and the size of each object that isn't requested yet.
    waiting: VecDeque<(String, u64)>,
    reads: VecDeque<Read>,
    bytes_limit: u64,
}

/// An object that is requested.
struct Read {
    name: String,
    bytes: u64,
    /// The task returns the payload, and the milliseconds that it took.
    task: JoinHandle<(Result<Vec<u8>, Failure>, u64)>,
}

impl Drop for Read {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl<'a> ReadAhead<'a> {
    /// Returns a reader that expects these objects to be asked for, in this order. Each comes with its size.
    pub fn new(repository: &'a Repository, objects: impl IntoIterator<Item = (String, u64)>) -> ReadAhead<'a> {
        ReadAhead { repository, waiting: objects.into_iter().collect(), reads: VecDeque::new(), bytes_limit: BYTES_MIN }
    }

    /// Reads a segment of the log.
    pub async fn segment(&mut self, span: Span) -> Result<Segment, Failure> {
        let name = span.name();
        let payload = self.get(&name).await?;
        Segment::parse(payload, span).map_err(|why| self.repository.damaged(&name, &why))
    }

    /// Reads a piece of a file, and checks its length: without a key, its checksum can be forged.
    pub async fn piece(&mut self, name: &str, bytes: u64) -> Result<Vec<u8>, Failure> {
        let data = self.get(name).await?;
        if data.len() as u64 != bytes {
            return Err(self.repository.damaged(name, &format!("it has {} bytes instead of {bytes}", data.len())));
        }
        Ok(data)
    }

    /// Returns an object's payload, and skips the objects that were expected before it.
    pub async fn get(&mut self, name: &str) -> Result<Vec<u8>, Failure> {
        loop {
            self.start_reads();
            let Some(mut read) = self.reads.pop_front() else { return self.repository.get(name).await };
            if read.name != name {
                continue;
            }
            let (payload, elapsed_ms) = (&mut read.task).await.map_err(io::Error::other)?;
            let bytes_per_ms = read.bytes / elapsed_ms.max(1);
            self.bytes_limit = bytes_per_ms.saturating_mul(TRANSFER_MS).clamp(BYTES_MIN, BYTES_MAX);
            return payload;
        }
    }

    /// Requests as many of the next objects as the limits allow.
    fn start_reads(&mut self) {
        while self.reads.len() < REQUESTS_MAX {
            let bytes_in_flight: u64 = self.reads.iter().map(|read| read.bytes).sum();
            let bytes_free = self.bytes_limit.saturating_sub(bytes_in_flight);
            let next = self.waiting.pop_front_if(|(_, bytes)| self.reads.is_empty() || *bytes <= bytes_free);
            let Some((name, bytes)) = next else { return };
            let task = tokio::spawn(timed_get(self.repository.clone(), name.clone()));
            self.reads.push_back(Read { name, bytes, task });
        }
    }
}

async fn timed_get(repository: Repository, name: String) -> (Result<Vec<u8>, Failure>, u64) {
    let began = Instant::now();
    let payload = repository.get(&name).await;
    (payload, began.elapsed().as_millis() as u64)
}
