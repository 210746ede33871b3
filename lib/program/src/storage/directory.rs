//! Objects as files beneath a root directory. Every function blocks on the disk.
//!
//! An object's `name` is its path beneath the root, and `file_name` is the last part of that path. The directory may
//! belong to another party, which can replace any part of a name by a link at any time. So a name is resolved part by
//! part, each in the open directory before it.
//!
//! Invariants
//! * No symbolic link beneath the root is followed (the error is `ELOOP`), and no name has a part `..`. The root may be
//!   a link.
//! * Files whose names begin with a dot are temporary files or locks, and are never listed.

use std::{
    fs::{self, File},
    io::{self, Read as _, Write as _},
    path::Path,
};

use bytes::Bytes;
use rustix::{
    fs::{AtFlags, Dir, FileType, Mode, OFlags, linkat, mkdirat, renameat, statat, unlinkat},
    io::Errno,
};

use super::StorageError;

/// The length of the longest name, which is that of the longest path. It bounds the recursion of a listing.
const NAME_BYTES_MAX: usize = 4_096;

/// Creates the root and its missing ancestors durably.
///
/// The root's parent is synced even if the root exists, because another writer may have created the root a moment ago.
pub(super) fn create(root: &Path) -> io::Result<()> {
    let root = std::path::absolute(root)?;
    let new_count = root.ancestors().take_while(|directory| !directory.exists()).count();
    fs::create_dir_all(&root)?;
    for parent in root.ancestors().skip(1).take(new_count.max(1)) {
        File::open(parent)?.sync_all()?;
    }
    Ok(())
}

pub(super) fn put(root: &Path, name: &str, object: &[u8]) -> io::Result<()> {
    let (parent, file_name) = create_parent(root, name)?;
    replace(&parent, file_name, object)
}

/// Stores an object only if the present object has the `expected` content, and returns whether it has stored it. If
/// `expected` is `None`, no object may have the name yet.
pub(super) fn put_if(root: &Path, name: &str, expected: Option<&[u8]>, object: &[u8]) -> Result<bool, StorageError> {
    let (parent, file_name) = create_parent(root, name)?;
    let Some(expected) = expected else {
        // A hard link never replaces a file, as renaming would.
        let link = |aside: &str| linkat(&parent, aside, &parent, file_name, AtFlags::empty());
        return match write_aside(&parent, file_name, object, link) {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(false),
            Err(error) => Err(error.into()),
        };
    };

    // The lock is a separate, private file. The object's file gets replaced, and any of its readers could lock it.
    let lock = open(&parent, &format!(".{file_name}.lock"), OFlags::WRONLY | OFlags::CREATE, 0o600)?;
    lock.lock()?;
    match read(&parent, file_name, expected.len() as u64) {
        Ok(Some(present)) if present[..] == *expected => {
            replace(&parent, file_name, object)?;
            Ok(true)
        }
        Ok(_) | Err(StorageError::TooLarge(_)) => Ok(false),
        Err(error) => Err(error),
    }
}

pub(super) fn size(root: &Path, name: &str) -> io::Result<Option<u64>> {
    let Some((parent, file_name)) = found(open_parent(root, name))? else { return Ok(None) };
    let metadata = found(stat(&parent, file_name))?;
    Ok(metadata.map(|metadata| metadata.bytes))
}

pub(super) fn get(root: &Path, name: &str, bytes_max: u64) -> Result<Option<Bytes>, StorageError> {
    let Some((parent, file_name)) = found(open_parent(root, name))? else { return Ok(None) };
    read(&parent, file_name, bytes_max)
}

pub(super) fn remove(root: &Path, name: &str) -> io::Result<()> {
    found(unlink(root, name, AtFlags::empty()))?;
    // The object's directory is removed with its last object. While it has other objects, this call fails, as it
    // should.
    if let Some((parent, _)) = name.rsplit_once('/') {
        let _ = unlink(root, parent, AtFlags::REMOVEDIR);
    }
    Ok(())
}

pub(super) fn list(root: &Path, name: &str) -> io::Result<Vec<(String, u64)>> {
    let mut files = Vec::new();
    if let Some((parent, file_name)) = found(open_parent(root, name))? {
        list_files(&parent, file_name, name, &mut files)?;
    }
    Ok(files)
}

/// Adds the name and the size of each file beneath a directory to `files`, recursively.
///
/// The directory is the entry `file_name` of `parent`, and `name` is its path beneath the root.
fn list_files(parent: &File, file_name: &str, name: &str, files: &mut Vec<(String, u64)>) -> io::Result<()> {
    if name.len() > NAME_BYTES_MAX {
        return Err(Errno::NAMETOOLONG.into());
    }
    let Some(directory) = found(open_directory(parent, file_name))? else { return Ok(()) };
    for entry in Dir::read_from(&directory)? {
        let entry = entry?;
        let Ok(child) = entry.file_name().to_str() else { continue };
        if child.starts_with('.') {
            continue;
        }
        // The entry may have been removed since the directory was read.
        let Some(metadata) = found(stat(&directory, child))? else { continue };
        let child_name = format!("{name}/{child}");
        match metadata.file_type {
            FileType::Directory => list_files(&directory, child, &child_name, files)?,
            _ => files.push((child_name, metadata.bytes)),
        }
    }
    Ok(())
}

