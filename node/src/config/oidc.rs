//! The sections `[[oidc]]` and `[[oidc.rules]]` of the configuration.

use std::path::PathBuf;

use jangbu_jwt::Claim;
use jangbu_proto::identity::{Identity, Ledgers, Role, Roles};
use serde::Deserialize;
use toml::Value;

use super::within;

const DAY_S: u64 = 86_400;

/// The longest subject that OpenID Connect allows.
pub(crate) const SUBJECT_BYTES_MAX: usize = 255;

/// The parts of URLs that are mistaken for an issuer: a discovery document, and Entra's addresses for all tenants.
const NOT_IN_AN_ISSUER: [&str; 4] =
    ["/.well-known/", "{tenantid}", "microsoftonline.com/common", "microsoftonline.com/organizations"];

/// A provider whose tokens for one audience are accepted.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ProviderConfig {
    /// The provider's name. Its callers are named `oidc:NAME:SUBJECT`.
    pub name: String,
    /// The exact value of the claim `iss`.
    pub issuer: String,
    /// The value that `audience_claim` must be or contain.
    pub audience: String,
    /// The file with the provider's JSON Web Key Set.
    pub keys_file: PathBuf,
    /// The claim that holds the audience.
    #[serde(default = "default_audience_claim")]
    pub audience_claim: Claim,
    /// The claim that names a caller, in rules and in the audit trail.
    #[serde(default = "default_subject_claim")]
    pub subject_claim: Claim,
    /// The claim that lists a caller's groups.
    #[serde(default = "default_groups_claim")]
    pub groups_claim: Claim,
    /// The most seconds from a token's issue to its expiry, because a token can't be revoked. 1 to 31,622,400.
    #[serde(default = "default_lifetime_s_max")]
    pub lifetime_s_max: u64,
    /// The most subjects that may become authors of accounts and transfers. 1 to 10,000,000.
    #[serde(default = "default_authors_max")]
    pub authors_max: u64,
    #[serde(default)]
    pub rules: Vec<Rule>,
}

fn default_audience_claim() -> Claim {
    Claim::AUD.clone()
}

fn default_subject_claim() -> Claim {
    Claim::SUB.clone()
}

fn default_groups_claim() -> Claim {
    Claim::GROUPS.clone()
}

fn default_lifetime_s_max() -> u64 {
    DAY_S
}

/// Returns the default limit, at which the names take about 20 MB on each replica.
fn default_authors_max() -> u64 {
    100_000
}

/// Checks all providers, and returns a message about the first invalid setting.
pub fn check(providers: &[ProviderConfig]) -> Result<(), String> {
    for (index, provider) in providers.iter().enumerate() {
        provider.check(&providers[..index]).map_err(|fault| format!("oidc[{index}].{fault}"))?;
    }
    Ok(())
}

impl ProviderConfig {
    /// Checks this provider by itself and against the `earlier` ones. The message begins with the setting's name.
    fn check(&self, earlier: &[ProviderConfig]) -> Result<(), String> {
        Identity::check_name("name", &self.name).map_err(|malformed| malformed.to_string())?;
        for (setting, is_empty) in [
            ("issuer", self.issuer.is_empty()),
            ("audience", self.audience.is_empty()),
            ("keys_file", self.keys_file.as_os_str().is_empty()),
        ] {
            if is_empty {
                return Err(format!("{setting} is empty"));
            }
        }
        if earlier.iter().any(|other| other.name == self.name) {
            return Err(format!("name = \"{}\" is used twice", self.name));
        }
        if earlier.iter().any(|other| other.accepts_same_tokens_as(self)) {
            return Err(format!("issuer = \"{}\" is used twice with the same audience", self.issuer));
        }
        self.check_can_match()?;
        within("authors_max", self.authors_max, 1, 10_000_000)?;
        within("lifetime_s_max", self.lifetime_s_max, 1, 366 * DAY_S)
    }

