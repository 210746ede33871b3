//! The status codes that results can carry, listed in order of precedence.
//!
//! If several statuses apply, the first in the list is returned. A status's number is its value on the wire. Statuses
//! below 1,000 have the same numbers and names as in TigerBeetle, and the others are specific to Jangbu.
//!
//! Invariants
//! * A number never changes its meaning and is never reused. Transfer status 18 is retired.
//! * Only `created` and `exists` mean that the record exists as it was sent. Any status added later is a refusal.
//! * The status that the accounting rules return depends only on the ledger's state and the request, never on the
//!   machine.
//! * The accounting rules never return `quota_exceeded` or `low_disk_space`. A node returns these two statuses when it
//!   rejects an account or transfer before proposing it to Raft, so the rejected record never reaches the log.
//!
//! Not here: the checks that produce each status (`rules.rs`).

use core::fmt;

use self::Class::{Differs, Refused, RefusedFor, Same, Transient, TransientFor};
use self::Party::{Credit, Debit};
use crate::{AccountId, Transfer};

/// The result of one event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CreateResult<S> {
    /// The timestamp of the new record for `created`, and of the existing record for `exists`. With any other status it
    /// is the log time of the event.
    pub timestamp: u64,
    pub status: S,
}

/// What a status says about its event. Each status must name its class, from which all predicates follow.
#[derive(Clone, Copy)]
enum Class {
    /// The event took effect.
    Created,
    /// A record has the event's id, and the same fields.
    Same,
    /// A record has the event's id, and this is the first field that differs.
    Differs(&'static str),
    /// The event is refused, which doesn't burn its id.
    Refused,
    /// The transfer is refused because of one of its accounts, which doesn't burn its id.
    RefusedFor(Party),
    /// The transfer is refused, but could succeed later, so its id is burnt.
    Transient,
    /// The transfer is refused because of one of its accounts, but could succeed later, so its id is burnt.
    TransientFor(Party),
}

/// One of the two accounts of a transfer.
#[derive(Clone, Copy)]
enum Party {
    Debit,
    Credit,
}

/// Defines an enum of statuses: the numbers, the names, the classes and the order of precedence from one list.
macro_rules! statuses {
    ($(#[$doc:meta])* $type:ident { $($status:ident = $code:literal $name:literal $class:expr,)+ }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        pub enum $type {
            $($status,)+
            /// The event was not admitted, because it would exceed a quota. This attempt did nothing, and the id
            /// remains usable.
            QuotaExceeded,
            /// The event was not admitted, because no quorum has disk space. This attempt did nothing, and the id
            /// remains usable.
            LowDiskSpace,
            /// The event took effect.
            Created,
            /// The event was refused by a newer node, with a code that this version doesn't know. No rule returns it.
            Unknown(u32),
        }

        impl $type {
            /// The statuses that the rules return, in order of precedence. `Created` is the last.
            pub const ALL: &'static [$type] = &[$($type::$status,)+ $type::Created];

            pub const fn code(self) -> u32 {
                match self {
                    $($type::$status => $code,)+
                    $type::QuotaExceeded => 1_000,
                    $type::LowDiskSpace => 1_001,
                    $type::Created => u32::MAX,
                    $type::Unknown(code) => code,
                }
            }

            pub const fn from_code(code: u32) -> Option<$type> {
                match code {
                    $($code => Some($type::$status),)+
                    1_000 => Some($type::QuotaExceeded),
                    1_001 => Some($type::LowDiskSpace),
                    u32::MAX => Some($type::Created),
                    _ => None,
                }
            }

            pub const fn name(self) -> &'static str {
                match self {
                    $($type::$status => $name,)+
                    $type::QuotaExceeded => "quota_exceeded",
                    $type::LowDiskSpace => "low_disk_space",
                    $type::Created => "created",
                    $type::Unknown(_) => "unknown_status",
                }
            }

            /// Returns whether a record has the event's id already, with the same fields or with others.
            pub const fn is_id_taken(self) -> bool {
                matches!(self.class(), Same | Differs(_))
            }

            /// Returns the first field in which the event differs from the record that has its id. The field `text`
            /// stands for the reference and the memo.
            pub const fn differing_field(self) -> Option<&'static str> {
                match self.class() {
                    Differs(field) => Some(field),
                    _ => None,
                }
            }

            const fn class(self) -> Class {
                match self {
                    $($type::$status => $class,)+
                    $type::QuotaExceeded | $type::LowDiskSpace | $type::Unknown(_) => Refused,
                    $type::Created => Class::Created,
                }
            }
        }