/// Reads a regular file of at most `bytes_max`. Returns `None` if the file doesn't exist.
fn read(parent: &File, file_name: &str, bytes_max: u64) -> Result<Option<Bytes>, StorageError> {
    let Some(file) = found(open(parent, file_name, OFlags::RDONLY, 0))? else { return Ok(None) };
    let metadata = file.metadata()?;
    if !metadata.is_file() {
        return Err(StorageError::NotAFile);
    }
    if metadata.len() > bytes_max {
        return Err(StorageError::TooLarge(metadata.len()));
    }

    let mut bytes = Vec::with_capacity(metadata.len() as usize);
    file.take(metadata.len()).read_to_end(&mut bytes)?;
    Ok(Some(bytes.into()))
}

fn replace(parent: &File, file_name: &str, object: &[u8]) -> io::Result<()> {
    write_aside(parent, file_name, object, |aside| renameat(parent, aside, parent, file_name))
}

/// Writes and syncs a temporary file, calls `install` to link or rename it to its final name, and syncs the directory.
fn write_aside(
    parent: &File,
    file_name: &str,
    object: &[u8],
    install: impl FnOnce(&str) -> Result<(), Errno>,
) -> io::Result<()> {
    // The name is random, because writers in two containers can have the same process id.
    let aside = format!(".{file_name}.{}", rand::random::<u64>());
    let mut file = open(parent, &aside, OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL, 0o666)?;
    let written = file.write_all(object).and_then(|()| file.sync_all());
    let installed = written.and_then(|()| install(&aside).map_err(io::Error::from));
    let _ = unlinkat(parent, aside.as_str(), AtFlags::empty()); // it may have been renamed
    installed?;
    parent.sync_all()
}

fn unlink(root: &Path, name: &str, flags: AtFlags) -> io::Result<()> {
    let (parent, file_name) = open_parent(root, name)?;
    Ok(unlinkat(&parent, file_name, flags)?)
}

/// Opens the directory of an object, and returns it with the object's file name.
fn open_parent<'a>(root: &Path, name: &'a str) -> io::Result<(File, &'a str)> {
    let (directories, file_name) = split(name)?;
    let mut parent = open_root(root)?;
    for part in directories {
        parent = open_directory(&parent, part)?;
    }
    Ok((parent, file_name))
}

/// Opens the directory of an object as [`open_parent`] does, and durably creates the directories that are missing.
///
/// The entry of the last directory is synced even if it exists, because another writer may have created it a moment
/// ago.
fn create_parent<'a>(root: &Path, name: &'a str) -> io::Result<(File, &'a str)> {
    let (directories, file_name) = split(name)?;
    let mut parent = open_root(root)?;
    for (index, &part) in directories.iter().enumerate() {
        match mkdirat(&parent, part, Mode::from_raw_mode(0o777)) {
            Err(Errno::EXIST) if index + 1 < directories.len() => {}
            Ok(()) | Err(Errno::EXIST) => parent.sync_all()?,
            Err(error) => return Err(error.into()),
        }
        parent = open_directory(&parent, part)?;
    }
    Ok((parent, file_name))
}

/// Splits a name into its directories and its file name. Refuses a part that could lead out of the root, because names
/// may come from the content of forged objects.
fn split(name: &str) -> io::Result<(Vec<&str>, &str)> {
    let mut parts: Vec<&str> = name.split('/').collect();
    if parts.iter().any(|part| matches!(*part, "" | "." | "..")) {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "invalid object name"));
    }
    let file_name = parts.pop().expect("a split has at least one part");
    Ok((parts, file_name))
}

fn open_root(root: &Path) -> io::Result<File> {
    Ok(File::from(rustix::fs::open(root, OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?))
}

fn open_directory(parent: &File, file_name: &str) -> io::Result<File> {
    match open(parent, file_name, OFlags::DIRECTORY, 0) {
        // Linux reports ENOTDIR for a symbolic link, which would pass for a missing directory.
        Err(_) if stat(parent, file_name).is_ok_and(|metadata| metadata.file_type == FileType::Symlink) => {
            Err(Errno::LOOP.into())
        }
        opened => opened,
    }
}

/// Opens an entry of a directory. Doesn't follow a link, nor wait for the other end of a named pipe.
fn open(parent: &File, file_name: &str, flags: OFlags, mode: u32) -> io::Result<File> {
    let flags = flags | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    Ok(File::from(rustix::fs::openat(parent, file_name, flags, Mode::from_raw_mode(mode))?))
}

struct Metadata {
    file_type: FileType,
    bytes: u64,
}

/// Returns the type and the size of a directory's entry, without following a symbolic link.
fn stat(parent: &File, file_name: &str) -> io::Result<Metadata> {
    let stat = statat(parent, file_name, AtFlags::SYMLINK_NOFOLLOW)?;
    Ok(Metadata { file_type: FileType::from_raw_mode(stat.st_mode), bytes: stat.st_size as u64 })
}

/// Turns the error that a file doesn't exist into `None`.
fn found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        // NotADirectory: a parent of the name is a file.
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => Ok(None),
        result => result.map(Some),
    }
}
