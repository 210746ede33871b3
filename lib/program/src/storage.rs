//! Stores objects in a directory, or in a bucket of an S3-compatible service.
//!
//! Invariants
//! * An object is complete or absent, and durable when `put` returns: in a directory it is written aside, synced and
//!   renamed.
//! * If concurrent calls of `put_if` expect the same content, at most one succeeds. A directory ensures that with a
//!   hard link or a lock, and a bucket with S3's conditional writes.
//! * In a directory, no name leads out of it, whatever links it has (`storage/directory.rs`).
//!
//! Not here: what the objects contain, the settings of a bucket (`storage/s3.rs`).

mod directory;
mod s3;

use std::{
    error::Error,
    io, iter,
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _};
use object_store::{ObjectStore, ObjectStoreExt as _, PutMode, UpdateVersion, path};

use crate::failure::Failure;

pub enum Storage {
    Directory(PathBuf),
    Bucket { store: Arc<dyn ObjectStore>, prefix: path::Path },
}

/// Some or all of the objects beneath a directory.
pub struct Listing {
    /// The name and the size in bytes of each object.
    pub objects: Vec<(String, u64)>,
    /// Whether the listing is known to have reached the last object.
    pub is_complete: bool,
}

/// Why an object couldn't be stored, read or removed.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    #[error(transparent)]
    Directory(io::Error),
    #[error(transparent)]
    Bucket(#[from] object_store::Error),
    #[error("the object is {0} bytes, which exceeds the limit for its type")]
    TooLarge(u64),
    #[error("the object isn't a regular file, or its path contains a symbolic link")]
    NotAFile,
}

impl From<io::Error> for StorageError {
    fn from(error: io::Error) -> StorageError {
        match error.raw_os_error() {
            // ELOOP means a symbolic link. ENXIO means a socket, or a named pipe without a reader.
            Some(libc::ELOOP | libc::ENXIO) => StorageError::NotAFile,
            _ => StorageError::Directory(error),
        }
    }
}

impl StorageError {
    /// Returns whether the service doesn't implement uploads as they are configured, so that no retry can succeed.
    pub fn is_unsupported(&self) -> bool {
        self.is_caused_by::<s3::UnsupportedUpload>()
    }

    /// Returns whether access was denied, or a bucket has rejected every request for so long that a denial is likely.
    pub fn is_denied(&self) -> bool {
        use object_store::Error::{PermissionDenied, Unauthenticated};
        match self {
            StorageError::Directory(error) => error.kind() == io::ErrorKind::PermissionDenied,
            StorageError::Bucket(PermissionDenied { .. } | Unauthenticated { .. }) => true,
            StorageError::Bucket(_) => self.is_caused_by::<s3::LastingRejection>(),
            StorageError::TooLarge(_) | StorageError::NotAFile => false,
        }
    }

    fn is_caused_by<E: Error + 'static>(&self) -> bool {
        iter::successors(self.source(), |&error| error.source()).any(|error| error.is::<E>())
    }
}

impl Storage {
    /// Returns the storage at `location`: a directory, or s3://BUCKET/PREFIX with the usual AWS_ variables in the
    /// environment.
    pub fn at(location: &str) -> Result<Storage, Failure> {
        match location.split_once("://") {
            None if Path::new(location).is_file() => Err(unusable(location, "the path is a file, not a directory")),
            None => Ok(Storage::Directory(location.into())),
            Some(("s3", rest)) => s3::bucket(rest),
            Some((scheme, _)) => Err(unusable(location, format!("unknown storage scheme `{scheme}`"))),
        }
    }

    /// Creates the directory durably. A bucket must already exist.
    ///
    /// No other method creates the directory: if it has vanished with the earlier objects, writing further objects must
    /// fail.
    pub async fn create(&self) -> Result<(), StorageError> {
        match self {
            Storage::Directory(root) => {
                let root = root.clone();
                blocking(move || directory::create(&root)).await
            }
            Storage::Bucket { .. } => Ok(()),
        }
    }

    /// Stores an object durably, in place of any object with the same name.
    pub async fn put(&self, name: &str, object: Bytes) -> Result<(), StorageError> {
        match self {
            Storage::Directory(root) => {
                let root = root.clone();
                let name = name.to_owned();
                blocking(move || directory::put(&root, &name, &object)).await
            }
            Storage::Bucket { store, prefix } => {
                store.put(&key(prefix, name), object.into()).await?;
                Ok(())
            }
        }
    }

