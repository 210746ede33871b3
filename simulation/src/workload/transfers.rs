//! Draws the transfers of the habits that use the main ledger, and puts them into requests.
//!
//! Most transfers are variations of a small payment from a wallet. Wallets can't be overdrawn, the bank funds them, and
//! vaults have a limit on their credits. Many transfers are drawn to be refused, so that runs reach every status.
//!
//! Not here: the accounts, and which habit uses which function (`workload.rs`).

use super::{
    BANK, FIRST_FUNDING_ID, FOREIGN_ACCOUNTS, FOREIGN_LEDGER, Generator, MAIN_LEDGER, MERCHANTS, VAULTS, draw_text,
};
use crate::{
    auditor::records::{transfer_flags as tf, *},
    time::NS_PER_SECOND,
};

/// All clients refund the same original, and move on after so many refunds: more than most originals allow.
const REFUNDS_PER_ORIGINAL: usize = 8;

/// Payments have the codes 1 to 3, so a post, void or refund with this code differs from the transfer that it names.
const OTHER_CODE: u16 = 7;

/// No wallet is funded with this much.
const UNAFFORDABLE_AMOUNT: u128 = 100_000;

impl Generator {
    /// Draws a request with one or more unlinked transfers, each from `draw`.
    pub(super) fn transfers(&mut self, mut draw: impl FnMut(&mut Self) -> Transfer) -> Op {
        let count = if self.rng.percent(40) { 1 } else { self.rng.range(1, self.plan.events_max) };
        Op::CreateTransfers((0..count).map(|_| draw(self)).collect())
    }

    /// Draws a request with a few chains of transfers from `draw`. Some chains fail, and a few lack their end.
    pub(super) fn chains(&mut self, mut draw: impl FnMut(&mut Self) -> Transfer) -> Op {
        let mut events = Vec::new();
        let chains_count = self.rng.range(1, 3);
        for _ in 0..chains_count {
            let length = self.rng.range(1, 5);
            for position in 1..=length {
                let mut event = draw(self);
                // This makes the chain fail. The bank has no limit, and would pay the amount.
                if self.rng.percent(10) && event.debit_account_id != BANK {
                    event.amount = UNAFFORDABLE_AMOUNT;
                }
                if position < length || self.rng.percent(4) {
                    event.flags |= tf::LINKED;
                }
                events.push(event);
            }
        }
        Op::CreateTransfers(events)
    }

    pub(super) fn transfers_or_chains(&mut self, draw: impl FnMut(&mut Self) -> Transfer) -> Op {
        if self.rng.percent(30) { self.chains(draw) } else { self.transfers(draw) }
    }

    /// Draws a payment from a wallet, or a top-up of a wallet from the bank.
    pub(super) fn payment(&mut self) -> Transfer {
        let is_top_up = self.rng.below(10) < 3;
        let from = if is_top_up { BANK } else { self.wallet() };
        let mut to = if is_top_up { self.wallet() } else { self.any_account() };
        // The rules refuse a payment to the same account, so only a few such payments are kept.
        if to == from && self.rng.percent(95) {
            to = *self.rng.pick(MERCHANTS);
        }

        // One large top-up would end the competition for a wallet's money for the rest of the run.
        let amount = if is_top_up { self.rng.range(1, 9).into() } else { self.amount() };
        Transfer {
            id: self.new_id(),
            debit_account_id: from,
            credit_account_id: to,
            amount,
            user_data_128: u128::from(self.rng.below(3)),
            user_data_64: self.rng.below(3),
            user_data_32: self.rng.below(3) as u32,
            ledger: MAIN_LEDGER,
            code: self.rng.range(1, 3) as u16,
            text: draw_text(&mut self.rng),
            ..Transfer::default()
        }
    }

    /// Draws mostly a small amount, and sometimes zero or more than a wallet usually has.
    fn amount(&mut self) -> u128 {
        match self.rng.below(20) {
            0 => 0,
            1 => 1_000,
            _ => u128::from(self.rng.range(1, 9)),
        }
    }

    /// Draws a post or void of a recent pending transfer, or a new pending transfer with a long timeout or none.
    pub(super) fn two_phase(&mut self) -> Transfer {
        match self.recent_pending() {
            Some(held) if self.rng.percent(60) => self.post_or_void(&held),
            _ => {
                let timeout = if self.rng.percent(50) { 0 } else { self.rng.range(3, 40) as u32 };
                Transfer { flags: tf::PENDING, timeout, ..self.payment() }
            }
        }
    }

