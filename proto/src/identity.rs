//! The identities of nodes and clients, with a client's roles and ledgers, and the URI that carries one in a
//! certificate.
//!
//! ```text
//! jangbu://CLUSTER/node/3                                        node 3 of the cluster
//! jangbu://CLUSTER/replica/4                                     node 4, which is a read replica
//! jangbu://CLUSTER/client/shop?roles=reader+writer&ledgers=700   a client
//! jangbu://CLUSTER/client/anna?roles=operator&ledgers=all        another
//! ```
//!
//! The URI is a subject alternative name of the certificate. It spells the roles as `Role::name_in_certificate` says.
//!
//! Invariants
//! * Nothing is granted by default: no role without `roles`, no ledger without `ledgers`.
//! * A URI parses to the identity that it was written from, or fails with the name of the malformed part.
//!
//! Not here: which role a call requires (`node/src/auth/authorization.rs`), how certificates are verified
//! (`lib/transport/src/tls.rs`).

use std::{fmt, str::FromStr, sync::Arc};

use jangbu_ledger::TransferFlags;

use crate::Malformed;

const SCHEME: &str = "jangbu://";
/// The longest name of a cluster or a client.
pub const NAME_BYTES_MAX: usize = 64;
/// The most ledgers that one certificate or token lists. It is more than the local currencies of a country, and bounds
/// the list of all API tokens to some 13 MiB. Replicas check it when they apply an entry, so all must have one value.
pub const LEDGERS_MAX: usize = 256;

/// What a client may be allowed to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// A reader reads accounts, transfers and balances.
    Reader,
    /// A writer creates accounts, transfers and transactions, but no control transfers. It may read too, because
    /// resolving an unknown outcome requires that.
    Writer,
    /// An operator runs the cluster: its members, its leader, snapshots.
    Operator,
    /// An auditor reads and verifies everything, administration included. It changes nothing.
    Auditor,
    /// An admin creates and revokes tokens, and does what an operator does. It moves no money.
    Admin,
    /// A freezer freezes and unfreezes accounts, and reads. It moves no money.
    Freezer,
    /// An account-admin sets overdraft limits, closes periods, and does what a freezer does. It moves no money.
    AccountAdmin,
    /// The backup role takes and verifies backups, so it can copy all data. It can't manage the cluster or move money.
    Backup,
}

impl Role {
    pub const ALL: [Role; 8] = [
        Role::Reader,
        Role::Writer,
        Role::Operator,
        Role::Auditor,
        Role::Admin,
        Role::Freezer,
        Role::AccountAdmin,
        Role::Backup,
    ];

    /// Returns the weakest role that may send a transfer with these flags. The rules refuse a control transfer that
    /// would move money.
    #[inline]
    pub fn weakest_for(flags: TransferFlags) -> Role {
        if !flags.intersects(TransferFlags::CONTROL) {
            Role::Writer
        } else if flags.intersects(TransferFlags::SETTING_LIMIT.with(TransferFlags::CLOSING_PERIOD)) {
            Role::AccountAdmin
        } else {
            Role::Freezer
        }
    }

    /// Returns the name that users type and read.
    pub fn name(self) -> &'static str {
        match self {
            Role::Reader => "reader",
            Role::Writer => "writer",
            Role::Operator => "operator",
            Role::Auditor => "auditor",
            Role::Admin => "admin",
            Role::Freezer => "freezer",
            Role::AccountAdmin => "account-admin",
            Role::Backup => "backup",
        }
    }

    /// Returns the role's name in a certificate's URI. These names never change, because issued certificates must stay
    /// valid, and nodes of every version must accept new certificates.
    fn name_in_certificate(self) -> &'static str {
        match self {
            Role::AccountAdmin => "controller",
            _ => self.name(),
        }
    }

    fn from_name_in_certificate(text: &str) -> Result<Role, Malformed> {
        Role::ALL.into_iter().find(|role| role.name_in_certificate() == text).ok_or_else(|| {
            let known = Role::ALL.map(Role::name_in_certificate).join(", ");
            Malformed::new("roles", format!("unknown role `{text}`: a certificate's URI may specify {known}"))
        })
    }
}

