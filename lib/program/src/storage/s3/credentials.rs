//! Checks the credentials that `object_store` fetches while a program runs.
//!
//! If a key can't be sent in a header, or the metadata endpoint responds with a firewall's page, that library reports
//! only an invalid header value. The error from this module names the cause. A continuous backup then tries again.

use std::{error::Error, iter, sync::Arc};

use object_store::{
    CredentialProvider,
    aws::{AwsCredential, AwsCredentialProvider},
    client::{HttpError, HttpErrorKind},
};

use super::variables::is_printable_ascii;

#[derive(Debug)]
pub(super) struct CheckedCredentials(pub(super) AwsCredentialProvider);

#[async_trait::async_trait]
impl CredentialProvider for CheckedCredentials {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let credential = match self.0.get_credential().await {
            Err(error) if is_invalid_request(&error) => return Err(malformed()),
            fetched => fetched?,
        };
        let token = credential.token.as_deref().unwrap_or_default();
        if !is_printable_ascii(credential.key_id.as_bytes()) || !is_printable_ascii(token.as_bytes()) {
            return Err(malformed());
        }
        Ok(credential)
    }
}

/// Returns whether a request couldn't be built from an earlier response or from the token file.
fn is_invalid_request(error: &object_store::Error) -> bool {
    iter::successors(error.source(), |&error| error.source())
        .filter_map(|error| error.downcast_ref::<HttpError>())
        .any(|error| error.kind() == HttpErrorKind::InvalidRequest)
}

fn malformed() -> object_store::Error {
    let why = "the credentials endpoint returned a malformed response, or its token file is malformed";
    object_store::Error::Generic { store: "S3", source: why.into() }
}