    /// Draws a pending transfer that expires within two seconds, or a post or void that may race with an expiry.
    pub(super) fn expiring(&mut self) -> Transfer {
        match self.recent_pending() {
            Some(held) if self.rng.percent(40) => self.post_or_void(&held),
            _ => Transfer { flags: tf::PENDING, timeout: self.rng.range(1, 2) as u32, ..self.payment() },
        }
    }

    /// Draws mostly a payment, and sometimes a post or void.
    pub(super) fn chain_member(&mut self) -> Transfer {
        match self.recent_pending() {
            Some(held) if self.rng.percent(25) => self.post_or_void(&held),
            _ => self.payment(),
        }
    }

    /// Draws a post or a void of a pending transfer. Its amount and its code may contradict the pending transfer.
    fn post_or_void(&mut self, held: &Transfer) -> Transfer {
        let is_void = self.rng.percent(35);
        let amount = self.resolving_amount(held, is_void);
        let mut transfer = Transfer::default();
        // These fields are optional, and zeros stand for the values of the pending transfer.
        if self.rng.percent(30) {
            transfer.debit_account_id = held.debit_account_id;
            transfer.credit_account_id = held.credit_account_id;
            transfer.ledger = held.ledger;
        }

        Transfer {
            id: self.new_id(),
            pending_id: held.id,
            amount,
            user_data_64: self.rng.below(2),
            code: if self.rng.percent(10) { OTHER_CODE } else { 0 },
            flags: if is_void { tf::VOID } else { tf::POST },
            text: draw_text(&mut self.rng),
            ..transfer
        }
    }

    /// Draws an amount below, at or above the held amount. The whole amount is `AMOUNT_MAX` in a post, and 0 in a void.
    fn resolving_amount(&mut self, held: &Transfer, is_void: bool) -> u128 {
        let amount = match self.rng.below(6) {
            0 => 0,
            1 => held.amount,
            2 => held.amount.saturating_add(1),
            3 | 4 if !is_void => AMOUNT_MAX,
            _ => held.amount / 2,
        };
        if is_void && self.rng.percent(70) { 0 } else { amount }
    }

    /// Draws a transfer to refund. Mostly it is the original that all clients now refund. Otherwise it is an older
    /// original, whose refunds may have been flushed since, or the newest.
    pub(super) fn original(&mut self) -> Option<Transfer> {
        let workload = self.workload.borrow();
        let newest = workload.originals.len().checked_sub(1)?;
        let current = newest.min(workload.refunds_count / REFUNDS_PER_ORIGINAL);
        let index = match self.rng.below(10) {
            0 => newest,
            1..4 => self.rng.range(0, current as u64) as usize,
            _ => current,
        };
        Some(workload.originals[index])
    }

    /// Draws a refund, sometimes of a transfer that can't be refunded. Returns a payment if no original is known yet.
    pub(super) fn refund(&mut self) -> Transfer {
        self.workload.borrow_mut().refunds_count += 1;
        let original = if self.rng.percent(10) { self.recent_transfer() } else { self.original() };
        let Some(original) = original else { return self.payment() };

        let accounts = self.refund_accounts(&original);
        Transfer {
            id: self.new_id(),
            pending_id: original.id,
            amount: *self.rng.pick(&[0, 1, 1, 1, 2, 2, 3, AMOUNT_MAX]),
            user_data_64: self.rng.below(2),
            code: if self.rng.percent(10) { OTHER_CODE } else { 0 },
            flags: tf::REFUND,
            text: draw_text(&mut self.rng),
            ..accounts
        }
    }

    /// Draws only the accounts and the ledger of a refund. Mostly they stay zero, so that the original supplies them.
    fn refund_accounts(&mut self, original: &Transfer) -> Transfer {
        let payer = original.debit_account_id;
        let payee = original.credit_account_id;
        let blank = Transfer::default();
        match self.rng.below(20) {
            // The first two cases are wrong: the direction isn't reversed, or the ledger differs.
            0 => Transfer { debit_account_id: payer, credit_account_id: payee, ..blank },
            1 => Transfer { ledger: FOREIGN_LEDGER, ..blank },
            2..6 => Transfer { debit_account_id: payee, credit_account_id: payer, ledger: original.ledger, ..blank },
            _ => blank,
        }
    }

