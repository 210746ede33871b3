//! Reads and checks the `AWS_` variables that configure a bucket.
//!
//! `object_store` puts their values into URLs and headers unchecked, and its errors don't name the variable.
//!
//! Invariants
//! * An error names the variable, and doesn't quote its value, which may be a secret.
//! * A bucket is reached in plain text only if `AWS_ALLOW_HTTP` allows that.
//! * No role is used in place of the profile in `AWS_PROFILE`, and `AWS_EC2_METADATA_DISABLED` is honoured.

use std::{env, fs};

use http::Uri;
use object_store::aws::AmazonS3ConfigKey as Key;

use crate::{failure::Failure, http_client::parse_url};

/// The length of the longest value. It is enough for a session token, and keeps a URL below its limit of 64 KiB.
const VALUE_BYTES_MAX: usize = 8 << 10;

/// A variable that `object_store` knows.
pub(super) struct Variable {
    pub(super) name: String,
    pub(super) key: Key,
    pub(super) value: String,
}

/// Returns the variables that are set. Fails if one is malformed.
pub(super) fn read() -> Result<Vec<Variable>, Failure> {
    if !in_lower_case("AWS_PROXY_URL").is_empty() {
        return Err(invalid("AWS_PROXY_URL", "isn't supported: specify the proxy in HTTPS_PROXY"));
    }
    let allows_http = is_true("AWS_ALLOW_HTTP")?;
    let mut variables = Vec::new();
    for (name, value) in env::vars_os() {
        let name = name.to_string_lossy().into_owned();
        let Some(key) = key_of(&name) else { continue };
        // An empty variable counts as unset. But without its endpoint, a backup would go to Amazon instead.
        if value.is_empty() && !matches!(key, Key::Endpoint | Key::S3Endpoint) {
            continue;
        }
        let value = value.to_string_lossy().into_owned();
        let variable = Variable { name, key, value };
        variable.check(allows_http).map_err(|why| invalid(&variable.name, why))?;
        variables.push(variable);
    }
    Ok(variables)
}

/// Fails if `object_store` would use a role that the environment rules out. It ignores the two variables that do so.
///
/// Without an access key, it takes the first of these: a web identity, a container's role, and the machine's role.
pub(super) fn check_use_of_role(variables: &[Variable]) -> Result<(), Failure> {
    let has = |key: Key| variables.iter().any(|variable| variable.key == key);
    // As in Amazon's own tools, an access key in the environment takes precedence over a profile.
    if has(Key::AccessKeyId) {
        return Ok(());
    }
    if !in_lower_case("AWS_PROFILE").is_empty() {
        let why = "selects a profile, but AWS_SHARED_CREDENTIALS_FILE doesn't specify the file with its access key";
        return Err(invalid("AWS_PROFILE", why));
    }

    let has_web_identity = has(Key::WebIdentityTokenFile) && has(Key::RoleArn);
    let has_container_role = has(Key::ContainerCredentialsRelativeUri)
        || (has(Key::ContainerCredentialsFullUri) && has(Key::ContainerAuthorizationTokenFile));
    if !has_web_identity && !has_container_role && is_true("AWS_EC2_METADATA_DISABLED")? {
        let why = "forbids using the machine's role, and no access key is set";
        return Err(invalid("AWS_EC2_METADATA_DISABLED", why));
    }
    Ok(())
}

/// Returns the setting that a variable makes, or `None` for a variable of another program.
fn key_of(name: &str) -> Option<Key> {
    if !name.starts_with("AWS_") {
        return None;
    }
    match name.to_ascii_lowercase().parse().ok()? {
        // The command line names the bucket, and `http_client.rs` configures the client.
        Key::Bucket | Key::Client(_) => None,
        key => Some(key),
    }
}

impl Variable {
    /// Returns the URL if this variable names the endpoint that gives a machine or a container its credentials.
    pub(super) fn credential_endpoint(&self) -> Option<Uri> {
        match self.key {
            Key::MetadataEndpoint | Key::ContainerCredentialsFullUri => self.value.parse().ok(),
            _ => None,
        }
    }

