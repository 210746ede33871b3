//! Converts a full backup of an old format to the state of a new node.

use std::fs::File;

use jangbu_formats::backup::repository::Repository;
use jangbu_program::{
    failure::{Failure, IoContext as _},
    progress, text,
};
use jangbu_raft_store::restore::Restoring;

use super::{OldFormat, replay::Replay, state::OldState, workspace::Workspace};
use crate::recovery::backup::{catalog::FullBackup, read_ahead::ReadAhead, restore::failed, verify};

/// The format of a full backup's record in all old formats. It is the only difference between the backups of directory
/// formats 10 and 11, apart from their snapshots.
pub(in crate::recovery) const RECORD_FORMAT: u32 = 1;

/// Returns the format of a full backup, or `None` if it has the current format.
pub(in crate::recovery) fn format_of(repository: &Repository, full: &FullBackup) -> Option<OldFormat> {
    if full.format == RECORD_FORMAT { OldFormat::new(repository.format()) } else { None }
}

/// Downloads a full backup into the workspace, and converts it. Blocks on the storage and on the disk.
pub(in crate::recovery) async fn convert(
    repository: &Repository,
    full: &FullBackup,
    format: OldFormat,
    workspace: &Workspace,
    node_id: u64,
) -> Result<(Restoring, Replay), Failure> {
    let manifest = full.manifest()?;
    let scratch = workspace.scratch().during(|| workspace.dir.display().to_string())?;
    let bar = progress::bytes("restoring", full.bytes);
    let mut pieces = ReadAhead::new(repository, full.pieces()?);
    for file in &manifest.files {
        let path = scratch.join(&file.name);
        let copy = File::create(&path).during(|| path.display().to_string())?;
        verify::read_file(&mut pieces, &file.xxh3_128, file.bytes, bar.wrap_write(copy)).await?;
    }
    bar.finish_and_clear();

    let state =
        OldState::open(&scratch, format).map_err(|error| repository.damaged(&full.name(), &error.to_string()))?;
    let digest = text::hex(&state.header.head.digest.to_bytes());
    if digest != manifest.digest || state.header.applied != manifest.last_log_id() {
        return Err(repository.damaged(&full.name(), "its state doesn't match its manifest"));
    }
    workspace.convert(state, node_id).await.map_err(|error| failed(&workspace.dir, error))
}
