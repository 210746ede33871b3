//! `jangbu token`: creates, lists and revokes bearer tokens, for clients without a certificate.
//!
//! Invariants
//! * The secret is created here and shown once. The cluster stores only its hash.
//!
//! Not here: the format of tokens (`proto::token`), authentication (`node/src/auth/authorization.rs`).

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use clap::{Args, Subcommand};
use jangbu_cluster::{connection::GlobalOptions, nodes};
use jangbu_program::{
    atomic_file,
    charts::{self, LedgerArgument},
    failure::{Failure, IoContext as _, Kind},
    interruption, output, text,
};
use jangbu_proto::{
    chart::Charts,
    cluster::v1,
    identity::{Ledgers, Role},
    token::{self, BearerToken},
};
use serde::Serialize;

use crate::common::named_options::one_ledger;

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create a token. Its secret is shown only once, because the cluster stores only a hash.
    #[command(after_help = "Examples:
  jangbu token create shop --role writer --ledgers eur,710 --out shop.token
  jangbu token create nightly --role auditor --ledgers all --expires 365d -o json
  jangbu --token-file shop.token --ca certs/client-authority.crt account list --ledger 700

Roles: reader, writer, freezer, account-admin, operator, auditor, admin, backup; see `jangbu cert client --help`.
A token has exactly one role.")]
    Create(Create),
    /// List all tokens, including expired and revoked tokens.
    List,
    /// Revoke tokens permanently. Their names can't be reused.
    #[command(after_help = "Example:\n  jangbu token revoke shop")]
    Revoke {
        /// The tokens to revoke, in order. The command stops at the first failure.
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
    },
}

#[derive(Debug, Args)]
pub struct Create {
    /// The token name: letters, digits, '-' and '_'. Names can't be reused.
    #[arg(value_parser = name)]
    name: String,
    /// reader, writer, freezer, account-admin, operator, auditor, admin or backup.
    #[arg(long, value_name = "ROLE", value_parser = role)]
    role: Role,
    /// Comma-separated names or numbers of the ledgers that the token grants access to, or `all`.
    #[arg(long, value_name = "LEDGERS", value_parser = ledgers)]
    ledgers: GrantedLedgers,
    /// When the token expires: a duration (90d, 12h), a time (2027-01-01T00:00:00Z), or `never`.
    #[arg(long, value_name = "WHEN", default_value = "90d", value_parser = expiry)]
    expires: Expiry,
    /// Write the secret to this new file, readable only by you, instead of showing it.
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Expiry {
    Never,
    After(Duration),
    /// The token expires at this time, in nanoseconds since 1970.
    At(u64),
}

fn name(text: &str) -> Result<String, String> {
    token::check_id(text).map(|()| text.to_owned()).map_err(|malformed| malformed.reason)
}

fn role(text: &str) -> Result<Role, String> {
    text.parse().map_err(|malformed: jangbu_proto::Malformed| malformed.reason)
}

/// The ledgers that a token or a certificate grants, as `--ledgers` lists them.
#[derive(Clone, Debug)]
pub enum GrantedLedgers {
    All,
    Only(Vec<LedgerArgument>),
}

pub fn ledgers(text: &str) -> Result<GrantedLedgers, String> {
    if text == "all" {
        return Ok(GrantedLedgers::All);
    }
    let parts = text.split(['+', ',']).filter(|part| !part.is_empty());
    let ledgers = parts.map(one_ledger).collect::<Result<Vec<_>, _>>()?;
    if ledgers.is_empty() {
        return Err("specify at least one ledger, or `all`".into());
    }
    Ok(GrantedLedgers::Only(ledgers))
}

impl GrantedLedgers {
    /// Returns the numbers that a credential grants. It needs a cluster only if a ledger is given by its name.
    pub async fn resolve(&self, global: &GlobalOptions) -> Result<Ledgers, Failure> {
        let GrantedLedgers::Only(ledgers) = self else { return Ok(Ledgers::All) };
        let has_name = ledgers.iter().any(|ledger| matches!(ledger, LedgerArgument::Name(_)));
        let charts = if has_name { charts::read(&global.client()?).await? } else { Charts::default() };
        let mut numbers = Vec::new();
        for ledger in ledgers {
            numbers.push(ledger.resolve(&charts)?.to_string());
        }
        numbers.join(",").parse::<Ledgers>().map_err(|malformed| Failure::usage(format!("--{malformed}")))
    }
}

fn expiry(text: &str) -> Result<Expiry, String> {
    let invalid = |_| format!("`{text}`: expected a value such as 90d, 12h, 2027-01-01T00:00:00Z or never");
    if text == "never" {
        return Ok(Expiry::Never);
    }
    if text.contains('T') {
        return text::timestamp(text).map(Expiry::At).map_err(invalid);
    }
    match text::duration(text) {
        Ok(duration) if duration.is_zero() => Err("the duration must be greater than 0".into()),
        duration => duration.map(Expiry::After).map_err(invalid),
    }
}

impl Expiry {
    /// Returns the time of expiry in nanoseconds since 1970, or 0 for never, as the API takes it.
    fn at(self, now: u64) -> Result<u64, Failure> {
        match self {
            Expiry::Never => Ok(0),
            Expiry::At(at) if at <= now => {
                Err(Failure::usage("--expires: the time is in the past, according to the cluster"))
            }
            Expiry::At(at) => Ok(at),
            Expiry::After(time) => Ok(now.saturating_add(time.as_nanos() as u64)),
        }
    }
}

#[derive(Serialize)]
struct Token {
    name: String,
    role: &'static str,
    /// The ledgers that the token grants: `all`, or numbers joined with `+`.
    ledgers: String,
    /// The token's state: valid, expired or revoked, by log time.
    state: &'static str,
    /// The time of creation. All three times are in RFC 3339, or `-` for never.
    created: String,
    expires: String,
    revoked: String,
}

impl Token {
    fn new(token: v1::Token, now: u64) -> Token {
        let state = match (token.revoked_at, token.expires_at) {
            (1.., _) => "revoked",
            (_, expires_at) if expires_at > 0 && expires_at <= now => "expired",
            _ => "valid",
        };
        let role = role_name(token.role());
        let ledgers = if token.ledgers.is_empty() { Ledgers::All } else { Ledgers::Only(token.ledgers) };
        Token {
            name: token.token_id,
            role,
            ledgers: ledgers.to_string(),
            state,
            created: text::timestamp_text(token.created_at),
            expires: text::timestamp_text(token.expires_at),
            revoked: text::timestamp_text(token.revoked_at),
        }
    }
}

pub(super) fn role_name(role: v1::Role) -> &'static str {
    let known = Role::ALL.into_iter().find(|known| wire(*known) == role);
    known.map_or("?", Role::name)
}