        impl fmt::Display for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                match self {
                    $type::Unknown(code) => write!(f, "{}_{code}", self.name()),
                    _ => f.pad(self.name()),
                }
            }
        }
    };
}

statuses! {
    /// The status of one event of `create_accounts`.
    CreateAccountStatus {
        LinkedEventFailed = 1 "linked_event_failed" Refused,
        LinkedEventChainOpen = 2 "linked_event_chain_open" Refused,
        ImportedEventExpected = 22 "imported_event_expected" Refused,
        ImportedEventNotExpected = 23 "imported_event_not_expected" Refused,
        TimestampMustBeZero = 3 "timestamp_must_be_zero" Refused,
        ImportedEventTimestampOutOfRange = 24 "imported_event_timestamp_out_of_range" Refused,
        ImportedEventTimestampMustNotAdvance = 25 "imported_event_timestamp_must_not_advance" Refused,
        ReservedField = 4 "reserved_field" Refused,
        ReservedFlag = 5 "reserved_flag" Refused,
        IdMustNotBeZero = 6 "id_must_not_be_zero" Refused,
        IdMustNotBeIntMax = 7 "id_must_not_be_int_max" Refused,
        IdIsReserved = 1_018 "id_is_reserved" Refused,
        ExistsWithDifferentLedger = 19 "exists_with_different_ledger" Differs("ledger"),
        ExistsWithDifferentFlags = 15 "exists_with_different_flags" Differs("flags"),
        ExistsWithDifferentUserData128 = 16 "exists_with_different_user_data_128" Differs("user_data_128"),
        ExistsWithDifferentUserData64 = 17 "exists_with_different_user_data_64" Differs("user_data_64"),
        ExistsWithDifferentUserData32 = 18 "exists_with_different_user_data_32" Differs("user_data_32"),
        ExistsWithDifferentCode = 20 "exists_with_different_code" Differs("code"),
        ExistsWithDifferentText = 1_011 "exists_with_different_text" Differs("text"),
        Exists = 21 "exists" Same,
        FlagsAreMutuallyExclusive = 8 "flags_are_mutually_exclusive" Refused,
        DebitsPendingMustBeZero = 9 "debits_pending_must_be_zero" Refused,
        DebitsPostedMustBeZero = 10 "debits_posted_must_be_zero" Refused,
        CreditsPendingMustBeZero = 11 "credits_pending_must_be_zero" Refused,
        CreditsPostedMustBeZero = 12 "credits_posted_must_be_zero" Refused,
        LedgerMustNotBeZero = 13 "ledger_must_not_be_zero" Refused,
        CodeMustNotBeZero = 14 "code_must_not_be_zero" Refused,
        ImportedEventTimestampMustNotRegress = 26 "imported_event_timestamp_must_not_regress" Refused,
        PeriodClosed = 2_004 "period_closed" Refused,
    }
}

