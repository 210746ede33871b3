//! Objects as files beneath a root directory. Every function blocks on the disk.
//!
//! The directory may be another party's, who can replace any part of a name by a link at any time. So a name is resolved part by
//! part, each in the open directory before it.
//!
//! Invariants
//! * No symbolic link beneath the root is followed (the error is `ELOOP`), and no name has a part `..`. The root may be a link.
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

/// As long as a path can be; it bounds the recursion of a listing.
const NAME_BYTES_MAX: usize = 4_096;

/// The root's entry is always synced: another writer may have made it a moment ago.
pub(super) fn create(root: &Path) -> io::Result<()> {
    let root = std::path::absolute(root)?;
    let new_count = root.ancestors().take_while(|directory| !directory.exists()).count();
    fs::create_dir_all(&root)?;
    root.ancestors().skip(1).take(new_count.max(1)).try_for_each(|directory| File::open(directory)?.sync_all())
}

pub(super) fn put(root: &Path, name: &str, object: &[u8]) -> io::Result<()> {
    let (parent, own) = create_parent(root, name)?;
    replace(&parent, own, object)
}

pub(super) fn put_if(root: &Path, name: &str, expected: Option<&[u8]>, object: &[u8]) -> Result<bool, StorageError> {
    let (parent, own) = create_parent(root, name)?;
    let Some(expected) = expected else {
        // A hard link never replaces a file, as renaming would.
        return match write_aside(&parent, own, object, |aside| linkat(&parent, aside, &parent, own, AtFlags::empty())) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(false),
            linked => Ok(linked.map(|()| true)?),
        };
    };
    // Not the object itself: it is replaced, and whoever may read it could lock it.
    let lock = open(&parent, &format!(".{own}.lock"), OFlags::WRONLY | OFlags::CREATE, 0o600)?;
    lock.lock()?;
    match read(&parent, own, expected.len() as u64) {
        Ok(Some(present)) if present[..] == *expected => Ok(replace(&parent, own, object).map(|()| true)?),
        Ok(_) | Err(StorageError::TooLarge(_)) => Ok(false),
        Err(error) => Err(error),
    }
}

pub(super) fn size(root: &Path, name: &str) -> io::Result<Option<u64>> {
    found(open_parent(root, name).and_then(|(parent, own)| stat(&parent, own)).map(|(_, bytes)| bytes))
}

pub(super) fn get(root: &Path, name: &str, bytes_max: u64) -> Result<Option<Bytes>, StorageError> {
    let Some((parent, own)) = found(open_parent(root, name))? else { return Ok(None) };
    read(&parent, own, bytes_max)
}

pub(super) fn remove(root: &Path, name: &str) -> io::Result<()> {
    found(unlink(root, name, AtFlags::empty()))?;
    // Fails while the directory has other objects, and then it should stay.
    if let Some((parent, _)) = name.rsplit_once('/') {
        let _ = unlink(root, parent, AtFlags::REMOVEDIR);
    }
    Ok(())
}

pub(super) fn list(root: &Path, name: &str) -> io::Result<Vec<(String, u64)>> {
    let mut files = Vec::new();
    if let Some((parent, own)) = found(open_parent(root, name))? {
        list_files(&parent, own, name, &mut files)?;
    }
    Ok(files)
}

/// `own`: a subdirectory of `parent`; `name`: its whole name.
fn list_files(parent: &File, own: &str, name: &str, files: &mut Vec<(String, u64)>) -> io::Result<()> {
    if name.len() > NAME_BYTES_MAX {
        return Err(Errno::NAMETOOLONG.into());
    }
    let Some(directory) = found(open_directory(parent, own))? else { return Ok(()) };
    for entry in Dir::read_from(&directory)? {
        let entry = entry?;
        let Some(own) = entry.file_name().to_str().ok().filter(|own| !own.starts_with('.')) else { continue };
        let name = format!("{name}/{own}");
        match found(stat(&directory, own))? {
            Some((FileType::Directory, _)) => list_files(&directory, own, &name, files)?,
            Some((_, bytes)) => files.push((name, bytes)),
            None => {} // removed meanwhile
        }
    }
    Ok(())
}

