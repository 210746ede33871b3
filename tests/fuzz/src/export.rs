//! Tables of an export, as an import reads them.

use std::{
    fmt::Debug,
    fs,
    path::{Path, PathBuf},
    sync::LazyLock,
};

use jangbu_archive::export::{
    columns::{Expiry, Kind, Record},
    table::{Format, csv},
};
use jangbu_ledger::{Account, Transfer};
use jangbu_shared::Failure;

/// Of this process, in memory if possible.
static DIRECTORY: LazyLock<PathBuf> = LazyLock::new(|| {
    let memory = Path::new("/dev/shm");
    let parent = if memory.is_dir() { memory.to_owned() } else { std::env::temp_dir() };
    let directory = parent.join(format!("jangbu-fuzz-{}", std::process::id()));
    fs::create_dir_all(&directory).expect("there is room for a file");
    directory
});

/// The first byte selects the table.
pub fn exported(bytes: &[u8]) {
    let Some((table, bytes)) = bytes.split_first() else { return };
    match table / 2 % 3 {
        0 => check::<Account>(bytes),
        1 => check::<Transfer>(bytes),
        _ => check::<Expiry>(bytes),
    }
}

/// Rows that are accepted can be written and read again.
fn check<R: Record + PartialEq + Debug>(bytes: &[u8]) {
    let path = DIRECTORY.join(Format::Csv.file_of::<R>());
    fs::write(&path, bytes).expect("there is room for a file");
    let mut rows = match read::<R>() {
        Ok(rows) => rows,
        Err(refused) => {
            assert!(refused.message.starts_with(&*path.to_string_lossy()), "it names the file: {refused}");
            assert!(refused.advice.is_some(), "it says what to do next: {refused}");
            return;
        }
    };
    fs::remove_file(&path).expect("it exists");
    rows.retain(|row| R::COLUMNS.iter().all(|column| has_names((column.get)(row), column.kind)));
    let mut table = Format::Csv.create::<R>(&DIRECTORY).expect("there is room for a file");
    rows.iter().try_for_each(|row| table.push(row)).and_then(|()| table.finish()).expect("CSV holds every row");
    assert_eq!(read::<R>().expect("what was written can be read"), rows);
}

/// Flags may be given as a number, for the ledger to refuse; only those with names are written.
fn has_names(number: u128, kind: Kind) -> bool {
    match kind {
        Kind::Flags(names) => (names.from_text)(&(names.to_text)(number)) == Ok(number),
        _ => true,
    }
}

fn read<R: Record>() -> Result<Vec<R>, Failure> {
    csv::Reader::open(&DIRECTORY)?.collect()
}
