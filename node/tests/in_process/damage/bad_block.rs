//! A wrapper around the real file system that simulates one unreadable disk block.

use std::{
    io,
    ops::Range,
    path::{Path, PathBuf},
};

use jangbu_raft_store::vfs::{OpenMode, StdVfs, Vfs, VfsFile};

/// Linux's code for "Input/output error".
const EIO: i32 = 5;

pub struct BadBlock {
    /// The file's path within the data directory.
    pub file: PathBuf,
    /// The bytes that can't be read, if any.
    pub bytes: Option<Range<usize>>,
}

struct BadFile {
    file: Box<dyn VfsFile>,
    bad_bytes: Range<usize>,
}

impl Vfs for BadBlock {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn VfsFile>> {
        let file = StdVfs.open(path, mode)?;
        match self.bytes.clone() {
            Some(bad_bytes) if path.ends_with(&self.file) => Ok(Box::new(BadFile { file, bad_bytes })),
            _ => Ok(file),
        }
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>> {
        StdVfs.list(dir)
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        StdVfs.create_dir_all(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        StdVfs.rename(from, to)
    }

    fn hard_link(&self, from: &Path, to: &Path) -> io::Result<()> {
        StdVfs.hard_link(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        StdVfs.remove_file(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        StdVfs.remove_dir_all(path)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        StdVfs.sync_dir(dir)
    }

    fn exists(&self, path: &Path) -> bool {
        StdVfs.exists(path)
    }

    fn len(&self, path: &Path) -> io::Result<u64> {
        StdVfs.len(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Send + Sync>> {
        StdVfs.lock(path)
    }
}

impl VfsFile for BadFile {
    fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<usize> {
        let start = offset as usize;
        if start < self.bad_bytes.end && self.bad_bytes.start < start + bytes.len() {
            return Err(io::Error::from_raw_os_error(EIO));
        }
        self.file.read_at(bytes, offset)
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.file.write_all_at(bytes, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.file.set_len(bytes)
    }

    fn allocate(&self, bytes: u64) -> io::Result<()> {
        self.file.allocate(bytes)
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn is_at(&self, path: &Path) -> io::Result<bool> {
        self.file.is_at(path)
    }
}