    fn accepts_same_tokens_as(&self, other: &Self) -> bool {
        self.issuer == other.issuer && self.audience == other.audience && self.audience_claim == other.audience_claim
    }

    /// Refuses an issuer, an audience or a rule that no token can match.
    fn check_can_match(&self) -> Result<(), String> {
        let issuer = self.issuer.as_str();
        if issuer.trim() != issuer || NOT_IN_AN_ISSUER.into_iter().any(|part| issuer.contains(part)) {
            return Err(format!("issuer = {issuer:?} can't match any token: copy the `iss` claim from a token"));
        }
        check_value("audience", &self.audience, &self.audience_claim)?;
        for (index, rule) in self.rules.iter().enumerate() {
            let checked = match &rule.grantee {
                Grantee::Subject(subject) if subject.len() > SUBJECT_BYTES_MAX => {
                    Err(format!("subject can't match any token: it is longer than {SUBJECT_BYTES_MAX} bytes"))
                }
                Grantee::Subject(subject) => check_value("subject", subject, &self.subject_claim),
                Grantee::Group(group) => check_value("group", group, &self.groups_claim),
            };
            checked.map_err(|fault| format!("rules[{index}].{fault}"))?;
        }
        Ok(())
    }
}

/// Checks the value of a setting that is compared with `claim`.
fn check_value(setting: &str, value: &str, claim: &Claim) -> Result<(), String> {
    let fault = if value.trim() != value {
        "it has leading or trailing whitespace"
    } else if value == "*" {
        "names are compared exactly, without wildcards"
    } else if claim.has_scopes() && value.contains(' ') {
        "it must be a single scope, without spaces"
    } else {
        return Ok(());
    };
    Err(format!("{setting} = {value:?} can't match any token: {fault}"))
}

/// A rule gives each of its roles on each of its ledgers.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(try_from = "WrittenRule")]
pub struct Rule {
    pub grantee: Grantee,
    pub roles: Roles,
    pub ledgers: Ledgers,
}

/// The callers that a rule matches. Names are compared exactly.
#[derive(Debug, Clone, PartialEq)]
pub enum Grantee {
    Subject(String),
    Group(String),
}

/// A rule as the file has it.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct WrittenRule {
    subject: Option<String>,
    group: Option<String>,
    roles: Vec<String>,
    ledgers: Value,
}

impl TryFrom<WrittenRule> for Rule {
    type Error = String;

    fn try_from(written: WrittenRule) -> Result<Self, String> {
        let grantee = match (written.subject, written.group) {
            (Some(subject), None) if !subject.is_empty() => Grantee::Subject(subject),
            (None, Some(group)) if !group.is_empty() => Grantee::Group(group),
            _ => return Err("a rule needs exactly one of `subject` and `group`, and it must not be empty".into()),
        };
        let (Grantee::Subject(name) | Grantee::Group(name)) = &grantee;
        let in_this_rule = |fault: String| format!("the rule for `{name}`: {fault}");
        let roles = parse_roles(&written.roles).map_err(in_this_rule)?;
        let ledgers = parse_ledgers(&written.ledgers).map_err(in_this_rule)?;
        Ok(Self { grantee, roles, ledgers })
    }
}

fn parse_roles(names: &[String]) -> Result<Roles, String> {
    if names.is_empty() {
        return Err("roles: must contain at least one role".into());
    }
    names.iter().map(|name| name.parse::<Role>().map_err(|malformed| malformed.to_string())).collect()
}

fn parse_ledgers(value: &Value) -> Result<Ledgers, String> {
    match value {
        Value::String(word) if word == "all" => Ok(Ledgers::All),
        Value::Array(numbers) if !numbers.is_empty() && numbers.iter().all(Value::is_integer) => {
            let numbers: Vec<String> = numbers.iter().map(Value::to_string).collect();
            numbers.join(",").parse::<Ledgers>().map_err(|malformed| malformed.to_string())
        }
        _ => Err("ledgers: must be \"all\", or a list of numbers such as [978]".into()),
    }
}
