//! Checks of the repository's own files: the width of comments, and the links in Markdown.

mod comments;
mod links;

use std::{
    fs,
    path::{Path, PathBuf},
};

/// The directories and files that aren't our sources.
const SKIPPED: [&str; 6] = [".git", ".venv", "target", "dist", "node_modules", "lit-html.js"];

fn repository_files() -> Vec<PathBuf> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("this package is inside the repository");
    files_in(root)
}

fn files_in(directory: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        if SKIPPED.iter().any(|name| entry.file_name() == *name) {
            continue;
        }
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            files.extend(files_in(&entry.path()));
        } else {
            files.push(entry.path());
        }
    }
    files
}