fn wire(role: Role) -> v1::Role {
    match role {
        Role::Reader => v1::Role::Reader,
        Role::Writer => v1::Role::Writer,
        Role::Freezer => v1::Role::Freezer,
        Role::AccountAdmin => v1::Role::AccountAdmin,
        Role::Operator => v1::Role::Operator,
        Role::Auditor => v1::Role::Auditor,
        Role::Admin => v1::Role::Admin,
        Role::Backup => v1::Role::Backup,
    }
}

/// A new token.
#[derive(Serialize)]
struct CreatedToken {
    name: String,
    role: &'static str,
    ledgers: String,
    expires: String,
    /// The secret, which is shown only now. It is `None` if it was written to a file.
    #[serde(skip_serializing_if = "Option::is_none")]
    token: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    file: Option<PathBuf>,
}

impl CreatedToken {
    fn text(&self) -> String {
        let mut rows = vec![
            ("name", self.name.clone()),
            ("role", self.role.to_owned()),
            ("ledgers", self.ledgers.clone()),
            ("expires", self.expires.clone()),
        ];
        rows.extend(self.token.iter().map(|token| ("token", token.clone())));
        rows.extend(self.file.iter().map(|file| ("file", file.display().to_string())));
        output::pairs(rows)
    }
}

impl Command {
    pub async fn run(self, global: &GlobalOptions) -> Result<(), Failure> {
        match self {
            Command::Create(options) => create(global, options).await,
            Command::List => list(global).await,
            Command::Revoke { names } => revoke(global, &names).await,
        }
    }
}

/// Revokes tokens in order. It uses one connection, because the node may be under attack. It makes no call afterwards,
/// because the last token may be the caller's own.
async fn revoke(global: &GlobalOptions, names: &[String]) -> Result<(), Failure> {
    let operator = nodes::reachable(global).await?;
    for name in names {
        operator.revoke_token(name.clone()).await?;
        output::note(format!("token {name} is revoked"));
    }
    output::show(global.output, &serde_json::json!({ "revoked": names }), |_| {
        "each node refuses a revoked token as soon as it has applied the change".to_owned()
    })
}

