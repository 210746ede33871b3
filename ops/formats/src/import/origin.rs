//! Whether CSV comes from a file or from a database query, which decides how it is read and what errors advise.

/// Where the CSV comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    File,
    /// The output of PostgreSQL's `COPY` with a header. Its cells are separated by commas, and may span lines. Its rows
    /// have no line numbers.
    Query,
}
