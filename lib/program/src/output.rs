//! The option `--output`, standard output, and lines for standard error.

mod results;

use std::{
    env,
    io::{self, Write},
    sync::LazyLock,
};

pub use self::results::{json_line, line, note_more, pairs, shell_word, show, stream, table};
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
    /// Returns the format that the command line asks for. The option is found without clap, because it also applies to
    /// a command line that clap refuses.
    pub(crate) fn requested() -> Output {
        static IS_JSON: LazyLock<bool> = LazyLock::new(|| {
            let words: Vec<_> = env::args_os().take_while(|word| word != "--").collect();
            words.windows(2).any(|pair| (pair[0] == "-o" || pair[0] == "--output") && pair[1] == "json")
                || words.iter().any(|word| word == "-ojson" || word == "-o=json" || word == "--output=json")
        });
        if *IS_JSON { Output::Json } else { Output::Table }
    }
}

/// Standard output, for all results. If its reader has gone (`| head`), the process ends silently with exit code 141,
/// as by SIGPIPE.
///
/// The signal itself stays ignored: it would also end the process when a connection breaks.
pub struct Stdout;

impl Write for Stdout {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        io::stdout().write(bytes).inspect_err(exit_if_closed)
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stdout().flush().inspect_err(exit_if_closed)
    }
}

fn exit_if_closed(error: &io::Error) {
    if error.kind() == io::ErrorKind::BrokenPipe {
        // SAFETY: `_exit` takes a number and doesn't return. The usual exit would run destructors that other threads
        // still depend on.
        unsafe { libc::_exit(128 + libc::SIGPIPE) }
    }
}

/// Writes a line to standard error, beside the result.
pub fn note(text: impl AsRef<str>) {
    let _ = writeln!(io::stderr().lock(), "{}", printable(text.as_ref())); // there is no other place to report it
}
