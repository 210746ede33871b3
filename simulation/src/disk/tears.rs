//! Crashes a process during a sync of its log, and tears the unsynced records in a chosen shape.
//!
//! The log's fault model is that a crash may keep any part of what was not synced. So a tear only affects bytes that
//! differ from the durable ones.

use std::{io, ops::Range};

use jangbu_raft_store::log::record::{ALIGNMENT, HEADER_BYTES};

use super::{
    Inner, SimDisk,
    changes::{Change, File, SECTOR_BYTES, sector_of},
    inner::process_crashed,
    log_tail::MAGIC,
};
use crate::{
    plan::{Survival, Tear},
    random::Rng,
};

/// A large write has at least this many records. The first is mostly the mark that followed the previous sync.
const LARGE_WRITE_RECORDS_MIN: usize = 3;

/// A planned crash during a sync of a log segment.
pub struct LogTrap {
    pub moment: Moment,
    pub tear: Tear,
}

/// The sync at which a [`LogTrap`] springs.
pub enum Moment {
    /// The trap springs after `skip` other syncs.
    Sync { skip: u64 },
    /// The trap springs at a sync of several records and sectors, but after `skip_max` other syncs at the latest.
    LargeWrite { skip_max: u64 },
    /// The trap springs at the sync of a segment's first record.
    NewSegment,
}

impl Moment {
    /// Returns whether the trap springs at the sync of `segment` that is about to happen.
    fn is_due(&self, segment: &File) -> bool {
        match *self {
            Moment::Sync { skip } => skip == 0,
            Moment::LargeWrite { skip_max } => skip_max == 0 || InFlight::of(segment).is_large(),
            Moment::NewSegment => {
                segment.unsynced.iter().any(|change| matches!(change, Change::Write { offset: 0, .. }))
            }
        }
    }

    /// Counts a sync at which the trap was not due.
    fn count_skipped_sync(&mut self) {
        match self {
            Moment::Sync { skip } => *skip -= 1,
            Moment::LargeWrite { skip_max } => *skip_max -= 1,
            Moment::NewSegment => {}
        }
    }
}

impl SimDisk {
    /// Sets or removes the trap of the log.
    pub fn set_log_trap(&self, trap: Option<LogTrap>) {
        self.lock().log_trap = trap;
    }

    /// Returns whether the trap of the log has sprung since the last call.
    pub fn take_log_trap_sprung(&self) -> bool {
        std::mem::take(&mut self.lock().log_trap_sprung)
    }
}

impl Inner {
    /// Crashes the process and returns an error, if the log's trap waits for this sync of a segment.
    pub(super) fn spring_log_trap(&mut self, segment: usize) -> io::Result<()> {
        let file = &mut self.files[segment];
        let Some(trap) = &mut self.log_trap else { return Ok(()) };
        if !trap.moment.is_due(file) {
            trap.moment.count_skipped_sync();
            return Ok(());
        }

        if trap.tear == Tear::Kill {
            self.crash(Survival::All);
        } else {
            // The tear decides what this segment keeps. The crash then decides for all other files.
            file.durable = InFlight::of(file).torn(trap.tear, &mut self.rng);
            self.stats.writes_lost += file.unsynced.len() as u64;
            file.unsynced.clear();
            self.crash(Survival::Some);
        }
        self.log_trap = None;
        self.log_trap_sprung = true;
        Err(process_crashed())
    }
}

/// What a sync of a segment is about to make durable.
struct InFlight {
    /// The durable bytes before the sync, brought to the length of `after`.
    before: Vec<u8>,
    /// The bytes after a complete sync. A tear resets parts of them to `before`.
    after: Vec<u8>,
    /// The offsets at which `before` and `after` differ, ascending.
    changed: Vec<usize>,
    /// The offsets of the new records, ascending.
    records: Vec<usize>,
}

