//! The limits on how a tenant's admin may change the declarations of its ledgers.
//!
//! The leader checks them before the state's own checks, one change at a time (`administration.rs`).
//!
//! Invariants
//! * A tenant can't declare a new ledger, so it can't claim a name or test whether another tenant has it.
//! * One tenant can't use up the space for the declarations of other tenants, and all tenants together can't use up
//!   the space that is reserved for admins of all ledgers.
//!
//! Not here: the rules for all callers (`raft-store/control/src/ledgers.rs`).

use jangbu_proto::{chart::Charts, cluster::v1::DeclareLedger, jangbu::v1::Declaration, reason};
use jangbu_raft_store::control::DECLARATIONS_BYTES_MAX;
use prost::Message as _;

use crate::error::CallError;

/// The size up to which a tenant can grow the declarations of its ledgers together: a sixty-fourth of all space.
pub(crate) const TENANT_BYTES_MAX: usize = 64 << 10;

/// How much of the space for declarations only admins of all ledgers can use.
pub(crate) const RESERVED_BYTES: usize = 1 << 20;

/// Refuses a change that a tenant with the `granted` ledgers may not make. The changed ledger must be one of them.
pub(super) fn check_change_by_tenant(
    charts: &Charts,
    granted: &[u32],
    declare: &DeclareLedger,
) -> Result<(), CallError> {
    // The state refuses a command without a declaration.
    let Some(new) = &declare.declaration else { return Ok(()) };
    let denied = |action: &str| {
        CallError::denied(reason::LEDGER_NOT_GRANTED, format!("only an admin of all ledgers can {action}"))
    };
    let old = charts.get(new.number).ok_or_else(|| denied("declare a new ledger"))?;
    if declare.correct {
        return Err(denied("correct a declaration"));
    }

    let added_bytes = new.encoded_len().saturating_sub(old.encoded_len());
    if added_bytes == 0 {
        return Ok(());
    }
    let own = charts.iter().filter(|declaration| granted.contains(&declaration.number));
    let own_bytes: usize = own.map(Declaration::encoded_len).sum();
    let all_bytes: usize = charts.iter().map(Declaration::encoded_len).sum();
    let cause = if own_bytes + added_bytes > TENANT_BYTES_MAX {
        format!("the declarations of this tenant would exceed {TENANT_BYTES_MAX} bytes")
    } else if all_bytes + added_bytes > DECLARATIONS_BYTES_MAX - RESERVED_BYTES {
        "the remaining space for declarations is reserved".to_owned()
    } else {
        return Ok(());
    };
    Err(CallError::precondition(reason::REFUSED, format!("{cause}; ask an admin of all ledgers to make this change")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ledger(number: u32, label_bytes: usize) -> Declaration {
        Declaration { name: format!("l{number}"), number, label: "x".repeat(label_bytes), ..Declaration::default() }
    }

    #[test]
    fn a_tenant_only_extends_its_declarations_and_only_within_its_share() {
        let refusal = |charts: &Charts, declaration, correct| {
            let declare = DeclareLedger { declaration: Some(declaration), correct };
            check_change_by_tenant(charts, &[1, 2, 3], &declare)
                .err()
                .map(|error| error.to_string())
                .unwrap_or_default()
        };
        let mut charts = Charts::from_iter([ledger(1, 100), ledger(2, 40_000), ledger(9, 40_000)]);
        assert_eq!(refusal(&charts, ledger(1, 20_000), false), "");
        assert!(refusal(&charts, ledger(1, 30_000), false).contains("this tenant would exceed"));
        assert!(refusal(&charts, ledger(1, 100), true).contains("correct a declaration"));
        let foreign_name = Declaration { name: "l9".into(), ..ledger(3, 0) };
        assert_eq!(refusal(&charts, foreign_name, false), "only an admin of all ledgers can declare a new ledger");

        charts.insert(ledger(9, DECLARATIONS_BYTES_MAX - RESERVED_BYTES));
        assert!(refusal(&charts, ledger(1, 101), false).contains("is reserved"));
        assert_eq!(refusal(&charts, ledger(1, 0), false), "");
    }
}
