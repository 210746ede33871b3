//! Writes results as a table for people, or as JSON for scripts.
//!
//! Invariants
//! * Control characters are escaped, as text from a node, a file or a backup may be hostile. A row of a table is one
//!   line.

use std::io::{self, Write as _};

use comfy_table::{ContentArrangement, Table, presets};
use serde::Serialize;

use super::{Output, Stdout, note};
use crate::{failure::Failure, text::printable};

/// Writes one value as JSON, or as the text that `table` makes of it.
pub fn show<T: Serialize>(output: Output, value: &T, table: impl FnOnce(&T) -> String) -> Result<(), Failure> {
    match output {
        Output::Json => line(&serde_json::to_string_pretty(value).map_err(io::Error::other)?),
        Output::Table => line(&table(value)),
    }
}

/// Writes a value as one line of JSON, for streams.
pub fn json_line<T: Serialize>(value: &T) -> Result<(), Failure> {
    line(&serde_json::to_string(value).map_err(io::Error::other)?)
}

/// Writes a line to standard output.
pub fn line(text: &str) -> Result<(), Failure> {
    stream(|out| writeln!(out, "{}", printable(text)))
}

/// Writes to standard output through a buffer, for long results. It escapes nothing, so `write` must pass untrusted
/// text through `printable`.
pub fn stream(write: impl FnOnce(&mut dyn io::Write) -> io::Result<()>) -> Result<(), Failure> {
    let mut stdout = io::BufWriter::new(Stdout);
    write(&mut stdout)?;
    Ok(stdout.flush()?)
}

/// Says on standard error that a list isn't complete, and which arguments continue it. The note stays out of a JSON
/// result too, because scripts read the result as an array.
pub fn note_more(output: Output, what: &str, arguments: &str) {
    note(match output {
        Output::Json => serde_json::json!({ "incomplete": true, "continue_with": arguments }).to_string(),
        Output::Table => format!("{what}; to see more: {arguments}"),
    });
}

/// Quotes a word of a printed command if a shell needs that, as for a path with spaces.
pub fn shell_word(word: impl std::fmt::Display) -> String {
    let word = word.to_string();
    let is_plain = |character: char| character.is_ascii_alphanumeric() || "_-./:,@%+=".contains(character);
    if !word.is_empty() && word.chars().all(is_plain) {
        return word;
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

/// Formats rows as columns with a heading and without borders, which both people and `awk` can read.
pub fn table<R>(heading: &[&str], rows: impl IntoIterator<Item = R>) -> String
where
    R: IntoIterator<Item = String>,
{
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_content_arrangement(ContentArrangement::Disabled);
    table.set_header(heading.iter().map(|name| name.to_uppercase()));
    for row in rows {
        table.add_row(row.into_iter().map(|text| cell(&text)));
    }
    trimmed(&table)
}

/// Formats a table with names on the left and values on the right.
pub fn pairs<'a>(rows: impl IntoIterator<Item = (&'a str, String)>) -> String {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_content_arrangement(ContentArrangement::Disabled);
    for (name, value) in rows {
        table.add_row([cell(name), cell(&value)]);
    }
    trimmed(&table)
}

fn cell(text: &str) -> String {
    printable(text).replace('\n', "\\n").replace('\t', "\\t")
}

/// Renders a table without the padding at the start and the end of its lines.
fn trimmed(table: &Table) -> String {
    let mut lines = Vec::new();
    for line in table.lines() {
        let line = line.trim_end();
        lines.push(line.strip_prefix(' ').unwrap_or(line).to_owned());
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_in_a_cell_are_escaped() {
        let hostile = "장부\u{1b}[2J\u{9b}\u{202e}\r\n2";
        let escaped = r"장부\u001b[2J\u009b\u202e\u000d\n2";
        assert_eq!(table(&["who"], [[hostile.to_owned()]]), format!("WHO\n{escaped}"));
        assert!(pairs([("who", hostile.to_owned())]).ends_with(escaped));
        let json = printable(&serde_json::to_string(hostile).unwrap());
        assert_eq!(serde_json::from_str::<String>(&json).unwrap(), hostile);
    }

    #[test]
    fn shell_quoting_round_trips() {
        for plain in [
            "/srv/jangbu-dev/certs/client-dev.crt",
            "127.0.0.1:7400,[::1]:7400",
            "a b",
            "it's",
            "$HOME",
            "~/x",
            "장부",
            "",
        ] {
            let script = format!("printf %s {}", shell_word(plain));
            let read =
                std::process::Command::new("sh").args(["-c", &script]).output().expect("there is a shell").stdout;
            assert_eq!(String::from_utf8_lossy(&read), plain, "{script}");
        }
        assert_eq!(shell_word("/srv/a.crt"), "/srv/a.crt", "no quotes without need");
    }
}