statuses! {
    /// The status of one event of `create_transfers`.
    CreateTransferStatus {
        LinkedEventFailed = 1 "linked_event_failed" Refused,
        LinkedEventChainOpen = 2 "linked_event_chain_open" Refused,
        ImportedEventExpected = 56 "imported_event_expected" Refused,
        ImportedEventNotExpected = 57 "imported_event_not_expected" Refused,
        TimestampMustBeZero = 3 "timestamp_must_be_zero" Refused,
        ImportedEventTimestampOutOfRange = 58 "imported_event_timestamp_out_of_range" Refused,
        ImportedEventTimestampMustNotAdvance = 59 "imported_event_timestamp_must_not_advance" Refused,
        ReservedFlag = 4 "reserved_flag" Refused,
        IdMustNotBeZero = 5 "id_must_not_be_zero" Refused,
        IdMustNotBeIntMax = 6 "id_must_not_be_int_max" Refused,
        IdIsReserved = 1_018 "id_is_reserved" Refused,
        BelongsToTransaction = 1_019 "belongs_to_transaction" Refused,
        ExistsWithDifferentLedger = 67 "exists_with_different_ledger" Differs("ledger"),
        ExistsWithDifferentFlags = 36 "exists_with_different_flags" Differs("flags"),
        ExistsWithDifferentPendingId = 40 "exists_with_different_pending_id" Differs("pending_id"),
        ExistsWithDifferentOriginalId = 1_013 "exists_with_different_original_id" Differs("original_id"),
        ExistsWithDifferentTimeout = 44 "exists_with_different_timeout" Differs("timeout"),
        ExistsWithDifferentDebitAccountId = 37 "exists_with_different_debit_account_id" Differs("debit_account_id"),
        ExistsWithDifferentCreditAccountId = 38 "exists_with_different_credit_account_id" Differs("credit_account_id"),
        ExistsWithDifferentAmount = 39 "exists_with_different_amount" Differs("amount"),
        ExistsWithDifferentLimit = 1_014 "exists_with_different_limit" Differs("limit"),
        ExistsWithDifferentClosedUntil = 1_020 "exists_with_different_closed_until" Differs("closed_until"),
        ExistsWithDifferentEffectiveAt = 1_023 "exists_with_different_effective_at" Differs("effective_at"),
        ExistsWithDifferentUserData128 = 41 "exists_with_different_user_data_128" Differs("user_data_128"),
        ExistsWithDifferentUserData64 = 42 "exists_with_different_user_data_64" Differs("user_data_64"),
        ExistsWithDifferentUserData32 = 43 "exists_with_different_user_data_32" Differs("user_data_32"),
        ExistsWithDifferentCode = 45 "exists_with_different_code" Differs("code"),
        ExistsWithDifferentText = 1_011 "exists_with_different_text" Differs("text"),
        Exists = 46 "exists" Same,
        IdAlreadyFailed = 68 "id_already_failed" Refused,
        FlagsAreMutuallyExclusive = 7 "flags_are_mutually_exclusive" Refused,
        DebitAccountIdMustNotBeZero = 8 "debit_account_id_must_not_be_zero" RefusedFor(Debit),
        DebitAccountIdMustNotBeIntMax = 9 "debit_account_id_must_not_be_int_max" RefusedFor(Debit),
        CreditAccountIdMustNotBeZero = 10 "credit_account_id_must_not_be_zero" RefusedFor(Credit),
        CreditAccountIdMustNotBeIntMax = 11 "credit_account_id_must_not_be_int_max" RefusedFor(Credit),
        AccountsMustBeDifferent = 12 "accounts_must_be_different" Refused,
        PendingIdMustBeZero = 13 "pending_id_must_be_zero" Refused,
        PendingIdMustNotBeZero = 14 "pending_id_must_not_be_zero" Refused,
        PendingIdMustNotBeIntMax = 15 "pending_id_must_not_be_int_max" Refused,
        PendingIdMustBeDifferent = 16 "pending_id_must_be_different" Refused,
        OriginalIdMustNotBeZero = 1_015 "original_id_must_not_be_zero" Refused,
        OriginalIdMustNotBeIntMax = 1_016 "original_id_must_not_be_int_max" Refused,
        OriginalIdMustBeDifferent = 1_017 "original_id_must_be_different" Refused,
        TimeoutReservedForPendingTransfer = 17 "timeout_reserved_for_pending_transfer" Refused,
        ClosingTransferMustBePending = 64 "closing_transfer_must_be_pending" Refused,
        LedgerMustNotBeZero = 19 "ledger_must_not_be_zero" Refused,
        CodeMustNotBeZero = 20 "code_must_not_be_zero" Refused,
        AmountMustBeZero = 1_002 "amount_must_be_zero" Refused,
        DebitAccountNotFound = 21 "debit_account_not_found" TransientFor(Debit),
        CreditAccountNotFound = 22 "credit_account_not_found" TransientFor(Credit),
        TransferMustHaveTheSameLedgerAsAccounts = 24 "transfer_must_have_the_same_ledger_as_accounts" Refused,
        AccountsMustHaveTheSameLedger = 23 "accounts_must_have_the_same_ledger" Refused,
        AccountHasNoLimit = 1_004 "account_has_no_limit" Refused,
        AccountNotFreezable = 1_012 "account_not_freezable" Refused,
        PendingTransferNotFound = 25 "pending_transfer_not_found" Transient,
        PendingTransferHasDifferentLedger = 29 "pending_transfer_has_different_ledger" Refused,
        PendingTransferNotPending = 26 "pending_transfer_not_pending" Refused,
        PendingTransferHasDifferentDebitAccountId = 27 "pending_transfer_has_different_debit_account_id" Refused,
        PendingTransferHasDifferentCreditAccountId = 28 "pending_transfer_has_different_credit_account_id" Refused,
        PendingTransferHasDifferentCode = 30 "pending_transfer_has_different_code" Refused,
        ExceedsPendingTransferAmount = 31 "exceeds_pending_transfer_amount" Refused,
        PendingTransferHasDifferentAmount = 32 "pending_transfer_has_different_amount" Refused,
        PendingTransferAlreadyPosted = 33 "pending_transfer_already_posted" Refused,
        PendingTransferAlreadyVoided = 34 "pending_transfer_already_voided" Refused,
        PendingTransferExpired = 35 "pending_transfer_expired" Refused,
        OriginalNotFound = 1_005 "original_not_found" Transient,
        OriginalDiffers = 1_006 "original_differs" Refused,
        OriginalNotRefundable = 1_007 "original_not_refundable" Refused,
        ExceedsRefundableAmount = 1_008 "exceeds_refundable_amount" Refused,
        EffectiveAtBeforePayment = 2_010 "effective_at_before_payment" Refused,
        ImportedEventTimestampMustNotRegress = 60 "imported_event_timestamp_must_not_regress" Refused,
        ImportedEventTimestampMustPostdateDebitAccount = 61 "imported_event_timestamp_must_postdate_debit_account"
            Refused,
        ImportedEventTimestampMustPostdateCreditAccount = 62 "imported_event_timestamp_must_postdate_credit_account"
            Refused,
        ImportedEventTimeoutMustBeZero = 63 "imported_event_timeout_must_be_zero" Refused,
        ClosedUntilMustBePast = 1_021 "closed_until_must_be_past" Transient,
        ClosedUntilMustAdvance = 1_022 "closed_until_must_advance" Refused,
        EffectiveAtInFuture = 2_003 "effective_at_in_future" Transient,
        PeriodClosed = 2_004 "period_closed" Refused,
        DebitAccountAlreadyClosed = 65 "debit_account_already_closed" TransientFor(Debit),
        CreditAccountAlreadyClosed = 66 "credit_account_already_closed" TransientFor(Credit),
        DebitAccountFrozen = 1_009 "debit_account_frozen" TransientFor(Debit),
        DebitAccountNotFrozen = 1_010 "debit_account_not_frozen" TransientFor(Debit),
        OverflowsDebitsPending = 47 "overflows_debits_pending" Refused,
        OverflowsCreditsPending = 48 "overflows_credits_pending" Refused,
        OverflowsDebitsPosted = 49 "overflows_debits_posted" Refused,
        OverflowsCreditsPosted = 50 "overflows_credits_posted" Refused,
        OverflowsDebits = 51 "overflows_debits" Refused,
        OverflowsCredits = 52 "overflows_credits" Refused,
        OverflowsTimeout = 53 "overflows_timeout" Refused,
        ExceedsCredits = 54 "exceeds_credits" TransientFor(Debit),
        ExceedsDebits = 55 "exceeds_debits" TransientFor(Credit),
    }
}

