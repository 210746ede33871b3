//! A repository of backups: named objects of one cluster, in a directory or a bucket.
//!
//! ```text
//!     jangbu-backup                        marker: whose backups these are, and whether they are encrypted
//!     files/<xxh3-128>-<bytes>/<piece>     a snapshot's files in pieces, named by their content, so sent only once
//!     full/<index>-<term>                  a full backup: its snapshot's manifest. Written last
//!     log/<first>-<last>                   log entries, with the digest of the state after them
//! ```
//!
//! Invariants
//! * An object is complete or absent; its size is checked after it was stored, and a failed put is retried.
//! * An intact object is never changed, only removed (`jangbu backup prune`).
//! * Every object is protected together with its name and the marker's cluster id (`encryption.rs`), so neither the
//!   marker nor an object can be exchanged for another cluster's. A whole repository can be exchanged for another that
//!   has the same key: only its cluster id shows that.
//! * Damage is reported by name.
//!
//! Not here: what the objects contain (`segment.rs`, `ops/cli/src/recovery/backup/catalog.rs`).

use std::{collections::BTreeMap, path::Path, sync::Arc, time::Duration};

use jangbu_program::storage::{Listing, Storage, StorageError, unusable};
use serde::{Deserialize, Serialize};

use super::encryption::{self, Key, OVERHEAD_BYTES};
use crate::failure::{Failure, Kind};

const MARKER: &str = "jangbu-backup";
const FORMAT: u32 = 8;

/// The formats that can be read, but not continued. They have the same objects, with older snapshots and entries in
/// them (`ops/cli/src/recovery/old_formats.rs`).
const OLD_FORMATS: [u32; 3] = [5, 6, 7];

/// How often a storage call is tried, so that a short outage doesn't end a backup of hours. The S3 client also retries
/// within each attempt.
const ATTEMPTS_MAX: u32 = 4;
const BACKOFF_BASE: Duration = Duration::from_millis(250);

/// The size of the largest object that is read into memory. The objects that a backup writes are smaller.
const OBJECT_BYTES_MAX: u64 = 64 << 20;

/// The object that describes a repository. It is the only object that is never encrypted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Marker {
    format: u32,
    /// The id of the cluster whose backups these are, in hexadecimal.
    cluster_id: String,
    /// The fingerprint of the repository's key. It is empty if nothing is encrypted.
    key_fingerprint: String,
}

/// A directory or a bucket whose marker hasn't been read: it may hold a repository.
pub struct Location(Repository);

impl Location {
    /// Parses `location`: a directory, or s3://bucket/prefix with the usual AWS_ variables in the
    /// environment. A missing directory is created only by [`Location::claim`].
    pub fn at(location: &str, key_file: Option<&Path>) -> Result<Location, Failure> {
        let key = key_file.map(Key::from_file).transpose()?;
        Ok(Location(Repository::over(Storage::at(location)?, key, location)))
    }

    /// Reads the marker, and returns the repository, or `None` if there is no marker. Refuses an unknown format,
    /// and a key other than the repository's.
    pub async fn open(&self) -> Result<Option<Repository>, Failure> {
        let Some(marker) = self.read_marker().await? else { return Ok(None) };
        self.check_key(&marker)?;
        Ok(Some(Repository { format: marker.format, ..self.of_cluster(marker.cluster_id) }))
    }

    /// Opens a repository that must exist, without its key. Its objects can be listed, but may not be readable.
    pub async fn for_listing(&self) -> Result<Repository, Failure> {
        match self.read_marker().await? {
            Some(marker) => Ok(Repository { format: marker.format, ..self.of_cluster(marker.cluster_id) }),
            None => Err(Failure::usage(format!("{}: no backups found", self.0.location))),
        }
    }