    /// Draws a control transfer, or a transfer that it affects. A wallet is frozen for a fifth of the time.
    pub(super) fn control_or_affected(&mut self) -> Transfer {
        match self.rng.below(15) {
            0 => self.control(tf::FREEZING),
            1..5 => self.control(tf::UNFREEZING),
            5..8 => self.control(tf::SETTING_LIMIT),
            8..12 => self.two_phase(),
            _ => self.payment(),
        }
    }

    /// Draws a control transfer with these flags. It acts on its debit account, and has a limit in `user_data_128`.
    fn control(&mut self, flags: u16) -> Transfer {
        let debit_account_id = match self.rng.below(10) {
            0 => *self.rng.pick(MERCHANTS),
            1 | 2 => *self.rng.pick(VAULTS),
            _ => self.wallet(),
        };
        let limit = if MERCHANTS.contains(&debit_account_id) {
            5
        } else if VAULTS.contains(&debit_account_id) {
            *self.rng.pick(&[0, 30, (1 << 64) + 1, AMOUNT_MAX])
        } else {
            // The limits of wallets are small, so that clients still compete for the last unit.
            *self.rng.pick(&[0, 5, 20, 50])
        };
        Transfer { flags, debit_account_id, amount: 0, user_data_128: limit, ..self.payment() }
    }

    /// Draws a balancing transfer, whose amount the ledger reduces to what one or both of its accounts allow.
    pub(super) fn balancing(&mut self) -> Transfer {
        let flags =
            *self.rng.pick(&[tf::BALANCING_DEBIT, tf::BALANCING_CREDIT, tf::BALANCING_DEBIT | tf::BALANCING_CREDIT]);
        let pending = if self.rng.percent(30) { tf::PENDING } else { 0 };
        let amount = *self.rng.pick(&[3, 20, AMOUNT_MAX]);
        let mut transfer = Transfer { flags: flags | pending, amount, ..self.payment() };
        if self.rng.percent(30) {
            transfer.debit_account_id = *self.rng.pick(VAULTS);
            transfer.credit_account_id = self.wallet();
        }
        transfer
    }

    /// Draws a void that reopens an account, a pending transfer that closes an account for a few seconds, or a payment.
    pub(super) fn closing(&mut self) -> Transfer {
        const CLOSING: u16 = tf::CLOSING_DEBIT | tf::CLOSING_CREDIT;
        match self.recent_pending() {
            Some(held) if held.flags & CLOSING != 0 && self.rng.percent(70) => {
                Transfer { id: self.new_id(), pending_id: held.id, flags: tf::VOID, ..Transfer::default() }
            }
            _ if self.rng.percent(30) => {
                let flags = tf::PENDING | *self.rng.pick(&[tf::CLOSING_DEBIT, tf::CLOSING_CREDIT]);
                let timeout = self.rng.range(1, 3) as u32;
                Transfer { flags, timeout, amount: self.rng.below(3).into(), ..self.payment() }
            }
            _ => self.payment(),
        }
    }

    /// Draws imported transfers, whose timestamps rise from just after the newest known log time. A few have an invalid
    /// timestamp, or lack the flag `IMPORTED`.
    pub(super) fn imports(&mut self) -> Op {
        let log_time = self.workload.borrow().log_time;
        let long_ago = 1_500;
        let in_an_hour = log_time + 3_600 * NS_PER_SECOND;
        let invalid_timestamps = [0, long_ago, u64::MAX, in_an_hour];

        let mut rising_timestamp = log_time + self.rng.range(1, 1_000);
        let mut events = Vec::new();
        for _ in 0..self.rng.range(1, 4) {
            rising_timestamp += self.rng.range(1, 50);
            let timestamp = if self.rng.percent(5) { *self.rng.pick(&invalid_timestamps) } else { rising_timestamp };
            let flags = if self.rng.percent(4) { 0 } else { tf::IMPORTED };
            let event = match self.rng.below(20) {
                0 => self.refund(),
                1 => self.control(tf::SETTING_LIMIT),
                _ => self.payment(),
            };
            events.push(Transfer { flags: flags | event.flags, timestamp, ..event });
        }
        Op::CreateTransfers(events)
    }