    fn check(&self, allows_http: bool) -> Result<(), &'static str> {
        let value = self.value.as_str();
        if value.len() > VALUE_BYTES_MAX {
            return Err("is longer than 8 KiB");
        }
        let is_file = matches!(self.key, Key::WebIdentityTokenFile | Key::ContainerAuthorizationTokenFile);
        if value != value.trim() || !(is_file || is_printable_ascii(value.as_bytes())) {
            return Err(
                "contains a line break, a character that isn't printable ASCII, or a leading or trailing space",
            );
        }

        match self.key {
            Key::Endpoint | Key::S3Endpoint if is_plain_text(value)? && !allows_http => {
                Err("uses unencrypted HTTP: set AWS_ALLOW_HTTP=true to allow this")
            }
            Key::StsEndpoint if is_plain_text(value)? => Err("must begin with https://"),
            Key::MetadataEndpoint | Key::ContainerCredentialsFullUri if parse_url(value).is_none() => Err(NOT_A_URL),
            Key::ContainerCredentialsRelativeUri if !is_path(value) => Err("is not a valid URL path"),
            Key::ContainerAuthorizationTokenFile => check_token_file(value),
            Key::Region | Key::DefaultRegion if !fits_in_host_name(value) => {
                Err("is not a valid region name, such as eu-central-1")
            }
            _ => Ok(()),
        }
    }
}

const NOT_A_URL: &str = "is not a URL of the form https://HOST[:PORT][/PATH]";

/// Returns whether an endpoint's URL has the scheme `http`. Fails unless a path can be appended to the URL.
fn is_plain_text(endpoint: &str) -> Result<bool, &'static str> {
    match parse_url(endpoint) {
        Some(url) if url.query().is_none() && url.fragment().is_none() => Ok(url.scheme() == "http"),
        _ => Err(NOT_A_URL),
    }
}

fn is_path(text: &str) -> bool {
    text.starts_with('/') && parse_url(&format!("http://localhost{text}")).is_some()
}

/// Checks a file whose whole content is sent as a header.
fn check_token_file(path: &str) -> Result<(), &'static str> {
    match fs::read(path) {
        Ok(token) if !is_printable_ascii(&token) => {
            Err("points to a file that contains a line break or a character that isn't printable ASCII")
        }
        // If the file is needed and can't be read, `object_store` reports that.
        _ => Ok(()),
    }
}

/// Returns whether a text can be sent in a header.
pub(super) fn is_printable_ascii(text: &[u8]) -> bool {
    text.iter().all(|byte| (b' '..=b'~').contains(byte))
}

/// Returns whether a region's or a bucket's name can be a part of a host name.
pub(super) fn fits_in_host_name(name: &str) -> bool {
    let is_allowed = |character: char| character.is_ascii_alphanumeric() || matches!(character, '.' | '-' | '_');
    name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.chars().all(is_allowed)
        && parse_url(&format!("https://{name}.example")).is_some()
}

fn is_true(name: &str) -> Result<bool, Failure> {
    match in_lower_case(name).as_str() {
        "true" => Ok(true),
        "false" | "" => Ok(false),
        _ => Err(invalid(name, "must be true or false")),
    }
}

/// Returns whether uploads have a checksum. The variable and its values are those of Amazon's own SDKs.
pub(super) fn wants_checksums() -> Result<bool, Failure> {
    const NAME: &str = "AWS_REQUEST_CHECKSUM_CALCULATION";
    match in_lower_case(NAME).as_str() {
        "when_supported" | "" => Ok(true),
        "when_required" => Ok(false),
        _ => Err(invalid(NAME, "must be when_supported or when_required")),
    }
}

fn in_lower_case(name: &str) -> String {
    env::var_os(name).unwrap_or_default().to_string_lossy().to_lowercase()
}

pub(super) fn invalid(name: &str, why: &str) -> Failure {
    Failure::usage(format!("{name} {why}"))
        .advise("correct or unset the variable: see \"S3\" in docs/operating/backup.md")
}
