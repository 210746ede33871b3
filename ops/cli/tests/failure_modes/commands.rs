//! Lists every leaf command from `--help`, so that tests over all commands miss none.

use std::{path::Path, process::Command};

pub(crate) fn commands(jangbu: &Path) -> Vec<String> {
    let commands = below(jangbu, "");
    assert!(commands.len() > 50, "only {} commands were found", commands.len());
    commands
}

/// The commands under these words, or the words themselves.
fn below(jangbu: &Path, words: &str) -> Vec<String> {
    let help = Command::new(jangbu).args(words.split_whitespace()).arg("--help").output().expect("the command starts");
    let help = String::from_utf8_lossy(&help.stdout).into_owned();
    let sections = help.split("\n\n").filter_map(|section| section.split_once(":\n"));
    let lists = sections.filter(|(heading, _)| heading.to_lowercase().ends_with("commands"));
    let listed = lists.flat_map(|(_, list)| list.lines());
    // Two spaces and a name; what is indented further goes on with a description.
    let names = listed.filter_map(|line| line.strip_prefix("  ")?.split(' ').next().filter(|name| !name.is_empty()));
    let longer: Vec<String> = names.filter(|name| *name != "help").map(|name| format!("{words} {name}")).collect();
    match longer.is_empty() {
        true => vec![words.trim_start().to_owned()],
        false => longer.iter().flat_map(|words| below(jangbu, words)).collect(),
    }
}