statuses! {
    /// The status of one step of a transaction. A status that transfers have too has the same number here.
    ///
    /// The items of a step are checked one after the other, and then its legs, so the order of precedence holds within
    /// one item or leg. Every refusal by the rules is stored for its attempt.
    StepStatus {
        ExistsWithDifferentBody = 2_000 "exists_with_different_body" Differs("body"),
        Exists = 46 "exists" Same,
        StepAlreadyBooked = 2_017 "step_already_booked" Refused,
        AttemptAlreadyRefused = 2_001 "attempt_already_refused" Refused,
        Skipped = 2_002 "skipped" Refused,
        AccountChanged = 2_022 "account_changed" Refused,
        EffectiveAtInFuture = 2_003 "effective_at_in_future" Refused,
        PeriodClosed = 2_004 "period_closed" Refused,
        TransactionNotFound = 2_005 "transaction_not_found" Refused,
        TransactionHeld = 2_006 "transaction_held" Refused,
        TransactionPosted = 2_007 "transaction_posted" Refused,
        TransactionVoided = 2_008 "transaction_voided" Refused,
        TransactionExpired = 2_009 "transaction_expired" Refused,
        EffectiveAtBeforePayment = 2_010 "effective_at_before_payment" Refused,
        ItemNotFound = 2_011 "item_not_found" Refused,
        ExceedsRefundableAmount = 1_008 "exceeds_refundable_amount" Refused,
        ItemsDiffer = 2_012 "items_differ" Refused,
        AccountNotFound = 2_013 "account_not_found" Refused,
        SourcesInsufficient = 2_014 "sources_insufficient" Refused,
        SplitsExceedAmount = 2_015 "splits_exceed_amount" Refused,
        TooManyLegs = 2_016 "too_many_legs" Refused,
        AccountsMustBeDifferent = 12 "accounts_must_be_different" Refused,
        DebitAccountAlreadyClosed = 65 "debit_account_already_closed" Refused,
        CreditAccountAlreadyClosed = 66 "credit_account_already_closed" Refused,
        DebitAccountFrozen = 1_009 "debit_account_frozen" Refused,
        OverflowsDebitsPending = 47 "overflows_debits_pending" Refused,
        OverflowsCreditsPending = 48 "overflows_credits_pending" Refused,
        OverflowsDebitsPosted = 49 "overflows_debits_posted" Refused,
        OverflowsCreditsPosted = 50 "overflows_credits_posted" Refused,
        OverflowsDebits = 51 "overflows_debits" Refused,
        OverflowsCredits = 52 "overflows_credits" Refused,
        OverflowsTimeout = 53 "overflows_timeout" Refused,
        ExceedsCredits = 54 "exceeds_credits" Refused,
        ExceedsDebits = 55 "exceeds_debits" Refused,
        BelowMinBalance = 2_018 "below_min_balance" Refused,
        AboveMaxBalance = 2_019 "above_max_balance" Refused,
        AboveMaxDebits = 2_020 "above_max_debits" Refused,
        AboveMaxCredits = 2_021 "above_max_credits" Refused,
    }
}

