// Code generated from openapi.json by `python3 clients/generate`. DO NOT EDIT.

package jangbu

// AccountFlag is a value of the Flags field, as used in [Account].
type AccountFlag string

const (
	AccountLinked                     AccountFlag = "linked"
	AccountDebitsMustNotExceedCredits AccountFlag = "debits_must_not_exceed_credits"
	AccountCreditsMustNotExceedDebits AccountFlag = "credits_must_not_exceed_debits"
	AccountHistory                    AccountFlag = "history"
	AccountImported                   AccountFlag = "imported"
	AccountClosed                     AccountFlag = "closed"
	AccountFrozen                     AccountFlag = "frozen"
)

// HoldState is a value of the State field, as used in [Hold].
type HoldState string

const (
	HoldOpen    HoldState = "open"
	HoldPosted  HoldState = "posted"
	HoldVoided  HoldState = "voided"
	HoldExpired HoldState = "expired"
)

// Step is a value of the Step field, as used in [Leg].
type Step string

const (
	StepPay     Step = "pay"
	StepHold    Step = "hold"
	StepCapture Step = "capture"
	StepVoid    Step = "void"
	StepRefund  Step = "refund"
)

// LegRole is a value of the Role field, as used in [Leg].
type LegRole string

const (
	LegSource LegRole = "source"
	LegSplit  LegRole = "split"
)

// TransferFlag is a value of the Flags field, as used in [Transfer].
type TransferFlag string

const (
	FlagLinked              TransferFlag = "linked"
	FlagPending             TransferFlag = "pending"
	FlagPostPendingTransfer TransferFlag = "post_pending_transfer"
	FlagVoidPendingTransfer TransferFlag = "void_pending_transfer"
	FlagBalancingDebit      TransferFlag = "balancing_debit"
	FlagBalancingCredit     TransferFlag = "balancing_credit"
	FlagClosingDebit        TransferFlag = "closing_debit"
	FlagClosingCredit       TransferFlag = "closing_credit"
	FlagImported            TransferFlag = "imported"
	FlagClosingPeriod       TransferFlag = "closing_period"
	FlagUnfreezing          TransferFlag = "unfreezing"
	FlagFreezing            TransferFlag = "freezing"
	FlagSettingLimit        TransferFlag = "setting_limit"
	FlagRefund              TransferFlag = "refund"
	FlagBackdated           TransferFlag = "backdated"
)

// TransactionState is a value of the State field, as used in [StepResult].
type TransactionState string

const (
	TransactionHeld    TransactionState = "held"
	TransactionPosted  TransactionState = "posted"
	TransactionVoided  TransactionState = "voided"
	TransactionExpired TransactionState = "expired"
)

// EventType is a value of the Type field, as used in [ChangeEvent].
type EventType string

const (
	EventSinglePhase     EventType = "single_phase"
	EventTwoPhasePending EventType = "two_phase_pending"
	EventTwoPhasePosted  EventType = "two_phase_posted"
	EventTwoPhaseVoided  EventType = "two_phase_voided"
	EventTwoPhaseExpired EventType = "two_phase_expired"
)

// AccountType is a value of the Type field, as used in [AccountKind].
type AccountType string

const (
	AccountTypeAsset     AccountType = "asset"
	AccountTypeLiability AccountType = "liability"
	AccountTypeEquity    AccountType = "equity"
	AccountTypeRevenue   AccountType = "revenue"
	AccountTypeExpense   AccountType = "expense"
)

// Reason is one of the error reasons, excluding refusals by the ledger. Future versions may add reasons.
type Reason string

