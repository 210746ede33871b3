// Code generated from openapi.json by `python3 clients/generate`. DO NOT EDIT.

package jangbu

// NewAccount contains the fields that a request can set in a new [Account].
type NewAccount struct {
	// The account id, chosen by the client. It can never be reused, and must not be 0 or 2^128 - 1.
	ID ID `json:"id,omitzero"`
	// The currency, asset or unit, as a positive number. Money never moves between ledgers.
	Ledger uint32 `json:"ledger,omitzero"`
	// An application-defined account type, as a positive number.
	Code uint16 `json:"code,omitzero"`
	// The account's flags, such as `debits_must_not_exceed_credits`. Without flags, the balance has no limit. Only the
	// ledger can set `frozen`.
	Flags []AccountFlag `json:"flags,omitzero"`
	// 128 bits of application-defined data. 0 means unset.
	UserData128 ID `json:"user_data_128,omitzero"`
	// 64 bits of application-defined data. 0 means unset.
	UserData64 uint64 `json:"user_data_64,omitzero,string"`
	// 32 bits of application-defined data. 0 means unset.
	UserData32 uint32 `json:"user_data_32,omitzero"`
	// An application-defined identifier, such as an order number, of up to 64 bytes of UTF-8. It is indexed, and
	// doesn't have to be unique.
	Reference string `json:"reference,omitzero"`
	// A human-readable description of up to 255 bytes of UTF-8. It can't be erased, so don't store personal data in it.
	Memo string `json:"memo,omitzero"`
	// When the account was created, in nanoseconds since 1970. A request can set it only with the `imported` flag.
	Timestamp Timestamp `json:"timestamp,omitzero"`
}

// Account is an account with its debit and credit totals.
type Account struct {
	// The account id, chosen by the client. It can never be reused, and must not be 0 or 2^128 - 1.
	ID ID `json:"id,omitzero"`
	// The currency, asset or unit, as a positive number. Money never moves between ledgers.
	Ledger uint32 `json:"ledger,omitzero"`
	// An application-defined account type, as a positive number.
	Code uint16 `json:"code,omitzero"`
	// The account's flags, such as `debits_must_not_exceed_credits`. Without flags, the balance has no limit. Only the
	// ledger can set `frozen`.
	Flags []AccountFlag `json:"flags,omitzero"`
	// 128 bits of application-defined data. 0 means unset.
	UserData128 ID `json:"user_data_128,omitzero"`
	// 64 bits of application-defined data. 0 means unset.
	UserData64 uint64 `json:"user_data_64,omitzero,string"`
	// 32 bits of application-defined data. 0 means unset.
	UserData32 uint32 `json:"user_data_32,omitzero"`
	// An application-defined identifier, such as an order number, of up to 64 bytes of UTF-8. It is indexed, and
	// doesn't have to be unique.
	Reference string `json:"reference,omitzero"`
	// A human-readable description of up to 255 bytes of UTF-8. It can't be erased, so don't store personal data in it.
	Memo string `json:"memo,omitzero"`
	// The total debits reserved by pending transfers.
	DebitsPending Amount `json:"debits_pending,omitzero"`
	// The total posted debits.
	DebitsPosted Amount `json:"debits_posted,omitzero"`
	// The total credits reserved by pending transfers.
	CreditsPending Amount `json:"credits_pending,omitzero"`
	// The total posted credits.
	CreditsPosted Amount `json:"credits_posted,omitzero"`
	// Posted credits minus posted debits. The balance may be negative.
	Balance Balance `json:"balance,omitzero"`
	// The overdraft limit, set by a transfer with the `setting_limit` flag. It is absent in change events.
	Limit Amount `json:"limit,omitzero"`
	// The authenticated identity that created the account, such as `token:shop`. It is absent in change events.
	Author string `json:"author,omitzero"`
	// When the account was created, in nanoseconds since 1970. A request can set it only with the `imported` flag.
	Timestamp Timestamp `json:"timestamp,omitzero"`
	// The name of the ledger. It is present only if the ledger is declared.
	LedgerName string `json:"ledger_name,omitzero"`
	// The name of the account, such as `wallet:alice`, if it has one.
	Name string `json:"name,omitzero"`
	// The kind of account that the ledger declares for `code`, if any.
	Kind string `json:"kind,omitzero"`
}