impl StepStatus {
    /// Returns whether a step is refused for a state that its transaction never leaves, so that no attempt can succeed.
    pub const fn is_final_state(self) -> bool {
        matches!(self, Self::TransactionPosted | Self::TransactionVoided | Self::TransactionExpired)
    }

    /// Returns the status with this code, or `Unknown` if this version has none.
    pub fn from_any_code(code: u32) -> StepStatus {
        StepStatus::from_code(code).unwrap_or(StepStatus::Unknown(code))
    }
}

impl CreateTransferStatus {
    /// Returns whether the same event could succeed later. Then its id is burnt, so that a delayed copy of the request
    /// can't move money after the client was told that none moved.
    pub const fn is_transient(self) -> bool {
        matches!(self.class(), Transient | TransientFor(_))
    }

    /// Returns the account because of which `transfer` was refused with this status, if the status blames one.
    pub const fn account_at_fault(self, transfer: &Transfer) -> Option<AccountId> {
        match self.class() {
            RefusedFor(Debit) | TransientFor(Debit) => Some(transfer.debit_account_id),
            RefusedFor(Credit) | TransientFor(Credit) => Some(transfer.credit_account_id),
            Class::Created | Same | Differs(_) | Refused | Transient => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_number_names_one_account_status() {
        let all = CreateAccountStatus::ALL;
        assert_eq!(all.len(), 26 + 3 + 1);
        for status in all {
            assert_eq!(CreateAccountStatus::from_code(status.code()), Some(*status));
        }
        assert!(
            (1..=26).all(|code| { CreateAccountStatus::from_code(code).is_some_and(|status| status.code() == code) })
        );
        assert_eq!(CreateAccountStatus::from_code(0), None);
        assert_eq!(CreateAccountStatus::from_code(27), None);
        assert_eq!(CreateAccountStatus::from_code(u32::MAX), Some(CreateAccountStatus::Created));
    }

    #[test]
    fn each_number_names_one_transfer_status_and_18_is_retired() {
        let all = CreateTransferStatus::ALL;
        assert_eq!(all.len(), 67 + 24 + 1);
        for status in all {
            assert_eq!(CreateTransferStatus::from_code(status.code()), Some(*status));
        }
        for code in 0..100 {
            let known = (1..=68).contains(&code) && code != 18;
            assert_eq!(CreateTransferStatus::from_code(code).is_some(), known, "{code}");
        }
        assert_eq!(CreateTransferStatus::from_code(u32::MAX), Some(CreateTransferStatus::Created));
    }

    #[test]
    fn the_transient_statuses_are_those_that_time_may_heal() {
        let transient = CreateTransferStatus::ALL.iter().filter(|status| status.is_transient());
        let codes: alloc::vec::Vec<u32> = transient.map(|status| status.code()).collect();
        assert_eq!(codes, [21, 22, 25, 1_005, 1_021, 2_003, 65, 66, 1_009, 1_010, 54, 55]);
    }

    #[test]
    fn the_class_of_a_status_agrees_with_its_name() {
        for status in CreateAccountStatus::ALL {
            assert_eq!(status.is_id_taken(), status.name().starts_with("exists"), "{status}");
            assert_eq!(status.differing_field(), status.name().strip_prefix("exists_with_different_"));
        }
        for status in CreateTransferStatus::ALL {
            assert_eq!(status.is_id_taken(), status.name().starts_with("exists"), "{status}");
            assert_eq!(status.differing_field(), status.name().strip_prefix("exists_with_different_"));
        }
    }

    #[test]
    fn a_status_of_steps_has_the_number_that_it_has_for_transfers() {
        for status in StepStatus::ALL {
            let by_name = CreateTransferStatus::ALL.iter().find(|other| other.name() == status.name());
            assert_eq!(CreateTransferStatus::from_code(status.code()).as_ref(), by_name, "{status}");
        }
    }

    #[test]
    fn a_status_prints_as_its_name() {
        assert_eq!(alloc::format!("{}", CreateTransferStatus::PendingTransferExpired), "pending_transfer_expired");
        assert_eq!(alloc::format!("{}", CreateAccountStatus::Created), "created");
        assert_eq!(alloc::format!("{}", CreateAccountStatus::Unknown(99)), "unknown_status_99");
    }
}
