//! Reads the small files that the command line names.

use std::{fs::File, io::Read as _, path::Path};

use jangbu_shared::Failure;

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