// BalanceAt is an account's posted totals as of a given time.
type BalanceAt struct {
	// The id of the account.
	ID ID `json:"id,omitzero"`
	// The time that the totals refer to, in nanoseconds since 1970.
	At Timestamp `json:"at,omitzero"`
	// The total posted debits.
	DebitsPosted Amount `json:"debits_posted,omitzero"`
	// The total posted credits.
	CreditsPosted Amount `json:"credits_posted,omitzero"`
	// Posted credits minus posted debits. The balance may be negative.
	Balance Balance `json:"balance,omitzero"`
}

// Hold is the outcome of a pending transfer.
type Hold struct {
	// The state: `open`, `posted`, `voided` or `expired`.
	State HoldState `json:"state,omitzero"`
	// The id of the post or void. It may be absent if the debit account has more than 4,096 debits between the pending
	// transfer and its post or void.
	By ID `json:"by,omitzero"`
	// The amount that was posted or released.
	Amount Amount `json:"amount,omitzero"`
	// When the transfer expires, in nanoseconds since 1970. It is absent if the transfer has no timeout.
	ExpiresAt Timestamp `json:"expires_at,omitzero"`
}

// Leg is the position of a transfer in its transaction.
type Leg struct {
	// The application's id for the transaction, which is unique within the ledger.
	TransactionID string `json:"transaction_id,omitzero"`
	// The kind of step: `pay`, `hold`, `capture`, `void` or `refund`.
	Step Step `json:"step,omitzero"`
	// The application's id for the refund, which is unique within the transaction. It is used only in a refund.
	RefundID string `json:"refund_id,omitzero"`
	// The name of the item that the leg belongs to.
	Item string `json:"item,omitzero"`
	// The role: `source` or `split`. A leg that posts, voids or refunds another leg has the same role as that leg.
	Role LegRole `json:"role,omitzero"`
	// The zero-based position of the leg within its step.
	Index int `json:"index,omitzero"`
	// The number of legs in the step.
	Count int `json:"count,omitzero"`
	// The effective time of the step for reporting, in nanoseconds since 1970.
	EffectiveAt Timestamp `json:"effective_at,omitzero"`
	// The step's fingerprint. It is present only on the first leg.
	Fingerprint string `json:"fingerprint,omitzero"`
}

