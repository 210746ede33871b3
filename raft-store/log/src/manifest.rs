//! The manifest of a snapshot, which lists the snapshot's last log id, its cluster, and its files with their checksums.
//!
//! A manifest is stored as one line of JSON, followed by a line with the checksum of that JSON.
//!
//! Invariants
//! * The manifest is written last, so a snapshot directory that contains a manifest is complete.
//! * A manifest is used only after its own checksum is verified.
//!
//! Not here: the snapshot's files (`raft-store/src/snapshot.rs`).

use bytes::Bytes;
use jangbu_control::{VERSION_MAX, VERSION_MIN};
use jangbu_proto::{Malformed, entry};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128;

use crate::type_config::{LogId, SnapshotMeta, StoredMembership, decode_membership, log_id};

pub const FILE_NAME: &str = "jangbu.manifest";

/// The most files that a manifest may name. It is more than fit into a peer message, so no real manifest reaches it.
const FILES_MAX: usize = 1 << 20;

/// The description of one snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Manifest {
    /// The cluster version (`jangbu_control`), which determines the format of the manifest and of its snapshot.
    pub format: u32,
    /// The cluster's id in hexadecimal. It is empty if the node is in no cluster.
    pub cluster_id: String,
    pub group: u32,
    /// The last entry that was applied to the snapshot's state.
    pub last_log_id: Option<LogIdText>,
    pub membership_log_id: Option<LogIdText>,
    /// The membership, encoded as in the log (`proto::entry`), in hexadecimal.
    pub membership: String,
    /// The digest of the state, hexadecimal.
    pub digest: String,
    pub events_count: u64,
    /// The name of the state that the snapshot was taken from. Within one state, a file's name is never reused for
    /// other bytes.
    pub source: String,
    /// The snapshot's files, sorted by name.
    pub files: Vec<FileInfo>,
}

/// The part that manifests of all versions have, later ones included.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct ManifestHeader {
    pub format: u32,
    pub cluster_id: String,
    pub group: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FileInfo {
    pub name: String,
    pub bytes: u64,
    /// The checksum of the file's contents, in hexadecimal.
    pub xxh3_128: String,
}

/// A log id, as a manifest's JSON holds it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LogIdText {
    pub term: u64,
    pub node_id: u64,
    pub index: u64,
}

impl From<LogId> for LogIdText {
    fn from(id: LogId) -> LogIdText {
        LogIdText { term: id.leader_id.term, node_id: id.leader_id.node_id, index: id.index }
    }
}

impl LogIdText {
    fn log_id(self) -> LogId {
        log_id(self.term, self.node_id, self.index)
    }
}

impl Manifest {
    pub fn encode(&self) -> Bytes {
        let json = serde_json::to_string(self).expect("text and numbers are always JSON");
        format!("{json}\n{}\n", checksum_of(&json)).into()
    }

    /// Parses a manifest. Fails if its checksum is wrong, its version is unknown, or its contents are invalid.
    pub fn parse(bytes: &[u8]) -> Result<Manifest, Malformed> {
        let json = verified(bytes)?;
        let format = Manifest::header(bytes)?.format;
        if !(VERSION_MIN..=VERSION_MAX).contains(&format) {
            let reason = format!("unknown version {format}; this binary supports {VERSION_MIN} to {VERSION_MAX}");
            return Err(Malformed::new("manifest.format", reason));
        }
        let manifest: Manifest = serde_json::from_str(json).map_err(malformed)?;
        manifest.check()?;
        Ok(manifest)
    }

    /// Verifies a manifest's checksum, and parses only its version, cluster and group.
    pub fn header(bytes: &[u8]) -> Result<ManifestHeader, Malformed> {
        serde_json::from_str(verified(bytes)?).map_err(malformed)
    }

    /// Checks that the membership can be decoded, that there aren't too many files, and that their names are valid and
    /// strictly ascending.
    fn check(&self) -> Result<(), Malformed> {
        self.meta()?;
        if self.files.len() > FILES_MAX {
            return Err(Malformed::new("manifest.files", "has too many entries"));
        }
        for (index, file) in self.files.iter().enumerate() {
            if !is_valid_file_name(&file.name) {
                return Err(Malformed::new(format!("manifest.files[{index}].name"), "is not a valid file name"));
            }
            if index > 0 && self.files[index - 1].name >= file.name {
                return Err(Malformed::new(format!("manifest.files[{index}].name"), "is not in ascending order"));
            }
        }
        Ok(())
    }

    pub fn last_log_id(&self) -> Option<LogId> {
        self.last_log_id.map(LogIdText::log_id)
    }

    pub fn last_index(&self) -> u64 {
        self.last_log_id.map_or(0, |id| id.index)
    }

    /// Returns the snapshot's metadata for openraft. Fails if the membership can't be decoded.
    pub fn meta(&self) -> Result<SnapshotMeta, Malformed> {
        let bytes =
            unhex(&self.membership).ok_or_else(|| Malformed::new("manifest.membership", "is not hexadecimal"))?;
        let membership = decode_membership(entry::Membership::parse(bytes.into())?)?;
        let membership_log_id = self.membership_log_id.map(LogIdText::log_id);
        let last_membership = StoredMembership::new(membership_log_id, membership);
        Ok(SnapshotMeta { last_log_id: self.last_log_id(), last_membership })
    }

