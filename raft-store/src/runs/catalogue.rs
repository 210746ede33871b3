//! The catalogue of the secondary indexes' live runs, comparable to an LSM tree's manifest. A run that isn't in the
//! catalogue is ignored and deleted.

use std::sync::Arc;

use super::{Run, RunInfo, RunKind, pair};
use crate::codec::{Decoder, Put};

/// The bit that marks the id of a merged run.
const MERGED: u64 = 1 << 63;

/// The runs that are valid, oldest first within each kind, and the next run's id.
#[derive(Clone, Debug, Default)]
pub struct Catalogue {
    pub next_run: u64,
    pub runs: [Vec<Arc<Run>>; RunKind::ALL.len()],
}

impl Catalogue {
    pub fn of(&self, kind: RunKind) -> &[Arc<Run>] {
        &self.runs[kind as usize]
    }

    pub fn of_mut(&mut self, kind: RunKind) -> &mut Vec<Arc<Run>> {
        &mut self.runs[kind as usize]
    }

    pub fn next_run_id(&mut self) -> u64 {
        self.next_run += 1;
        self.next_run - 1
    }

    /// Allocates the id of a merged run. Merged runs sort after all runs that flushes write, so that the tables of the
    /// two never overlap, and compaction needn't rewrite them.
    pub fn next_merged_id(&mut self) -> u64 {
        self.next_run_id() | MERGED
    }

    /// Makes sure that an id found on disk is not used again.
    pub fn reserve_run_id(&mut self, id: u64) {
        self.next_run = self.next_run.max((id & !MERGED) + 1);
    }

    pub fn all(&self) -> impl Iterator<Item = &Arc<Run>> {
        self.runs.iter().flatten()
    }

    /// Divides the memory for filters, lowest level and newest run first: every run of a kind is probed as often, and
    /// the newer ones are smaller.
    pub fn keep_filters_within(&mut self, mut budget_bytes: usize) {
        let mut runs: Vec<_> = self.runs.iter_mut().flatten().rev().filter(|run| run.info.kind.is_hashed()).collect();
        runs.sort_by_key(|run| run.info.level);
        for run in runs {
            *run = run.with_filter_within(&mut budget_bytes);
        }
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        out.put_u64(self.next_run);
        out.put_u32(self.all().count() as u32);
        for run in self.all() {
            let info = &run.info;
            out.put_u64(info.id);
            out.put_u8(info.kind as u8);
            out.put_u8(info.level);
            out.put_u64(info.pairs);
            for pair in [info.first, info.last] {
                out.put_u64(pair.key);
                out.put_u64(pair.value);
            }
            out.put_u128(info.ids.0);
            out.put_u128(info.ids.1);
        }
        out
    }

    /// Decodes a catalogue, whose filters have no memory budget yet. Returns `None` if the payload is malformed.
    pub fn decode(payload: &[u8]) -> Option<Catalogue> {
        let mut decoder = Decoder::new(payload);
        let mut catalogue = Catalogue { next_run: decoder.u64()?, runs: Default::default() };
        for _ in 0..decoder.u32()? {
            let info = take_run(&mut decoder)?;
            catalogue.of_mut(info.kind).push(Run::new(info));
        }
        decoder.is_empty().then_some(catalogue)
    }
}

fn take_run(decoder: &mut Decoder<'_>) -> Option<RunInfo> {
    Some(RunInfo {
        id: decoder.u64()?,
        kind: RunKind::from_u8(decoder.u8()?)?,
        level: decoder.u8()?,
        pairs: decoder.u64()?,
        first: pair(decoder.u64()?, decoder.u64()?),
        last: pair(decoder.u64()?, decoder.u64()?),
        ids: (decoder.u128()?, decoder.u128()?),
    })
}