// NewTransfer contains the fields that a request can set in a new [Transfer].
type NewTransfer struct {
	// The idempotency key. The client chooses and stores it before the first attempt.
	ID ID `json:"id,omitzero"`
	// The account to debit, or the account that a control transfer applies to.
	DebitAccountID ID `json:"debit_account_id,omitzero"`
	// The account to credit.
	CreditAccountID ID `json:"credit_account_id,omitzero"`
	// The amount in the ledger's smallest unit. It is required, except in a void or a control transfer. In a post or a
	// refund, 2^128 - 1 (`ALL` in the client libraries) means the entire remaining amount.
	Amount Amount `json:"amount,omitzero"`
	// The ledger of both accounts. A client with access to all ledgers can omit it in a post, void or refund.
	Ledger uint32 `json:"ledger,omitzero"`
	// An application-defined transfer type, as a positive number. It can be omitted in a post, void or refund.
	Code uint16 `json:"code,omitzero"`
	// The flags that determine what the transfer does, such as `pending`, `post_pending_transfer`,
	// `void_pending_transfer` or `refund`. A control transfer has `freezing`, `unfreezing`, `setting_limit` or
	// `closing_period`.
	Flags []TransferFlag `json:"flags,omitzero"`
	// The pending transfer that a post or a void resolves. It must be 0 in all other transfers.
	PendingID ID `json:"pending_id,omitzero"`
	// The number of seconds until a pending transfer expires. 0 means no expiry.
	Timeout int64 `json:"timeout,omitzero"`
	// 128 bits of application-defined data. 0 means unset. It must be 0 with the `setting_limit` flag.
	UserData128 ID `json:"user_data_128,omitzero"`
	// 64 bits of application-defined data. 0 means unset. It must be 0 if `effective_at` or the `closing_period` flag
	// is set.
	UserData64 uint64 `json:"user_data_64,omitzero,string"`
	// 32 bits of application-defined data. 0 means unset.
	UserData32 uint32 `json:"user_data_32,omitzero"`
	// An application-defined identifier, such as an order number, of up to 64 bytes of UTF-8. It is indexed, and
	// doesn't have to be unique. A post, void or refund doesn't inherit it.
	Reference string `json:"reference,omitzero"`
	// A human-readable description of up to 255 bytes of UTF-8. It can't be erased, so don't store personal data in it.
	Memo string `json:"memo,omitzero"`
	// When the transfer was created, in nanoseconds since 1970. A request can set it only with the `imported` flag.
	Timestamp Timestamp `json:"timestamp,omitzero"`
	// The single-phase transfer or post to refund. It must be 0 unless the `refund` flag is set.
	OriginalID ID `json:"original_id,omitzero"`
	// The debit account's new overdraft limit, which may be 0. It is required with the `setting_limit` flag, and must
	// be omitted otherwise.
	Limit Amount `json:"limit,omitzero"`
	// The time up to which the ledger's books are closed, inclusive. It must be in the past. It is required with the
	// `closing_period` flag, and must be omitted otherwise.
	ClosedUntil Timestamp `json:"closed_until,omitzero"`
	// The effective time of the transfer for reporting. It must be in the past, and defaults to the transfer's
	// timestamp. Setting it adds the `backdated` flag. It must be omitted in a pending transfer, a void or a control
	// transfer. A time before March 1973 is refused.
	EffectiveAt Timestamp `json:"effective_at,omitzero"`
}

