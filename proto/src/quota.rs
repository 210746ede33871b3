//! The names of the resources that have quotas, as commands, messages and metrics have them.

use crate::cluster::v1::Resource;

impl Resource {
    pub const ALL: [Resource; 3] = [Resource::Accounts, Resource::Pendings, Resource::Ledgers];

    pub fn name(self) -> &'static str {
        match self {
            Resource::Unspecified => "?",
            Resource::Accounts => "accounts",
            Resource::Pendings => "pendings",
            Resource::Ledgers => "ledgers",
        }
    }
}
