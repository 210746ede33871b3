//! The archives in `tests/fixtures`, each of which holds what the binaries of one storage format wrote and printed.

use std::{
    fs, iter,
    path::{Path, PathBuf},
    process::{Command, Output},
};

use serde_json::Value;
use tempfile::TempDir;

use crate::{Cluster, Settings, Sizes, jangbu, scratch_dir};

/// The first directory format that a node opens without a conversion.
pub const RELEASED_FORMAT: u32 = 11;

/// The id of a restored or converted node. It is above the ids of the three nodes of a test cluster.
pub const NEW_NODE_ID: u64 = 4;

/// An unpacked archive.
pub struct Fixture {
    /// The part of the file name before the format.
    pub name: String,
    pub format: u32,
    directory: TempDir,
}

impl Fixture {
    /// Returns the directory of the archives.
    pub fn archives_dir() -> PathBuf {
        let current = std::env::current_dir().expect("a test runs in its package");
        let mut candidates = current.ancestors().map(|directory| directory.join("fixtures"));
        candidates.find(|directory| directory.is_dir()).expect("the test's package is in tests/")
    }

    /// Returns the formats that have an archive, in ascending order.
    pub fn formats() -> Vec<u32> {
        let format_of = |name: &str| name.strip_prefix("format-")?.strip_suffix(".tar.gz")?.parse().ok();
        let entries = fs::read_dir(Fixture::archives_dir()).expect("the directory exists").flatten();
        let mut formats: Vec<u32> = entries.filter_map(|entry| format_of(entry.file_name().to_str()?)).collect();
        formats.sort_unstable();
        assert!(formats.contains(&RELEASED_FORMAT), "the archives are missing");
        formats
    }

    /// Unpacks one archive after the other: the main archive of each format, and then the first archive with names.
    pub fn all() -> impl Iterator<Item = Fixture> {
        let with_names = iter::once_with(|| Fixture::unpack_named("names", 11));
        Fixture::formats().into_iter().map(Fixture::unpack).chain(with_names)
    }

    /// Unpacks the main archive of a format.
    pub fn unpack(format: u32) -> Fixture {
        Fixture::unpack_named("format", format)
    }

    /// Unpacks `NAME-FORMAT.tar.gz`, and prints that name for the report of a failure.
    pub fn unpack_named(name: &str, format: u32) -> Fixture {
        println!("{name}-{format}");
        let archive = Fixture::archives_dir().join(format!("{name}-{format}.tar.gz"));
        let directory = tempfile::tempdir_in(scratch_dir()).expect("there is room for tests");
        let status = Command::new("tar").arg("-xzf").arg(archive).arg("-C").arg(directory.path()).status();
        assert!(status.expect("tar is installed").success());
        Fixture { name: name.to_owned(), format, directory }
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Returns the output that the archive's own version recorded in this file.
    pub fn recorded(&self, name: &str) -> Value {
        serde_json::from_slice(&fs::read(self.path(name)).expect("the archive has the file")).expect("it is JSON")
    }

    /// Starts a node with the archive's data directory, which is converted first if its format requires that.
    pub async fn start(&self, tls: bool) -> Cluster {
        if self.format < RELEASED_FORMAT {
            return self.start_new_node("jangbu upgrade convert data", tls).await;
        }
        let mut cluster = Cluster::not_started(Settings { nodes_count: 1, sizes: Sizes::Small, tls });
        fs::rename(self.path("data"), &cluster.node(1).data).expect("both directories are on one file system");
        cluster.start_all();
        cluster.until_serving().await;
        cluster
    }

    /// Creates a node with a command that restores or converts, starts the node, and allows writes.
    pub async fn start_new_node(&self, line: &str, tls: bool) -> Cluster {
        let mut cluster = Cluster::not_started(Settings { nodes_count: 0, sizes: Sizes::Small, tls });
        run_expecting(0, self.command(line).args(new_node_options(&mut cluster)));
        cluster.start_all();
        cluster.until_serving().await;
        self.ask(0, &cluster, "jangbu resume writes");
        cluster
    }

    /// Returns a shipped binary with its arguments, which are separated by spaces, to run in the archive's directory.
    pub fn command(&self, line: &str) -> Command {
        command_in(self.directory.path(), line)
    }

    /// Runs a [command](Self::command) against a cluster, and asserts its exit code.
    pub fn ask(&self, expected: i32, cluster: &Cluster, line: &str) -> Output {
        run_expecting(expected, self.command(line).envs(cluster.environment(&cluster.ids(), &[])))
    }

    /// Runs a command like [`Self::ask`], and parses its output as JSON.
    pub fn ask_json(&self, expected: i32, cluster: &Cluster, line: &str) -> Value {
        serde_json::from_slice(&self.ask(expected, cluster, line).stdout).expect("the output is JSON")
    }
}

/// Adds the node [`NEW_NODE_ID`] to a cluster, and returns the options with which a command creates its directory.
pub fn new_node_options(cluster: &mut Cluster) -> Vec<String> {
    let node = cluster.new_node(NEW_NODE_ID);
    vec![
        format!("--into={}", node.data.display()),
        format!("--node-id={NEW_NODE_ID}"),
        format!("--peer-address={}", node.addresses.peer),
        format!("--client-address={}", node.addresses.client),
        format!("--data-center=dc-{NEW_NODE_ID}"),
    ]
}

/// Returns a shipped binary with its arguments, which are separated by spaces, to run in `directory`.
pub fn command_in(directory: &Path, line: &str) -> Command {
    let (binary, arguments) = line.split_once(' ').expect("there are arguments");
    let mut command = crate::command_without_aws_variables(&jangbu().with_file_name(binary));
    command.args(arguments.split(' ')).current_dir(directory);
    command
}

/// Runs a command to its end, and asserts its exit code.
pub fn run_expecting(expected: i32, command: &mut Command) -> Output {
    let output = tokio::task::block_in_place(|| command.output()).expect("the workspace's binaries are built");
    assert_eq!(output.status.code(), Some(expected), "{command:?}: {output:?}");
    output
}

/// Checks that `now` is `then`, apart from fields that were added since.
pub fn assert_includes(now: &Value, then: &Value) {
    assert!(includes(now, then), "now: {now}\nthen: {then}");
}

fn includes(now: &Value, then: &Value) -> bool {
    match (now, then) {
        (Value::Object(now), Value::Object(then)) => {
            then.iter().all(|(key, then)| now.get(key).is_some_and(|now| includes(now, then)))
        }
        (Value::Array(now), Value::Array(then)) => {
            now.len() == then.len() && now.iter().zip(then).all(|(now, then)| includes(now, then))
        }
        _ => now == then,
    }
}