impl FromStr for Role {
    type Err = Malformed;

    fn from_str(text: &str) -> Result<Self, Malformed> {
        Role::ALL.into_iter().find(|role| role.name() == text).ok_or_else(|| {
            let known = "reader, writer, freezer, account-admin, operator, auditor, admin or backup";
            Malformed::new("roles", format!("unknown role `{text}`: use {known}"))
        })
    }
}

/// A set of roles.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Roles(u8);

impl Roles {
    pub const NONE: Roles = Roles(0);

    pub const fn of<const N: usize>(roles: [Role; N]) -> Self {
        let mut set = 0;
        let mut i = 0;
        while i < N {
            set |= 1 << roles[i] as u8;
            i += 1;
        }
        Self(set)
    }

    pub fn with(self, role: Role) -> Self {
        Self(self.0 | 1 << role as u8)
    }

    pub fn has_any_of(self, others: Roles) -> bool {
        self.0 & others.0 != 0
    }

    pub fn iter(self) -> impl Iterator<Item = Role> {
        Role::ALL.into_iter().filter(move |role| self.has_any_of(Roles::NONE.with(*role)))
    }
}

impl FromIterator<Role> for Roles {
    fn from_iter<I: IntoIterator<Item = Role>>(roles: I) -> Self {
        roles.into_iter().fold(Roles::NONE, Roles::with)
    }
}

/// Writes the roles' names joined with `+`.
impl fmt::Display for Roles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<&str> = self.iter().map(Role::name).collect();
        f.write_str(&names.join("+"))
    }
}

impl fmt::Debug for Roles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Roles({self})")
    }
}

impl FromStr for Roles {
    type Err = Malformed;

    fn from_str(text: &str) -> Result<Self, Malformed> {
        split_list(text).map(Role::from_str).collect()
    }
}

/// The ledgers that a client may access.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Ledgers {
    All,
    /// The client may access only these ledgers. They are sorted and distinct, and at most [`LEDGERS_MAX`].
    Only(Vec<u32>),
}

impl Ledgers {
    /// Returns whether the client may access `ledger`. Ledger 0 means any ledger, so only `All` includes it.
    pub fn include(&self, ledger: u32) -> bool {
        match self {
            Ledgers::All => true,
            Ledgers::Only(ledgers) => ledger != 0 && ledgers.binary_search(&ledger).is_ok(),
        }
    }
}

/// Writes `all`, or numbers joined with `+`, as in a certificate.
impl fmt::Display for Ledgers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Ledgers::All => f.write_str("all"),
            Ledgers::Only(ledgers) => {
                let numbers: Vec<String> = ledgers.iter().map(u32::to_string).collect();
                f.write_str(&numbers.join("+"))
            }
        }
    }
}

/// Parses `all`, or ledger numbers that are separated by `+` or `,`. An empty text grants no ledger.
impl FromStr for Ledgers {
    type Err = Malformed;

    fn from_str(text: &str) -> Result<Self, Malformed> {
        if text == "all" {
            return Ok(Ledgers::All);
        }
        let number = |part: &str| match part.parse() {
            Ok(0) | Err(_) => {
                Err(Malformed::new("ledgers", format!("`{part}` is not a ledger: use `all` or positive integers")))
            }
            Ok(number) => Ok(number),
        };

        let mut ledgers: Vec<u32> = split_list(text).map(number).collect::<Result<_, _>>()?;
        ledgers.sort_unstable();
        ledgers.dedup();
        if ledgers.len() > LEDGERS_MAX {
            return Err(Malformed::new(
                "ledgers",
                format!("has more than {LEDGERS_MAX} entries: use `all` or multiple identities"),
            ));
        }
        Ok(Ledgers::Only(ledgers))
    }
}