    /// Stores an object only if the present object has the `expected` content, and returns whether it has stored it. If
    /// `expected` is `None`, no object may have the name yet.
    pub async fn put_if(&self, name: &str, expected: Option<Bytes>, object: Bytes) -> Result<bool, StorageError> {
        use object_store::Error::{AlreadyExists, Precondition};
        let (store, key) = match self {
            Storage::Directory(root) => {
                let root = root.clone();
                let name = name.to_owned();
                return blocking(move || directory::put_if(&root, &name, expected.as_deref(), &object)).await;
            }
            Storage::Bucket { store, prefix } => (store, key(prefix, name)),
        };

        // S3 can't compare contents. So the content is compared here, and the write is conditional on the version that
        // was read.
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
            Err(error) => Err(error.into()),
            Ok(_) => Ok(true),
        }
    }

    /// Returns an object's size in bytes, or `None` if there is no such object.
    pub async fn size(&self, name: &str) -> Result<Option<u64>, StorageError> {
        match self {
            Storage::Directory(root) => {
                let root = root.clone();
                let name = name.to_owned();
                blocking(move || directory::size(&root, &name)).await
            }
            Storage::Bucket { store, prefix } => match store.head(&key(prefix, name)).await {
                Err(object_store::Error::NotFound { .. }) => Ok(None),
                Err(error) => Err(error.into()),
                Ok(metadata) => Ok(Some(metadata.size)),
            },
        }
    }

    /// Reads an object, or returns `None` if there is no such object. An object of more than `bytes_max` is an error.
    /// A bucket sends such an object nonetheless, up to the limit for all responses (`storage/s3.rs`).
    pub async fn get(&self, name: &str, bytes_max: u64) -> Result<Option<Bytes>, StorageError> {
        let (store, key) = match self {
            Storage::Directory(root) => {
                let root = root.clone();
                let name = name.to_owned();
                return blocking(move || directory::get(&root, &name, bytes_max)).await;
            }
            Storage::Bucket { store, prefix } => (store, key(prefix, name)),
        };

        match store.get(&key).await.map_err(StorageError::Bucket) {
            Err(StorageError::Bucket(object_store::Error::NotFound { .. })) => Ok(None),
            Err(error) if error.is_caused_by::<s3::OversizedResponse>() => match self.size(name).await? {
                Some(bytes) if bytes > bytes_max => Err(StorageError::TooLarge(bytes)),
                _ => Err(error),
            },
            Err(error) => Err(error),
            Ok(object) if object.meta.size > bytes_max => Err(StorageError::TooLarge(object.meta.size)),
            Ok(object) => Ok(Some(object.bytes().await?)),
        }
    }

    /// Removes an object. Also succeeds if there is no such object.
    pub async fn remove(&self, name: &str) -> Result<(), StorageError> {
        match self {
            Storage::Directory(root) => {
                let root = root.clone();
                let name = name.to_owned();
                blocking(move || directory::remove(&root, &name)).await
            }
            Storage::Bucket { store, prefix } => match store.delete(&key(prefix, name)).await {
                Err(object_store::Error::NotFound { .. }) => Ok(()),
                deleted => Ok(deleted?),
            },
        }
    }

    /// Returns the name and the size in bytes of each object beneath `directory`, at any depth.
    pub async fn list(&self, directory: &str) -> Result<Vec<(String, u64)>, StorageError> {
        Ok(self.list_part(directory, None, usize::MAX).await?.objects)
    }

    /// Lists the first `count_max` objects beneath `directory` whose names sort after `after`. A file system has no
    /// order, so it lists all objects.
    pub async fn list_part(
        &self,
        directory: &str,
        after: Option<&str>,
        count_max: usize,
    ) -> Result<Listing, StorageError> {
        match self {
            Storage::Directory(root) => {
                let root = root.clone();
                let name = directory.to_owned();
                let objects = blocking(move || directory::list(&root, &name)).await?;
                Ok(Listing { objects, is_complete: true })
            }
            Storage::Bucket { store, prefix } => {
                let below = key(prefix, directory);
                let stream = match after {
                    Some(after) => store.list_with_offset(Some(&below), &key(prefix, after)),
                    None => store.list(Some(&below)),
                };
                let listed: Vec<_> = stream.take(count_max).try_collect().await?;
                let mut objects = Vec::new();
                for metadata in &listed {
                    let Some(parts) = metadata.location.prefix_match(&below) else { continue };
                    let mut name = directory.to_owned();
                    for part in parts {
                        name.push('/');
                        name.push_str(part.as_ref());
                    }
                    objects.push((name, metadata.size));
                }
                Ok(Listing { objects, is_complete: listed.len() < count_max })
            }
        }
    }
}

/// Returns the failure for a location that can't serve as a storage.
pub fn unusable(location: &str, error: impl std::fmt::Display) -> Failure {
    Failure::usage(format!("{location}: {error}")).advise("specify a directory or s3://BUCKET/PREFIX")
}

async fn blocking<T, E>(work: impl FnOnce() -> Result<T, E> + Send + 'static) -> Result<T, StorageError>
where
    T: Send + 'static,
    E: Into<StorageError> + Send + 'static,
{
    tokio::task::spawn_blocking(work).await.map_err(io::Error::other)?.map_err(Into::into)
}

fn key(prefix: &path::Path, name: &str) -> path::Path {
    name.split('/').fold(prefix.clone(), |path, part| path.join(part))
}

#[cfg(test)]
mod tests {
    use std::fs;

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
    async fn no_name_leads_out_of_a_directory() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().join("root");
        let outside = directory.path().join("outside");
        let storage = Storage::Directory(root.clone());
        assert!(storage.put("files/kept", "kept".into()).await.is_err(), "only `create` creates the root");
        storage.create().await.unwrap();
        storage.put("files/kept", "kept".into()).await.unwrap();
        fs::create_dir(&outside).unwrap();
        fs::write(outside.join("key"), "secret").unwrap();
        std::os::unix::fs::symlink(&outside, root.join("files/link")).unwrap();
        for parent in ["files/link", "files/../../outside"] {
            let name = format!("{parent}/key");
            assert!(storage.list(parent).await.is_err(), "{name}");
            assert!(storage.size(&name).await.is_err(), "{name}");
            assert!(storage.get(&name, 10).await.is_err(), "{name}");
            assert!(storage.put_if(&name, Some("secret".into()), "forged".into()).await.is_err(), "{name}");
            assert!(storage.put(&name, "forged".into()).await.is_err(), "{name}");
            assert!(storage.remove(&name).await.is_err(), "{name}");
        }
        std::os::unix::fs::symlink(outside.join("key"), root.join("key")).unwrap();
        assert!(matches!(storage.get("key", 10).await, Err(StorageError::NotAFile)));
        storage.put("key", "forged".into()).await.unwrap();
        assert_eq!(fs::read(outside.join("key")).unwrap(), b"secret");
        assert_eq!(fs::read_dir(&outside).unwrap().count(), 1);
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
