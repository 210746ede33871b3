//! Progress bars on standard error. indicatif hides them if that is not a terminal.

use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};

/// Returns a progress bar for `total` steps.
pub fn bar(what: &'static str, total: u64) -> ProgressBar {
    styled(what, total, "{msg:>22} {wide_bar} {human_pos}/{human_len} {per_sec} {eta}")
}

/// Returns a progress bar for `total` bytes.
pub fn bytes(what: &'static str, total: u64) -> ProgressBar {
    styled(what, total, "{msg:>22} {wide_bar} {bytes}/{total_bytes} {bytes_per_sec} {eta}")
}

fn styled(what: &'static str, total: u64, template: &str) -> ProgressBar {
    let style = ProgressStyle::with_template(template).expect("the template is a constant");
    ProgressBar::new(total).with_style(style).with_message(what)
}

/// Returns a spinner for work of unknown length.
pub fn spinner(what: impl Into<String>) -> ProgressBar {
    let spinner = ProgressBar::new_spinner();
    spinner.set_message(what.into());
    spinner.enable_steady_tick(Duration::from_millis(100));
    spinner
}
