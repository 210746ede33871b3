//! Crashes a process during a sync of its log, and tears the unsynced records in a chosen shape.
//!
//! The log's fault model is that a crash may keep any part of what was not synced. So a tear only affects bytes that
//! differ from the durable ones.

use std::ops::Range;

use jangbu_raft_store::log::record::{ALIGNMENT, HEADER_BYTES};

use super::{
    Inner, SimDisk,
    changes::{Change, File, SECTOR_BYTES},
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
    /// Counts a sync, and returns whether the trap springs at it.
    fn has_come(&mut self, file: &File) -> bool {
        match self {
            Moment::Sync { skip } => count_down(skip),
            Moment::LargeWrite { skip_max } => count_down(skip_max) || InFlight::of(file).is_large(),
            Moment::NewSegment => file.unsynced.iter().any(|change| matches!(change, Change::Write { offset: 0, .. })),
        }
    }
}

/// Lowers a counter, and returns whether it had reached zero before.
fn count_down(left: &mut u64) -> bool {
    let is_over = *left == 0;
    *left = left.saturating_sub(1);
    is_over
}

impl SimDisk {
    /// Sets or removes the trap of the log.
    pub fn set_log_trap(&self, trap: Option<LogTrap>) {
        self.lock().log_trap = trap;
    }

    /// Returns whether the trap of the log has sprung since the last call.
    pub fn log_trap_sprung(&self) -> bool {
        std::mem::take(&mut self.lock().log_trap_sprung)
    }
}

impl Inner {
    /// Crashes the process if the log's trap waits for this sync of a segment, and returns whether it did.
    pub(super) fn spring_log_trap(&mut self, segment: usize) -> bool {
        let file = &mut self.files[segment];
        let Some(trap) = self.log_trap.take_if(|trap| trap.moment.has_come(file)) else { return false };
        if trap.tear == Tear::Kill {
            self.crash(Survival::All);
        } else {
            file.durable = InFlight::of(file).torn(trap.tear, &mut self.rng);
            self.stats.writes_lost += file.unsynced.len() as u64;
            file.unsynced.clear();
            self.crash(Survival::Some);
        }
        self.log_trap_sprung = true;
        true
    }
}

/// What a sync of a segment is about to make durable.
struct InFlight {
    /// The durable bytes before the sync, brought to the length of `after`.
    before: Vec<u8>,
    after: Vec<u8>,
    /// The offsets at which `before` and `after` differ, ascending.
    changed: Vec<usize>,
    /// The offsets of the new records, ascending.
    records: Vec<usize>,
}

impl InFlight {
    fn of(file: &File) -> Self {
        let mut after = file.durable.clone();
        file.unsynced.iter().for_each(|change| change.apply(&mut after));
        let mut before = file.durable.clone();
        before.resize(after.len(), 0);

        let changed = (0..after.len()).filter(|offset| before[*offset] != after[*offset]).collect();
        let is_new_record = |offset: &usize| {
            let header = *offset..*offset + HEADER_BYTES;
            after[*offset..].starts_with(MAGIC) && before.get(header.clone()) != after.get(header)
        };
        let records = (0..after.len()).step_by(ALIGNMENT as usize).filter(is_new_record).collect();
        Self { before, after, changed, records }
    }

    fn is_large(&self) -> bool {
        let has_several_sectors = self.changed.iter().any(|offset| *offset >= self.changed[0] + SECTOR_BYTES);
        has_several_sectors && self.records.len() >= LARGE_WRITE_RECORDS_MIN
    }

    /// Returns the segment as the crash leaves it.
    fn torn(mut self, tear: Tear, rng: &mut Rng) -> Vec<u8> {
        if self.changed.is_empty() {
            return self.after;
        }
        let end = self.after.len();
        let offset = *rng.pick(&self.changed);
        let sector = sector_of(offset);
        match tear {
            Tear::Kill => {}
            Tear::Prefix if sector.start > self.changed[0] => self.lose(sector.start..end),
            // To lose the whole first sector would leave nothing of the write.
            Tear::Prefix => self.lose(offset..end),
            Tear::Hole if self.records.len() > 1 => {
                let next = rng.range(1, self.records.len() as u64 - 1) as usize;
                let record = self.records[next - 1]..self.records[next];
                let hole = sector_of(record.start + rng.below(record.len() as u64) as usize);
                self.lose(hole.start..hole.end.min(record.end));
            }
            Tear::CutHeader if !self.records.is_empty() => {
                let kept_bytes = rng.range(1, HEADER_BYTES as u64 - 1) as usize;
                let cut = *rng.pick(&self.records) + kept_bytes;
                self.lose(cut..end);
            }
            Tear::Hole | Tear::CutHeader => self.lose(sector),
            Tear::Garbage => {
                self.lose(sector.end..end);
                for changed in self.changed.iter().filter(|changed| sector.contains(*changed)) {
                    self.after[*changed] = rng.next_u64() as u8;
                }
            }
            Tear::Scattered => {
                for start in (0..end).step_by(SECTOR_BYTES).filter(|_| rng.percent(50)) {
                    self.lose(sector_of(start));
                }
            }
        }
        self.after
    }

    fn lose(&mut self, offsets: Range<usize>) {
        let end = offsets.end.min(self.after.len());
        let start = offsets.start.min(end);
        self.after[start..end].copy_from_slice(&self.before[start..end]);
    }
}

fn sector_of(offset: usize) -> Range<usize> {
    let start = offset - offset % SECTOR_BYTES;
    start..start + SECTOR_BYTES
}
