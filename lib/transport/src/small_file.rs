//! Reads a small text file, such as a token. The size is limited, because a path may name a device that never ends.

use std::{
    fs::File,
    io::{self, Read as _},
    path::Path,
};

/// The size of the largest file. It is enough for a token, a policy, or a receipt with hundreds of cosigners.
pub const BYTES_MAX: u64 = 64 << 10;

/// Some editors put this character at the start of each file that they save.
pub const BYTE_ORDER_MARK: char = '\u{feff}';

/// Returns the text of a file, without a byte order mark. Fails with [`io::ErrorKind::FileTooLarge`] if the file has
/// more than [`BYTES_MAX`] bytes.
pub fn read(path: &Path) -> io::Result<String> {
    let mut text = String::new();
    File::open(path)?.take(BYTES_MAX + 1).read_to_string(&mut text)?;
    if text.len() as u64 > BYTES_MAX {
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, format!("is larger than {BYTES_MAX} bytes")));
    }
    Ok(text.trim_start_matches(BYTE_ORDER_MARK).to_owned())
}