    async fn read_marker(&self) -> Result<Option<Marker>, Failure> {
        let Location(unopened) = self;
        let Some(object) = unopened.read(MARKER).await? else { return Ok(None) };
        let payload = encryption::open(None, MARKER, &object).map_err(|why| unopened.damaged(MARKER, why))?;
        let marker: Marker =
            serde_json::from_slice(&payload).map_err(|error| unopened.damaged(MARKER, &error.to_string()))?;

        let location = &unopened.location;
        if marker.format != FORMAT && !OLD_FORMATS.contains(&marker.format) {
            let why = format!(
                "{location} contains backups in format {}, but this binary reads format {FORMAT}",
                marker.format
            );
            return Err(Failure::new(Kind::Conflict, why)
                .advise("use the version of jangbu that wrote them; for new backups, use another location"));
        }
        Ok(Some(marker))
    }

    /// Fails unless the given key is the one that the marker names, or neither has a key. An empty fingerprint means
    /// that there is no key.
    fn check_key(&self, marker: &Marker) -> Result<(), Failure> {
        let location = &self.0.location;
        let refuse = |why: String, advice: &str| Err(Failure::new(Kind::Denied, why).advise(advice));
        match (marker.key_fingerprint.as_str(), self.key_fingerprint().as_str()) {
            (stored, given) if stored == given => Ok(()),
            (stored, "") => {
                refuse(format!("{location} is encrypted with key {stored}"), "specify the key with --key-file")
            }
            ("", _) => refuse(
                format!("a key was specified, but {location} is marked as unencrypted"),
                "if these backups were encrypted, the storage has been tampered with: don't write to it or restore \
                 from it",
            ),
            (stored, given) => refuse(
                format!("{location} is encrypted with key {stored}, but key {given} was specified"),
                "specify the key file that the backups were created with",
            ),
        }
    }

    /// Opens a repository that must exist.
    pub async fn existing(&self) -> Result<Repository, Failure> {
        if let Some(repository) = self.open().await? {
            return Ok(repository);
        }
        Err(match self.lost_marker().await? {
            Some(loss) => Failure::new(Kind::Unhealthy, loss).advise(LOST_MARKER_ADVICE),
            None => Failure::usage(format!("{}: no backups found", self.0.location))
                .advise("create one: jangbu backup run LOCATION --key-file FILE"),
        })
    }

    /// Returns a message if the location has full backups, but no marker.
    pub async fn lost_marker(&self) -> Result<Option<String>, Failure> {
        let Location(unopened) = self;
        // The marker is read last, because a concurrent first backup writes it first.
        if unopened.list("full").await?.is_empty() || unopened.read(MARKER).await?.is_some() {
            return Ok(None);
        }
        Ok(Some(format!("{} is missing, although the location has full backups", unopened.named(MARKER))))
    }

    /// Creates the repository of a cluster, or opens it if it is this cluster's. Replaces a lost marker.
    pub async fn claim(&self, cluster_id: &str) -> Result<Repository, Failure> {
        let Location(unopened) = self;
        if let Some(repository) = self.open().await? {
            repository.check_cluster(cluster_id)?;
            return Ok(repository);
        }

        unopened.storage.create().await.map_err(|error| unusable(&unopened.location, error))?;
        self.check_owner(cluster_id).await?;
        let marker =
            Marker { format: FORMAT, cluster_id: cluster_id.to_owned(), key_fingerprint: self.key_fingerprint() };
        let json = serde_json::to_vec(&marker).map_err(std::io::Error::other)?;
        unopened.write(MARKER, encryption::seal(None, MARKER, &json)).await?;
        Ok(self.of_cluster(marker.cluster_id))
    }

    /// Fails if the location has full backups, and none was written with this cluster id and key. A marker with
    /// another id or key would make those backups unreadable.
    async fn check_owner(&self, cluster_id: &str) -> Result<(), Failure> {
        let repository = self.of_cluster(cluster_id.to_owned());
        let records = repository.list("full").await?;
        if records.is_empty() {
            return Ok(());
        }
        for name in records.keys() {
            match repository.get(name).await {
                Err(failure) if failure.kind == Kind::Unhealthy => {}
                read => return read.map(drop),
            }
        }
        let why = format!(
            "{} is missing, and the location's full backups are damaged or belong to another cluster or key",
            repository.named(MARKER)
        );
        Err(Failure::new(Kind::Conflict, why).advise("check --key-file, or use another location for this cluster"))
    }

