//! Finds the shipped binaries beside the test binary, and a directory for the nodes' data.
//!
//! Cargo builds a package's own binaries before its tests, but not those of another package, and the tests must not
//! depend on `node`. So `ops/test.sh` builds the workspace first, and this says so when it didn't.

use std::{env, fs, path::PathBuf};

/// Returns the path of the node's binary.
pub fn jangbud() -> PathBuf {
    binary("jangbud")
}

/// Returns the path of the operator's command.
pub fn jangbu() -> PathBuf {
    binary("jangbu")
}

/// Returns the path of the binary that runs benchmarks and drills.
pub fn jangbu_lab() -> PathBuf {
    binary("jangbu-lab")
}

/// Returns the path of the transparency log's binary.
pub fn jangbu_tlog() -> PathBuf {
    binary("jangbu-tlog")
}

/// The directory for the nodes' data: beside the build, on a real disk. The system's directory for temporary files is
/// memory on many machines, and what is "synced" there proves nothing.
pub fn scratch_dir() -> PathBuf {
    let directory = jangbud().with_file_name("../tmp");
    fs::create_dir_all(&directory).expect("the target directory is writable");
    directory.canonicalize().expect("it was just made")
}

fn binary(name: &str) -> PathBuf {
    let own = env::current_exe().expect("a running binary has a path");
    // Binaries lie in target/release, and test binaries in target/release/build/PACKAGE/HASH/out.
    let found = own.ancestors().skip(1).take(5).map(|directory| directory.join(name)).find(|path| path.is_file());
    found.unwrap_or_else(|| {
        panic!("no `{name}` beside {}. Build it first: cargo build --release --workspace --bins", own.display())
    })
}
