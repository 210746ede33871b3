//! Working directories that no other user controls.
//!
//! In a shared parent such as `/tmp`, another user can create a directory of a predictable name first, and so choose
//! what a command finds there, or who can read what it writes.
//!
//! Not here: the parents, which are trusted not to exchange the directory.

use std::{
    fs, io,
    os::unix::fs::{DirBuilderExt as _, MetadataExt as _},
    path::{Path, PathBuf},
};

use jangbu_program::failure::{Failure, IoContext as _, Kind};

/// Creates a directory that only this user can enter, or accepts an existing one that passes [`check`]. Its parent must
/// exist.
pub fn create(path: &Path) -> Result<(), Failure> {
    // The umask isn't enough: a default ACL of the parent overrides it.
    match fs::DirBuilder::new().mode(0o700).create(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => check(path),
        created => {
            created.map_err(|error| unusable(path, error).advise("its parent directory must exist and be writable"))
        }
    }
}

/// Fails unless this is a directory of this user, not a link, that others can't write to.
pub fn check(path: &Path) -> Result<(), Failure> {
    // `components` drops a trailing slash, which would make the system follow a link.
    let meta = fs::symlink_metadata(path.components().as_path()).map_err(|error| unusable(path, error))?;
    // SAFETY: `geteuid` only reads a number of this process.
    let user = unsafe { libc::geteuid() };
    // SAFETY: `getegid` only reads a number of this process.
    let group = unsafe { libc::getegid() };
    // Where each user has a group of their own, the usual umask lets that group write.
    let others_write = if meta.gid() == group { 0o002 } else { 0o022 };
    let why = if !meta.is_dir() {
        "it is a link or a file, not a directory"
    } else if meta.uid() != user {
        "it belongs to another user"
    } else if meta.mode() & others_write != 0 {
        "other users can write to it"
    } else {
        return Ok(());
    };
    Err(unusable(path, why).advise(
        "remove the directory or use a different one: another user may have tampered with its contents. For an empty \
         mount point, use chown and chmod 700",
    ))
}

/// Returns `TARGET.extension`, in which a command works before it renames that to `target`. Fails if `target` can't be
/// replaced so.
pub fn work_path(target: &Path, extension: &str) -> Result<PathBuf, Failure> {
    // `components` drops a trailing slash, which would make the system follow a link.
    let target = target.components().as_path();
    if target.is_symlink() || is_mount_point(target) {
        return Err(unusable(
            target,
            "it is a symbolic link or a mount point, so it can't be replaced with the finished directory",
        )
        .advise(format!("specify a subdirectory, such as {}", target.join("data").display())));
    }
    if is_taken(target)? {
        return Err(Failure::new(Kind::Conflict, format!("{} already exists and isn't empty", target.display()))
            .advise("specify another directory: existing files are never overwritten"));
    }
    if target.file_name().is_none() {
        return Err(unusable(target, "not a valid directory name"));
    }
    Ok(target.with_added_extension(extension))
}

/// Returns whether `path` is a mount point, by trying to rename `path/.` to `path`. That always fails, but Linux first
/// checks that both names are on one mount. Comparing device numbers would miss a bind mount.
fn is_mount_point(path: &Path) -> bool {
    fs::rename(path.join("."), path).is_err_and(|error| error.kind() == io::ErrorKind::CrossesDevices)
}

/// Returns whether a directory exists and isn't empty.
pub fn is_taken(directory: &Path) -> Result<bool, Failure> {
    match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        listed => Ok(listed.during(|| directory.display().to_string())?.next().is_some()),
    }
}

fn unusable(path: &Path, why: impl std::fmt::Display) -> Failure {
    Failure::usage(format!("{}: {why}", path.display()))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt as _, chown, symlink};

    use super::*;

    #[test]
    fn an_existing_directory_is_accepted_only_if_no_other_user_controls_it() {
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("work");
        create(&path).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, 0o700);
        for (mode, is_accepted) in [(0o777, false), (0o1777, false), (0o775, true), (0o755, true)] {
            fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
            assert_eq!(create(&path).is_ok(), is_accepted, "{mode:o}");
        }
        symlink(&path, parent.path().join("link")).unwrap();
        for link in ["link", "link/", "link/."] {
            assert!(create(&parent.path().join(link)).is_err(), "{link}");
        }
        // Only root can give a directory away.
        if chown(&path, Some(fs::metadata(&path).unwrap().uid() + 1), None).is_ok() {
            assert!(create(&path).is_err());
        }
    }
}