    fn key_fingerprint(&self) -> String {
        self.0.key.as_ref().map(Key::fingerprint).unwrap_or_default()
    }

    fn of_cluster(&self, cluster_id: String) -> Repository {
        Repository { cluster_id, ..self.0.clone() }
    }
}

/// The backups of one cluster, opened through a [`Location`].
#[derive(Clone)]
pub struct Repository {
    storage: Arc<Storage>,
    key: Option<Key>,
    /// The directory or bucket, as it was named on the command line.
    location: String,
    /// The cluster's id from the marker, in hexadecimal.
    cluster_id: String,
    /// The format from the marker.
    format: u32,
    backoff_base: Duration,
}

impl Repository {
    fn over(storage: Storage, key: Option<Key>, location: &str) -> Repository {
        Repository {
            storage: Arc::new(storage),
            key,
            location: location.to_owned(),
            cluster_id: String::new(),
            format: FORMAT,
            backoff_base: BACKOFF_BASE,
        }
    }

    pub fn location(&self) -> &str {
        &self.location
    }

    /// Returns a name of the location that doesn't depend on how it was spelled: a directory's absolute path without
    /// links, or a bucket's URL without spare slashes.
    pub fn canonical_location(&self) -> Result<String, Failure> {
        match self.location.strip_prefix("s3://") {
            Some(rest) => {
                let parts: Vec<&str> = rest.split('/').filter(|part| !part.is_empty()).collect();
                Ok(format!("s3://{}", parts.join("/")))
            }
            None => match std::fs::canonicalize(&self.location) {
                Ok(path) => Ok(path.display().to_string()),
                Err(error) => Err(Failure::unreadable(Path::new(&self.location), &error)),
            },
        }
    }

    /// Returns the id of the cluster whose backups these are, in hexadecimal.
    pub fn cluster_id(&self) -> &str {
        &self.cluster_id
    }

    pub fn format(&self) -> u32 {
        self.format
    }

    /// Fails unless these are the backups of that cluster.
    pub fn check_cluster(&self, cluster_id: &str) -> Result<(), Failure> {
        if self.cluster_id == cluster_id {
            return Ok(());
        }
        let why = format!(
            "{} contains backups of cluster {}, but this is cluster {cluster_id}",
            self.location, self.cluster_id
        );
        Err(Failure::new(Kind::Conflict, why).advise("use another location for this cluster"))
    }

    /// Reads the marker again. Fails if the location was removed, unmounted or replaced since it was opened.
    pub async fn check_marker(&self) -> Result<(), Failure> {
        self.retry(|| async move {
            let location = Location(self.clone());
            let present = location.open().await?.ok_or_else(|| {
                Failure::new(Kind::Unhealthy, format!("{} is missing: the backups are gone", self.named(MARKER)))
                    .advise("find out what removed or unmounted them, then run the command again")
            })?;
            present.check_cluster(&self.cluster_id)
        })
        .await
    }

    /// Returns the full name of an object, for messages.
    pub fn named(&self, name: &str) -> String {
        format!("{}/{name}", self.location.trim_end_matches('/'))
    }

    /// Stores a payload as an object. The object is durable on return, as far as the storage keeps its promise.
    pub async fn put(&self, name: &str, payload: &[u8]) -> Result<(), Failure> {
        self.write(name, encryption::seal(self.key.as_ref(), &self.sealed_name(name), payload)).await
    }

    /// Returns an object's payload. A missing or damaged object is an error of [`Kind::Unhealthy`] that names it.
    pub async fn get(&self, name: &str) -> Result<Vec<u8>, Failure> {
        let object = self.read(name).await?.ok_or_else(|| {
            Failure::new(Kind::Unhealthy, format!("{} is missing", self.named(name))).advise(DAMAGE_ADVICE)
        })?;
        encryption::open(self.key.as_ref(), &self.sealed_name(name), &object).map_err(|why| self.damaged(name, why))
    }

