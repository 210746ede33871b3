//! Tenants: callers whose access is restricted to specific ledgers. Each tenant has its own limits, so that it can't
//! starve other callers.

/// A tenant, identified by the first ledger that it was granted. Callers with the same first ledger are one tenant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Tenant(pub u32);

/// Whose limits a call counts against.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// No tenant's limits apply, as for a caller that was granted all ledgers.
    AllLedgers,
    Tenant(Tenant),
}

impl Scope {
    /// Decodes the number that the transport keeps for a connection's caller. No ledger has the number 0.
    pub fn from_key(key: u32) -> Self {
        match key {
            0 => Self::AllLedgers,
            ledger => Self::Tenant(Tenant(ledger)),
        }
    }
}
