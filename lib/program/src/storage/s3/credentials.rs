//! Checks the credentials that `object_store` fetches while a program runs.
//!
//! That library panics if a key can't be sent in a header, or if the metadata endpoint responds with a firewall's page.
//! Here both become errors, after which a continuous backup tries again.

use std::{panic::AssertUnwindSafe, sync::Arc};

use futures_util::FutureExt as _;
use object_store::{
    CredentialProvider,
    aws::{AwsCredential, AwsCredentialProvider},
};

use super::variables::is_printable_ascii;

#[derive(Debug)]
pub(super) struct CheckedCredentials(pub(super) AwsCredentialProvider);

#[async_trait::async_trait]
impl CredentialProvider for CheckedCredentials {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let fetched = AssertUnwindSafe(self.0.get_credential()).catch_unwind().await;
        let credential = fetched.map_err(|_panic| malformed())??;
        let token = credential.token.as_deref().unwrap_or_default();
        if !is_printable_ascii(credential.key_id.as_bytes()) || !is_printable_ascii(token.as_bytes()) {
            return Err(malformed());
        }
        Ok(credential)
    }
}

fn malformed() -> object_store::Error {
    let why = "the credentials endpoint returned a malformed response, or its token file is malformed";
    object_store::Error::Generic { store: "S3", source: why.into() }
}
