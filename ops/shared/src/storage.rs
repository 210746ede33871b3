//! Stores objects in a directory, or in a bucket of an S3-compatible service.
//!
//! Invariants
//! * An object is complete or absent, and durable when `put` returns: in a directory it is written aside, synced and renamed.
//! * Of concurrent calls of `put_if` that expect the same, at most one succeeds: by a link or a lock, or by S3's conditional writes.
//!
//! Not here: what the objects contain, the HTTP client of a bucket (`s3.rs`).

use std::{
    fs::{self, File},
    io::{self, Read as _},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use futures_util::TryStreamExt as _;
use object_store::{ObjectStore, ObjectStoreExt as _, PutMode, UpdateVersion, path};

use crate::{Failure, atomic_file, s3};

pub enum Storage {
    Directory(PathBuf),
    Bucket { store: Arc<dyn ObjectStore>, prefix: path::Path },
}

/// Why an object couldn't be stored, read or removed.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    #[error(transparent)]
    Directory(#[from] io::Error),
    #[error(transparent)]
    Bucket(#[from] object_store::Error),
    #[error("it has {0} bytes, more than such an object can have")]
    TooLarge(u64),
    #[error("it isn't a regular file")]
    NotAFile,
}

impl StorageError {
    pub fn is_denied(&self) -> bool {
        use object_store::Error::{PermissionDenied, Unauthenticated};
        match self {
            StorageError::Directory(error) => error.kind() == io::ErrorKind::PermissionDenied,
            StorageError::Bucket(error) => matches!(error, PermissionDenied { .. } | Unauthenticated { .. }),
            StorageError::TooLarge(_) | StorageError::NotAFile => false,
        }
    }
}

impl Storage {
    /// `place`: a directory, or s3://BUCKET/PREFIX with the usual AWS_ variables in the environment.
    pub fn at(place: &str) -> Result<Storage, Failure> {
        match place.split_once("://") {
            None if Path::new(place).is_file() => Err(unusable(place, "it is a file")),
            None => Ok(Storage::Directory(place.into())),
            Some(("s3", rest)) => s3::bucket(rest).map_err(|error| unusable(place, error)),
            Some((scheme, _)) => Err(unusable(place, format!("unknown storage `{scheme}`"))),
        }
    }

    /// Creates the directory; a bucket must exist.
    pub async fn create(&self) -> Result<(), StorageError> {
        match self {
            Storage::Directory(directory) => {
                let directory = directory.clone();
                Ok(blocking(move || fs::create_dir_all(directory)).await?)
            }
            Storage::Bucket { .. } => Ok(()),
        }
    }

    pub async fn put(&self, name: &str, object: Bytes) -> Result<(), StorageError> {
        match self {
            Storage::Directory(directory) => {
                let path = directory.join(name);
                Ok(blocking(move || put_file(&path, &object)).await?)
            }
            Storage::Bucket { store, prefix } => Ok(store.put(&key(prefix, name), object.into()).await.map(drop)?),
        }
    }

    /// Stores an object only if the present one is `expected` (`None`: there is none), and returns whether it was.
    pub async fn put_if(&self, name: &str, expected: Option<Bytes>, object: Bytes) -> Result<bool, StorageError> {
        use object_store::Error::{AlreadyExists, Precondition};
        let (store, key) = match self {
            Storage::Directory(directory) => {
                let path = directory.join(name);
                return Ok(blocking(move || put_file_if(&path, expected.as_deref(), &object)).await?);
            }
            Storage::Bucket { store, prefix } => (store, key(prefix, name)),
        };
        let mut mode = PutMode::Create;
        if let Some(expected) = expected {
            let present = store.get(&key).await?;
            let version = UpdateVersion { e_tag: present.meta.e_tag.clone(), version: present.meta.version.clone() };
            if present.meta.size != expected.len() as u64 || present.bytes().await? != expected {
                return Ok(false);
            }
            mode = PutMode::Update(version);
        }
        match store.put_opts(&key, object.into(), mode.into()).await {
            Err(AlreadyExists { .. } | Precondition { .. }) => Ok(false),
            stored => Ok(stored.map(|_| true)?),
        }
    }

    /// `None`: there is no such object.
    pub async fn size(&self, name: &str) -> Result<Option<u64>, StorageError> {
        match self {
            Storage::Directory(directory) => {
                let path = directory.join(name);
                Ok(blocking(move || found(fs::metadata(path).map(|meta| meta.len()))).await?)
            }
            Storage::Bucket { store, prefix } => match store.head(&key(prefix, name)).await {
                Err(object_store::Error::NotFound { .. }) => Ok(None),
                met => Ok(Some(met?.size)),
            },
        }
    }

    /// `None`: there is no such object. An object of more than `bytes_max` is an error, and isn't read.
    pub async fn get(&self, name: &str, bytes_max: u64) -> Result<Option<Bytes>, StorageError> {
        let (store, key) = match self {
            Storage::Directory(directory) => {
                let path = directory.join(name);
                return blocking(move || Ok(read_file(&path, bytes_max))).await?;
            }
            Storage::Bucket { store, prefix } => (store, key(prefix, name)),
        };
        match self.size(name).await? {
            None => return Ok(None),
            Some(bytes) if bytes > bytes_max => return Err(StorageError::TooLarge(bytes)),
            Some(_) => {}
        }
        match store.get(&key).await {
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            met if met.as_ref().is_ok_and(|object| object.meta.size > bytes_max) => {
                Err(StorageError::TooLarge(met?.meta.size))
            }
            met => Ok(Some(met?.bytes().await?)),
        }
    }

    /// Succeeds if there is no such object.
    pub async fn remove(&self, name: &str) -> Result<(), StorageError> {
        match self {
            Storage::Directory(directory) => {
                let path = directory.join(name);
                Ok(blocking(move || found(remove_file(&path)).map(drop)).await?)
            }
            Storage::Bucket { store, prefix } => match store.delete(&key(prefix, name)).await {
                Err(object_store::Error::NotFound { .. }) => Ok(()),
                met => Ok(met?),
            },
        }
    }

    /// Names and sizes of all objects under a prefix.
    pub async fn list(&self, directory: &str) -> Result<Vec<(String, u64)>, StorageError> {
        match self {
            Storage::Directory(root) => {
                let (path, name) = (root.join(directory), directory.to_owned());
                Ok(blocking(move || {
                    let mut files = Vec::new();
                    list_files(&path, &name, &mut files)?;
                    Ok(files)
                })
                .await?)
            }
            Storage::Bucket { store, prefix } => {
                let below = key(prefix, directory);
                let listed: Vec<_> = store.list(Some(&below)).try_collect().await?;
                let name = |location: &path::Path| {
                    let rest = location.prefix_match(&below)?;
                    Some(rest.fold(directory.to_owned(), |name, part| format!("{name}/{}", part.as_ref())))
                };
                Ok(listed.iter().filter_map(|meta| Some((name(&meta.location)?, meta.size))).collect())
            }
        }
    }
}

pub fn unusable(place: &str, error: impl std::fmt::Display) -> Failure {
    Failure::usage(format!("{place}: {error}")).advise("name a directory, or s3://BUCKET/PREFIX")
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(io::Error::other)?
}

fn key(prefix: &path::Path, name: &str) -> path::Path {
    name.split('/').fold(prefix.clone(), |path, part| path.join(part))
}

fn found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        // NotADirectory: a parent of the name is a file.
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => Ok(None),
        result => result.map(Some),
    }
}

