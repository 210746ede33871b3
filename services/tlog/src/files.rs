//! Reads and creates the small files that the command line names.

use std::{fs::File, io::Read as _, path::Path};

use jangbu_shared::{Failure, atomic_file};

/// Of a key, a policy, a checkpoint or a receipt: enough for hundreds of cosigners.
pub(crate) const BYTES_MAX: u64 = 64 << 10;

pub(crate) fn read(path: &Path) -> Result<String, Failure> {
    let mut text = String::new();
    let read = File::open(path).and_then(|file| file.take(BYTES_MAX + 1).read_to_string(&mut text));
    if read.map_err(|error| Failure::unreadable(path, &error))? as u64 > BYTES_MAX {
        return Err(Failure::usage(format!("{} has more than {BYTES_MAX} bytes", path.display())));
    }
    Ok(text)
}

/// Writes a line to a file that must not exist yet, and syncs it.
pub(crate) fn create(path: &Path, mode: u32, line: &str) -> Result<(), Failure> {
    let written = atomic_file::create(path, format!("{line}\n").as_bytes(), mode);
    written.map_err(|error| Failure::usage(format!("{} can't be created: {error}", path.display())))
}