impl InFlight {
    /// Compares the durable bytes of a segment with those that a sync would leave.
    fn of(file: &File) -> Self {
        let mut after = file.durable.clone();
        for change in &file.unsynced {
            change.apply(&mut after);
        }
        let mut before = file.durable.clone();
        before.resize(after.len(), 0);

        let changed = (0..after.len()).filter(|offset| before[*offset] != after[*offset]).collect();

        let mut records = Vec::new();
        for offset in (0..after.len()).step_by(ALIGNMENT as usize) {
            let header = offset..offset + HEADER_BYTES;
            let is_record = after[offset..].starts_with(MAGIC);
            if is_record && before.get(header.clone()) != after.get(header) {
                records.push(offset);
            }
        }
        Self { before, after, changed, records }
    }

    /// Returns whether the write has enough sectors and records for every shape of tear.
    fn is_large(&self) -> bool {
        let [first, .., last] = self.changed[..] else { return false };
        let has_several_sectors = last - first >= SECTOR_BYTES;
        has_several_sectors && self.records.len() >= LARGE_WRITE_RECORDS_MIN
    }

    /// Returns the segment as the crash leaves it.
    fn torn(mut self, tear: Tear, rng: &mut Rng) -> Vec<u8> {
        if self.changed.is_empty() {
            return self.after;
        }

        let offset = *rng.pick(&self.changed);
        match tear {
            Tear::Kill => {}
            Tear::Prefix => self.keep_prefix(offset),
            Tear::Hole if self.records.len() > 1 => self.make_hole(rng),
            Tear::CutHeader if !self.records.is_empty() => self.cut_header(rng),
            // The write has too few records for the planned shape.
            Tear::Hole | Tear::CutHeader => self.lose(sector_of(offset)),
            Tear::Garbage => self.end_with_garbage(sector_of(offset), rng),
            Tear::Scattered => self.lose_random_sectors(rng),
        }
        self.after
    }

    /// Ends the write before the sector of `offset`. If that would leave nothing, ends the write at `offset` itself.
    fn keep_prefix(&mut self, offset: usize) {
        let sector_start = sector_of(offset).start;
        let is_first_sector = sector_start <= self.changed[0];
        let cut = if is_first_sector { offset } else { sector_start };
        self.lose_from(cut);
    }

    /// Loses one sector of a random record other than the last. The hole ends with that record at the latest, so the
    /// records behind it stay intact.
    fn make_hole(&mut self, rng: &mut Rng) {
        let index = rng.below(self.records.len() as u64 - 1) as usize;
        let record = self.records[index]..self.records[index + 1];
        let offset = record.start + rng.below(record.len() as u64) as usize;
        let sector = sector_of(offset);
        self.lose(sector.start..sector.end.min(record.end));
    }

    /// Ends the write within the header of a random record.
    fn cut_header(&mut self, rng: &mut Rng) {
        let kept_bytes = rng.range(1, HEADER_BYTES as u64 - 1) as usize;
        let record_start = *rng.pick(&self.records);
        self.lose_from(record_start + kept_bytes);
    }

    /// Ends the write with `sector`, and replaces the new bytes of that sector by random ones.
    fn end_with_garbage(&mut self, sector: Range<usize>, rng: &mut Rng) {
        self.lose_from(sector.end);
        for offset in &self.changed {
            if sector.contains(offset) {
                self.after[*offset] = rng.next_u64() as u8;
            }
        }
    }

    /// Loses each sector with a probability of one half.
    fn lose_random_sectors(&mut self, rng: &mut Rng) {
        for start in (0..self.after.len()).step_by(SECTOR_BYTES) {
            if rng.percent(50) {
                self.lose(sector_of(start));
            }
        }
    }

    fn lose_from(&mut self, offset: usize) {
        self.lose(offset..self.after.len());
    }

    /// Resets these bytes to what was durable before. Offsets beyond the end of the segment are ignored.
    fn lose(&mut self, offsets: Range<usize>) {
        let end = offsets.end.min(self.after.len());
        let start = offsets.start.min(end);
        self.after[start..end].copy_from_slice(&self.before[start..end]);
    }
}
