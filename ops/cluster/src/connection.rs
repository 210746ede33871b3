//! Options that every command shares: which cluster, with which credentials; and the clients that they make.

use std::{fmt::Display, path::Path, time::Duration};

use clap::Args;
use jangbu_client::{Client, ClusterId};
pub use jangbu_program::connection::{client, failure, is_denial};
use jangbu_program::{
    credentials::{self, Credentials, SharedTransport},
    failure::{Failure, Kind},
    operator::{ConnectLimit, Operator},
    output::Output,
    text,
};
use jangbu_proto::Secret;

use crate::local_cluster::{self, LocalCluster};

#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Global options")]
pub struct GlobalOptions {
    /// Comma-separated client addresses of the nodes (host:port). Default: the cluster in ./jangbu-dev, with its
    /// credentials.
    #[arg(long, global = true, value_name = "ADDRESSES", value_delimiter = ',', env = "JANGBU_GRPC_ENDPOINTS")]
    pub endpoints: Vec<String>,
    /// Connect only to nodes in the cluster with this id, as shown by `jangbu cluster status`.
    #[arg(long, global = true, value_name = "ID", env = "JANGBU_CLUSTER_ID")]
    pub cluster_id: Option<ClusterId>,
    /// Output format.
    #[arg(short, long, global = true, value_enum, default_value_t)]
    pub output: Output,
    /// Timeout for each call, such as 500ms, 5s or 1m.
    #[arg(long, global = true, value_name = "DURATION", default_value = "10s", value_parser = text::duration)]
    pub timeout: Duration,
    #[command(flatten)]
    pub credentials: Credentials,
}

impl GlobalOptions {
    /// Returns the nodes that were named, or those of the cluster in ./jangbu-dev.
    pub fn endpoints(&self) -> Result<Vec<String>, Failure> {
        let named = self.endpoints.iter().map(|address| address.trim().to_string());
        let named: Vec<String> = named.filter(|address| !address.is_empty()).collect();
        if !named.is_empty() {
            return Ok(named);
        }
        if !self.endpoints.is_empty() {
            return Err(Failure::usage(
                "--endpoints or JANGBU_GRPC_ENDPOINTS is empty, but this command needs a cluster",
            )
            .advise("specify the nodes, or leave both unset to use the cluster in ./jangbu-dev"));
        }
        match local_cluster()? {
            Some(cluster) => Ok(cluster.client_addresses()),
            None => Err(Failure::usage("no cluster specified").advise(
                "specify the nodes with --endpoints or JANGBU_GRPC_ENDPOINTS, or start a local cluster: jangbu \
                 dev start",
            )),
        }
    }

    /// Returns whether there is a cluster to ask, for commands that also work without one. `--endpoints ''` says that
    /// there is none.
    pub fn has_cluster(&self) -> Result<bool, Failure> {
        match self.endpoints.is_empty() {
            true => Ok(local_cluster()?.is_some()),
            false => Ok(self.endpoints.iter().any(|address| !address.trim().is_empty())),
        }
    }

    /// Returns the credentials that were named. If all endpoints belong to the cluster in ./jangbu-dev, the defaults
    /// are those of that cluster.
    pub fn credentials(&self) -> Result<Credentials, Failure> {
        if self.credentials.ca.is_some() {
            return Ok(self.credentials.clone());
        }
        let endpoints = self.endpoints()?;
        // If the endpoints were named, a directory that can't be used is not a reason to fail.
        match local_cluster().ok().flatten() {
            Some(cluster) if endpoints.iter().all(|endpoint| cluster.client_addresses().contains(endpoint)) => {
                match self.credentials.are_none() {
                    true => Ok(cluster.credentials()),
                    false => Ok(Credentials { ca: cluster.credentials().ca, ..self.credentials.clone() }),
                }
            }
            _ => Ok(self.credentials.clone()),
        }
    }

    /// Returns a TLS transport with the command's credentials, or a plain-text transport if there are none.
    pub fn transport(&self) -> Result<SharedTransport, Failure> {
        Ok(self.credentials()?.transport()?.unwrap_or_else(credentials::plain_text))
    }

    /// Returns options for the same cluster that authenticate with this token only.
    pub fn with_token(&self, token: Secret) -> Result<GlobalOptions, Failure> {
        let credentials = Credentials { ca: self.credentials()?.ca, token: Some(token), ..Credentials::default() };
        Ok(GlobalOptions { endpoints: self.endpoints()?, credentials, ..self.clone() })
    }

    /// Fails if `--cluster-id` names another cluster than the one with the id `found`, to which `subject` belongs.
    pub fn check_cluster_id(&self, subject: impl Display, found: &str) -> Result<(), Failure> {
        match self.cluster_id {
            Some(expected) if expected.to_string() != found => {
                let message = format!("{subject} belongs to cluster {found}, not to {expected}");
                Err(Failure::new(Kind::Conflict, message)
                    .advise("check the command's arguments and the value of --cluster-id or JANGBU_CLUSTER_ID"))
            }
            _ => Ok(()),
        }
    }

    /// Returns a client of the ledger.
    pub fn client(&self) -> Result<Client, Failure> {
        client(&self.endpoints()?, self.cluster_id, self.timeout, &self.transport()?)
    }

    /// Returns a client of one node's operator API.
    pub fn operator(&self, endpoint: &str) -> Result<Operator, Failure> {
        self.operator_with(endpoint, ConnectLimit::Full)
    }

    /// Returns a client of one node's operator API, with the given limit for connecting.
    pub(crate) fn operator_with(&self, endpoint: &str, limit: ConnectLimit) -> Result<Operator, Failure> {
        let operator = Operator::with_connect_limit(&self.transport()?, endpoint, self.timeout, limit)?;
        Ok(operator.keeping_to(self.cluster_id))
    }
}

fn local_cluster() -> Result<Option<LocalCluster>, Failure> {
    LocalCluster::open(Path::new(local_cluster::DEFAULT))
}