// Transfer is a transfer of money from the debit account to the credit account.
type Transfer struct {
	// The idempotency key. The client chooses and stores it before the first attempt.
	ID ID `json:"id,omitzero"`
	// The account to debit, or the account that a control transfer applies to.
	DebitAccountID ID `json:"debit_account_id,omitzero"`
	// The account to credit.
	CreditAccountID ID `json:"credit_account_id,omitzero"`
	// The amount in the ledger's smallest unit. It is required, except in a void or a control transfer. In a post or a
	// refund, 2^128 - 1 (`ALL` in the client libraries) means the entire remaining amount.
	Amount Amount `json:"amount,omitzero"`
	// The ledger of both accounts. A client with access to all ledgers can omit it in a post, void or refund.
	Ledger uint32 `json:"ledger,omitzero"`
	// An application-defined transfer type, as a positive number. It can be omitted in a post, void or refund.
	Code uint16 `json:"code,omitzero"`
	// The flags that determine what the transfer does, such as `pending`, `post_pending_transfer`,
	// `void_pending_transfer` or `refund`. A control transfer has `freezing`, `unfreezing`, `setting_limit` or
	// `closing_period`.
	Flags []TransferFlag `json:"flags,omitzero"`
	// The pending transfer that a post or a void resolves. It must be 0 in all other transfers.
	PendingID ID `json:"pending_id,omitzero"`
	// The number of seconds until a pending transfer expires. 0 means no expiry.
	Timeout int64 `json:"timeout,omitzero"`
	// 128 bits of application-defined data. 0 means unset. It must be 0 with the `setting_limit` flag.
	UserData128 ID `json:"user_data_128,omitzero"`
	// 64 bits of application-defined data. 0 means unset. It must be 0 if `effective_at` or the `closing_period` flag
	// is set.
	UserData64 uint64 `json:"user_data_64,omitzero,string"`
	// 32 bits of application-defined data. 0 means unset.
	UserData32 uint32 `json:"user_data_32,omitzero"`
	// An application-defined identifier, such as an order number, of up to 64 bytes of UTF-8. It is indexed, and
	// doesn't have to be unique. A post, void or refund doesn't inherit it.
	Reference string `json:"reference,omitzero"`
	// A human-readable description of up to 255 bytes of UTF-8. It can't be erased, so don't store personal data in it.
	Memo string `json:"memo,omitzero"`
	// When the transfer was created, in nanoseconds since 1970. A request can set it only with the `imported` flag.
	Timestamp Timestamp `json:"timestamp,omitzero"`
	// The single-phase transfer or post to refund. It must be 0 unless the `refund` flag is set.
	OriginalID ID `json:"original_id,omitzero"`
	// The debit account's new overdraft limit, which may be 0. It is required with the `setting_limit` flag, and must
	// be omitted otherwise.
	Limit Amount `json:"limit,omitzero"`
	// The time up to which the ledger's books are closed, inclusive. It must be in the past. It is required with the
	// `closing_period` flag, and must be omitted otherwise.
	ClosedUntil Timestamp `json:"closed_until,omitzero"`
	// The effective time of the transfer for reporting. It must be in the past, and defaults to the transfer's
	// timestamp. Setting it adds the `backdated` flag. It must be omitted in a pending transfer, a void or a control
	// transfer. A time before March 1973 is refused.
	EffectiveAt Timestamp `json:"effective_at,omitzero"`
	// The transfer's position in its transaction. It is present only if the transfer was booked by a step.
	Leg *Leg `json:"leg,omitzero"`
	// The outcome of a pending transfer. It is present only when a single transfer is looked up.
	Pending *Hold `json:"pending,omitzero"`
	// The total amount refunded, for a refundable transfer. It is present only when a single transfer is looked up.
	Refunded Amount `json:"refunded,omitzero"`
	// The 100 most recent refunds, newest first. They are returned together with `refunded`.
	Refunds []Transfer `json:"refunds,omitzero"`
	// The account's balance immediately after the transfer. It is present only in an account statement.
	BalanceAfter *Balance `json:"balance_after,omitzero"`
	// The name of the ledger. It is present only if the ledger is declared.
	LedgerName string `json:"ledger_name,omitzero"`
	// The kind of transfer that the ledger declares for `code`, if any.
	Kind string `json:"kind,omitzero"`
	// The name of the debit account, if it has one.
	DebitAccountName string `json:"debit_account_name,omitzero"`
	// The name of the credit account, if it has one.
	CreditAccountName string `json:"credit_account_name,omitzero"`
}

// Created is the result for one account or transfer.
type Created struct {
	// The id specified in the request.
	ID ID `json:"id,omitzero"`
	// `created` and `exists` mean that the record is in the ledger. Any other status is the reason why it was refused.
	Status Status `json:"status,omitzero"`
	// When the record was created or refused, in nanoseconds since 1970.
	Timestamp Timestamp `json:"timestamp,omitzero"`
	// The amount that was moved, reserved, released or refunded. It is present only when a single transfer is created.
	Amount Amount `json:"amount,omitzero"`
}

// ItemAmount is the amount that a step paid, held, captured, released or refunded for one item.
type ItemAmount struct {
	// The name of the item.
	Name string `json:"name,omitzero"`
	// The amount in the ledger's smallest unit.
	Amount Amount `json:"amount,omitzero"`
}