const (
	ReasonMalformed        Reason = "MALFORMED"
	ReasonNotFound         Reason = "NOT_FOUND"
	ReasonOverloaded       Reason = "OVERLOADED"
	ReasonQuotaExceeded    Reason = "QUOTA_EXCEEDED"
	ReasonLowDiskSpace     Reason = "LOW_DISK_SPACE"
	ReasonHistoryChanged   Reason = "HISTORY_CHANGED"
	ReasonNoLeader         Reason = "NO_LEADER"
	ReasonNoQuorum         Reason = "NO_QUORUM"
	ReasonStale            Reason = "STALE"
	ReasonNotReady         Reason = "NOT_READY"
	ReasonShuttingDown     Reason = "SHUTTING_DOWN"
	ReasonFenced           Reason = "FENCED"
	ReasonReadReplica      Reason = "READ_REPLICA"
	ReasonSuspended        Reason = "SUSPENDED"
	ReasonNotProposed      Reason = "NOT_PROPOSED"
	ReasonOutcomeUnknown   Reason = "OUTCOME_UNKNOWN"
	ReasonWrongCluster     Reason = "WRONG_CLUSTER"
	ReasonNotAMember       Reason = "NOT_A_MEMBER"
	ReasonNoIdentity       Reason = "NO_IDENTITY"
	ReasonIdentityExpired  Reason = "IDENTITY_EXPIRED"
	ReasonIdentityRevoked  Reason = "IDENTITY_REVOKED"
	ReasonRoleMissing      Reason = "ROLE_MISSING"
	ReasonLedgerNotGranted Reason = "LEDGER_NOT_GRANTED"
	ReasonWrongVersion     Reason = "WRONG_VERSION"
	ReasonRefused          Reason = "REFUSED"
	ReasonInternal         Reason = "INTERNAL"
)

// Status is one of the result statuses for accounts, transfers and steps.
type Status string

