//! The result of a demonstration or a drill: what was checked, and whether it was right.

use jangbu_program::output;
use serde::Serialize;

/// One check, which is a row in the verdict's table.
#[derive(Debug, Serialize)]
pub struct Check {
    pub what: &'static str,
    pub found: String,
    pub good: bool,
}

#[derive(Debug, Serialize)]
pub struct Verdict {
    pub good: bool,
    pub checks: Vec<Check>,
}

impl Verdict {
    pub fn of(checks: Vec<Check>) -> Verdict {
        Verdict { good: checks.iter().all(|check| check.good), checks }
    }

    pub fn text(&self) -> String {
        let rows = self.checks.iter().map(|check| {
            [check.what.to_string(), check.found.clone(), if check.good { "ok".into() } else { "WRONG".into() }]
        });
        let table = output::table(&["checked", "found", ""], rows);
        let last = if self.good { "all checks passed" } else { "some checks failed" };
        format!("\n{table}\n\n{last}")
    }
}
