//! Names the systems of the comparison, and starts a system by its name.

use std::path::Path;

use anyhow::Result;

use super::{
    jangbu::Jangbu,
    postgres::Postgres,
    system::System,
    tigerbeetle::{self, TigerBeetle},
};

/// The systems that can be compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Name {
    Jangbu,
    Postgres,
    Tigerbeetle,
}

impl Name {
    /// All systems. TigerBeetle is included only if it is installed, as distributions don't package it.
    pub fn usual() -> Vec<Name> {
        let installed = tigerbeetle::program().map(|_| Name::Tigerbeetle);
        [Name::Jangbu, Name::Postgres].into_iter().chain(installed).collect()
    }

    /// As on the command line.
    pub fn text(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    /// Starts the system in its own directory. TigerBeetle doesn't support TLS, and always runs without it.
    pub async fn start(self, directory: &Path, has_tls: bool) -> Result<Box<dyn System>> {
        Ok(match self {
            Name::Jangbu => Box::new(Jangbu::start(directory, has_tls).await?),
            Name::Postgres => Box::new(Postgres::start(directory, has_tls).await?),
            Name::Tigerbeetle => Box::new(TigerBeetle::start(directory).await?),
        })
    }
}