// StepRefusal is the stored refusal of an attempt. Neither this attempt nor any lower one will ever be booked.
type StepRefusal struct {
	// The status with which the attempt was refused.
	Cause Status `json:"cause,omitzero"`
	// The refusal in one English sentence, for logs and support staff. Its wording may change, so don't parse it.
	Message string `json:"message,omitzero"`
	// The time of the refusal.
	Timestamp Timestamp `json:"timestamp,omitzero"`
	// The attempt number that was refused. It is absent if the refusal is final because the transaction was voided
	// first.
	Attempt uint16 `json:"attempt,omitzero"`
	// The attempt number to send to have the step re-evaluated. It is absent if no attempts remain.
	NextAttempt uint16 `json:"next_attempt,omitzero"`
	// The name of the item that caused the refusal, if applicable.
	Item string `json:"item,omitzero"`
	// The account that caused the refusal, if applicable.
	AccountID ID `json:"account_id,omitzero"`
	// For a group of linked steps, the zero-based position of the step that caused the refusal.
	StepIndex int `json:"step_index,omitzero"`
	// The lowest or highest value that was allowed. It is present, along with `before` and `after`, if a bound, the
	// account's own limit or a lack of funds caused the refusal.
	Limit *Balance `json:"limit,omitzero"`
	// The value that the limit applies to, such as the account's available balance, before the step or its group.
	Before *Balance `json:"before,omitzero"`
	// The value that the account would have reached when the step was refused.
	After *Balance `json:"after,omitzero"`
	// The name of the account `account_id`, if it has one.
	AccountName string `json:"account_name,omitzero"`
}

// BalanceAfter is an account's balances immediately after a step.
type BalanceAfter struct {
	// The id of the account.
	AccountID ID `json:"account_id,omitzero"`
	// The name of the account, if it has one.
	AccountName string `json:"account_name,omitzero"`
	// Posted credits minus posted debits.
	Balance Balance `json:"balance,omitzero"`
	// The total debits reserved by holds.
	DebitsPending Amount `json:"debits_pending,omitzero"`
	// The total credits reserved by holds.
	CreditsPending Amount `json:"credits_pending,omitzero"`
}

// StepResult is the result of one transaction step.
type StepResult struct {
	// The ledger of the transaction and of all its accounts.
	Ledger uint32 `json:"ledger,omitzero"`
	// The application's id for the transaction, which is unique within the ledger.
	TransactionID string `json:"transaction_id,omitzero"`
	// The kind of step: `pay`, `hold`, `capture`, `void` or `refund`.
	Step Step `json:"step,omitzero"`
	// The application's id for the refund, which is unique within the transaction. It is used only in a refund.
	RefundID string `json:"refund_id,omitzero"`
	// `created` and `exists` mean that the step took effect as requested. See `StepStatus` for the other statuses.
	Status Status `json:"status,omitzero"`
	// Whether any legs are booked under the step's key. They may belong to a hold: money has moved only if `state` is
	// posted.
	Booked bool `json:"booked,omitzero"`
	// The transaction's current state. It is absent if the transaction hasn't been paid, held or voided.
	State TransactionState `json:"state,omitzero"`
	// The amount paid, held, captured, released or refunded for each item.
	Items []ItemAmount `json:"items,omitzero"`
	// The transfers booked under the step's key, by this request or an earlier one. They are present only if
	// `include_legs` was set.
	Legs []Transfer `json:"legs,omitzero"`
	// The stored refusal. With `attempt_already_refused`, this is the earlier refusal.
	Refusal *StepRefusal `json:"refusal,omitzero"`
	// The balances of the legs' accounts immediately after the step was booked. They are present only if `include_legs`
	// was set.
	Balances []BalanceAfter `json:"balances,omitzero"`
}

// ItemTotal is an item's amount and the total refunded.
type ItemTotal struct {
	// The name of the item.
	Name string `json:"name,omitzero"`
	// The amount that was paid, captured or held.
	Amount Amount `json:"amount,omitzero"`
	// The total amount refunded for the item.
	Refunded Amount `json:"refunded,omitzero"`
}

