//! The files of a log, in a directory or a bucket.
//!
//! Invariants
//! * A tile is never changed: it is created if absent, and must be equal otherwise.
//! * A checkpoint replaces only the one that its writer has read.
//! * Nothing that is read here is trusted: checkpoints are checked by their signatures, tiles by their readers.

use bytes::Bytes;
use futures_util::future::try_join_all;
use jangbu_program::{
    Failure,
    failure::{Cause, Kind},
    small_file,
    storage::{Storage, StorageError},
};

use crate::{
    note::{Policy, Signed},
    tree::{self, File, Hash, Tile},
};

const CHECKPOINT: &str = "checkpoint";
const SIGHTING: &str = "sighting";

const ALARM_ADVICE: &str = "check that the cluster, key and salt file belong to this log. If they do, either a \
     restore has lost events, or the history or the log was tampered with. Keep all files, and see \
     \"After exit code 3\" in docs/guides/transparency-log.md";

/// Returns the failure for evidence that the ledger's history, or the log, isn't what was signed.
pub(crate) fn alarm(message: impl Into<String>) -> Failure {
    Failure::new(Kind::Unhealthy, message).caused_by(Cause::HistoryAltered).advise(ALARM_ADVICE)
}

/// Returns whether [`alarm`] has made this failure. An exceeded merge delay has the same exit code, but isn't an alarm.
pub(crate) fn is_alarm(failure: &Failure) -> bool {
    failure.is_caused_by(Cause::HistoryAltered)
}

pub(crate) struct Log {
    pub(crate) location: String,
    storage: Storage,
}

/// A checkpoint, and the note that it was read from.
pub(crate) struct Stored {
    pub(crate) checkpoint: Signed,
    pub(crate) note: Bytes,
}

/// An auditor's note that the cluster had this many events at a time, when the log had fewer.
#[derive(Clone, Copy)]
pub(crate) struct Sighting {
    pub(crate) events_count: u64,
    /// The time is in nanoseconds since 1970, by the auditor's clock.
    pub(crate) at_ns: u64,
}

impl Sighting {
    fn encode(self) -> Bytes {
        format!("{} {}\n", self.events_count, self.at_ns).into()
    }

    fn decode(bytes: &[u8]) -> Option<Sighting> {
        let (events_count, at_ns) = str::from_utf8(bytes).ok()?.strip_suffix('\n')?.split_once(' ')?;
        Some(Sighting { events_count: events_count.parse().ok()?, at_ns: at_ns.parse().ok()? })
    }
}

impl Log {
    pub(crate) fn at(location: &str) -> Result<Log, Failure> {
        Ok(Log { location: location.to_owned(), storage: Storage::at(location)? })
    }

    pub(crate) async fn create_directory(&self) -> Result<(), Failure> {
        self.storage.create().await.map_err(self.failed(""))
    }

    /// Reads the stored checkpoint, if there is one. Raises an alarm unless all keys of the policy have signed it.
    pub(crate) async fn checkpoint(&self, policy: &Policy) -> Result<Option<Stored>, Failure> {
        let note = self.storage.get(CHECKPOINT, small_file::BYTES_MAX).await.map_err(self.failed(CHECKPOINT))?;
        let Some(note) = note else { return Ok(None) };
        let checkpoint = policy.open(&note).map_err(|reason| alarm(format!("{}: {reason}", self.location)))?;
        Ok(Some(Stored { checkpoint, note }))
    }

    /// Stores a checkpoint in place of `old`. Returns false, and stores nothing, if the stored checkpoint is no longer
    /// `old`.
    pub(crate) async fn replace_checkpoint(&self, old: Option<Stored>, new: &Signed) -> Result<bool, Failure> {
        let stored = self.storage.put_if(CHECKPOINT, old.map(|old| old.note), new.to_string().into());
        stored.await.map_err(self.failed(CHECKPOINT))
    }

    pub(crate) async fn sighting(&self) -> Result<Option<Sighting>, Failure> {
        let bytes = self.storage.get(SIGHTING, small_file::BYTES_MAX).await.map_err(self.failed(SIGHTING))?;
        let Some(bytes) = bytes else { return Ok(None) };
        match Sighting::decode(&bytes) {
            Some(sighting) => Ok(Some(sighting)),
            None => Err(Failure::usage(format!("{}/{SIGHTING} is damaged", self.location)).advise("delete this file")),
        }
    }