    /// Returns the name that an object's key or checksum is derived from.
    fn sealed_name(&self, name: &str) -> String {
        format!("{}\0{name}", self.cluster_id)
    }

    /// Removes an object. Succeeds also if there is no such object.
    pub async fn remove(&self, name: &str) -> Result<(), Failure> {
        let failed = move |error: StorageError| self.failed("removing", name, &error);
        self.retry(|| async move { self.storage.remove(name).await.map_err(failed) }).await
    }

    /// Returns the name and the payload size of each object under a prefix.
    pub async fn list(&self, directory: &str) -> Result<BTreeMap<String, u64>, Failure> {
        Ok(self.list_part(directory, None, usize::MAX).await?.objects.into_iter().collect())
    }

    /// Lists objects as [`Storage::list_part`] does, with the sizes of their payloads.
    pub async fn list_part(&self, directory: &str, after: Option<&str>, count_max: usize) -> Result<Listing, Failure> {
        let listed = self.storage.list_part(directory, after, count_max).await;
        let mut listing = listed.map_err(|error| self.failed("listing", directory, &error))?;
        for (_, bytes) in &mut listing.objects {
            *bytes = bytes.saturating_sub(OVERHEAD_BYTES);
        }
        Ok(listing)
    }

    async fn write(&self, name: &str, object: Vec<u8>) -> Result<(), Failure> {
        let object = bytes::Bytes::from(object);
        self.retry(|| self.write_once(name, object.clone())).await
    }

    /// Tries `call` up to `ATTEMPTS_MAX` times, with exponential backoff. A denied or unsupported call isn't retried.
    async fn retry<F: Future<Output = Result<(), Failure>>>(&self, call: impl Fn() -> F) -> Result<(), Failure> {
        let mut attempt = 1;
        loop {
            match call().await {
                Err(failure) if attempt < ATTEMPTS_MAX && !matches!(failure.kind, Kind::Denied | Kind::Usage) => {
                    tokio::time::sleep(self.backoff_base * 2u32.pow(attempt)).await;
                }
                result => return result,
            }
            attempt += 1;
        }
    }

    /// Stores an object, and checks that the storage then reports its full size.
    async fn write_once(&self, name: &str, object: bytes::Bytes) -> Result<(), Failure> {
        let bytes = object.len() as u64;
        self.storage.put(name, object).await.map_err(|error| self.failed("writing", name, &error))?;
        let stored = self.storage.size(name).await.map_err(|error| self.failed("checking", name, &error))?;
        if stored != Some(bytes) {
            let stored = stored.unwrap_or(0);
            return Err(Failure::general(format!(
                "{}: wrote {bytes} bytes, but {stored} were stored",
                self.named(name)
            ))
            .advise(format!("{STORAGE_ADVICE}{RESUMES}")));
        }
        Ok(())
    }

    async fn read(&self, name: &str) -> Result<Option<bytes::Bytes>, Failure> {
        match self.storage.get(name, OBJECT_BYTES_MAX).await {
            Err(error @ StorageError::TooLarge(_)) => Err(self.damaged(name, &error.to_string())),
            read => read.map_err(|error| self.failed("reading", name, &error)),
        }
    }

    /// Returns the failure for an object that is damaged.
    pub fn damaged(&self, name: &str, why: &str) -> Failure {
        Failure::new(Kind::Unhealthy, format!("{}: {why}", self.named(name))).advise(DAMAGE_ADVICE)
    }

    fn failed(&self, doing: &str, name: &str, error: &StorageError) -> Failure {
        let message = format!("{doing} {}: {error}", self.named(name));
        if error.is_denied() {
            Failure::new(Kind::Denied, message).advise(format!("{DENIED_ADVICE}{RESUMES}"))
        } else if error.is_unsupported() {
            Failure::usage(message).advise("correct the AWS_ variables: see \"S3\" in docs/operating/backup.md")
        } else {
            Failure::new(Kind::General, message).advise(format!("{STORAGE_ADVICE}{RESUMES}"))
        }
    }
}