fn read(parent: &File, own: &str, bytes_max: u64) -> Result<Option<Bytes>, StorageError> {
    let Some(file) = found(open(parent, own, OFlags::RDONLY, 0))? else { return Ok(None) };
    match file.metadata()? {
        meta if !meta.is_file() => Err(StorageError::NotAFile),
        meta if meta.len() > bytes_max => Err(StorageError::TooLarge(meta.len())),
        meta => {
            let mut bytes = Vec::with_capacity(meta.len() as usize);
            file.take(meta.len()).read_to_end(&mut bytes)?;
            Ok(Some(bytes.into()))
        }
    }
}

fn replace(parent: &File, own: &str, object: &[u8]) -> io::Result<()> {
    write_aside(parent, own, object, |aside| renameat(parent, aside, parent, own))
}

/// Writes and syncs a temporary file, to which `name` gives its name. Durable when it returns.
fn write_aside(
    parent: &File,
    own: &str,
    object: &[u8],
    name: impl FnOnce(&str) -> Result<(), Errno>,
) -> io::Result<()> {
    // Not the process id: writers in two containers have the same.
    let aside = format!(".{own}.{}", rand::random::<u64>());
    let mut file = open(parent, &aside, OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL, 0o666)?;
    let written = file.write_all(object).and_then(|()| file.sync_all());
    let named = written.and_then(|()| name(&aside).map_err(io::Error::from));
    let _ = unlinkat(parent, aside.as_str(), AtFlags::empty()); // it may have been renamed
    named?;
    parent.sync_all()
}

fn unlink(root: &Path, name: &str, flags: AtFlags) -> io::Result<()> {
    let (parent, own) = open_parent(root, name)?;
    Ok(unlinkat(&parent, own, flags)?)
}

/// The directory of an object, and the object's name in it.
fn open_parent<'a>(root: &Path, name: &'a str) -> io::Result<(File, &'a str)> {
    let (directories, own) = split(name)?;
    let parent = directories.into_iter().try_fold(open_root(root)?, |above, part| open_directory(&above, part))?;
    Ok((parent, own))
}

/// Like [`open_parent`], and creates what is missing beneath the root, durably. The entry of the last directory is always synced: another writer may
/// have made it a moment ago.
fn create_parent<'a>(root: &Path, name: &'a str) -> io::Result<(File, &'a str)> {
    let (directories, own) = split(name)?;
    let mut parent = open_root(root)?;
    for (index, &part) in directories.iter().enumerate() {
        match mkdirat(&parent, part, Mode::from_raw_mode(0o777)) {
            Err(Errno::EXIST) if index + 1 < directories.len() => {}
            Ok(()) | Err(Errno::EXIST) => parent.sync_all()?,
            Err(error) => return Err(error.into()),
        }
        parent = open_directory(&parent, part)?;
    }
    Ok((parent, own))
}

/// The directories of a name, and its last part. Names may come from the content of forged objects.
fn split(name: &str) -> io::Result<(Vec<&str>, &str)> {
    let mut parts: Vec<&str> = name.split('/').collect();
    if parts.iter().any(|part| matches!(*part, "" | "." | "..")) {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "it is no valid name of an object"));
    }
    let own = parts.pop().expect("a split has at least one part");
    Ok((parts, own))
}

fn open_root(root: &Path) -> io::Result<File> {
    Ok(File::from(rustix::fs::open(root, OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?))
}

fn open_directory(parent: &File, own: &str) -> io::Result<File> {
    match open(parent, own, OFlags::DIRECTORY, 0) {
        // Linux reports ENOTDIR here, which would pass for a missing directory.
        Err(_) if matches!(stat(parent, own), Ok((FileType::Symlink, _))) => Err(Errno::LOOP.into()),
        opened => opened,
    }
}

/// Doesn't follow a link, nor wait for the other end of a named pipe.
fn open(parent: &File, own: &str, flags: OFlags, mode: u32) -> io::Result<File> {
    let flags = flags | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    Ok(File::from(rustix::fs::openat(parent, own, flags, Mode::from_raw_mode(mode))?))
}

/// The type and size of an entry; of a link, its own.
fn stat(parent: &File, own: &str) -> io::Result<(FileType, u64)> {
    let stat = statat(parent, own, AtFlags::SYMLINK_NOFOLLOW)?;
    Ok((FileType::from_raw_mode(stat.st_mode), stat.st_size as u64))
}

fn found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        // NotADirectory: a parent of the name is a file.
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => Ok(None),
        result => result.map(Some),
    }
}
