//! Generates the documentation's tables of roles, statuses and limits, and tests that the pages are up to date.
//!
//! A page marks each table with a line `<!-- generated: NAME … -->` above it, and a line `<!-- end -->` below it. The
//! command in [`UPDATE`] rewrites what is between them. There is only one test per page, because tests run in parallel
//! and must not write to the same file.
//!
//! Not here: the help pages (`docs/site/add_help.py`).

mod limits;
mod roles;
mod statuses;

use std::{
    fs,
    path::{Path, PathBuf},
};

const UPDATE: &str = "UPDATE_GOLDENFILES=1 cargo test -p jangbu-node --lib documented_tables";
const START: &str = "<!-- generated: ";
const END: &str = "<!-- end -->";

#[test]
fn the_page_of_roles_and_limits_is_up_to_date() {
    Page::read("docs/security/roles.md").check(&[
        ("roles-of-ledger-calls", roles::of_ledger_calls()),
        ("roles-of-events", roles::of_events()),
        ("roles-of-other-calls", roles::of_other_calls()),
        ("requests", limits::requests()),
        ("work", limits::work()),
        ("tenant-share", limits::tenant_share()),
        ("tokens", limits::tokens()),
        ("declarations", limits::declarations()),
        ("connections", limits::connections()),
        ("timeouts", limits::timeouts()),
        ("http1", limits::http1()),
        ("monitoring-port", limits::monitoring_port()),
    ]);
}

#[test]
fn the_page_of_the_ledger_is_up_to_date() {
    Page::read("docs/reference/ledger.md").check(&[
        ("account-statuses", statuses::of_accounts()),
        ("transfer-statuses", statuses::of_transfers()),
        ("cluster-limits", statuses::of_events_at_a_limit()),
    ]);
}

#[test]
fn the_page_of_transactions_is_up_to_date() {
    let page = Page::read("docs/reference/transactions.md");
    page.check(&[
        ("step-results", statuses::of_booked_or_repeated_steps(&page)),
        ("stored-refusals", statuses::of_refused_steps(&page)),
        ("cluster-limits", statuses::of_steps_at_a_limit(&page)),
    ]);
}

/// A page of the documentation, as it is on the disk.
struct Page {
    path: PathBuf,
    text: String,
}

impl Page {
    /// Reads the page at `path`, which is relative to the repository.
    fn read(path: &str) -> Self {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path);
        let text = fs::read_to_string(&path).expect("the page is readable");
        Self { path, text }
    }

    /// Asserts that the page has exactly these named tables, or writes them into the page if an update is asked for.
    fn check(&self, tables: &[(&str, String)]) {
        let path = self.path.display();
        assert_eq!(self.text.matches(START).count(), tables.len(), "{path} needs one marker for each table");

        let is_update = std::env::var("UPDATE_GOLDENFILES").is_ok_and(|value| value == "1");
        let mut text = self.text.clone();
        for (name, table) in tables {
            let Some(marker) = text.find(&format!("{START}{name} ")) else { panic!("{path} has no marker of {name}") };
            let start = marker + text[marker..].find('\n').expect("a line follows the marker");
            let end = start + text[start..].find(END).expect("the table has an end marker");
            assert!(!text[start..end].contains(START), "the table {name} of {path} has no end marker");

            text.replace_range(start..end, &format!("\n\n{table}\n"));
            assert!(is_update || text == self.text, "the table {name} of {path} is out of date; run\n  {UPDATE}");
        }
        if text != self.text {
            fs::write(&self.path, text).expect("the page is writable");
        }
    }
}

/// Returns a whole table in Markdown.
fn table<const COLUMNS: usize>(titles: [&str; COLUMNS], rows: &[[&str; COLUMNS]]) -> String {
    let mut text = header(&titles);
    for cells in rows {
        text += &row(cells);
    }
    text
}

/// Returns the first two lines of a table.
fn header(titles: &[&str]) -> String {
    format!("{}|{}\n", row(titles), "---|".repeat(titles.len()))
}

fn row(cells: &[&str]) -> String {
    format!("| {} |\n", cells.join(" | "))
}

/// Returns the cell of a column that says yes or no.
fn mark(applies: bool) -> &'static str {
    if applies { "x" } else { "" }
}