/// Ends the advice for an error after which the command can resume its work.
pub const RESUMES: &str = "; it resumes where it stopped";

const STORAGE_ADVICE: &str = "check that the storage is reachable, then rerun the command";

const DENIED_ADVICE: &str = "check the permissions (for a bucket, AWS_SHARED_CREDENTIALS_FILE, or AWS_ACCESS_KEY_ID \
    and AWS_SECRET_ACCESS_KEY), then rerun the command";

const LOST_MARKER_ADVICE: &str = "check whether a lifecycle rule expires objects; `jangbu backup run` recreates this object: see \"Objects have vanished\" in docs/operating/backup.md";

const DAMAGE_ADVICE: &str = "restore from another location, or from an older full backup and its log: see \"A damaged backup\" in docs/operating/recovery.md";

#[cfg(test)]
pub mod testing {
    use std::sync::atomic::{AtomicU32, Ordering};

    use futures_util::stream::BoxStream;
    use object_store::{
        CopyOptions, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore, PutMultipartOptions,
        PutOptions, PutPayload, PutResult, memory::InMemory, path,
    };

    use super::*;

    /// An object store in memory, with injected faults.
    #[derive(Debug, Default)]
    pub struct Faulty {
        inner: InMemory,
        /// How many of the next puts fail.
        pub fail: AtomicU32,
        /// How many of the next puts store half of the object and report success.
        pub halve: AtomicU32,
        /// How many of the next puts take seconds.
        pub delay: AtomicU32,
        pub puts: AtomicU32,
    }