// BookedStep is a step that was booked.
type BookedStep struct {
	// The kind of step: `pay`, `hold`, `capture`, `void` or `refund`.
	Step Step `json:"step,omitzero"`
	// The application's id for the refund, which is unique within the transaction. It is used only in a refund.
	RefundID string `json:"refund_id,omitzero"`
	// The transfers that the step booked, in order.
	Legs []Transfer `json:"legs,omitzero"`
}

// Transaction is a transaction's state, totals and steps.
type Transaction struct {
	// The ledger of the transaction and of all its accounts.
	Ledger uint32 `json:"ledger,omitzero"`
	// The application's id for the transaction, which is unique within the ledger.
	TransactionID string `json:"transaction_id,omitzero"`
	// The state: `held`, `posted`, `voided` or `expired`.
	State TransactionState `json:"state,omitzero"`
	// The items of the payment or capture. If there is neither, the items of the hold.
	Items []ItemTotal `json:"items,omitzero"`
	// The steps, in booking order.
	Steps []BookedStep `json:"steps,omitzero"`
	// If the transaction was voided after its payment or hold had been refused, the last such refusal.
	Refusal *StepRefusal `json:"refusal,omitzero"`
}

// KindAmount is the part of a statement line that has one kind of transfer.
type KindAmount struct {
	// The code of the transfers.
	Code uint16 `json:"code,omitzero"`
	// The kind of transfer that the ledger declares for `code`, if any.
	Kind string `json:"kind,omitzero"`
	// Credits minus debits.
	Amount Balance `json:"amount,omitzero"`
}

// Line is the effect of one step, or of one single transfer, on the posted balance of an account.
type Line struct {
	// When the step or transfer was booked, in nanoseconds since 1970.
	Timestamp Timestamp `json:"timestamp,omitzero"`
	// The effective time for reporting, in nanoseconds since 1970.
	EffectiveAt Timestamp `json:"effective_at,omitzero"`
	// The id of the step's transaction. It is absent for a single transfer.
	TransactionID string `json:"transaction_id,omitzero"`
	// The kind of step: `pay`, `capture` or `refund`. It is absent for a single transfer.
	Step Step `json:"step,omitzero"`
	// The id of the refund, if the step is a refund.
	RefundID string `json:"refund_id,omitzero"`
	// The id of a single transfer. It is absent for a step.
	TransferID ID `json:"transfer_id,omitzero"`
	// The reference of the step or transfer.
	Reference string `json:"reference,omitzero"`
	// The memo of the step or transfer.
	Memo string `json:"memo,omitzero"`
	// The other account of the line's largest transfer.
	CounterpartyID ID `json:"counterparty_id,omitzero"`
	// The name of the account `counterparty_id`, if it has one.
	CounterpartyName string `json:"counterparty_name,omitzero"`
	// Credits minus debits.
	Amount Balance `json:"amount,omitzero"`
	// The amount for each kind of transfer, in the order of booking. Kinds that net to zero are omitted.
	ByKind []KindAmount `json:"by_kind,omitzero"`
	// The account's balance immediately after the step or transfer.
	BalanceAfter Balance `json:"balance_after,omitzero"`
}

// Statement is a page of an account's statement.
type Statement struct {
	// The lines, newest first. A step is never split between pages.
	Lines []Line `json:"lines,omitzero"`
	// The value of `until` for the next page. It is absent on the last page. A page may be short or empty even if more
	// pages follow.
	NextUntil Timestamp `json:"next_until,omitzero"`
}

