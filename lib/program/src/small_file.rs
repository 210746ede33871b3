//! Reads the small files that a command line names: settings, secrets, keys, policies and receipts.
//!
//! Permissions aren't checked: service managers and container platforms pass secrets as files that others than the
//! owner may read.

use std::{fmt::Display, io, path::Path};

use jangbu_transport::small_file;
pub use jangbu_transport::small_file::{BYTE_ORDER_MARK, BYTES_MAX};

use crate::failure::Failure;

/// The length of the shortest key or secret that the tools accept.
const SECRET_BYTES_MIN: usize = 32;

/// Returns the text of a file, without a byte order mark.
pub fn read(path: &Path) -> Result<String, Failure> {
    small_file::read(path).map_err(|error| failure(path, &error))
}

/// Like [`read`], for a file of settings, which may be larger.
pub fn read_toml(path: &Path) -> Result<String, Failure> {
    small_file::read_toml(path).map_err(|error| failure(path, &error))
}

/// Like [`read`], for keys and certificates, which may be larger.
pub fn read_pem(path: &Path) -> Result<String, Failure> {
    small_file::read_pem(path).map_err(|error| failure(path, &error))
}

fn failure(path: &Path, error: &io::Error) -> Failure {
    match error.kind() {
        io::ErrorKind::FileTooLarge => Failure::usage(format!("{} {error}", path.display())),
        _ => Failure::unreadable(path, error),
    }
}

/// Parses a secret, without the ASCII white space around it. The error of `parse` is printed, so it must not quote the
/// text.
pub fn read_secret<T, E: Display>(path: &Path, parse: impl FnOnce(&str) -> Result<T, E>) -> Result<T, Failure> {
    let may_be_secret = path.is_relative() && path.as_os_str().len() >= SECRET_BYTES_MIN;
    if may_be_secret && !path.exists() {
        return Err(Failure::usage(
            "the setting for a key or a secret must be the path of a file, and no such file exists; the value isn't \
             shown, because it may be the secret itself",
        ));
    }
    parse(read(path)?.trim_ascii()).map_err(|why| Failure::usage(format!("{}: {why}", path.display())))
}
