//! What the commands of this crate need of the global options of `jangbu`.

use std::time::Duration;

use jangbu_client::Client;
use jangbu_program::{failure::Failure, output::Output};

/// The global options. The command implements this trait, because only it knows the defaults of a local cluster.
pub trait GlobalOptions: Sync {
    /// Returns the format of results.
    fn output(&self) -> Output;

    /// Returns the deadline of one call.
    fn timeout(&self) -> Duration;

    /// Returns whether there is a cluster to ask. A dry run also works without one.
    fn has_cluster(&self) -> Result<bool, Failure>;

    /// Returns a client of the cluster. Fails if no cluster is named, or the credentials can't be read.
    fn client(&self) -> Result<Client, Failure>;
}
