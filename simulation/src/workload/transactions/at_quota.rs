//! Generates requests of which a small quota of pending transfers must refuse a part.

use crate::{
    auditor::records::{transfer_flags as tf, *},
    client_adapter::labelled_step,
    workload::{
        Generator,
        items::{LEDGERS, Party},
    },
};

const LEDGER: u32 = LEDGERS[0];

/// The longest chain that a client still batches.
const CHAIN_LENGTH: usize = 16;

/// The timeout of the holds that count towards the quota, in seconds. It is short, so that they soon free their room.
const SHORT_TIMEOUT: u32 = 1;

/// A hold without a timeout doesn't count towards the quota.
const NO_TIMEOUT: u32 = 0;

impl Generator {
    /// Returns holds that fill any room below 62 exactly. Those that would fit alone are too many together.
    pub fn holds_beyond_quota(&mut self) -> Vec<Step> {
        let legs_counts = [16, 16, 8, 8, 4, 4, 2, 2, 1, 1];
        legs_counts.into_iter().map(|legs_count| self.hold_from_bank(legs_count, SHORT_TIMEOUT)).collect()
    }

    pub fn void_of(&mut self, hold: &Step) -> Step {
        self.first_attempt(hold.transaction, Action::Void)
    }

    /// Returns three calls that a client batches. The middle one is large, and only it needs room in a quota.
    pub fn batch_beyond_quota(&mut self) -> [Op; 3] {
        if self.rng.percent(70) {
            let holds = [
                self.hold_from_bank(1, NO_TIMEOUT),
                self.hold_from_bank(LEGS_MAX, SHORT_TIMEOUT),
                self.hold_from_bank(1, NO_TIMEOUT),
            ];
            return holds.map(|hold| Op::CreateSteps(vec![hold]));
        }

        let mut chain = Vec::new();
        for _ in 0..CHAIN_LENGTH {
            let flags = tf::PENDING | tf::LINKED;
            chain.push(Transfer { flags, timeout: SHORT_TIMEOUT, ..self.transfer_from_bank() });
        }
        chain[CHAIN_LENGTH - 1].flags = tf::PENDING;
        [vec![self.transfer_from_bank()], chain, vec![self.transfer_from_bank()]].map(Op::CreateTransfers)
    }

    /// Returns a new hold that books one pending transfer of one unit for each source.
    fn hold_from_bank(&mut self, sources_count: usize, timeout: u32) -> Step {
        let id = TransactionId { ledger: LEDGER, ..self.new_transaction() };
        let action = Action::Hold { items: vec![self.items(id).paid_by_bank(sources_count)], timeout };
        labelled_step(id, 1, Body { action, effective_at: None, paid_by: None, text: Text::default() })
    }

    fn transfer_from_bank(&mut self) -> Transfer {
        Transfer {
            id: self.new_id(),
            debit_account_id: Party::Bank.id(LEDGER),
            credit_account_id: Party::Fees.id(LEDGER),
            amount: 1,
            ledger: LEDGER,
            code: 1,
            ..Transfer::default()
        }
    }
}
