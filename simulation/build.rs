//! Embeds the files of `scenarios/`, and records the commit from which the simulator is built.
//!
//! The script runs again only when a source of the simulator changes. After a commit that changes none, the binary
//! still names the earlier commit, on which each seed gives the same run.

use std::{env, fs, io, path::Path, process::Command};

/// The sources of this crate, and of the crates of the workspace on which it depends.
const SOURCES: &[&str] = &[
    "src",
    "Cargo.toml",
    "../Cargo.lock",
    "../Cargo.toml",
    "../clients/rust",
    "../ledger",
    "../lib",
    "../node",
    "../proto",
    "../raft-store",
    "../services/vouchers",
    "../bench/drills",
];

fn main() -> io::Result<()> {
    for source in SOURCES {
        watch(Path::new(source))?;
    }
    println!("cargo::rustc-env=JANGBU_SIM_COMMIT={}", commit());
    embed_scenarios()
}

/// Tells cargo to watch the source files under `path`.
fn watch(path: &Path) -> io::Result<()> {
    if ["tests", "examples", "target"].iter().any(|name| path.ends_with(name)) {
        return Ok(());
    }
    if path.is_dir() {
        return fs::read_dir(path)?.try_for_each(|entry| watch(&entry?.path()));
    }
    let extension = path.extension().and_then(|extension| extension.to_str());
    if matches!(extension, Some("rs" | "proto" | "toml" | "lock")) {
        println!("cargo::rerun-if-changed={}", path.display());
    }
    Ok(())
}

fn commit() -> String {
    match Command::new("git").args(["describe", "--always", "--dirty"]).current_dir("..").output() {
        Ok(output) if output.status.success() => String::from_utf8_lossy(&output.stdout).trim().to_owned(),
        _ => "unknown".into(),
    }
}

/// Writes a Rust expression with the name and the text of each scenario file.
fn embed_scenarios() -> io::Result<()> {
    println!("cargo::rerun-if-changed=scenarios");
    let mut rows = Vec::new();
    for entry in fs::read_dir("scenarios")? {
        let entry = entry?;
        let file_name = entry.file_name().to_string_lossy().into_owned();
        if let Some(name) = file_name.strip_suffix(".toml") {
            let text = fs::read_to_string(entry.path())?;
            rows.push(format!("({name:?}, {text:?}),\n"));
        }
    }
    rows.sort();
    let directory = env::var("OUT_DIR").expect("cargo sets OUT_DIR");
    fs::write(Path::new(&directory).join("scenarios.rs"), format!("&[\n{}]", rows.concat()))
}
