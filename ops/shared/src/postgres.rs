//! Opens sessions with PostgreSQL, for the migration and for the SQL copy, and converts the database's errors.

mod certificate;
mod servers;

use std::{error::Error as _, io};

pub use self::servers::{Role, Servers};
use crate::failure::{Failure, Kind};

const TLS_ADVICE: &str = "the server needs TLS 1.3, and a current certificate for the host in its address. \
    PGSSLROOTCERT names a file with that certificate itself, or with its authority. To be trusted by its authority, a \
    certificate must be issued with a subjectAltName and without CA:TRUE";

/// Converts an error of the database into a failure with the fitting exit code.
pub fn failure(error: tokio_postgres::Error) -> Failure {
    let Some(reply) = error.as_db_error() else {
        let what = error.to_string();
        let cause = crate::failure::root_cause(&error);
        let message =
            if what == cause { format!("PostgreSQL: {what}") } else { format!("PostgreSQL: {what}: {cause}") };
        return match what.as_str() {
            "error performing TLS handshake" if is_network_error(&error) => Failure::new(Kind::Unavailable, message),
            "error performing TLS handshake" => Failure::new(Kind::Denied, message).advise(TLS_ADVICE),
            "invalid configuration" | "authentication error" => Failure::new(Kind::Denied, message)
                .advise("check the database's address; the password comes from PGPASSWORD"),
            _ if error.is_closed() => Failure::new(Kind::Unavailable, message)
                .advise("see PostgreSQL's log: it also ends the session of a command that stalls in a transaction"),
            _ if what.contains("server") => Failure::new(Kind::Unavailable, message),
            _ => Failure::general(message),
        };
    };

    // The SQLSTATE codes are listed in https://www.postgresql.org/docs/current/errcodes-appendix.html
    let kind = match reply.code().code().as_bytes() {
        [b'2', b'8', ..] | b"42501" => Kind::Denied,
        [b'0', b'8', ..] | [b'4', b'0', ..] | [b'5', b'7', ..] | b"53300" | b"55P03" | b"25P03" => Kind::Unavailable,
        [b'4', b'2', ..] | [b'2', b'2', ..] | b"3D000" | b"3F000" | b"25006" => Kind::Usage,
        _ => Kind::General,
    };
    Failure { advice: reply.hint().map(String::from), ..Failure::new(kind, format!("PostgreSQL: {}", reply.message())) }
}

/// Returns whether the connection itself has failed. An error of TLS is `InvalidData`, and a wrong name is
/// `InvalidInput`.
fn is_network_error(error: &tokio_postgres::Error) -> bool {
    let cause = error.source().and_then(|cause| cause.downcast_ref::<io::Error>());
    cause.is_some_and(|cause| !matches!(cause.kind(), io::ErrorKind::InvalidData | io::ErrorKind::InvalidInput))
}
