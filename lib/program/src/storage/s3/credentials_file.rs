//! Reads an access key from the file in `AWS_SHARED_CREDENTIALS_FILE`, which has the format of `~/.aws/credentials`.
//!
//! The file is read for each request, so a rotated key takes effect without a restart.

use std::{collections::BTreeMap, env, path::Path, sync::Arc};

use object_store::{
    CredentialProvider,
    aws::{AmazonS3ConfigKey as Key, AwsCredential},
};

use super::variables::{self, Variable, is_printable_ascii};
use crate::{failure::Failure, secret_file::SecretFile};

const VARIABLE: &str = "AWS_SHARED_CREDENTIALS_FILE";

#[derive(Debug)]
pub(super) struct CredentialsFile(SecretFile<Arc<AwsCredential>>);

impl CredentialsFile {
    /// Opens the file, if one is named. As in Amazon's own tools, an access key among the `others` takes precedence.
    pub(super) fn from_environment(others: &[Variable]) -> Result<Option<CredentialsFile>, Failure> {
        let path = env::var_os(VARIABLE).unwrap_or_default();
        let has_access_key = others.iter().any(|variable| matches!(variable.key, Key::AccessKeyId));
        if path.is_empty() || has_access_key {
            return Ok(None);
        }
        match SecretFile::open(Path::new(&path), parse_selected_profile) {
            Ok(file) => Ok(Some(CredentialsFile(file))),
            Err(failure) => Err(variables::invalid(VARIABLE, &format!("can't be used: {failure}"))),
        }
    }
}

#[async_trait::async_trait]
impl CredentialProvider for CredentialsFile {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        Ok(self.0.current())
    }
}

/// Returns the access key of the profile that `AWS_PROFILE` selects.
fn parse_selected_profile(text: &str) -> Result<Arc<AwsCredential>, String> {
    let selected = env::var("AWS_PROFILE").unwrap_or_default();
    let profile = if selected.is_empty() { "default" } else { selected.as_str() };
    let settings = settings_of(profile, text);
    // `object_store` sends these values in headers.
    if !settings.values().all(|value| is_printable_ascii(value.as_bytes())) {
        return Err(format!("the profile [{profile}] contains a character that isn't printable ASCII"));
    }

    let required = |name: &str| settings.get(name).cloned().ok_or(format!("the profile [{profile}] has no {name}"));
    Ok(Arc::new(AwsCredential {
        key_id: required("aws_access_key_id")?,
        secret_key: required("aws_secret_access_key")?,
        token: settings.get("aws_session_token").cloned(),
    }))
}

/// Returns the `name = value` lines that follow the heading `[profile]`, except those with an empty value.
fn settings_of(profile: &str, text: &str) -> BTreeMap<String, String> {
    let heading = format!("[{profile}]");
    let mut settings = BTreeMap::new();
    let mut is_in_profile = false;
    for line in text.lines().map(str::trim) {
        if line.starts_with('[') {
            is_in_profile = line.starts_with(heading.as_str());
            continue;
        }
        let Some((name, value)) = line.split_once('=') else { continue };
        let is_comment = line.starts_with(['#', ';']);
        if is_in_profile && !is_comment && !value.is_empty() {
            settings.insert(name.trim().to_ascii_lowercase(), value.trim().to_owned());
        }
    }
    settings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_settings_of_the_selected_profile_are_read() {
        let text = "[default]\r\n# name = old\r\nName = a==\r\nempty =\r\n\r\n[default-2]\nname=b\nother=c";
        assert_eq!(settings_of("default", text), BTreeMap::from([("name".to_owned(), "a==".to_owned())]));
        assert_eq!(settings_of("default-2", text)["name"], "b");
        assert!(settings_of("missing", text).is_empty());
    }
}
