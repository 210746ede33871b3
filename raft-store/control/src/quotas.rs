//! Quotas: the maximums of what clients can make every replica hold in memory, in all and per ledger.
//!
//! Only the quotas that an operator has set are stored; the others have defaults.
//!
//! Not here: the usage (`ledger/src/usage.rs`), and what is refused beyond a quota (`node/src/group/quotas.rs`). Applying an entry
//! never reads a quota.

use std::collections::BTreeMap;

use jangbu_proto::cluster::v1::{Quota, Resource};

/// In place of a ledger: each one that has no quota of its own. No account is in ledger 0.
pub const EACH_LEDGER: u32 = 0;

/// The highest maximum: accounts are numbered in 32 bits, and requests in flight may overshoot.
const MAX_MAX: u64 = 2_000_000_000;

/// The number of quotas that may be set: two for each of as many ledgers as the default allows.
const QUOTAS_MAX: usize = 20_000;

/// The defaults. They fit the memory of the example deployments (`node/tests/in_process/deployment.rs`), and a ledger of five
/// million accounts stays below the alert at 80 %.
fn default_max(resource: Resource, ledger: Option<u32>) -> u64 {
    match (resource, ledger) {
        (Resource::Accounts | Resource::Pendings, None) => 10_000_000,
        (Resource::Accounts, Some(_)) => 7_000_000,
        (Resource::Pendings, Some(_)) => 5_000_000,
        // The reply to `Verify` has a row for each, and must fit into a message.
        (Resource::Ledgers, None) => 10_000,
        (Resource::Ledgers, Some(_)) | (Resource::Unspecified, _) => 0,
    }
}

/// The quotas that were set, by resource and ledger. No ledger: of all together.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Quotas(BTreeMap<(Resource, Option<u32>), u64>);

impl Quotas {
    /// The maximum that applies to a ledger, or without one to all together.
    pub fn max(&self, resource: Resource, ledger: Option<u32>) -> u64 {
        let set = |ledger| self.0.get(&(resource, ledger)).copied();
        set(ledger).or_else(|| set(ledger.and(Some(EACH_LEDGER)))).unwrap_or_else(|| default_max(resource, ledger))
    }

    pub fn is_set(&self, resource: Resource, ledger: Option<u32>) -> bool {
        self.0.contains_key(&(resource, ledger))
    }

    /// Those that were set.
    pub fn iter(&self) -> impl Iterator<Item = Quota> {
        self.0.iter().map(|(&(resource, ledger), &max)| Quota { resource: resource.into(), ledger, max: Some(max) })
    }

    /// Sets a quota, or without a maximum returns it to its default. A maximum may be below the usage.
    pub(crate) fn set(&mut self, quota: Quota) -> Result<(), String> {
        self.check(&quota)?;
        let key = (quota.resource(), quota.ledger);
        match quota.max {
            Some(max) => self.0.insert(key, max),
            None => self.0.remove(&key),
        };
        Ok(())
    }

    pub(crate) fn check(&self, quota: &Quota) -> Result<(), String> {
        let key = (quota.resource(), quota.ledger);
        match (key, quota.max) {
            ((Resource::Unspecified, _), _) => Err("resource: is unspecified".into()),
            ((Resource::Ledgers, Some(_)), _) => Err("ledger: the quota of ledgers is of the cluster".into()),
            (_, Some(max)) if max > MAX_MAX => Err(format!("max: {max} is above {MAX_MAX}")),
            (_, Some(_)) if self.0.len() >= QUOTAS_MAX && !self.0.contains_key(&key) => {
                Err(format!("{QUOTAS_MAX} quotas are set already"))
            }
            _ => Ok(()),
        }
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
