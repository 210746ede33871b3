//! Checks that the relative links and anchors in the repository's Markdown files resolve.

use std::{fs, path::Path};

use crate::repository_files;

#[test]
fn relative_links_and_anchors_in_markdown_resolve() {
    let mut broken = Vec::new();
    for file in repository_files().into_iter().filter(|file| is_markdown(file)) {
        let text = prose(&file).join("\n");
        let links = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
        for link in links.filter(|link| !link.contains(':')) {
            let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = if path.is_empty() { file.clone() } else { file.with_file_name(path) };
            let resolves = target.exists() && (anchor.is_empty() || has_anchor(&target, anchor));
            if !resolves {
                broken.push(format!("{}: {link}", file.display()));
            }
        }
    }
    assert!(broken.is_empty(), "broken links:\n{}", broken.join("\n"));
}

fn is_markdown(file: &Path) -> bool {
    file.extension().is_some_and(|extension| extension == "md")
}

/// Returns the lines outside of fenced code blocks.
fn prose(file: &Path) -> Vec<String> {
    let text = fs::read_to_string(file).expect("the file is readable");
    text.split("\n```").step_by(2).flat_map(str::lines).map(str::to_owned).collect()
}

/// Derives anchors from headings as GitHub does: lower case, hyphens for spaces, no punctuation.
fn has_anchor(file: &Path, anchor: &str) -> bool {
    prose(file).iter().filter(|line| line.starts_with('#')).any(|line| {
        let heading = line.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        heading.chars().filter(|c| c.is_alphanumeric() || "-_".contains(*c)).eq(anchor.chars())
    })
}