/// The directory may be another party's, with a link to a device or a named pipe in it.
fn read_file(path: &Path, bytes_max: u64) -> Result<Option<Bytes>, StorageError> {
    let file = match found(File::options().read(true).custom_flags(libc::O_NONBLOCK).open(path)) {
        Err(error) if matches!(error.raw_os_error(), Some(libc::ELOOP | libc::ENXIO)) => {
            return Err(StorageError::NotAFile);
        }
        file => file?,
    };
    let Some(file) = file else { return Ok(None) };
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

/// Writes a file aside, syncs it and renames it. Blocks on the disk.
pub fn put_file(path: &Path, object: &[u8]) -> io::Result<()> {
    write_aside(path, object, |aside| fs::rename(aside, path))
}

fn put_file_if(path: &Path, expected: Option<&[u8]>, object: &[u8]) -> io::Result<bool> {
    let Some(expected) = expected else {
        return match write_aside(path, object, |aside| fs::hard_link(aside, path)) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists && path.is_file() => Ok(false),
            linked => linked.map(|()| true),
        };
    };
    // Not the object itself: it is replaced, and whoever may read it could lock it.
    let lock = File::options().create(true).append(true).mode(0o600).open(atomic_file::beside(path, "lock")?)?;
    lock.lock()?;
    if found(fs::read(path))?.as_deref() != Some(expected) {
        return Ok(false);
    }
    put_file(path, object).map(|()| true)
}