    /// Returns the name of the snapshot's directory. Newer snapshots sort after older ones. For a later snapshot of the
    /// same index, the caller appends a number.
    pub fn directory_name(&self) -> String {
        let term = self.last_log_id.map_or(0, |id| id.term);
        format!("snap-{:020}-{term}", self.last_index())
    }

    pub fn file(&self, name: &str) -> Option<&FileInfo> {
        let place = self.files.binary_search_by(|file| file.name.as_str().cmp(name)).ok()?;
        Some(&self.files[place])
    }
}

/// Returns whether a snapshot may have a file of this name. The name becomes a path, which must stay within the
/// snapshot's directory and must not replace the manifest.
fn is_valid_file_name(name: &str) -> bool {
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.'));
    is_plain && (1..=100).contains(&name.len()) && !name.starts_with('.') && name != FILE_NAME
}

fn checksum_of(json: &str) -> String {
    hex(&xxh3_128(json.as_bytes()).to_be_bytes())
}

/// Returns the JSON of an encoded manifest, after verifying its checksum.
fn verified(bytes: &[u8]) -> Result<&str, Malformed> {
    let refuse = |reason: &str| Malformed::new("manifest", reason);
    let text = std::str::from_utf8(bytes).map_err(|_| refuse("is not text"))?;
    let (json, checksum) =
        text.strip_suffix('\n').and_then(|text| text.split_once('\n')).ok_or_else(|| refuse("is truncated"))?;
    if checksum_of(json) != checksum {
        return Err(refuse("doesn't match its checksum"));
    }
    Ok(json)
}

fn malformed(error: serde_json::Error) -> Malformed {
    Malformed::new("manifest", error.to_string())
}

pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn unhex(text: &str) -> Option<Vec<u8>> {
    if !text.is_ascii() || !text.len().is_multiple_of(2) {
        return None;
    }
    (0..text.len()).step_by(2).map(|at| u8::from_str_radix(&text[at..at + 2], 16).ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn manifest(names: &[&str]) -> Manifest {
        let files =
            names.iter().map(|name| FileInfo { name: (*name).into(), bytes: 5, xxh3_128: "00".into() }).collect();
        let membership = entry::Membership { configs: Vec::new(), nodes: Default::default() };
        Manifest {
            format: VERSION_MIN,
            cluster_id: hex(&[7; 16]),
            group: 0,
            last_log_id: Some(log_id(2, 1, 77).into()),
            membership_log_id: None,
            membership: hex(&membership.encode()),
            digest: hex(&[0; 16]),
            events_count: 0,
            source: "state-0".into(),
            files,
        }
    }

    #[test]
    fn a_manifest_reads_back_as_it_was_written() {
        let manifest = manifest(&["000001.sst", "CURRENT"]);
        let parsed = Manifest::parse(&manifest.encode()).unwrap();
        assert_eq!(parsed, manifest);
        assert_eq!(parsed.directory_name(), "snap-00000000000000000077-2");
        assert_eq!(parsed.meta().unwrap().last_log_id, Some(log_id(2, 1, 77)));
    }

    /// Ten billion transfers.
    #[test]
    fn a_manifest_of_150_000_files_takes_less_than_a_quarter_of_a_peer_message() {
        let file = |number| FileInfo { name: format!("{number:08}.sst"), bytes: 64 << 20, xxh3_128: "0f".repeat(16) };
        let large = Manifest { files: (0..150_000_u32).map(file).collect(), ..manifest(&[]) };
        let bytes = large.encode();
        assert!(bytes.len() < jangbu_proto::PEER_MESSAGE_BYTES_MAX / 4, "{} bytes", bytes.len());
        let parsed = Manifest::parse(&bytes).unwrap();
        assert!(large.files.iter().all(|file| parsed.file(&file.name) == Some(file)));
    }

    #[test]
    fn a_manifest_of_a_later_version_is_refused_but_its_cluster_can_be_read() {
        let later = Manifest { format: VERSION_MAX + 1, ..manifest(&["000001.sst"]) };
        let refused = Manifest::parse(&later.encode()).unwrap_err().to_string();
        assert!(refused.contains("manifest.format"), "{refused}");
        let header = Manifest::header(&later.encode()).unwrap();
        assert_eq!((header.format, header.cluster_id), (VERSION_MAX + 1, later.cluster_id));
    }

    #[test]
    fn any_flipped_bit_is_noticed() {
        let bytes = manifest(&["000001.sst"]).encode();
        for bit in 0..bytes.len() * 8 {
            let mut damaged = bytes.to_vec();
            damaged[bit / 8] ^= 1 << (bit % 8);
            // The checksum's own digits may be written in another case, and say the same.
            if damaged.eq_ignore_ascii_case(&bytes) {
                continue;
            }
            assert!(Manifest::parse(&damaged).is_err(), "bit {bit}");
        }
    }

    #[test]
    fn names_that_leave_the_directory_are_refused() {
        for name in ["", "..", "../up", "a/b", ".hidden", "jangbu.manifest", "nul\0"] {
            assert!(Manifest::parse(&manifest(&[name]).encode()).is_err(), "{name:?}");
        }
        assert!(Manifest::parse(&manifest(&["b", "a"]).encode()).is_err(), "names ascend");
        assert!(Manifest::parse(&manifest(&["a", "a"]).encode()).is_err(), "names are unique");
    }
}
