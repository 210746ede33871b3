//! The option `--output`, and lines for standard error.

use std::{
    env,
    io::{self, Write as _},
    sync::LazyLock,
};

use crate::text::printable;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Output {
    /// A human-readable table.
    #[default]
    Table,
    /// JSON for scripts: ids, amounts and timestamps are decimal strings.
    Json,
}

impl Output {
    /// The format that this process was asked for. Found without clap, as it also applies to a command line that clap refuses.
    pub(crate) fn requested() -> Output {
        static IS_JSON: LazyLock<bool> = LazyLock::new(|| {
            let words: Vec<_> = env::args_os().take_while(|word| word != "--").collect();
            words.windows(2).any(|pair| (pair[0] == "-o" || pair[0] == "--output") && pair[1] == "json")
                || words.iter().any(|word| word == "-ojson" || word == "-o=json" || word == "--output=json")
        });
        if *IS_JSON { Output::Json } else { Output::Table }
    }
}

/// Writes a line to standard error, beside the result.
pub fn note(text: impl AsRef<str>) {
    let _ = writeln!(io::stderr().lock(), "{}", printable(text.as_ref())); // there is no other place to report it
}
