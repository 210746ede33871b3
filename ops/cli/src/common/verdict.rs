//! The result of a demonstration or a drill: what was checked, and whether it was right.

use jangbu_program::output;
use serde::Serialize;

/// One check, which is a row in the verdict's table.
#[derive(Debug, Serialize)]
pub struct Check {
    pub what: &'static str,
    pub found: String,
    pub passed: bool,
}

#[derive(Debug, Serialize)]
pub struct Verdict {
    pub passed: bool,
    pub checks: Vec<Check>,
}

impl Verdict {
    pub fn of(checks: Vec<Check>) -> Verdict {
        Verdict { passed: checks.iter().all(|check| check.passed), checks }
    }

    pub fn text(&self) -> String {
        let rows = self.checks.iter().map(|check| {
            [check.what.to_string(), check.found.clone(), if check.passed { "ok".into() } else { "WRONG".into() }]
        });
        let table = output::table(&["checked", "found", ""], rows);
        let last = if self.passed { "all checks passed" } else { "some checks failed" };
        format!("\n{table}\n\n{last}")
    }
}