const (
	StatusAboveMaxBalance                                 Status = "above_max_balance"
	StatusAboveMaxCredits                                 Status = "above_max_credits"
	StatusAboveMaxDebits                                  Status = "above_max_debits"
	StatusAccountChanged                                  Status = "account_changed"
	StatusAccountHasNoLimit                               Status = "account_has_no_limit"
	StatusAccountNotFound                                 Status = "account_not_found"
	StatusAccountNotFreezable                             Status = "account_not_freezable"
	StatusAccountsMustBeDifferent                         Status = "accounts_must_be_different"
	StatusAccountsMustHaveTheSameLedger                   Status = "accounts_must_have_the_same_ledger"
	StatusAmountMustBeZero                                Status = "amount_must_be_zero"
	StatusAttemptAlreadyRefused                           Status = "attempt_already_refused"
	StatusBelongsToTransaction                            Status = "belongs_to_transaction"
	StatusBelowMinBalance                                 Status = "below_min_balance"
	StatusClosedUntilMustAdvance                          Status = "closed_until_must_advance"
	StatusClosedUntilMustBePast                           Status = "closed_until_must_be_past"
	StatusClosingTransferMustBePending                    Status = "closing_transfer_must_be_pending"
	StatusCodeMustNotBeZero                               Status = "code_must_not_be_zero"
	StatusCreated                                         Status = "created"
	StatusCreditAccountAlreadyClosed                      Status = "credit_account_already_closed"
	StatusCreditAccountIDMustNotBeIntMax                  Status = "credit_account_id_must_not_be_int_max"
	StatusCreditAccountIDMustNotBeZero                    Status = "credit_account_id_must_not_be_zero"
	StatusCreditAccountNotFound                           Status = "credit_account_not_found"
	StatusCreditsPendingMustBeZero                        Status = "credits_pending_must_be_zero"
	StatusCreditsPostedMustBeZero                         Status = "credits_posted_must_be_zero"
	StatusDebitAccountAlreadyClosed                       Status = "debit_account_already_closed"
	StatusDebitAccountFrozen                              Status = "debit_account_frozen"
	StatusDebitAccountIDMustNotBeIntMax                   Status = "debit_account_id_must_not_be_int_max"
	StatusDebitAccountIDMustNotBeZero                     Status = "debit_account_id_must_not_be_zero"
	StatusDebitAccountNotFound                            Status = "debit_account_not_found"
	StatusDebitAccountNotFrozen                           Status = "debit_account_not_frozen"
	StatusDebitsPendingMustBeZero                         Status = "debits_pending_must_be_zero"
	StatusDebitsPostedMustBeZero                          Status = "debits_posted_must_be_zero"
	StatusEffectiveAtBeforePayment                        Status = "effective_at_before_payment"
	StatusEffectiveAtInFuture                             Status = "effective_at_in_future"
	StatusExceedsCredits                                  Status = "exceeds_credits"
	StatusExceedsDebits                                   Status = "exceeds_debits"
	StatusExceedsPendingTransferAmount                    Status = "exceeds_pending_transfer_amount"
	StatusExceedsRefundableAmount                         Status = "exceeds_refundable_amount"
	StatusExists                                          Status = "exists"
	StatusExistsWithDifferentAmount                       Status = "exists_with_different_amount"
	StatusExistsWithDifferentBody                         Status = "exists_with_different_body"
	StatusExistsWithDifferentClosedUntil                  Status = "exists_with_different_closed_until"
	StatusExistsWithDifferentCode                         Status = "exists_with_different_code"
	StatusExistsWithDifferentCreditAccountID              Status = "exists_with_different_credit_account_id"
	StatusExistsWithDifferentDebitAccountID               Status = "exists_with_different_debit_account_id"
	StatusExistsWithDifferentEffectiveAt                  Status = "exists_with_different_effective_at"
	StatusExistsWithDifferentFlags                        Status = "exists_with_different_flags"
	StatusExistsWithDifferentLedger                       Status = "exists_with_different_ledger"
	StatusExistsWithDifferentLimit                        Status = "exists_with_different_limit"
	StatusExistsWithDifferentOriginalID                   Status = "exists_with_different_original_id"
	StatusExistsWithDifferentPendingID                    Status = "exists_with_different_pending_id"
	StatusExistsWithDifferentText                         Status = "exists_with_different_text"
	StatusExistsWithDifferentTimeout                      Status = "exists_with_different_timeout"
	StatusExistsWithDifferentUserData128                  Status = "exists_with_different_user_data_128"
	StatusExistsWithDifferentUserData32                   Status = "exists_with_different_user_data_32"
	StatusExistsWithDifferentUserData64                   Status = "exists_with_different_user_data_64"
	StatusFlagsAreMutuallyExclusive                       Status = "flags_are_mutually_exclusive"
	StatusIDAlreadyFailed                                 Status = "id_already_failed"
	StatusIDIsReserved                                    Status = "id_is_reserved"
	StatusIDMustNotBeIntMax                               Status = "id_must_not_be_int_max"
	StatusIDMustNotBeZero                                 Status = "id_must_not_be_zero"
	StatusImportedEventExpected                           Status = "imported_event_expected"
	StatusImportedEventNotExpected                        Status = "imported_event_not_expected"
	StatusImportedEventTimeoutMustBeZero                  Status = "imported_event_timeout_must_be_zero"
	StatusImportedEventTimestampMustNotAdvance            Status = "imported_event_timestamp_must_not_advance"
	StatusImportedEventTimestampMustNotRegress            Status = "imported_event_timestamp_must_not_regress"
	StatusImportedEventTimestampMustPostdateCreditAccount Status = "imported_event_timestamp_must_postdate_credit_account"
	StatusImportedEventTimestampMustPostdateDebitAccount  Status = "imported_event_timestamp_must_postdate_debit_account"
	StatusImportedEventTimestampOutOfRange                Status = "imported_event_timestamp_out_of_range"
	StatusItemNotFound                                    Status = "item_not_found"
	StatusItemsDiffer                                     Status = "items_differ"
	StatusLedgerMustNotBeZero                             Status = "ledger_must_not_be_zero"
	StatusLinkedEventChainOpen                            Status = "linked_event_chain_open"
	StatusLinkedEventFailed                               Status = "linked_event_failed"
	StatusLowDiskSpace                                    Status = "low_disk_space"
	StatusOriginalDiffers                                 Status = "original_differs"
	StatusOriginalIDMustBeDifferent                       Status = "original_id_must_be_different"
	StatusOriginalIDMustNotBeIntMax                       Status = "original_id_must_not_be_int_max"
	StatusOriginalIDMustNotBeZero                         Status = "original_id_must_not_be_zero"
	StatusOriginalNotFound                                Status = "original_not_found"
	StatusOriginalNotRefundable                           Status = "original_not_refundable"
	StatusOverflowsCredits                                Status = "overflows_credits"
	StatusOverflowsCreditsPending                         Status = "overflows_credits_pending"
	StatusOverflowsCreditsPosted                          Status = "overflows_credits_posted"
	StatusOverflowsDebits                                 Status = "overflows_debits"
	StatusOverflowsDebitsPending                          Status = "overflows_debits_pending"
	StatusOverflowsDebitsPosted                           Status = "overflows_debits_posted"
	StatusOverflowsTimeout                                Status = "overflows_timeout"
	StatusPendingIDMustBeDifferent                        Status = "pending_id_must_be_different"
	StatusPendingIDMustBeZero                             Status = "pending_id_must_be_zero"
	StatusPendingIDMustNotBeIntMax                        Status = "pending_id_must_not_be_int_max"
	StatusPendingIDMustNotBeZero                          Status = "pending_id_must_not_be_zero"
	StatusPendingTransferAlreadyPosted                    Status = "pending_transfer_already_posted"
	StatusPendingTransferAlreadyVoided                    Status = "pending_transfer_already_voided"
	StatusPendingTransferExpired                          Status = "pending_transfer_expired"
	StatusPendingTransferHasDifferentAmount               Status = "pending_transfer_has_different_amount"
	StatusPendingTransferHasDifferentCode                 Status = "pending_transfer_has_different_code"
	StatusPendingTransferHasDifferentCreditAccountID      Status = "pending_transfer_has_different_credit_account_id"
	StatusPendingTransferHasDifferentDebitAccountID       Status = "pending_transfer_has_different_debit_account_id"
	StatusPendingTransferHasDifferentLedger               Status = "pending_transfer_has_different_ledger"
	StatusPendingTransferNotFound                         Status = "pending_transfer_not_found"
	StatusPendingTransferNotPending                       Status = "pending_transfer_not_pending"
	StatusPeriodClosed                                    Status = "period_closed"
	StatusQuotaExceeded                                   Status = "quota_exceeded"
	StatusReservedField                                   Status = "reserved_field"
	StatusReservedFlag                                    Status = "reserved_flag"
	StatusSkipped                                         Status = "skipped"
	StatusSourcesInsufficient                             Status = "sources_insufficient"
	StatusSplitsExceedAmount                              Status = "splits_exceed_amount"
	StatusStepAlreadyBooked                               Status = "step_already_booked"
	StatusTimeoutReservedForPendingTransfer               Status = "timeout_reserved_for_pending_transfer"
	StatusTimestampMustBeZero                             Status = "timestamp_must_be_zero"
	StatusTooManyLegs                                     Status = "too_many_legs"
	StatusTransactionExpired                              Status = "transaction_expired"
	StatusTransactionHeld                                 Status = "transaction_held"
	StatusTransactionNotFound                             Status = "transaction_not_found"
	StatusTransactionPosted                               Status = "transaction_posted"
	StatusTransactionVoided                               Status = "transaction_voided"
	StatusTransferMustHaveTheSameLedgerAsAccounts         Status = "transfer_must_have_the_same_ledger_as_accounts"
)

