//! Opens sessions with PostgreSQL, for the migration and for the SQL copy, and converts the database's errors.

mod address;
mod alerts;
mod certificate;
mod servers;
mod tls_settings;

use std::{error::Error as _, io};

use tokio_rustls::rustls::{self, AlertDescription};

pub use self::servers::{Role, Servers};
use crate::failure::{Failure, Kind};

const TLS_ADVICE: &str = "the server must support TLS 1.2 or 1.3 and have a valid certificate for the host in its \
    address. Set sslrootcert or PGSSLROOTCERT to a file containing that certificate or its CA. A certificate that is \
    verified through its CA must have a subjectAltName and must not have CA:TRUE. If the certificate has no host name \
    and the CA is used only for this database, use sslmode=verify-ca";

const CLIENT_CERTIFICATE_ADVICE: &str = "set sslcert or PGSSLCERT to a valid client certificate for this user, issued \
    by a CA that the server trusts, and set sslkey or PGSSLKEY to its key";

const PASSWORD_ADVICE: &str = "the password is taken from the database address, or else from the file in \
    PGPASSWORD_FILE, or else from PGPASSWORD; a trailing newline in PGPASSWORD counts as part of the password";

/// Converts an error of the database into a failure with the fitting exit code.
pub fn failure(error: tokio_postgres::Error) -> Failure {
    let Some(reply) = error.as_db_error() else {
        let what = error.to_string();
        let cause = error.source().map_or_else(|| what.clone(), |cause| cause.to_string());
        let message =
            if what == cause { format!("PostgreSQL: {what}") } else { format!("PostgreSQL: {what}: {cause}") };
        return match what.as_str() {
            _ if refuses_client_certificate(&error) => {
                Failure::new(Kind::Denied, message).advise(CLIENT_CERTIFICATE_ADVICE)
            }
            "error performing TLS handshake" if is_network_error(&error) => Failure::new(Kind::Unavailable, message),
            "error performing TLS handshake" => Failure::new(Kind::Denied, message).advise(TLS_ADVICE),
            "invalid configuration" | "authentication error" => Failure::new(Kind::Denied, message)
                .advise("check the database address; the password is taken from PGPASSWORD_FILE or PGPASSWORD"),
            _ if error.is_closed() => Failure::new(Kind::Unavailable, message).advise(
                "check the PostgreSQL log; the server also terminates the session if a command stalls inside a \
                 transaction",
            ),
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
    let advice = match reply.code().code() {
        "28000" if reply.message().contains("certificate") => Some(CLIENT_CERTIFICATE_ADVICE),
        "28P01" => Some(PASSWORD_ADVICE),
        _ => reply.hint(),
    };
    Failure { advice: advice.map(String::from), ..Failure::new(kind, format!("PostgreSQL: {}", reply.message())) }
}

/// Returns whether the connection itself has failed. An error of TLS is `InvalidData`, and a wrong name is
/// `InvalidInput`.
fn is_network_error(error: &tokio_postgres::Error) -> bool {
    io_cause(error)
        .is_some_and(|cause| !matches!(cause.kind(), io::ErrorKind::InvalidData | io::ErrorKind::InvalidInput))
}

/// Returns whether the server has sent an alert about the client certificate. In TLS 1.3, that alert arrives after the
/// handshake.
fn refuses_client_certificate(error: &tokio_postgres::Error) -> bool {
    let Some(cause) = io_cause(error).and_then(io::Error::get_ref) else { return false };
    let Some(rustls::Error::AlertReceived(alert)) = cause.downcast_ref::<rustls::Error>() else { return false };
    matches!(
        alert,
        AlertDescription::BadCertificate
            | AlertDescription::CertificateExpired
            | AlertDescription::CertificateRequired
            | AlertDescription::CertificateRevoked
            | AlertDescription::CertificateUnknown
            | AlertDescription::DecryptError
            | AlertDescription::UnknownCA
            | AlertDescription::UnsupportedCertificate
    )
}

fn io_cause(error: &tokio_postgres::Error) -> Option<&io::Error> {
    error.source()?.downcast_ref()
}
