//! The values of `--output`.

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Output {
    /// A human-readable table.
    #[default]
    Table,
    /// JSON for scripts: ids, amounts and timestamps are decimal strings.
    Json,
}