    /// Draws an earlier transfer again under the same id, mostly with one field changed.
    pub(super) fn conflict(&mut self) -> Transfer {
        // An open pending transfer is older, and after a flush it is found in a cache.
        let earlier = if self.rng.percent(15) { self.recent_pending() } else { self.recent_transfer() };
        let Some(mut transfer) = earlier else { return self.payment() };

        transfer.flags &= !tf::LINKED;
        match self.rng.below(11) {
            0 => transfer.amount = transfer.amount.wrapping_add(1),
            1 => transfer.debit_account_id = self.wallet(),
            2 => transfer.credit_account_id = self.any_account(),
            3 => transfer.user_data_128 = transfer.user_data_128.wrapping_add(1),
            4 => transfer.user_data_64 += 1,
            5 => transfer.user_data_32 += 1,
            6 => transfer.code = transfer.code.wrapping_add(1),
            7 => transfer.flags ^= tf::PENDING,
            8 | 9 => transfer.text = draw_text(&mut self.rng),
            _ => {}
        }
        transfer
    }

    /// Draws a payment that is changed to break one rule, or to be unusual.
    pub(super) fn invalid_transfer(&mut self) -> Transfer {
        const ABSENT_ACCOUNT: u128 = 123_456;
        const ABSENT_TRANSFER: u128 = 987_654_321;
        const RESERVED_FLAG: u16 = 1 << 9;

        let valid = self.payment();
        match self.rng.below(33) {
            0 => Transfer { id: 0, ..valid },
            1 => Transfer { id: u128::MAX, ..valid },
            2 => Transfer { debit_account_id: 0, ..valid },
            3 => Transfer { credit_account_id: u128::MAX, ..valid },
            4 => Transfer { credit_account_id: valid.debit_account_id, ..valid },
            5 => Transfer { pending_id: 5, ..valid },
            6 => Transfer { timeout: 5, ..valid },
            7 => Transfer { flags: tf::CLOSING_DEBIT, ..valid },
            8 => Transfer { ledger: 0, ..valid },
            9 => Transfer { code: 0, ..valid },
            10 => Transfer { flags: RESERVED_FLAG, ..valid },
            11 => Transfer { flags: tf::POST | tf::VOID, ..valid },
            12 => Transfer { timestamp: 77, ..valid },
            13 => Transfer { credit_account_id: FOREIGN_ACCOUNTS[0], ..valid },
            14 => Transfer { ledger: FOREIGN_LEDGER, ..valid },
            15 => Transfer { debit_account_id: u128::MAX, ..valid },
            16 => Transfer { credit_account_id: 0, ..valid },
            17 => Transfer { flags: tf::POST, pending_id: 0, ..valid },
            18 => Transfer { flags: tf::VOID, pending_id: u128::MAX, ..valid },
            19 => Transfer { flags: tf::POST, pending_id: valid.id, ..valid },
            20 => Transfer { flags: tf::POST, pending_id: ABSENT_TRANSFER, ..valid },
            21 => Transfer { flags: tf::VOID, pending_id: FIRST_FUNDING_ID, ..valid },
            22 => Transfer { flags: tf::VOID, pending_id: FIRST_FUNDING_ID, timeout: 9, ..valid },
            // The next two are booked until the bank's debits would overflow.
            23 => Transfer { amount: AMOUNT_MAX / 3, debit_account_id: BANK, ..valid },
            24 => Transfer { flags: tf::PENDING, amount: AMOUNT_MAX / 3, debit_account_id: BANK, ..valid },
            25 => Transfer { debit_account_id: ABSENT_ACCOUNT, ..valid },
            26 => {
                let flags = *self.rng.pick(&[tf::FREEZING | tf::UNFREEZING, tf::SETTING_LIMIT | tf::PENDING]);
                Transfer { flags, ..valid }
            }
            27 => Transfer { flags: tf::REFUND | *self.rng.pick(&[tf::POST, tf::PENDING, tf::FREEZING]), ..valid },
            28 => Transfer { flags: tf::FREEZING, amount: 1, ..valid },
            29 => Transfer { flags: tf::UNFREEZING, pending_id: FIRST_FUNDING_ID, ..valid },
            30 => Transfer { flags: tf::REFUND, pending_id: *self.rng.pick(&[0, valid.id, ABSENT_TRANSFER]), ..valid },
            _ => Transfer { debit_account_id: FOREIGN_ACCOUNTS[0], credit_account_id: FOREIGN_ACCOUNTS[1], ..valid },
        }
    }
}
