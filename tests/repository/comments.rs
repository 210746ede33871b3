//! Checks that comments in the repository's sources keep to the line width, which no formatter enforces for them.

use std::{fs, path::Path};

use crate::repository_files;

/// The line width in characters, as in `rustfmt.toml`.
const COLUMNS_MAX: usize = 120;

#[test]
fn comments_keep_to_the_line_width() {
    let mut too_wide = Vec::new();
    for file in repository_files() {
        let Some(markers) = comment_markers(&file) else { continue };
        let source = fs::read_to_string(&file).expect("a source is text");
        for (index, line) in source.lines().enumerate() {
            if is_too_wide_comment(line, markers) {
                too_wide.push(format!("{}:{}", file.display(), index + 1));
            }
        }
    }
    assert!(too_wide.is_empty(), "these comments exceed {COLUMNS_MAX} columns:\n{}", too_wide.join("\n"));
}

/// Returns the words that begin a line of a comment in this file, or `None` if the file isn't source code.
/// The first of them can also begin a comment after code.
fn comment_markers(file: &Path) -> Option<&'static [&'static str]> {
    match file.extension()?.to_str()? {
        "rs" | "proto" => Some(&["//", "///", "//!"]),
        "js" | "ts" | "java" => Some(&["//", "/**", "*"]),
        "py" | "sh" => Some(&["#", "#:"]),
        _ => None,
    }
}

/// Returns whether a line that is too wide is a comment, or ends in one. The rows of a table can't be wrapped, so they
/// may be wider.
fn is_too_wide_comment(line: &str, markers: &[&str]) -> bool {
    if line.chars().count() <= COLUMNS_MAX {
        return false;
    }
    let words: Vec<&str> = line.split_whitespace().collect();
    match words.as_slice() {
        [first, second, ..] if markers.contains(first) && second.starts_with('|') => false,
        [first, ..] if markers.contains(first) => true,
        _ => words.contains(&markers[0]),
    }
}
