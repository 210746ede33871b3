//! Stores objects in a directory, or in a bucket of an S3-compatible service.
//!
//! Invariants
//! * An object is complete or absent, and durable when `put` returns: in a directory it is written aside, synced and renamed.
//!
//! Not here: what the objects contain (`repository.rs`), the HTTP client of a bucket (`s3.rs`).

use std::{
    fs::{self, File},
    io::{self, Write as _},
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use futures_util::TryStreamExt as _;
use object_store::{ObjectStore, ObjectStoreExt as _, path};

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
    #[error("it has {0} bytes, more than any object of a backup")]
    TooLarge(u64),
}

impl StorageError {
    pub fn is_denied(&self) -> bool {
        use object_store::Error::{PermissionDenied, Unauthenticated};
        match self {
            StorageError::Directory(error) => error.kind() == io::ErrorKind::PermissionDenied,
            StorageError::Bucket(error) => matches!(error, PermissionDenied { .. } | Unauthenticated { .. }),
            StorageError::TooLarge(_) => false,
        }
    }
}

impl Storage {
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
        match self.size(name).await? {
            None => return Ok(None),
            Some(bytes) if bytes > bytes_max => return Err(StorageError::TooLarge(bytes)),
            Some(_) => {}
        }
        match self {
            Storage::Directory(directory) => {
                let path = directory.join(name);
                Ok(blocking(move || found(fs::read(path).map(Bytes::from))).await?)
            }
            Storage::Bucket { store, prefix } => match store.get(&key(prefix, name)).await {
                Err(object_store::Error::NotFound { .. }) => Ok(None),
                met => Ok(Some(met?.bytes().await?)),
            },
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

fn put_file(path: &Path, object: &[u8]) -> io::Result<()> {
    let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
        return Err(io::Error::other("an object has a name"));
    };
    fs::create_dir_all(parent)?;
    // No object's name begins with a dot, so what a crash leaves is never listed.
    let partial = parent.join(format!(".{}.{}", name.display(), std::process::id()));
    let mut file = File::create(&partial)?;
    file.write_all(object)?;
    file.sync_all()?;
    fs::rename(&partial, path)?;
    // The directory may be new in its parent, too.
    let named =
        [Some(parent), parent.parent()].into_iter().flatten().filter(|directory| !directory.as_os_str().is_empty());
    named.map(File::open).try_for_each(|directory| directory?.sync_all())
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