/// What a client may do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Grant {
    /// The client's name, which has 1 to [`NAME_BYTES_MAX`] letters, digits, `.`, `_` and `-`.
    pub name: String,
    pub roles: Roles,
    pub ledgers: Ledgers,
}

/// The holder of a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Identity {
    Node {
        cluster: String,
        id: u64,
    },
    /// A read replica is a node that may only follow the log. Its id is a node id.
    Replica {
        cluster: String,
        id: u64,
    },
    Client {
        cluster: String,
        grant: Arc<Grant>,
    },
}

impl Identity {
    /// Checks that a cluster or a client may have this name.
    pub fn check_name(field: &str, name: &str) -> Result<(), Malformed> {
        if name == "-" {
            return Err(Malformed::new(field, "`-` is reserved for callers without TLS"));
        }
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
        match name.len() {
            1..=NAME_BYTES_MAX if name.bytes().all(is_allowed) => Ok(()),
            _ => Err(Malformed::new(
                field,
                format!(
                    "`{name}` must consist of 1 to {NAME_BYTES_MAX} letters, digits, dots, hyphens and underscores"
                ),
            )),
        }
    }

    /// Returns whether a certificate's URI has the scheme of an identity, even if the rest is malformed.
    pub fn has_scheme(uri: &str) -> bool {
        uri.starts_with(SCHEME)
    }

    pub fn cluster(&self) -> &str {
        match self {
            Identity::Node { cluster, .. } | Identity::Replica { cluster, .. } | Identity::Client { cluster, .. } => {
                cluster
            }
        }
    }

    /// Returns the URI that carries this identity in a certificate.
    pub fn to_uri(&self) -> String {
        self.format_with(Role::name_in_certificate)
    }

    /// Returns the identity in the form of a URI, with each role spelled by `role_name`.
    fn format_with(&self, role_name: fn(Role) -> &'static str) -> String {
        match self {
            Identity::Node { cluster, id } => format!("{SCHEME}{cluster}/node/{id}"),
            Identity::Replica { cluster, id } => format!("{SCHEME}{cluster}/replica/{id}"),
            Identity::Client { cluster, grant } => {
                let Grant { name, roles, ledgers } = &**grant;
                let role_names: Vec<&str> = roles.iter().map(role_name).collect();
                format!("{SCHEME}{cluster}/client/{name}?roles={}&ledgers={ledgers}", role_names.join("+"))
            }
        }
    }

    /// Parses the URI in the certificate of a node or a client.
    pub fn from_uri(uri: &str) -> Result<Self, Malformed> {
        let malformed = || {
            Malformed::new("identity", format!("`{uri}` is not {SCHEME}CLUSTER/node/N, …/replica/N or …/client/NAME?…"))
        };
        let mut parts = uri.strip_prefix(SCHEME).ok_or_else(malformed)?.splitn(3, '/');
        let (Some(cluster), Some(kind), Some(rest)) = (parts.next(), parts.next(), parts.next()) else {
            return Err(malformed());
        };
        Identity::check_name("cluster", cluster)?;
        let cluster = cluster.to_owned();

        match kind {
            "node" => Ok(Identity::Node { cluster, id: parse_node_id(kind, rest)? }),
            "replica" => Ok(Identity::Replica { cluster, id: parse_node_id(kind, rest)? }),
            "client" => Ok(Identity::Client { cluster, grant: Arc::new(parse_grant(rest)?) }),
            _ => Err(malformed()),
        }
    }
}

/// Writes the identity for people, with the names by which they know the roles. A certificate needs
/// [`Identity::to_uri`] instead.
impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.format_with(Role::name))
    }
}

fn parse_node_id(field: &str, text: &str) -> Result<u64, Malformed> {
    match text.parse() {
        Ok(id) if id > 0 => Ok(id),
        _ => Err(Malformed::new(field, format!("`{text}` is not a node id"))),
    }
}

