//! Reads the small files that a command line names: secrets, keys, policies and receipts.
//!
//! Permissions aren't checked: service managers and container platforms pass secrets as files that others than the
//! owner may read.

use std::{fmt::Display, fs::File, io::Read as _, path::Path};

use crate::failure::Failure;

/// The size of the largest file. It is enough for a policy, a checkpoint or a receipt with hundreds of cosigners.
pub const BYTES_MAX: u64 = 64 << 10;

/// Some editors put this character at the start of each file that they save.
pub const BYTE_ORDER_MARK: char = '\u{feff}';

/// Returns the text of a file, without a byte order mark.
pub fn read(path: &Path) -> Result<String, Failure> {
    let unreadable = |error| Failure::unreadable(path, &error);
    let file = File::open(path).map_err(unreadable)?;
    let mut text = String::new();
    let read_bytes = file.take(BYTES_MAX + 1).read_to_string(&mut text).map_err(unreadable)?;
    if read_bytes as u64 > BYTES_MAX {
        return Err(Failure::usage(format!("{} has more than {BYTES_MAX} bytes", path.display())));
    }
    Ok(text.trim_start_matches(BYTE_ORDER_MARK).to_owned())
}

/// Parses a secret, without the ASCII white space around it. The error of `parse` is printed, so it must not quote the
/// text.
pub fn read_secret<T, E: Display>(path: &Path, parse: impl FnOnce(&str) -> Result<T, E>) -> Result<T, Failure> {
    parse(read(path)?.trim_ascii()).map_err(|why| Failure::usage(format!("{}: {why}", path.display())))
}
