//! The quota settings, which cap the number of client-created records that each replica must keep in memory, both in
//! total and per ledger.
//!
//! Only the quotas that an operator has set are stored. The others take their default values.
//!
//! Not here: the current usage (`ledger/src/usage.rs`), and enforcement (`node/src/group/quotas.rs`). Quotas are
//! checked before a request is proposed, never when an entry is applied.

use std::collections::BTreeMap;

use jangbu_proto::cluster::v1::{Quota, Resource};

/// The ledger number under which a quota applies to each ledger that has no quota of its own. No account is in ledger
/// 0.
pub const EACH_LEDGER: u32 = 0;

/// The highest value to which a quota can be set. Accounts are numbered in 32 bits, and requests in flight may
/// overshoot a quota.
const MAX_MAX: u64 = 2_000_000_000;

/// The number of quotas that may be set: two for each of as many ledgers as the default allows.
const QUOTAS_MAX: usize = 20_000;

/// Returns the default quota of one ledger, or of all ledgers together if `ledger` is `None`.
///
/// The defaults fit the memory of the example deployments (`node/tests/in_process/deployment.rs`), and a ledger of five
/// million accounts stays below the alert at 80 %.
fn default_max(resource: Resource, ledger: Option<u32>) -> u64 {
    match (resource, ledger) {
        (Resource::Accounts | Resource::Pendings, None) => 10_000_000,
        (Resource::Accounts, Some(_)) => 7_000_000,
        (Resource::Pendings, Some(_)) => 5_000_000,
        // The reply to `Verify` has a row for each ledger, and must fit into a message.
        (Resource::Ledgers, None) => 10_000,
        (Resource::Ledgers, Some(_)) | (Resource::Unspecified, _) => 0,
    }
}

/// The quotas that were set, by resource and ledger. A quota without a ledger applies to all ledgers together.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Quotas(BTreeMap<(Resource, Option<u32>), u64>);

impl Quotas {
    /// Returns the maximum that applies to a ledger, or to all ledgers together if `ledger` is `None`.
    pub fn max(&self, resource: Resource, ledger: Option<u32>) -> u64 {
        if let Some(max) = self.0.get(&(resource, ledger)) {
            return *max;
        }
        if ledger.is_some()
            && let Some(max) = self.0.get(&(resource, Some(EACH_LEDGER)))
        {
            return *max;
        }
        default_max(resource, ledger)
    }

    pub fn is_set(&self, resource: Resource, ledger: Option<u32>) -> bool {
        self.0.contains_key(&(resource, ledger))
    }

    /// Returns the quotas that were set, without the defaults.
    pub fn iter(&self) -> impl Iterator<Item = Quota> {
        self.0.iter().map(|(&(resource, ledger), &max)| Quota { resource: resource.into(), ledger, max: Some(max) })
    }

    /// Sets a quota, or resets it to its default if `quota` has no maximum. A maximum may be below the current usage.
    pub(crate) fn set(&mut self, quota: Quota) -> Result<(), String> {
        self.check(&quota)?;
        let key = (quota.resource(), quota.ledger);
        match quota.max {
            Some(max) => self.0.insert(key, max),
            None => self.0.remove(&key),
        };
        Ok(())
    }

    /// Fails with the refusal if `quota` is invalid, or if there is no room for another quota.
    pub(crate) fn check(&self, quota: &Quota) -> Result<(), String> {
        let resource = quota.resource();
        if resource == Resource::Unspecified {
            return Err("resource: is required".into());
        }
        if resource == Resource::Ledgers && quota.ledger.is_some() {
            return Err("ledger: must be omitted, because the quota on ledgers applies to the whole cluster".into());
        }

        // A reset to the default is always allowed.
        let Some(max) = quota.max else { return Ok(()) };
        if max > MAX_MAX {
            return Err(format!("max: must be at most {MAX_MAX}, but is {max}"));
        }
        if self.0.len() >= QUOTAS_MAX && !self.is_set(resource, quota.ledger) {
            return Err(format!("{QUOTAS_MAX} quotas are set already"));
        }
        Ok(())
    }

    pub(crate) fn of(set: Vec<Quota>) -> Quotas {
        Quotas(set.into_iter().map(|quota| ((quota.resource(), quota.ledger), quota.max())).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn quota(resource: Resource, ledger: Option<u32>, max: Option<u64>) -> Quota {
        Quota { resource: resource.into(), ledger, max }
    }

    #[test]
    fn by_default_one_ledger_cannot_use_up_the_quota_of_all() {
        let quotas = Quotas::default();
        for resource in [Resource::Accounts, Resource::Pendings] {
            assert!(quotas.max(resource, Some(700)) <= quotas.max(resource, None) * 3 / 4, "{resource:?}");
        }
    }

    #[test]
    fn a_ledger_has_its_own_quota_or_that_of_each_ledger() {
        let mut quotas = Quotas::default();
        quotas.set(quota(Resource::Accounts, Some(EACH_LEDGER), Some(10))).unwrap();
        quotas.set(quota(Resource::Accounts, Some(700), Some(20))).unwrap();
        let maxima =
            |quotas: &Quotas| [Some(700), Some(710), None].map(|ledger| quotas.max(Resource::Accounts, ledger));
        assert_eq!(maxima(&quotas), [20, 10, 10_000_000]);
        assert_eq!(Quotas::of(quotas.iter().collect()), quotas);
        quotas.set(quota(Resource::Accounts, Some(700), None)).unwrap();
        assert_eq!(maxima(&quotas), [10, 10, 10_000_000]);
    }

    #[test]
    fn an_invalid_quota_is_refused_by_its_field() {
        let mut quotas = Quotas::default();
        for (invalid, field) in [
            (quota(Resource::Unspecified, None, Some(1)), "resource:"),
            (quota(Resource::Ledgers, Some(700), Some(1)), "ledger:"),
            (quota(Resource::Accounts, None, Some(MAX_MAX + 1)), "max:"),
        ] {
            assert!(quotas.set(invalid).unwrap_err().starts_with(field), "{invalid:?}");
        }
        assert_eq!(quotas, Quotas::default());
    }
}
