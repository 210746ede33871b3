//! Reads a small text file: a token, or a file in TOML or PEM. The size is limited, because a path may name a device
//! that never ends.

use std::{
    fs::File,
    io::{self, Read as _},
    path::Path,
};

/// The size limit of [`read`]. It is enough for a token, a policy, or a receipt with hundreds of cosigners.
pub const BYTES_MAX: u64 = 64 << 10;

/// The size limit of a file in TOML or PEM. A bundle of all public CAs has less than 1 MiB.
pub const SETTINGS_BYTES_MAX: u64 = 16 << 20;

/// Some editors put this character at the start of each file that they save.
pub const BYTE_ORDER_MARK: char = '\u{feff}';

/// Returns the text of a file, without a byte order mark. Fails with [`io::ErrorKind::FileTooLarge`] if the file has
/// more than [`BYTES_MAX`] bytes.
pub fn read(path: &Path) -> io::Result<String> {
    text(read_at_most(path, BYTES_MAX)?)
}

/// Like [`read`], with the limit [`SETTINGS_BYTES_MAX`].
pub fn read_toml(path: &Path) -> io::Result<String> {
    text(read_at_most(path, SETTINGS_BYTES_MAX)?)
}

/// Like [`read_toml`], but removes every byte order mark, because a bundle is a concatenation of files, and a PEM
/// parser skips a section that follows the mark. The comments between the sections may have any encoding.
pub fn read_pem(path: &Path) -> io::Result<String> {
    let bytes = read_at_most(path, SETTINGS_BYTES_MAX)?;
    Ok(String::from_utf8_lossy(&bytes).replace(BYTE_ORDER_MARK, ""))
}

fn read_at_most(path: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(bytes_max + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > bytes_max {
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, format!("is larger than {bytes_max} bytes")));
    }
    if bytes.starts_with(b"\xff\xfe") || bytes.starts_with(b"\xfe\xff") {
        return Err(not_utf8());
    }
    Ok(bytes)
}

fn text(bytes: Vec<u8>) -> io::Result<String> {
    let text = String::from_utf8(bytes).map_err(|_| not_utf8())?;
    Ok(text.trim_start_matches(BYTE_ORDER_MARK).to_owned())
}

fn not_utf8() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "the file has another encoding, such as UTF-16; save it as UTF-8")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_from(bytes: &[u8], read: fn(&Path) -> io::Result<String>) -> io::Result<String> {
        let file = tempfile::NamedTempFile::new()?;
        std::fs::write(&file, bytes)?;
        read(file.path())
    }

    #[test]
    fn byte_order_marks_are_removed() {
        assert_eq!(read_from("\u{feff}a = 1".as_bytes(), read_toml).unwrap(), "a = 1");
        assert_eq!(read_from("\u{feff}one\n\u{feff}two\n".as_bytes(), read_pem).unwrap(), "one\ntwo\n");
    }

    #[test]
    fn utf16_and_an_endless_file_are_refused() {
        for read in [read, read_toml, read_pem] {
            assert!(read_from(b"\xff\xfea\0", read).unwrap_err().to_string().contains("UTF-16"));
            assert_eq!(read(Path::new("/dev/zero")).unwrap_err().kind(), io::ErrorKind::FileTooLarge);
        }
    }
}
