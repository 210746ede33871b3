//! Maps seven of a transfer's API fields to and from the three fields that they share in its 128-byte record.
//!
//! A record field normally holds the API field of the same name. If the transfer has one of the following flags, it
//! holds a different API field instead:
//!
//! | record field | API field that it holds | flag |
//! |---|---|---|
//! | `pending_id` | `original_id` | `refund` |
//! | `user_data_128` | `limit` | `setting_limit` |
//! | `user_data_64` | `closed_until` | `closing_period` |
//! | `user_data_64` | `effective_at` | `backdated` |
//!
//! External formats (Protobuf, JSON and tables) expose all seven fields separately, and are converted through
//! [`SharedFields`].
//!
//! Invariants
//! * No value is silently dropped. If a field is set but the transfer's flags leave no place to store it, the
//!   conversion fails with an error that names the field.
//! * Every record can be converted to API fields and back without loss, even if it is a refused transfer with
//!   contradictory flags.
//!
//! Not here: which values are valid (`rules.rs`).

use crate::{AccountId, Amount, Invalid, Transfer, TransferFlags, TransferId};

/// The fields of a transfer that share places in its record, each under its own name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SharedFields {
    /// The pending transfer that a post or a void resolves. It is zero in a refund.
    pub pending_id: TransferId,
    /// The transfer that a refund returns. It is zero in any other transfer.
    pub original_id: TransferId,
    /// The new overdraft limit, which only a transfer with `setting_limit` has.
    pub limit: Option<Amount>,
    /// The client's own number. It is zero in a transfer with `setting_limit`.
    pub user_data_128: u128,
    /// The end of the closed period, which only a transfer with `closing_period` has.
    pub closed_until: Option<u64>,
    /// The time at which the transfer counts in reports, which only a transfer with `backdated` has.
    pub effective_at: Option<u64>,
    /// The client's own number. It is zero in a transfer with `closing_period` or `backdated`.
    pub user_data_64: u64,
}

impl Transfer {
    /// Returns a refund of `amount`, which takes its other fields from its original. [`Amount::MAX`] refunds the rest.
    pub fn refund(id: TransferId, original_id: TransferId, amount: Amount) -> Transfer {
        Transfer { id, pending_id: original_id, amount, flags: TransferFlags::REFUND, ..Transfer::default() }
    }

    /// Returns a control transfer that sets the overdraft limit of `account`. `against` is any other account of the
    /// same ledger. The caller adds `ledger` and `code`, and must not replace `user_data_128`, which holds the limit.
    pub fn setting_limit(id: TransferId, account: AccountId, against: AccountId, limit: Amount) -> Transfer {
        Transfer {
            id,
            debit_account_id: account,
            credit_account_id: against,
            user_data_128: limit.0,
            flags: TransferFlags::SETTING_LIMIT,
            ..Transfer::default()
        }
    }

    /// Returns a control transfer that closes a ledger's books up to a past time, inclusive, in nanoseconds since the
    /// Unix epoch. `account` and `against` are any two accounts of that ledger. The caller adds `ledger` and `code`,
    /// and must not replace `user_data_64`, which holds the time.
    pub fn closing_period(id: TransferId, account: AccountId, against: AccountId, closed_until: u64) -> Transfer {
        Transfer {
            id,
            debit_account_id: account,
            credit_account_id: against,
            user_data_64: closed_until,
            flags: TransferFlags::CLOSING_PERIOD,
            ..Transfer::default()
        }
    }

    /// Returns this transfer with the flag `backdated`, so that it counts in reports at a past time, in nanoseconds
    /// since the Unix epoch. The time replaces `user_data_64`. Set the other flags first.
    ///
    /// Only a single-phase transfer, a post or a refund can be backdated, and not to a time before March 1973.
    pub fn with_effective_at(self, effective_at: u64) -> Transfer {
        Transfer { user_data_64: effective_at, flags: self.flags.with(TransferFlags::BACKDATED), ..self }
    }

