//! The error of a named step or group, which shows the account that caused a refusal by its name.

use std::fmt;

use crate::{ClientError, GroupError, StepError};

/// The reason why a step, or a group of steps, didn't complete as requested.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error<E = StepError> {
    /// The error that the numeric form of the call would have had.
    pub error: E,
    /// The name of the account that caused a refusal, if it has a name.
    pub account_name: Option<String>,
}

impl<E: From<ClientError>> From<ClientError> for Error<E> {
    fn from(error: ClientError) -> Self {
        Error { error: error.into(), account_name: None }
    }
}

impl From<Error> for StepError {
    fn from(named: Error) -> StepError {
        named.error
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.error.describe(self.account_name.as_deref()))
    }
}

impl fmt::Display for Error<GroupError> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.error.write(f, self.account_name.as_deref())
    }
}

impl std::error::Error for Error {}

impl std::error::Error for Error<GroupError> {}
