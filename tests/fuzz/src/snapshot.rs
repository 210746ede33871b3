//! The manifest of a snapshot.

use jangbu_raft_log::manifest::{Manifest, hex};
use xxhash_rust::xxh3::xxh3_128;

/// Parses the bytes as they are, and as the JSON of a manifest with a right checksum, which a fuzzer doesn't find.
pub fn snapshot_manifest(bytes: &[u8]) {
    check(bytes);
    let checksum = hex(&xxh3_128(bytes).to_be_bytes());
    check(&[bytes, b"\n", checksum.as_bytes(), b"\n"].concat());
}

fn check(bytes: &[u8]) {
    let Ok(manifest) = Manifest::parse(bytes) else { return };
    assert_eq!(Manifest::parse(&manifest.encode()).as_ref(), Ok(&manifest), "what is read back is the same");
    manifest.meta().expect("a manifest is checked when it is parsed");
    for file in &manifest.files {
        assert!(!file.name.contains('/') && !file.name.starts_with('.'), "{:?} leaves its directory", file.name);
    }
    let name = manifest.directory_name();
    assert!(!name.contains('/') && !name.starts_with('.'), "{name:?} leaves its directory");
}
