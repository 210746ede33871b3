//! Disk faults: flipped bits and full disks.

use std::{
    ffi::CString,
    fs::{self, OpenOptions},
    os::unix::{ffi::OsStrExt as _, fs::FileExt as _},
    path::{Path, PathBuf},
};

/// Returns the sorted paths of all files under `directory`, at any depth.
pub fn files_under(directory: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(directory) else { return Vec::new() };
    let mut files = Vec::new();
    for entry in entries.flatten() {
        let path = entry.path();
        if path.is_dir() { files.extend(files_under(&path)) } else { files.push(path) }
    }
    files.sort();
    files
}

/// Returns the files under `directory` whose names have this ending.
pub fn files_ending(directory: &Path, ending: &str) -> Vec<PathBuf> {
    let ends = |path: &PathBuf| path.file_name().is_some_and(|name| name.to_string_lossy().ends_with(ending));
    files_under(directory).into_iter().filter(ends).collect()
}

/// Flips a bit of the byte at `offset`.
pub fn flip(file: &Path, offset: u64) {
    let handle = OpenOptions::new().read(true).write(true).open(file).expect("the file is there");
    let mut byte = [0u8];
    handle.read_exact_at(&mut byte, offset).expect("the file is that long");
    handle.write_all_at(&[byte[0] ^ 0x10], offset).expect("the file can be written");
}

/// Returns the length of the written part of a preallocated file, which ends at the last byte that isn't zero.
pub fn written_bytes(file: &Path) -> u64 {
    let bytes = fs::read(file).expect("the file is there");
    bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last as u64 + 1)
}

/// Returns the offset of a segment's first log record of this kind.
pub fn first_log_record(segment: &Path, kind: u8) -> Option<u64> {
    // The format is that of raft-store/log/src/log/record.rs, and changes only with a new version.
    const ALIGNMENT_BYTES: usize = 32;
    const MAGIC: &[u8] = b"JBLR";
    const KIND_OFFSET: usize = 36;

    let bytes = fs::read(segment).expect("the segment is there");
    for start in (0..bytes.len()).step_by(ALIGNMENT_BYTES) {
        let record = &bytes[start..];
        if record.starts_with(MAGIC) && record.get(KIND_OFFSET) == Some(&kind) {
            return Some(start as u64);
        }
    }
    None
}

/// The kind of a log record that holds an entry.
pub const ENTRY_RECORD: u8 = 2;

/// The kind of a log record that holds a vote.
pub const VOTE_RECORD: u8 = 3;

/// A small disk, mounted over a directory. Dropping it unmounts it.
pub struct SmallDisk {
    directory: CString,
}

impl SmallDisk {
    /// Mounts a tmpfs of this size. Returns `None` if mounting isn't allowed, because only root may mount.
    pub fn mount(directory: &Path, mebibytes: u32) -> Option<SmallDisk> {
        fs::create_dir_all(directory).expect("a directory can be made");
        let directory = CString::new(directory.as_os_str().as_bytes()).expect("a path holds no zero byte");
        mount(&directory, mebibytes, 0).then_some(SmallDisk { directory })
    }

    pub fn resize(&self, mebibytes: u32) {
        assert!(mount(&self.directory, mebibytes, libc::MS_REMOUNT), "a mounted disk can be resized");
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // SAFETY: a plain system call on a path that outlives it. Detached, as a node may still use the disk.
        unsafe { libc::umount2(self.directory.as_ptr(), libc::MNT_DETACH) };
    }
}

/// Calls mount(2) for a tmpfs, and returns whether the call has succeeded.
fn mount(directory: &CString, mebibytes: u32, flags: libc::c_ulong) -> bool {
    let size = CString::new(format!("size={mebibytes}m")).expect("digits hold no zero byte");
    let tmpfs = c"tmpfs";
    // SAFETY: a plain system call on strings that outlive it.
    unsafe { libc::mount(tmpfs.as_ptr(), directory.as_ptr(), tmpfs.as_ptr(), flags, size.as_ptr().cast()) == 0 }
}