/// Generates a secret, registers its hash in the cluster, and shows the secret or saves it in a file. If the call
/// fails, the file is removed, unless the outcome is unknown.
async fn create(global: &GlobalOptions, options: Create) -> Result<(), Failure> {
    let ledgers = options.ledgers.resolve(global).await?;
    let (operator, log_time_ns) = nodes::reachable_with_log_time(global).await?;
    let bearer =
        BearerToken::new(&options.name, rand::random()).map_err(|malformed| Failure::usage(malformed.to_string()))?;
    let expires_at = options.expires.at(log_time_ns)?;
    // The secret is saved before the cluster knows the token, because a token without its secret would be useless.
    if let Some(path) = &options.out {
        write_new(path, bearer.to_secret().reveal())?;
    }
    let request = v1::Token {
        token_id: options.name.clone(),
        secret_hash: bearer.hash().to_vec().into(),
        role: wire(options.role).into(),
        ledgers: match &ledgers {
            Ledgers::All => Vec::new(),
            Ledgers::Only(ledgers) => ledgers.clone(),
        },
        expires_at,
        ..v1::Token::default()
    };
    interruption::advise(advice_if_unknown(&options));
    if let Err(failure) = operator.create_token(request).await {
        let is_unknown = failure.kind == Kind::OutcomeUnknown;
        return Err(if is_unknown {
            failure.advise(advice_if_unknown(&options))
        } else {
            without_file(failure, &options)
        });
    }
    if options.out.is_none() {
        output::note("save the token now: it won't be shown again");
    }
    let made = CreatedToken {
        name: options.name,
        role: options.role.name(),
        ledgers: ledgers.to_string(),
        expires: text::timestamp_text(expires_at),
        token: if options.out.is_none() { Some(bearer.to_secret().reveal().to_owned()) } else { None },
        file: options.out,
    };
    output::show(global.output, &made, CreatedToken::text)
}

/// Returns what the user should do if it is unknown whether the token was created.
fn advice_if_unknown(options: &Create) -> String {
    let name = &options.name;
    match &options.out {
        Some(path) => format!("if `jangbu token list` shows {name}, the token in {} is valid", path.display()),
        None => format!("if `jangbu token list` shows {name}, its secret is lost: revoke it and create another token"),
    }
}

/// Removes the file of a token that wasn't created.
fn without_file(failure: Failure, options: &Create) -> Failure {
    if let Some(path) = &options.out {
        let _ = std::fs::remove_file(path); // a secret without a token is harmless
    }
    failure
}

fn write_new(path: &Path, token: &str) -> Result<(), Failure> {
    atomic_file::create(path, format!("{token}\n").as_bytes(), 0o600).during(|| path.display().to_string())
}

async fn list(global: &GlobalOptions) -> Result<(), Failure> {
    let (operator, now) = nodes::reachable_with_log_time(global).await?;
    let tokens: Vec<Token> =
        operator.list_tokens().await?.tokens.into_iter().map(|token| Token::new(token, now)).collect();
    output::show(global.output, &tokens, |tokens| {
        let rows = tokens.iter().map(|token| {
            [
                token.name.clone(),
                token.role.to_owned(),
                token.ledgers.clone(),
                token.state.to_owned(),
                token.created.clone(),
                token.expires.clone(),
                token.revoked.clone(),
            ]
        });
        output::table(&["name", "role", "ledgers", "state", "created", "expires", "revoked"], rows)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_expires_when_it_should() {
        let day = 24 * 3_600 * 1_000_000_000;
        let at = |text: &str| expiry(text).unwrap().at(1_000).unwrap();
        assert_eq!(at("never"), 0);
        assert_eq!(at("90d"), 1_000 + 90 * day);
        assert_eq!(at("12h"), 1_000 + day / 2);
        assert_eq!(at("2027-01-01T00:00:00Z"), 1_798_761_600_000_000_000);
        assert!(expiry("1970-01-01T00:00:00Z").unwrap().at(1_000).is_err(), "that has passed");
        for text in ["", "0d", "soon", "90", "-1d"] {
            assert!(expiry(text).is_err() || text == "90", "{text}");
        }
    }

    #[test]
    fn a_token_is_valid_expired_or_revoked() {
        let state = |token: v1::Token| Token::new(token, 100).state;
        assert_eq!(state(v1::Token::default()), "valid");
        assert_eq!(state(v1::Token { expires_at: 101, ..Default::default() }), "valid");
        assert_eq!(state(v1::Token { expires_at: 100, ..Default::default() }), "expired");
        assert_eq!(state(v1::Token { expires_at: 100, revoked_at: 1, ..Default::default() }), "revoked");
    }
}