    /// Stores a sighting, unless another process of the auditor has replaced `old` by its own.
    pub(crate) async fn replace_sighting(&self, old: Option<Sighting>, new: Sighting) -> Result<(), Failure> {
        let stored = self.storage.put_if(SIGHTING, old.map(Sighting::encode), new.encode()).await;
        stored.map(drop).map_err(self.failed(SIGHTING))
    }

    /// Returns the log's own checkpoint, if it has fewer than `size` events. Tiles beyond it are missing without any
    /// tampering.
    pub(crate) async fn checkpoint_below(&self, policy: &Policy, size: u64) -> Result<Option<Signed>, Failure> {
        let own = self.checkpoint(&Policy::of(vec![policy.log_key().clone()])).await?;
        Ok(own.map(|own| own.checkpoint).filter(|own| own.size < size))
    }

    /// Reads the hashes of the tiles that [`Tile::above`] names.
    pub(crate) async fn tiles_above(&self, leaf: u64, size: u64) -> Result<Vec<Vec<Hash>>, Failure> {
        let tiles = try_join_all(Tile::above(leaf, size).map(|tile| self.read(tile))).await?;
        Ok(tiles.iter().map(|bytes| bytes.as_chunks().0.to_vec()).collect())
    }

    /// Reads the entries of the bundle that [`Tile::bundle`] names.
    pub(crate) async fn entries(&self, leaf: u64, size: u64) -> Result<Vec<Hash>, Failure> {
        Ok(tree::entries(&self.read(Tile::bundle(leaf, size)).await?))
    }

    /// Fails unless the stored tile has this content.
    pub(crate) async fn compare(&self, (tile, content): File) -> Result<(), Failure> {
        let stored = self.read(tile).await?;
        let Some(offset) = stored.iter().zip(content).position(|(stored, byte)| *stored != byte) else { return Ok(()) };
        Err(alarm(format!(
            "{}/{tile} differs from the cluster's history at event {}",
            self.location,
            tile.leaf_at(offset)
        )))
    }

    /// Stores a tile. If the tile exists, fails unless it has the same content.
    pub(crate) async fn create(&self, (tile, content): File) -> Result<(), Failure> {
        let name = tile.to_string();
        let is_new = self.storage.put_if(&name, None, content.clone().into()).await.map_err(self.failed(&name))?;
        if is_new { Ok(()) } else { self.compare((tile, content)).await }
    }

    /// Removes the partial forms of a tile that is full.
    pub(crate) async fn remove_partial(&self, tile: Tile) -> Result<(), Failure> {
        let directory = format!("{}.p", tile.full());
        for (name, _) in self.storage.list(&directory).await.map_err(self.failed(&directory))? {
            self.storage.remove(&name).await.map_err(self.failed(&name))?;
        }
        Ok(())
    }

    /// Returns the failure for a log that has only `size` events, which is fewer than were cosigned.
    pub(crate) fn behind(&self, size: u64, cosigned_size: u64) -> Failure {
        let location = &self.location;
        let message = format!(
            "{location} has only {size} of the {cosigned_size} cosigned events, possibly because its files were \
                 restored"
        );
        Failure::new(Kind::Unavailable, message).advise("try again after `write` has appended the missing events")
    }

    /// Reads a tile, or the beginning of a wider form of it.
    ///
    /// A partial tile is usually missing because the full tile has replaced it. In a log that was restored from a
    /// backup, the writer has appended the later events in other steps, and so has stored other partial tiles.
    async fn read(&self, tile: Tile) -> Result<Bytes, Failure> {
        if tile.width == 0 {
            return Ok(Bytes::new());
        }
        for form in [tile, tile.full()].into_iter().chain(tile.wider()) {
            let name = form.to_string();
            match self.storage.get(&name, form.bytes() as u64).await.map_err(self.failed(&name))? {
                Some(bytes) if bytes.len() == form.bytes() => return Ok(bytes.slice(..tile.bytes())),
                Some(_) => return Err(alarm(format!("{}/{name} is truncated", self.location))),
                None => {}
            }
        }
        Err(alarm(format!("{}/{tile} is missing", self.location)))
    }

    /// Returns a function that turns an error of the storage into a failure that names the file.
    fn failed(&self, name: &str) -> impl FnOnce(StorageError) -> Failure {
        move |error| {
            let message = format!("{}/{name}: {error}", self.location);
            match error {
                StorageError::TooLarge(_) | StorageError::NotAFile => alarm(message),
                _ if error.is_denied() => Failure::new(Kind::Denied, message),
                _ => Failure::new(Kind::Unavailable, message),
            }
        }
    }
}
