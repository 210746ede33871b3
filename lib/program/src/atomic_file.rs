//! Writes files atomically. A file is written under a temporary name in the same directory, synced, and then linked or
//! renamed to its final name.
//!
//! [`FileSet`] does the same for files that are useless without each other:
//!
//! 1. All files are written and synced in the directory `NAME.making`.
//! 2. Each file is hard-linked to its final name.
//! 3. `NAME.making` is renamed to `NAME.made`, which completes the set, and is then removed.
//!
//! After an interruption before step 3, the next attempt removes the links. It recognizes them by their inodes.
//!
//! Invariants
//! * A link under a file's own name isn't followed, nor a named pipe waited for: another user who can write to the
//!   directory may have planted it. The exception is [`write_output`]. The directories of a path are trusted.
//! * A file has exactly the mode that the caller gives, whatever the umask.
//!
//! Not here: files too long for memory (exports write into a directory that is renamed), objects of a backup
//! (`storage.rs`).

use std::{
    fs::{self, File, OpenOptions, Permissions},
    io::{self, Read as _, Write as _},
    os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
};

use crate::failure::Failure;

/// Creates a file; fails if there is one. The result is durable when this returns.
pub fn create(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    // A link never replaces a file, as renaming would.
    write_aside(path, bytes, mode, |new| fs::hard_link(new, path))
}

/// Creates a file of one line, such as a key, at a path that the command line names.
pub fn create_line(path: &Path, mode: u32, line: &str) -> Result<(), Failure> {
    let written = create(path, format!("{line}\n").as_bytes(), mode);
    written.map_err(|error| Failure::usage(format!("failed to create {}: {error}", path.display())))
}

/// Creates a file, or replaces whatever has its name, also a link or a pipe. The result is durable when this returns.
pub fn replace(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    write_aside(path, bytes, mode, |new| fs::rename(new, path))
}

/// Writes a file as [`replace`] does, but follows links, and writes to a pipe or a device directly. Use it only for a
/// path that the user has typed in full.
pub fn write_output(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    match fs::metadata(path) {
        Ok(existing) if !existing.is_file() => File::options().write(true).open(path)?.write_all(bytes),
        Ok(_) => replace(&fs::canonicalize(path)?, bytes, mode),
        Err(_) => replace(path, bytes, mode),
    }
}

/// Opens a regular file; fails if anything else has its name.
pub fn open(path: &Path, options: &mut OpenOptions) -> io::Result<File> {
    match options.custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK | libc::O_NOCTTY).open(path) {
        Ok(file) if file.metadata()?.is_file() => Ok(file),
        // ELOOP means a symbolic link. ENXIO means a socket, or a named pipe without a reader.
        Err(error) if !matches!(error.raw_os_error(), Some(libc::ELOOP | libc::ENXIO)) => Err(error),
        _ => Err(io::Error::other("the path is a symbolic link or not a regular file")),
    }
}