/// Parses the end of a client's URI: `NAME?roles=…&ledgers=…`.
fn parse_grant(text: &str) -> Result<Grant, Malformed> {
    let (name, query) = text.split_once('?').unwrap_or((text, ""));
    Identity::check_name("client", name)?;

    let mut grant = Grant { name: name.to_owned(), roles: Roles::NONE, ledgers: Ledgers::Only(Vec::new()) };
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        match pair.split_once('=') {
            Some(("roles", roles)) => {
                grant.roles = split_list(roles).map(Role::from_name_in_certificate).collect::<Result<_, _>>()?;
            }
            Some(("ledgers", ledgers)) => grant.ledgers = ledgers.parse()?,
            // Ignoring an unknown key could grant more than was meant.
            _ => {
                return Err(Malformed::new("client", format!("unknown parameter `{pair}`: use roles=… and ledgers=…")));
            }
        }
    }
    Ok(grant)
}

/// Returns the items of a list of roles or ledgers, which are separated by `+` or `,`.
fn split_list(text: &str) -> impl Iterator<Item = &str> {
    text.split(['+', ',']).filter(|part| !part.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_identity_parses_to_itself() {
        for uri in [
            "jangbu://demo/node/3",
            "jangbu://demo/replica/4",
            "jangbu://demo.eu-1/client/shop?roles=reader+writer&ledgers=700+710",
            "jangbu://demo/client/anna?roles=operator+auditor+admin&ledgers=all",
            "jangbu://demo/client/fraud?roles=freezer&ledgers=700",
            "jangbu://demo/client/nightly?roles=backup&ledgers=all",
            "jangbu://demo/client/nobody?roles=&ledgers=",
        ] {
            assert_eq!(Identity::from_uri(uri).unwrap().to_uri(), uri);
        }
    }

    #[test]
    fn account_admin_is_spelled_controller_only_in_a_certificate() {
        let roles = "writer,account-admin".parse().unwrap();
        let grant = Grant { name: "finance".into(), roles, ledgers: Ledgers::All };
        let identity = Identity::Client { cluster: "demo".into(), grant: Arc::new(grant) };
        let signed = "jangbu://demo/client/finance?roles=writer+controller&ledgers=all";
        let shown = "jangbu://demo/client/finance?roles=writer+account-admin&ledgers=all";

        assert_eq!(identity.to_uri(), signed);
        assert_eq!(Identity::from_uri(signed).unwrap(), identity);
        assert_eq!(identity.to_string(), shown);

        // Neither spelling is an alias of the other.
        assert_eq!("controller".parse::<Role>().unwrap_err().field, "roles");
        assert_eq!(Identity::from_uri(shown).unwrap_err().field, "roles");
    }

    #[test]
    fn nothing_is_granted_by_default() {
        let Identity::Client { grant, .. } = Identity::from_uri("jangbu://demo/client/shop").unwrap() else {
            panic!("a client")
        };
        assert_eq!(grant.roles, Roles::NONE);
        assert!(!grant.ledgers.include(1));
    }

    #[test]
    fn a_malformed_part_is_refused_by_name() {
        for (uri, field) in [
            ("https://demo/node/3", "identity"),
            ("jangbu://demo/node", "identity"),
            ("jangbu://demo/king/3", "identity"),
            ("jangbu:///node/3", "cluster"),
            ("jangbu://a b/node/3", "cluster"),
            ("jangbu://demo/node/0", "node"),
            ("jangbu://demo/node/-3", "node"),
            ("jangbu://demo/node/3/4", "node"),
            ("jangbu://demo/client/-?roles=reader", "client"),
            ("jangbu://demo/client/?roles=reader", "client"),
            ("jangbu://demo/client/shop?role=reader", "client"),
            ("jangbu://demo/client/shop?roles=king", "roles"),
            ("jangbu://demo/client/shop?ledgers=0", "ledgers"),
            ("jangbu://demo/client/shop?ledgers=ALL", "ledgers"),
        ] {
            assert_eq!(Identity::from_uri(uri).unwrap_err().field, field, "{uri}");
        }
    }
}
