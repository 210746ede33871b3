//! Tracks the certificates that clients use, so that an operator is warned before one of them expires.

use std::{collections::BTreeMap, time::Duration};

use jangbu_proto::{cluster::v1, identity::Identity};
use jangbu_transport::CertificateInfo;
use tokio::time::Instant;

/// How long a certificate counts as in use after its last call.
const IN_USE_FOR: Duration = Duration::from_secs(3_600);

/// A renewal is overdue in the last fifth of a certificate's lifetime. Tools such as cert-manager renew earlier.
const OVERDUE_SHARE_DIVISOR: i64 = 5;

/// How long before its expiry a renewal is overdue at the earliest. Another team may have to act.
const OVERDUE_S_MAX: i64 = 30 * 86_400;

/// The most identities that are tracked.
const IDENTITIES_MAX: usize = 10_000;

/// The certificate in use that expires first, for each identity.
#[derive(Default)]
pub(super) struct ClientCertificates(BTreeMap<String, Certificate>);

struct Certificate {
    /// When the certificate expires, in seconds since the Unix epoch.
    expires_at_s: i64,
    /// When its renewal becomes overdue, in seconds since the Unix epoch.
    overdue_at_s: i64,
    used_at: Instant,
}

impl ClientCertificates {
    pub(super) fn note_use(&mut self, certificate: &CertificateInfo, now: Instant) {
        let Ok(Identity::Client { grant, .. }) = &certificate.identity else { return };
        let expires_at_s = certificate.expires_at_s;
        let lifetime_s = expires_at_s - certificate.valid_from_s;
        let overdue_at_s = expires_at_s - OVERDUE_S_MAX.min(lifetime_s / OVERDUE_SHARE_DIVISOR);
        let used = Certificate { expires_at_s, overdue_at_s, used_at: now };

        if let Some(known) = self.0.get_mut(&grant.name) {
            if used.expires_at_s <= known.expires_at_s {
                *known = used;
            }
        } else if self.0.len() < IDENTITIES_MAX {
            self.0.insert(grant.name.clone(), used);
        }
    }

    pub(super) fn remove_unused(&mut self, now: Instant) {
        self.0.retain(|_, certificate| now - certificate.used_at < IN_USE_FOR);
    }

    pub(super) fn earliest_expiry_s(&self) -> Option<i64> {
        self.0.values().map(|certificate| certificate.expires_at_s).min()
    }

    /// Returns the certificates that were still being used after their renewal had become overdue. `now_s` is the time
    /// in seconds since the Unix epoch.
    pub(super) fn overdue(&self, now_s: i64) -> Vec<v1::ExpiringCertificate> {
        let mut overdue = Vec::new();
        for (name, certificate) in &self.0 {
            let used_at_s = now_s - certificate.used_at.elapsed().as_secs() as i64;
            if used_at_s >= certificate.overdue_at_s {
                overdue
                    .push(v1::ExpiringCertificate { identity: name.clone(), expires_at_s: certificate.expires_at_s });
            }
        }
        overdue
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_S: i64 = 86_400;

    fn certificate(valid_from_day: i64, expiry_day: i64) -> CertificateInfo {
        let identity = Identity::from_uri("jangbu://test/client/shop?roles=writer&ledgers=all");
        CertificateInfo { identity, valid_from_s: valid_from_day * DAY_S, expires_at_s: expiry_day * DAY_S }
    }

    #[tokio::test(start_paused = true)]
    async fn a_certificate_is_overdue_until_the_last_instance_has_its_successor() {
        let mut certificates = ClientCertificates::default();
        certificates.note_use(&certificate(0, 365), Instant::now());
        certificates.note_use(&certificate(300, 665), Instant::now());
        assert!(certificates.overdue(334 * DAY_S).is_empty());
        assert_eq!(certificates.overdue(335 * DAY_S)[0].expires_at_s, 365 * DAY_S);

        tokio::time::advance(IN_USE_FOR).await;
        certificates.remove_unused(Instant::now());
        certificates.note_use(&certificate(300, 665), Instant::now());
        assert_eq!(certificates.earliest_expiry_s(), Some(665 * DAY_S));
    }

    #[tokio::test(start_paused = true)]
    async fn a_short_lived_certificate_that_was_replaced_in_time_is_not_overdue() {
        let mut certificates = ClientCertificates::default();
        certificates.note_use(&CertificateInfo { expires_at_s: 900, ..certificate(0, 0) }, Instant::now());
        tokio::time::advance(Duration::from_secs(600)).await;
        assert!(certificates.overdue(1_200).is_empty(), "it was last used with a third of its lifetime left");
    }
}