// These statuses mean that the event wasn't admitted because the cluster has reached a limit. The id remains usable.
var atLimit = []Status{
	StatusQuotaExceeded,
	StatusLowDiskSpace,
}

// These statuses burn the transfer id: any later attempt with that id gets `id_already_failed`.
var burning = []Status{
	StatusDebitAccountNotFound,
	StatusCreditAccountNotFound,
	StatusPendingTransferNotFound,
	StatusOriginalNotFound,
	StatusClosedUntilMustBePast,
	StatusEffectiveAtInFuture,
	StatusDebitAccountAlreadyClosed,
	StatusCreditAccountAlreadyClosed,
	StatusDebitAccountFrozen,
	StatusDebitAccountNotFrozen,
	StatusExceedsCredits,
	StatusExceedsDebits,
}

// These statuses mean that the id belongs to a record with different field values.
var conflicting = []Status{
	StatusExistsWithDifferentLedger,
	StatusExistsWithDifferentFlags,
	StatusExistsWithDifferentPendingID,
	StatusExistsWithDifferentOriginalID,
	StatusExistsWithDifferentTimeout,
	StatusExistsWithDifferentDebitAccountID,
	StatusExistsWithDifferentCreditAccountID,
	StatusExistsWithDifferentAmount,
	StatusExistsWithDifferentLimit,
	StatusExistsWithDifferentClosedUntil,
	StatusExistsWithDifferentEffectiveAt,
	StatusExistsWithDifferentUserData128,
	StatusExistsWithDifferentUserData64,
	StatusExistsWithDifferentUserData32,
	StatusExistsWithDifferentCode,
	StatusExistsWithDifferentText,
}

// These statuses mean that the event violates a rule for importing historical data.
var importRefusals = []Status{
	StatusImportedEventExpected,
	StatusImportedEventNotExpected,
	StatusImportedEventTimestampOutOfRange,
	StatusImportedEventTimestampMustNotAdvance,
	StatusImportedEventTimestampMustNotRegress,
	StatusImportedEventTimestampMustPostdateDebitAccount,
	StatusImportedEventTimestampMustPostdateCreditAccount,
	StatusImportedEventTimeoutMustBeZero,
}

const referenceBytesMax = 64

const memoBytesMax = 255
