//! Prepares a new cluster for rides: creates the clients' token and the accounts.

use std::path::PathBuf;

use jangbu_cli::development::{dev, load};
use jangbu_client::{Account, AccountId, Client, ClientConfig, ClientError, CreateAccountStatus, Secret};
use jangbu_cluster::local_cluster::LocalCluster;
use jangbu_program::failure::Failure;
use jangbu_proto::{cluster::v1, token::BearerToken};

use super::{
    TIMEOUT,
    library::Library,
    rides::{ACCOUNTS_COUNT, LEDGER},
};

const TOKEN_NAME: &str = "rides";

/// The addresses and credentials with which the clients call the cluster.
pub struct Access {
    nodes: Vec<String>,
    pub cluster_id: String,
    pub ca: PathBuf,
    /// The token has the role `writer` for one ledger.
    pub token: Secret,
}

impl Access {
    /// Creates the token and the accounts, and waits for a quorum.
    pub async fn prepare(cluster: &LocalCluster, library: Library) -> Result<Access, Failure> {
        let token = create_token(cluster).await?;
        create_accounts(cluster).await?;

        let nodes: Vec<String> = match library {
            Library::Rust => cluster.client_addresses(),
            _ => cluster.nodes.iter().filter_map(|node| node.api.clone()).collect(),
        };
        let ca = cluster.credentials().ca.expect("the cluster uses TLS");
        let cluster_id = dev::cluster_id(cluster, TIMEOUT).await?;
        Ok(Access { nodes, cluster_id, ca, token })
    }

    /// Returns the addresses of all nodes for each client. A client prefers its first address.
    pub fn addresses(&self, clients_count: u32) -> Vec<Vec<String>> {
        (0..clients_count as usize).map(|number| load::rotated(&self.nodes, number)).collect()
    }
}

async fn create_token(cluster: &LocalCluster) -> Result<Secret, Failure> {
    let bearer = BearerToken::new(TOKEN_NAME, rand::random()).expect("the token's name is valid");
    let token = v1::Token {
        token_id: TOKEN_NAME.to_owned(),
        secret_hash: bearer.hash().to_vec().into(),
        role: v1::Role::Writer.into(),
        ledgers: vec![LEDGER],
        ..v1::Token::default()
    };
    cluster.operator(&cluster.nodes[0], TIMEOUT)?.create_token(token).await?;
    Ok(bearer.to_secret())
}

/// Creates accounts that may go below zero, so that the ledger's rules refuse no ride.
async fn create_accounts(cluster: &LocalCluster) -> Result<(), Failure> {
    let failed = |error: ClientError| Failure::general(format!("failed to create the accounts: {error}"));
    let config = ClientConfig {
        transport: cluster.transport()?,
        deadline: TIMEOUT,
        learns_cluster_id: true,
        ..ClientConfig::default()
    };
    let client = Client::connect(cluster.client_addresses(), config).map_err(failed)?;

    let account = |id: u32| Account { id: AccountId(id.into()), ledger: LEDGER, code: 1, ..Account::default() };
    let accounts: Vec<Account> = (1..=ACCOUNTS_COUNT).map(account).collect();
    let created = client.create_accounts(&accounts).await.map_err(failed)?;
    for result in &created.results {
        if !matches!(result.status, CreateAccountStatus::Created | CreateAccountStatus::Exists) {
            return Err(Failure::general(format!("an account was refused: {}", result.status)));
        }
    }
    Ok(())
}