/// Also creates the directories of `path`. `name`: gives the synced file its name.
fn write_aside(path: &Path, object: &[u8], name: impl FnOnce(&Path) -> io::Result<()>) -> io::Result<()> {
    let path = std::path::absolute(path)?;
    let parent = path.parent().unwrap_or(&path);
    // Each new directory is an entry of its parent. At least one: another writer may have made `parent` a moment ago.
    let new_count = parent.ancestors().take_while(|directory| !directory.exists()).count().max(1);
    fs::create_dir_all(parent)?;
    atomic_file::write_aside(&path, object, 0o666, name)?;
    parent.ancestors().skip(1).take(new_count).try_for_each(|directory| File::open(directory)?.sync_all())
}

fn remove_file(path: &Path) -> io::Result<()> {
    fs::remove_file(path)?;
    // Fails while the directory has other objects, and then it should stay.
    if let Some(parent) = path.parent() {
        let _ = fs::remove_dir(parent);
    }
    Ok(())
}

fn list_files(directory: &Path, name: &str, files: &mut Vec<(String, u64)>) -> io::Result<()> {
    let Some(entries) = found(fs::read_dir(directory))? else { return Ok(()) };
    for entry in entries {
        let entry = entry?;
        let (own, meta) = (entry.file_name().to_string_lossy().into_owned(), entry.metadata()?);
        let name = format!("{name}/{own}");
        match meta.is_dir() {
            true => list_files(&entry.path(), &name, files)?,
            false if own.starts_with('.') => {}
            false => files.push((name, meta.len())),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use futures_util::future::try_join_all;
    use object_store::memory::InMemory;

    use super::*;

    #[tokio::test]
    async fn a_device_a_pipe_and_a_loop_of_links_are_not_read() {
        let directory = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink("/dev/null", directory.path().join("device")).unwrap();
        std::os::unix::fs::symlink("loop", directory.path().join("loop")).unwrap();
        assert!(std::process::Command::new("mkfifo").arg(directory.path().join("pipe")).status().unwrap().success());
        for name in ["device", "loop", "pipe"] {
            let read = Storage::Directory(directory.path().into()).get(name, 10).await;
            assert!(matches!(read, Err(StorageError::NotAFile)), "{name}: {read:?}");
        }
    }

    #[tokio::test]
    async fn of_conditional_writes_that_expect_the_same_one_succeeds() {
        let directory = tempfile::tempdir().unwrap();
        let bucket = Storage::Bucket { store: Arc::new(InMemory::new()), prefix: "log".into() };
        for storage in [Storage::Directory(directory.path().into()), bucket] {
            let mut expected = None;
            for round in 0..3 {
                let put = |writer| storage.put_if("a/b/c", expected.clone(), vec![round, writer].into());
                let stored = try_join_all((0..8).map(put)).await.unwrap();
                let winners = Vec::from_iter((0..8).filter(|writer| stored[usize::from(*writer)]));
                expected = storage.get("a/b/c", 2).await.unwrap();
                assert_eq!(expected.as_deref(), Some(&[&[round], &winners[..]].concat()[..]));
            }
            assert_eq!(storage.list("a").await.unwrap(), [("a/b/c".to_owned(), 2)]);
        }
    }
}
