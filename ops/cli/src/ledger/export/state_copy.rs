//! The state to export: a copy of a running node's snapshot, or restored from a backup.
//!
//! Either is opened by the code with which a replica installs a snapshot, so its digest was compared with the one that
//! the replicas agreed on. The node is read as for a backup, at a limited rate.
//!
//! Not here: reading the copy (`raft-store/src/export_reader.rs`).

use std::{path::Path, sync::Arc};

use indicatif::ProgressBar;
use jangbu_cluster::connection::GlobalOptions;
use jangbu_formats::backup::repository::Repository;
use jangbu_program::{
    failure::{Failure, Kind},
    progress,
};
use jangbu_proto::chart::Charts;
use jangbu_raft_store::{
    export_reader::ExportReader,
    restore::{RestoreError, Restoring},
};

use crate::recovery::backup::{
    restore::{self, Moment},
    snapshot_reader::{RateLimit, SnapshotReader, SnapshotSource},
};

/// The node id of the copy. It is above all ids that a cluster uses.
const NODE_ID: u64 = u64::MAX >> 1;

/// A copied state. Its directory is locked until this is dropped.
pub struct StateCopy {
    pub contents: ExportReader,
    pub charts: Arc<Charts>,
    pub cluster_id: String,
    _state: Restoring,
}

/// Copies the state of a running cluster.
pub async fn of_cluster(global: &GlobalOptions, work: &Path, rate: u32) -> Result<StateCopy, Failure> {
    let source = SnapshotSource::choose(global, None).await?;
    let line = progress::spinner(format!("waiting for a snapshot from node {}", source.status.node_id));
    source.snapshot().await?;
    line.finish_and_clear();
    let mut reading = SnapshotReader::open(&source.operator).await?;
    let manifest = reading.describe().await?.manifest;
    let drawn = (rand::random(), rand::random());
    let mut state = Restoring::open(work, NODE_ID, drawn, &manifest).await.map_err(failed)?;
    let bar = progress::bytes("reading", bytes_of(&manifest)?);
    let mut pace = RateLimit::new(rate);
    for (file, offset) in state.wants() {
        copy_file(&mut state, &mut reading, (&file, offset), &mut pace, &bar).await?;
    }
    bar.finish_and_clear();
    state.install().await.map_err(failed)?;
    Ok(StateCopy {
        contents: state.export_reader(),
        charts: state.charts(),
        cluster_id: source.status.cluster_id,
        _state: state,
    })
}

/// Restores the state from a backup.
pub async fn of_backup(repository: &Repository, moment: Moment, work: &Path) -> Result<StateCopy, Failure> {
    let cluster_id = repository.cluster_id().to_owned();
    let state = restore::restore_state(repository, moment, work, NODE_ID).await?;
    Ok(StateCopy { contents: state.export_reader(), charts: state.charts(), cluster_id, _state: state })
}

async fn copy_file(
    state: &mut Restoring,
    reading: &mut SnapshotReader,
    (file, mut offset): (&str, u64),
    pace: &mut RateLimit,
    bar: &ProgressBar,
) -> Result<(), Failure> {
    reading.ask(file, offset).await;
    loop {
        let piece = reading.next().await?;
        let bytes = piece.data.len();
        state.write(file, offset, piece.data).await.map_err(failed)?;
        offset += bytes as u64;
        bar.inc(bytes as u64);
        pace.spend(bytes).await;
        if piece.end {
            return Ok(());
        }
    }
}

fn failed(error: RestoreError) -> Failure {
    let kind = match &error {
        RestoreError::Malformed(_) | RestoreError::Snapshot(_) => Kind::Unhealthy,
        RestoreError::Store(_) | RestoreError::Io(_) => Kind::General,
    };
    Failure::new(kind, format!("failed to copy the state: {error}"))
        .advise("check the free disk space on the output directory's file system, then run the export again")
}

fn bytes_of(manifest: &[u8]) -> Result<u64, Failure> {
    Ok(crate::recovery::backup::catalog::parse(manifest)?.files.iter().map(|file| file.bytes).sum())
}