    /// Returns the effective time that was given for this single transfer, if it is backdated.
    /// [`Transfer::effective_at`] returns the effective time of any transfer.
    #[inline]
    pub fn backdated_to(&self) -> Option<u64> {
        if self.flags.contains(TransferFlags::BACKDATED) { Some(self.user_data_64) } else { None }
    }

    /// Returns the time up to which this transfer closes its ledger's books, if it closes a period.
    #[inline]
    pub fn closed_until(&self) -> Option<u64> {
        if self.flags.contains(TransferFlags::CLOSING_PERIOD) { Some(self.user_data_64) } else { None }
    }

    /// Returns the id of the transfer that this one refunds, if it is a refund.
    #[inline]
    pub fn original_id(&self) -> Option<TransferId> {
        if self.flags.contains(TransferFlags::REFUND) { Some(self.pending_id) } else { None }
    }

    /// Returns the id of the transfer that this one posts, voids or refunds, or zero if it names none.
    #[inline]
    pub fn named_id(&self) -> TransferId {
        self.pending_id
    }

    /// Returns the overdraft limit that this transfer gives to its debit account, if it sets one.
    #[inline]
    pub fn limit(&self) -> Option<Amount> {
        if self.flags.contains(TransferFlags::SETTING_LIMIT) { Some(Amount(self.user_data_128)) } else { None }
    }

    /// Returns the values of the shared places, under the names that this transfer's flags give them.
    #[inline]
    pub fn shared_fields(&self) -> SharedFields {
        let mut fields = SharedFields::default();
        match self.original_id() {
            Some(original_id) => fields.original_id = original_id,
            None => fields.pending_id = self.pending_id,
        }
        match self.limit() {
            Some(limit) => fields.limit = Some(limit),
            None => fields.user_data_128 = self.user_data_128,
        }
        fields.closed_until = self.closed_until();
        fields.effective_at = self.backdated_to();
        if fields.closed_until.is_none() && fields.effective_at.is_none() {
            fields.user_data_64 = self.user_data_64;
        }
        fields
    }