// ChangeEvent is a balance change, with the state of both accounts after the change.
type ChangeEvent struct {
	// The position after this event.
	Cursor Cursor `json:"cursor,omitzero"`
	// When the change happened, in nanoseconds since 1970.
	Timestamp Timestamp `json:"timestamp,omitzero"`
	// The event type: `single_phase`, `two_phase_pending`, `two_phase_posted`, `two_phase_voided` or
	// `two_phase_expired`.
	Type EventType `json:"type,omitzero"`
	// The transfer that was created, or that expired.
	Transfer Transfer `json:"transfer,omitzero"`
	// The debit account after the change.
	DebitAccount Account `json:"debit_account,omitzero"`
	// The credit account after the change.
	CreditAccount Account `json:"credit_account,omitzero"`
	// Whether the next event visible to the caller belongs to the same linked chain, the same step, or the same expiry
	// of a held transaction.
	Continues bool `json:"continues,omitzero"`
	// The authenticated identity that created the transfer, such as `token:shop`. It is absent for an expiry.
	Author string `json:"author,omitzero"`
}

// Events is a page of change events.
type Events struct {
	// The events, in order. The list may be empty.
	Events []ChangeEvent `json:"events,omitzero"`
	// The position after this page. Store it in the same database transaction as the effects of the events.
	Cursor Cursor `json:"cursor,omitzero"`
	// Whether the node has more events to scan. If false, the consumer has caught up.
	HasMore bool `json:"has_more,omitzero"`
}

// AccountKind is a kind of account in a declared ledger, such as `wallet`.
type AccountKind struct {
	// The name of the kind.
	Name string `json:"name,omitzero"`
	// The code of the kind's accounts.
	Code uint16 `json:"code,omitzero"`
	// The accounting type: `asset`, `liability`, `equity`, `revenue` or `expense`.
	Type AccountType `json:"type,omitzero"`
	// The parts of a name's key, separated by colons. Each is `text` or `uuid`. It is empty if the kind has a single
	// account.
	Key string `json:"key,omitzero"`
	// Whether a liability, revenue or equity account may be overdrawn.
	Unlimited bool `json:"unlimited,omitzero"`
	// Whether the accounts must be opened explicitly, because a step doesn't open them.
	MustExist bool `json:"must_exist,omitzero"`
	// Whether the kind only describes numeric accounts, and can't be used in a name.
	Numeric bool `json:"numeric,omitzero"`
	// Free text that describes the kind. It may be empty.
	Label string `json:"label,omitzero"`
}

// TransferKind is a kind of transfer in a declared ledger, such as `fee`.
type TransferKind struct {
	// The name of the kind.
	Name string `json:"name,omitzero"`
	// The code of the kind's transfers.
	Code uint16 `json:"code,omitzero"`
	// Free text that describes the kind. It may be empty.
	Label string `json:"label,omitzero"`
}

// AccountLabel is free text that describes one account.
type AccountLabel struct {
	// The id of the account.
	AccountID ID `json:"account_id,omitzero"`
	// The description of the account.
	Text string `json:"text,omitzero"`
}

// Declaration is the name, currency and chart of accounts of a ledger.
type Declaration struct {
	// The name of the ledger.
	Name string `json:"name,omitzero"`
	// The number of the ledger.
	Number uint32 `json:"number,omitzero"`
	// The unit that the ledger counts, such as `EUR` or `points`.
	Currency string `json:"currency,omitzero"`
	// The number of digits after the decimal point. The API always counts minor units.
	Decimals int `json:"decimals,omitzero"`
	// The IANA time zone of the ledger's days. It is empty if the ledger has none.
	TimeZone string `json:"time_zone,omitzero"`
	// The kinds of account.
	Accounts []AccountKind `json:"accounts,omitzero"`
	// The kinds of transfer, which always include `payment`.
	Transfers []TransferKind `json:"transfers,omitzero"`
	// The descriptions of individual accounts.
	Labels []AccountLabel `json:"labels,omitzero"`
	// Free text that describes the ledger. It may be empty.
	Label string `json:"label,omitzero"`
	// The number of times that the ledger was declared or changed.
	Revision uint64 `json:"revision,omitzero,string"`
}