/// Reads a regular file; fails if anything else has its name.
pub fn read(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    open(path, File::options().read(true))?.read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Creates several files of one directory, all or none.
pub struct FileSet {
    directory: PathBuf,
    making: PathBuf,
    made: PathBuf,
    /// The lock on `directory`, which is held until the set is dropped.
    lock: File,
}

impl FileSet {
    /// Locks the directory, and removes what an interrupted attempt under the same name has left. Fails while another
    /// attempt is running.
    pub fn begin(directory: &Path, name: &str) -> io::Result<FileSet> {
        let making = directory.join(format!("{name}.making"));
        let made = directory.join(format!("{name}.made"));
        let lock = File::open(directory)?;
        lock.try_lock().map_err(|_| io::Error::other("another command is creating files in this directory"))?;
        let set = FileSet { directory: directory.to_owned(), making, made, lock };
        set.roll_back()?;
        Ok(set)
    }

    /// Creates all files durably, or none if one of them exists. Each file is given by its path, its content and its
    /// mode.
    pub fn create(&self, files: &[(&Path, &[u8], u32)]) -> io::Result<()> {
        if let Err(error) = self.write_and_link(files) {
            self.roll_back()?;
            return Err(error);
        }
        fs::rename(&self.making, &self.made)?;
        File::open(&self.directory)?.sync_all()?;
        fs::remove_dir_all(&self.made)
    }

    fn write_and_link(&self, files: &[(&Path, &[u8], u32)]) -> io::Result<()> {
        self.write(files)?;
        for (path, ..) in files {
            self.link(path)?;
        }
        Ok(())
    }

    fn write(&self, files: &[(&Path, &[u8], u32)]) -> io::Result<()> {
        fs::create_dir(&self.making)?;
        for (path, bytes, mode) in files {
            write(&self.temporary(path), bytes, *mode)?;
        }
        Ok(())
    }

    fn link(&self, path: &Path) -> io::Result<()> {
        fs::hard_link(self.temporary(path), path)
    }

    fn temporary(&self, path: &Path) -> PathBuf {
        self.making.join(path.file_name().unwrap_or_default())
    }

    /// Removes both temporary directories, and the files that an unfinished attempt has linked to their final names.
    /// The files of a completed set stay.
    fn roll_back(&self) -> io::Result<()> {
        remove_directory(&self.made)?;
        // `making` is read only if it is a real directory. If it were a symbolic link to the destination, every file
        // there would pass for a file of this set, and be removed.
        if !fs::symlink_metadata(&self.making).is_ok_and(|metadata| metadata.is_dir()) {
            return remove_directory(&self.making);
        }

        for file in fs::read_dir(&self.making)? {
            let file = file?;
            let temporary = file.metadata()?;
            let path = self.directory.join(file.file_name());
            let is_same_file = |other: fs::Metadata| other.dev() == temporary.dev() && other.ino() == temporary.ino();
            if fs::symlink_metadata(&path).is_ok_and(is_same_file) {
                fs::remove_file(path)?;
            }
        }
        remove_directory(&self.making)
    }
}

impl Drop for FileSet {
    /// Releases the lock explicitly. Closing the file isn't enough if another thread is starting a child process, which
    /// shares all open files until it executes its program.
    fn drop(&mut self) {
        let _ = self.lock.unlock();
    }
}

fn remove_directory(directory: &Path) -> io::Result<()> {
    match fs::remove_dir_all(directory) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Returns the path of a hidden file in the same directory as `path`.
fn beside(path: &Path, extension: impl std::fmt::Display) -> io::Result<PathBuf> {
    let name = path.file_name().ok_or_else(|| io::Error::other("the path has no file name"))?;
    Ok(path.with_file_name(format!(".{}.{extension}", name.display())))
}

/// Writes and syncs a temporary file, calls `install` to link or rename it to `path`, and syncs the directory.
fn write_aside(path: &Path, bytes: &[u8], mode: u32, install: impl FnOnce(&Path) -> io::Result<()>) -> io::Result<()> {
    // The name is random, because writers in two containers can have the same process id.
    let new = beside(&std::path::absolute(path)?, rand::random::<u64>())?;
    let written = write(&new, bytes, mode).and_then(|()| install(&new));
    let _ = fs::remove_file(&new); // The file may have been renamed, or never created.
    written?;
    File::open(new.parent().expect("it has a name"))?.sync_all()
}

fn write(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    let mut file = File::options().write(true).create_new(true).mode(mode).open(path)?;
    // `jangbu` runs with a umask of 077, which would hide public files, such as certificates, from other users.
    file.set_permissions(Permissions::from_mode(mode))?;
    file.write_all(bytes)?;
    file.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn create_never_replaces_a_file_and_replace_does() {
        let path = std::env::temp_dir().join(format!("jangbu-atomic-{}", std::process::id()));
        create(&path, b"first", 0o600).unwrap();
        assert_eq!(create(&path, b"second", 0o600).unwrap_err().kind(), io::ErrorKind::AlreadyExists);
        assert_eq!(fs::read(&path).unwrap(), b"first");
        replace(&path, b"third", 0o600).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"third");
        write_output(Path::new("/dev/null"), b"fourth", 0o600).unwrap();
        let name = path.file_name().unwrap().to_string_lossy().into_owned();
        let beside = fs::read_dir(path.parent().unwrap()).unwrap().filter_map(Result::ok);
        let left: Vec<_> = beside.filter(|one| one.file_name().to_string_lossy().contains(&name)).collect();
        assert_eq!(left.len(), 1, "no other file is left");
        fs::remove_file(path).unwrap();
    }

    #[test]
    fn the_umask_does_not_change_a_files_mode() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("public");
        replace(&path, b"keys", 0o666).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, 0o666);
    }

    #[test]
    fn only_write_output_follows_a_link_or_uses_a_pipe() {
        let directory = tempfile::tempdir().unwrap();
        let [key, link, pipe] = ["key", "link", "pipe"].map(|name| directory.path().join(name));
        fs::write(&key, "old").unwrap();
        std::os::unix::fs::symlink(&key, &link).unwrap();
        assert!(std::process::Command::new("mkfifo").arg(&pipe).status().unwrap().success());
        write_output(&link, b"secret", 0o600).unwrap();
        for planted in [&link, &pipe] {
            assert!(read(planted).is_err() && open(planted, File::options().append(true)).is_err());
            replace(planted, b"result", 0o600).unwrap();
            assert_eq!(read(planted).unwrap(), b"result");
        }
        assert_eq!(fs::read(&key).unwrap(), b"secret");
    }

    #[test]
    fn a_file_set_does_not_roll_back_through_a_link() {
        let directory = tempfile::tempdir().unwrap();
        let key = directory.path().join("key");
        fs::write(&key, "secret").unwrap();
        std::os::unix::fs::symlink(".", directory.path().join("pair.making")).unwrap();
        FileSet::begin(directory.path(), "pair").unwrap();
        assert!(key.exists());
    }

    #[test]
    fn a_child_process_does_not_keep_a_file_set_locked() {
        let directory = tempfile::tempdir().unwrap();
        let set = FileSet::begin(directory.path(), "pair").unwrap();
        let _inherited = set.lock.try_clone().unwrap();
        drop(set);
        FileSet::begin(directory.path(), "pair").unwrap();
    }

    #[test]
    fn a_file_set_is_atomic_at_every_interruption() {
        let directory = std::env::temp_dir().join(format!("jangbu-file-set-{}", std::process::id()));
        fs::create_dir(&directory).unwrap();
        let [first, second] = ["a", "b"].map(|name| directory.join(name));
        let files = |content: &'static [u8]| [(first.as_path(), content, 0o600), (second.as_path(), content, 0o644)];
        let left = || fs::read_dir(&directory).unwrap().count();

        let interrupted = FileSet::begin(&directory, "pair").unwrap();
        assert!(FileSet::begin(&directory, "pair").is_err(), "while another is running");
        interrupted.write(&files(b"old")).unwrap();
        interrupted.link(&first).unwrap();
        drop(interrupted);
        assert_eq!((first.exists(), second.exists()), (true, false), "as a kill leaves it");
        let again = FileSet::begin(&directory, "pair").unwrap();
        assert_eq!(left(), 0, "all links are removed");
        again.create(&files(b"new")).unwrap();
        assert_eq!([&first, &second].map(|path| fs::read(path).unwrap()), [b"new", b"new"]);
        assert_eq!(left(), 2, "no other file is left");

        // Interrupted when all were linked, before the temporary directory was removed.
        fs::create_dir(directory.join("pair.made")).unwrap();
        fs::hard_link(&second, directory.join("pair.made/b")).unwrap();
        drop(again);
        let again = FileSet::begin(&directory, "pair").unwrap();
        assert_eq!(left(), 2, "what was complete stays");

        // A file that was there before stays.
        fs::remove_file(&first).unwrap();
        assert_eq!(again.create(&files(b"third")).unwrap_err().kind(), io::ErrorKind::AlreadyExists);
        assert_eq!((first.exists(), fs::read(&second).unwrap()), (false, b"new".to_vec()));
        assert_eq!(left(), 1);
        fs::remove_dir_all(directory).unwrap();
    }
}