    /// Stores `fields` in the shared places, or names the field that doesn't fit this transfer's flags. The flags must
    /// be set first, except for `backdated`, which `effective_at` adds.
    #[inline]
    pub fn set_shared_fields(&mut self, fields: SharedFields) -> Result<(), Invalid> {
        let refuse = |field, reason| Err(Invalid { field, reason });

        let is_refund = self.flags.contains(TransferFlags::REFUND);
        if is_refund && fields.pending_id != TransferId::ZERO {
            return refuse("pending_id", "must be 0 in a refund; specify the transfer to refund in `original_id`");
        }
        if !is_refund && fields.original_id != TransferId::ZERO {
            return refuse("original_id", "requires the `refund` flag; set the flag or omit the field");
        }

        let sets_limit = self.flags.contains(TransferFlags::SETTING_LIMIT);
        if sets_limit && fields.user_data_128 != 0 {
            return refuse(
                "user_data_128",
                "must be 0 with the `setting_limit` flag; specify the new limit in `limit`",
            );
        }
        if sets_limit && fields.limit.is_none() {
            return refuse("limit", "is not set; the `setting_limit` flag requires it, even if it is 0");
        }
        if !sets_limit && fields.limit.is_some() {
            return refuse("limit", "requires the `setting_limit` flag; set the flag or omit the field");
        }

        let closes_period = self.flags.contains(TransferFlags::CLOSING_PERIOD);
        if closes_period && fields.user_data_64 != 0 {
            return refuse(
                "user_data_64",
                "must be 0 with the `closing_period` flag; specify the time in `closed_until`",
            );
        }
        if closes_period && fields.closed_until.is_none() {
            return refuse("closed_until", "is not set; the `closing_period` flag requires it");
        }
        if !closes_period && fields.closed_until.is_some() {
            return refuse("closed_until", "requires the `closing_period` flag; set the flag or omit the field");
        }

        if let Some(effective_at) = fields.effective_at {
            if fields.user_data_64 != 0 {
                return refuse("user_data_64", "must be 0 in a transfer with `effective_at`; use another field");
            }
            if fields.closed_until.is_some_and(|closed_until| closed_until != effective_at) {
                return refuse("effective_at", "must not be set with the `closing_period` flag");
            }
            self.flags = self.flags.with(TransferFlags::BACKDATED);
        } else if self.flags.contains(TransferFlags::BACKDATED) {
            return refuse("effective_at", "is not set; the `backdated` flag requires it");
        }

        self.user_data_64 = fields.closed_until.or(fields.effective_at).unwrap_or(fields.user_data_64);
        self.pending_id = if is_refund { fields.original_id } else { fields.pending_id };
        self.user_data_128 = match fields.limit {
            Some(limit) => limit.0,
            None => fields.user_data_128,
        };
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refund_has_only_an_original_and_a_limit_no_user_data() {
        let refund = Transfer::refund(TransferId(2), TransferId(1), Amount(5));
        assert_eq!(refund.shared_fields(), SharedFields { original_id: TransferId(1), ..SharedFields::default() });

        let limit = Transfer::setting_limit(TransferId(3), AccountId(1), AccountId(2), Amount(9));
        assert_eq!(limit.shared_fields(), SharedFields { limit: Some(Amount(9)), ..SharedFields::default() });
    }

    #[test]
    fn an_effective_time_adds_its_flag_and_is_not_user_data() {
        let fields = SharedFields { effective_at: Some(7), ..SharedFields::default() };
        let mut transfer = Transfer { timestamp: 9, ..Transfer::default() };
        transfer.set_shared_fields(fields).unwrap();
        assert_eq!(transfer, Transfer { timestamp: 9, ..Transfer::default() }.with_effective_at(7));
        assert_eq!((transfer.shared_fields(), transfer.effective_at()), (fields, 7));
    }

    #[test]
    fn a_record_with_any_flags_converts_to_its_fields_and_back() {
        for bits in 0..=u16::MAX {
            let mut copy = Transfer { flags: TransferFlags(bits), ..Transfer::default() };
            let record = Transfer { pending_id: TransferId(1), user_data_128: 2, user_data_64: 3, ..copy.clone() };
            copy.set_shared_fields(record.shared_fields()).unwrap();
            assert_eq!(copy, record);
        }
    }

    #[test]
    fn a_field_that_does_not_fit_the_flags_is_refused_by_name() {
        let none = SharedFields::default();
        let zero_limit = SharedFields { limit: Some(Amount::ZERO), ..none };
        let backdated = SharedFields { effective_at: Some(2), ..none };
        for (flags, fields, name) in [
            (TransferFlags::REFUND, SharedFields { pending_id: TransferId(1), ..none }, "pending_id"),
            (TransferFlags::POST_PENDING_TRANSFER, SharedFields { original_id: TransferId(1), ..none }, "original_id"),
            (TransferFlags::SETTING_LIMIT, SharedFields { user_data_128: 1, ..zero_limit }, "user_data_128"),
            (TransferFlags::SETTING_LIMIT, none, "limit"),
            (TransferFlags::FREEZING, zero_limit, "limit"),
            (TransferFlags::CLOSING_PERIOD, none, "closed_until"),
            (TransferFlags::CLOSING_PERIOD, SharedFields { user_data_64: 1, ..none }, "user_data_64"),
            (TransferFlags::NONE, SharedFields { closed_until: Some(1), ..none }, "closed_until"),
            (TransferFlags::BACKDATED, none, "effective_at"),
            (TransferFlags::NONE, SharedFields { user_data_64: 1, ..backdated }, "user_data_64"),
            (TransferFlags::CLOSING_PERIOD, SharedFields { closed_until: Some(1), ..backdated }, "effective_at"),
        ] {
            let mut transfer = Transfer { flags, ..Transfer::default() };
            assert_eq!(transfer.set_shared_fields(fields).unwrap_err().field, name);
        }
    }
}
