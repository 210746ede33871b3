//! Restores a deleted file by copying it from a descriptor that RocksDB still has open.
//!
//! RocksDB doesn't expose its descriptors, so this module looks them up under `/proc`. This works only on Linux.

use std::{
    fs::{self, File},
    io,
    os::fd::AsRawFd as _,
    path::Path,
};

/// Durably restores a deleted file that never changes. Fails with "not found" unless this process has the file open,
/// and its directory still exists. Blocks on the disk.
pub(super) fn copy_back(path: &Path) -> io::Result<()> {
    let (Some(dir), Some(name)) = (path.parent(), path.file_name()) else { return Err(io::ErrorKind::NotFound.into()) };
    let mut deleted = open_deleted(&dir.canonicalize()?.join(name))?;

    let unfinished = dir.join("copy.unfinished");
    let mut copy = File::create(&unfinished)?;
    if let Err(error) = io::copy(&mut deleted, &mut copy).and_then(|_| copy.sync_data()) {
        // The disk may be full.
        let _ = fs::remove_file(&unfinished);
        return Err(error);
    }
    fs::rename(&unfinished, path)?;
    File::open(dir)?.sync_all()
}

fn open_deleted(path: &Path) -> io::Result<File> {
    let mut target = path.as_os_str().to_owned();
    target.push(" (deleted)");
    let is_wanted = |descriptor: &Path| fs::read_link(descriptor).is_ok_and(|it| it.as_os_str() == target);

    let mut descriptors = fs::read_dir("/proc/self/fd")?.flatten().map(|entry| entry.path());
    let descriptor = descriptors.find(|descriptor| is_wanted(descriptor)).ok_or(io::ErrorKind::NotFound)?;
    let file = File::open(descriptor)?;
    // RocksDB may have closed its descriptor meanwhile, and the number may have been reused.
    let opened = format!("/proc/self/fd/{}", file.as_raw_fd());
    if is_wanted(Path::new(&opened)) { Ok(file) } else { Err(io::ErrorKind::NotFound.into()) }
}