    impl std::fmt::Display for Faulty {
        fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            write!(f, "Faulty")
        }
    }

    fn take(counter: &AtomicU32) -> bool {
        counter.try_update(Ordering::SeqCst, Ordering::SeqCst, |left| left.checked_sub(1)).is_ok()
    }

    #[async_trait::async_trait]
    impl ObjectStore for Faulty {
        async fn put_opts(
            &self,
            path: &path::Path,
            payload: PutPayload,
            options: PutOptions,
        ) -> object_store::Result<PutResult> {
            self.puts.fetch_add(1, Ordering::SeqCst);
            if take(&self.fail) {
                return Err(object_store::Error::Generic { store: "Faulty", source: "it failed".into() });
            }
            if take(&self.delay) {
                tokio::time::sleep(Duration::from_secs(3)).await;
            }
            if take(&self.halve) {
                let whole = bytes::Bytes::from(payload);
                let half = whole.slice(..whole.len() / 2);
                return self.inner.put_opts(path, half.into(), options).await;
            }
            self.inner.put_opts(path, payload, options).await
        }

        async fn put_multipart_opts(
            &self,
            path: &path::Path,
            options: PutMultipartOptions,
        ) -> object_store::Result<Box<dyn MultipartUpload>> {
            self.inner.put_multipart_opts(path, options).await
        }

        async fn get_opts(&self, path: &path::Path, options: GetOptions) -> object_store::Result<GetResult> {
            self.inner.get_opts(path, options).await
        }

        fn delete_stream(
            &self,
            paths: BoxStream<'static, object_store::Result<path::Path>>,
        ) -> BoxStream<'static, object_store::Result<path::Path>> {
            self.inner.delete_stream(paths)
        }

        fn list(&self, prefix: Option<&path::Path>) -> BoxStream<'static, object_store::Result<ObjectMeta>> {
            self.inner.list(prefix)
        }

        async fn list_with_delimiter(&self, prefix: Option<&path::Path>) -> object_store::Result<ListResult> {
            self.inner.list_with_delimiter(prefix).await
        }

        async fn copy_opts(
            &self,
            from: &path::Path,
            to: &path::Path,
            options: CopyOptions,
        ) -> object_store::Result<()> {
            self.inner.copy_opts(from, to, options).await
        }
    }

    /// Returns a repository under a prefix of a faulty store, as in a bucket with other content.
    pub fn repository() -> (Repository, Arc<Faulty>) {
        let store = Arc::new(Faulty::default());
        let prefix = path::Path::from("money/backups");
        let storage = Storage::Bucket { store: store.clone(), prefix };
        let mut repository = Repository::over(storage, None, "memory://money/backups");
        repository.backoff_base = Duration::from_millis(1);
        (repository, store)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering;

    use object_store::{ObjectStoreExt as _, path};

    use super::*;

    #[tokio::test]
    async fn a_failed_or_partial_put_is_retried() {
        let (repository, store) = testing::repository();
        store.fail.store(2, Ordering::SeqCst);
        repository.put("log/1", b"money").await.unwrap();
        assert_eq!(store.puts.swap(0, Ordering::SeqCst), 3);
        store.halve.store(1, Ordering::SeqCst);
        repository.put("log/2", b"more money").await.unwrap();
        assert_eq!(store.puts.swap(0, Ordering::SeqCst), 2);
        assert_eq!(repository.get("log/2").await.unwrap(), b"more money");
    }

    #[tokio::test]
    async fn a_persistent_storage_error_names_the_object() {
        let (repository, store) = testing::repository();
        store.fail.store(u32::MAX, Ordering::SeqCst);
        let failure = repository.put("log/1", b"money").await.unwrap_err();
        assert!(failure.message.contains("memory://money/backups/log/1"), "{failure}");
        assert!(failure.advice.unwrap().ends_with(RESUMES));
        store.fail.store(0, Ordering::SeqCst);
        store.halve.store(u32::MAX, Ordering::SeqCst);
        let failure = repository.put("log/1", b"money").await.unwrap_err();
        assert!(failure.message.contains("wrote 45 bytes, but 22 were stored"), "{failure}");
    }

    #[tokio::test(start_paused = true)]
    async fn slow_storage_is_waited_for() {
        let (repository, store) = testing::repository();
        store.delay.store(1, Ordering::SeqCst);
        repository.put("log/1", b"money").await.unwrap();
        assert_eq!(repository.get("log/1").await.unwrap(), b"money");
    }

    #[tokio::test]
    async fn missing_and_truncated_objects_are_reported() {
        let (repository, store) = testing::repository();
        let missing = repository.get("files/a/0").await.unwrap_err();
        assert_eq!(missing.kind, Kind::Unhealthy);
        assert!(missing.message.contains("files/a/0 is missing"), "{missing}");
        // As a storage that lies about sizes, too, would leave it.
        let half = encryption::seal(None, "files/a/0", b"money")[..20].to_vec();
        store.put(&path::Path::from("money/backups/files/a/0"), half.into()).await.unwrap();
        let damaged = repository.get("files/a/0").await.unwrap_err();
        assert!(damaged.message.contains("files/a/0: the object is truncated"), "{damaged}");
    }

    #[tokio::test]
    async fn a_listing_returns_names_and_payload_sizes_and_nothing_of_other_directories() {
        let (repository, store) = testing::repository();
        for (name, payload) in [("log/1-2", "abc"), ("log/3-4", ""), ("full/9", "x"), ("logs/5", "no")] {
            repository.put(name, payload.as_bytes()).await.unwrap();
        }
        store.put(&path::Path::from("other/log/1"), "no".into()).await.unwrap();
        let listed = repository.list("log").await.unwrap();
        assert_eq!(listed, BTreeMap::from([("log/1-2".to_owned(), 3), ("log/3-4".to_owned(), 0)]));
    }

    #[tokio::test]
    async fn a_repository_belongs_to_one_cluster() {
        let location = Location(testing::repository().0);
        assert!(location.existing().await.is_err());
        location.claim("aa").await.unwrap();
        location.claim("aa").await.unwrap();
        assert_eq!(location.existing().await.unwrap().cluster_id(), "aa");
        assert_eq!(location.claim("bb").await.err().unwrap().kind, Kind::Conflict);
    }

    #[tokio::test]
    async fn a_removed_or_replaced_marker_is_noticed() {
        let location = Location(testing::repository().0);
        let repository = location.claim("aa").await.unwrap();
        repository.check_marker().await.unwrap();
        repository.remove(MARKER).await.unwrap();
        assert_eq!(repository.check_marker().await.unwrap_err().kind, Kind::Unhealthy);
        location.claim("bb").await.unwrap();
        assert_eq!(repository.check_marker().await.unwrap_err().kind, Kind::Conflict);
    }

    #[tokio::test]
    async fn a_lost_marker_is_reported_and_replaced_only_for_the_same_cluster_and_key() {
        let directory = tempfile_directory("lost-marker");
        let location = |digit| location_in(&directory, "repository", digit);
        let own = location(Some("a"));
        assert_eq!(own.lost_marker().await.unwrap(), None);
        let repository = own.claim("aa").await.unwrap();
        repository.put("full/1", b"money").await.unwrap();
        repository.remove(MARKER).await.unwrap();

        let failure = own.existing().await.err().unwrap();
        assert_eq!(failure.kind, Kind::Unhealthy);
        assert!(failure.message.contains("jangbu-backup is missing"), "{failure}");
        for (key, cluster_id) in [(Some("a"), "bb"), (Some("b"), "aa"), (None, "aa")] {
            assert_eq!(location(key).claim(cluster_id).await.err().unwrap().kind, Kind::Conflict);
        }
        own.claim("aa").await.unwrap();
        assert_eq!(own.existing().await.unwrap().get("full/1").await.unwrap(), b"money");
        std::fs::remove_dir_all(directory).unwrap();
    }

    #[tokio::test]
    async fn a_wrong_key_is_refused_before_any_read() {
        let directory = tempfile_directory("keys");
        let location = |digit| location_in(&directory, "repository", digit);
        location(Some("a")).claim("aa").await.unwrap().put("log/1", b"money").await.unwrap();
        for (key, word) in [(None, "--key-file"), (Some("b"), "were created with")] {
            let refused = location(key).open().await.err().unwrap();
            assert_eq!(refused.kind, Kind::Denied);
            assert!(refused.advice.unwrap().contains(word));
        }
        assert_eq!(location(Some("a")).existing().await.unwrap().get("log/1").await.unwrap(), b"money");
        std::fs::remove_dir_all(directory).unwrap();
    }

    #[tokio::test]
    async fn objects_are_refused_beside_the_marker_of_another_cluster_or_of_a_plain_repository() {
        let directory = tempfile_directory("markers");
        let staging = location_in(&directory, "staging", Some("a"));
        staging.claim("bb").await.unwrap().put("log/1", b"money").await.unwrap();
        location_in(&directory, "production", Some("a")).claim("aa").await.unwrap();
        location_in(&directory, "plain", None).claim("bb").await.unwrap();
        let take_marker_of =
            |name: &str| std::fs::copy(directory.join(name).join(MARKER), directory.join("staging").join(MARKER));

        take_marker_of("production").unwrap();
        let refused = staging.existing().await.unwrap().get("log/1").await.unwrap_err();
        assert!(refused.message.contains("authentication failed"), "{refused}");
        take_marker_of("plain").unwrap();
        assert!(staging.open().await.err().unwrap().advice.unwrap().contains("tampered with"));
        std::fs::remove_dir_all(directory).unwrap();
    }

    /// A subdirectory, with a key that repeats one digit.
    fn location_in(directory: &Path, name: &str, digit: Option<&str>) -> Location {
        let key_file = digit.map(|digit| {
            let path = directory.join(format!("{digit}.key"));
            std::fs::write(&path, digit.repeat(64)).unwrap();
            path
        });
        Location::at(&directory.join(name).display().to_string(), key_file.as_deref()).unwrap()
    }

    fn tempfile_directory(test: &str) -> std::path::PathBuf {
        let directory = std::env::temp_dir().join(format!("jangbu-repository-{test}-{}", std::process::id()));
        std::fs::create_dir_all(&directory).unwrap();
        directory
    }
}
