// Code generated from openapi.json by `python3 clients/generate`. DO NOT EDIT.

package jangbu

// NewAccount has the fields that a request may set in a new [Account].
type NewAccount struct {
	// The client chooses the id, which is unique for ever. It is neither 0 nor 2^128 - 1.
	ID ID `json:"id,omitzero"`
	// The currency, asset or unit, as a number above 0. Money never moves between ledgers.
	Ledger uint32 `json:"ledger,omitzero"`
	// The kind of account, as a number above 0 that the client chooses.
	Code uint16 `json:"code,omitzero"`
	// The rules of the account, such as `debits_must_not_exceed_credits`. Without flags, its balance has no limit. Only
	// the ledger sets `frozen`.
	Flags []AccountFlag `json:"flags,omitzero"`
	// The client may use these 128 bits freely. 0 means none.
	UserData128 ID `json:"user_data_128,omitzero"`
	// The client may use these 64 bits freely. 0 means none.
	UserData64 uint64 `json:"user_data_64,omitzero,string"`
	// The client may use these 32 bits freely. 0 means none.
	UserData32 uint32 `json:"user_data_32,omitzero"`
	// The client's own name for the record, such as an order number, in up to 64 bytes of UTF-8. It is indexed, and
	// needn't be unique.
	Reference string `json:"reference,omitzero"`
	// A description for people, in up to 255 bytes of UTF-8. It can't be erased, so keep personal data out.
	Memo string `json:"memo,omitzero"`
	// When the account was created, in nanoseconds since 1970. A request sets it only with the flag `imported`.
	Timestamp Timestamp `json:"timestamp,omitzero"`
}

// Account is an account, with the sums of its transfers.
type Account struct {
	// The client chooses the id, which is unique for ever. It is neither 0 nor 2^128 - 1.
	ID ID `json:"id,omitzero"`
	// The currency, asset or unit, as a number above 0. Money never moves between ledgers.
	Ledger uint32 `json:"ledger,omitzero"`
	// The kind of account, as a number above 0 that the client chooses.
	Code uint16 `json:"code,omitzero"`
	// The rules of the account, such as `debits_must_not_exceed_credits`. Without flags, its balance has no limit. Only
	// the ledger sets `frozen`.
	Flags []AccountFlag `json:"flags,omitzero"`
	// The client may use these 128 bits freely. 0 means none.
	UserData128 ID `json:"user_data_128,omitzero"`
	// The client may use these 64 bits freely. 0 means none.
	UserData64 uint64 `json:"user_data_64,omitzero,string"`
	// The client may use these 32 bits freely. 0 means none.
	UserData32 uint32 `json:"user_data_32,omitzero"`
	// The client's own name for the record, such as an order number, in up to 64 bytes of UTF-8. It is indexed, and
	// needn't be unique.
	Reference string `json:"reference,omitzero"`
	// A description for people, in up to 255 bytes of UTF-8. It can't be erased, so keep personal data out.
	Memo string `json:"memo,omitzero"`
	// The sum of the debits that pending transfers reserve.
	DebitsPending Amount `json:"debits_pending,omitzero"`
	// The sum of the posted debits.
	DebitsPosted Amount `json:"debits_posted,omitzero"`
	// The sum of the credits that pending transfers reserve.
	CreditsPending Amount `json:"credits_pending,omitzero"`
	// The sum of the posted credits.
	CreditsPosted Amount `json:"credits_posted,omitzero"`
	// The posted credits less the posted debits, which may be negative.
	Balance Balance `json:"balance,omitzero"`
	// The overdraft limit, which a transfer with the flag `setting_limit` sets. It is absent in change events.
	Limit Amount `json:"limit,omitzero"`
	// The authenticated name that created the account, such as `token:shop`. It is absent in change events.
	Author string `json:"author,omitzero"`
	// When the account was created, in nanoseconds since 1970. A request sets it only with the flag `imported`.
	Timestamp Timestamp `json:"timestamp,omitzero"`
}

// BalanceAt is an account's posted sums as of a time.
type BalanceAt struct {
	// The id of the account.
	ID ID `json:"id,omitzero"`
	// The time of the sums, in nanoseconds since 1970.
	At Timestamp `json:"at,omitzero"`
	// The sum of the posted debits.
	DebitsPosted Amount `json:"debits_posted,omitzero"`
	// The sum of the posted credits.
	CreditsPosted Amount `json:"credits_posted,omitzero"`
	// The posted credits less the posted debits, which may be negative.
	Balance Balance `json:"balance,omitzero"`
}

// Hold is what became of a pending transfer.
type Hold struct {
	// The state is `open`, `posted`, `voided` or `expired`.
	State HoldState `json:"state,omitzero"`
	// The id of the post or the void. It is absent if more than 4,096 transfers of the account lie in between.
	By ID `json:"by,omitzero"`
	// The amount that was posted or released.
	Amount Amount `json:"amount,omitzero"`
	// When the transfer expires, in nanoseconds since 1970. It is absent if the transfer has no timeout.
	ExpiresAt Timestamp `json:"expires_at,omitzero"`
}

// Leg is the place of a transfer in its transaction.
type Leg struct {
	// The application's id for the transaction, which is unique within the ledger.
	TransactionID string `json:"transaction_id,omitzero"`
	// The step is `pay`, `hold`, `capture`, `void` or `refund`.
	Step Step `json:"step,omitzero"`
	// The application's id for the refund, which is unique within the transaction. Only a refund has it.
	RefundID string `json:"refund_id,omitzero"`
	// The name of the item that the leg belongs to.
	Item string `json:"item,omitzero"`
	// The role is `source` or `split`. A leg that posts, voids or refunds another leg has that leg's role.
	Role LegRole `json:"role,omitzero"`
	// The leg's position among the legs of its step, from 0.
	Index int `json:"index,omitzero"`
	// The number of legs of the step.
	Count int `json:"count,omitzero"`
	// The time at which the step counts in reports, in nanoseconds since 1970.
	EffectiveAt Timestamp `json:"effective_at,omitzero"`
	// Only the first leg has the step's fingerprint.
	Fingerprint string `json:"fingerprint,omitzero"`
}

// NewTransfer has the fields that a request may set in a new [Transfer].
type NewTransfer struct {
	// The idempotency key. The client chooses and stores it before the first attempt.
	ID ID `json:"id,omitzero"`
	// The account that is debited, or that a control transfer acts on.
	DebitAccountID ID `json:"debit_account_id,omitzero"`
	// The account that is credited.
	CreditAccountID ID `json:"credit_account_id,omitzero"`
	// The amount in the ledger's smallest unit. It is required, except in a void or a control transfer. In a post or a
	// refund, 2^128 - 1 (`ALL` in the libraries) means all that is left.
	Amount Amount `json:"amount,omitzero"`
	// The ledger of both accounts. A client that may access all ledgers can leave it out in a post, void or refund.
	Ledger uint32 `json:"ledger,omitzero"`
	// The kind of transfer, as a number above 0 that the client chooses. A post, void or refund can leave it out.
	Code uint16 `json:"code,omitzero"`
	// What the transfer does, such as `pending`, `post_pending_transfer`, `void_pending_transfer` or `refund`. A
	// control transfer has `freezing`, `unfreezing`, `setting_limit` or `closing_period`.
	Flags []TransferFlag `json:"flags,omitzero"`
	// The pending transfer that a post or a void resolves. It must be 0 in other transfers.
	PendingID ID `json:"pending_id,omitzero"`
	// The seconds until a pending transfer expires. 0 means never.
	Timeout int64 `json:"timeout,omitzero"`
	// The client may use these 128 bits freely. 0 means none. It must be 0 with the flag `setting_limit`.
	UserData128 ID `json:"user_data_128,omitzero"`
	// The client may use these 64 bits freely. 0 means none. It must be 0 with `effective_at`, and with the flag
	// `closing_period`.
	UserData64 uint64 `json:"user_data_64,omitzero,string"`
	// The client may use these 32 bits freely. 0 means none.
	UserData32 uint32 `json:"user_data_32,omitzero"`
	// The client's own name for the record, such as an order number, in up to 64 bytes of UTF-8. It is indexed, and
	// needn't be unique. A post, void or refund doesn't inherit it.
	Reference string `json:"reference,omitzero"`
	// A description for people, in up to 255 bytes of UTF-8. It can't be erased, so keep personal data out.
	Memo string `json:"memo,omitzero"`
	// When the transfer was created, in nanoseconds since 1970. A request sets it only with the flag `imported`.
	Timestamp Timestamp `json:"timestamp,omitzero"`
	// The single-phase transfer or the post that a refund pays back. It must be 0 without the flag `refund`.
	OriginalID ID `json:"original_id,omitzero"`
	// The debit account's new overdraft limit, which may be 0. It is required with the flag `setting_limit`, and must
	// be absent without that flag.
	Limit Amount `json:"limit,omitzero"`
	// The past time up to which the ledger's books are closed, inclusive. It is required with the flag
	// `closing_period`, and must be absent without that flag.
	ClosedUntil Timestamp `json:"closed_until,omitzero"`
	// The past time at which the transfer counts in reports. The default is its timestamp. Setting it adds the flag
	// `backdated`. It must be absent in a pending transfer, a void and a control transfer. A time before March 1973 is
	// refused.
	EffectiveAt Timestamp `json:"effective_at,omitzero"`
}

// Transfer is a transfer of money from the debit account to the credit account.
type Transfer struct {
	// The idempotency key. The client chooses and stores it before the first attempt.
	ID ID `json:"id,omitzero"`
	// The account that is debited, or that a control transfer acts on.
	DebitAccountID ID `json:"debit_account_id,omitzero"`
	// The account that is credited.
	CreditAccountID ID `json:"credit_account_id,omitzero"`
	// The amount in the ledger's smallest unit. It is required, except in a void or a control transfer. In a post or a
	// refund, 2^128 - 1 (`ALL` in the libraries) means all that is left.
	Amount Amount `json:"amount,omitzero"`
	// The ledger of both accounts. A client that may access all ledgers can leave it out in a post, void or refund.
	Ledger uint32 `json:"ledger,omitzero"`
	// The kind of transfer, as a number above 0 that the client chooses. A post, void or refund can leave it out.
	Code uint16 `json:"code,omitzero"`
	// What the transfer does, such as `pending`, `post_pending_transfer`, `void_pending_transfer` or `refund`. A
	// control transfer has `freezing`, `unfreezing`, `setting_limit` or `closing_period`.
	Flags []TransferFlag `json:"flags,omitzero"`
	// The pending transfer that a post or a void resolves. It must be 0 in other transfers.
	PendingID ID `json:"pending_id,omitzero"`
	// The seconds until a pending transfer expires. 0 means never.
	Timeout int64 `json:"timeout,omitzero"`
	// The client may use these 128 bits freely. 0 means none. It must be 0 with the flag `setting_limit`.
	UserData128 ID `json:"user_data_128,omitzero"`
	// The client may use these 64 bits freely. 0 means none. It must be 0 with `effective_at`, and with the flag
	// `closing_period`.
	UserData64 uint64 `json:"user_data_64,omitzero,string"`
	// The client may use these 32 bits freely. 0 means none.
	UserData32 uint32 `json:"user_data_32,omitzero"`
	// The client's own name for the record, such as an order number, in up to 64 bytes of UTF-8. It is indexed, and
	// needn't be unique. A post, void or refund doesn't inherit it.
	Reference string `json:"reference,omitzero"`
	// A description for people, in up to 255 bytes of UTF-8. It can't be erased, so keep personal data out.
	Memo string `json:"memo,omitzero"`
	// When the transfer was created, in nanoseconds since 1970. A request sets it only with the flag `imported`.
	Timestamp Timestamp `json:"timestamp,omitzero"`
	// The single-phase transfer or the post that a refund pays back. It must be 0 without the flag `refund`.
	OriginalID ID `json:"original_id,omitzero"`
	// The debit account's new overdraft limit, which may be 0. It is required with the flag `setting_limit`, and must
	// be absent without that flag.
	Limit Amount `json:"limit,omitzero"`
	// The past time up to which the ledger's books are closed, inclusive. It is required with the flag
	// `closing_period`, and must be absent without that flag.
	ClosedUntil Timestamp `json:"closed_until,omitzero"`
	// The past time at which the transfer counts in reports. The default is its timestamp. Setting it adds the flag
	// `backdated`. It must be absent in a pending transfer, a void and a control transfer. A time before March 1973 is
	// refused.
	EffectiveAt Timestamp `json:"effective_at,omitzero"`
	// The transfer's place in its transaction. It is present only if a step booked the transfer.
	Leg *Leg `json:"leg,omitzero"`
	// What became of a pending transfer. It is present only if the transfer is looked up alone.
	Pending *Hold `json:"pending,omitzero"`
	// The sum of all refunds of a refundable transfer. It is present only if the transfer is looked up alone.
	Refunded Amount `json:"refunded,omitzero"`
	// The newest 100 refunds, newest first. They come together with `refunded`.
	Refunds []Transfer `json:"refunds,omitzero"`
	// The account's balance right after the transfer. It is present only in an account's statement.
	BalanceAfter *Balance `json:"balance_after,omitzero"`
}

// Created is the result of one account or transfer.
type Created struct {
	// The id that the request named.
	ID ID `json:"id,omitzero"`
	// `created` and `exists` mean that the record is in the ledger. Any other status says why it was refused.
	Status Status `json:"status,omitzero"`
	// When the record was created or refused, in nanoseconds since 1970.
	Timestamp Timestamp `json:"timestamp,omitzero"`
	// The amount that was moved, reserved, released or refunded. Only the result of a single transfer has it.
	Amount Amount `json:"amount,omitzero"`
}

// ItemAmount is what a step paid, held, captured, released or refunded for one item.
type ItemAmount struct {
	// The name of the item.
	Name string `json:"name,omitzero"`
	// The amount in the ledger's smallest unit.
	Amount Amount `json:"amount,omitzero"`
}

// StepRefusal is the stored refusal of an attempt. No attempt up to this one will ever be booked.
type StepRefusal struct {
	// The status with which the attempt was refused.
	Cause Status `json:"cause,omitzero"`
	// The attempt that was refused. It is absent if the refusal is final, because the transaction was voided first.
	Attempt uint16 `json:"attempt,omitzero"`
	// The attempt to send to have the step decided again. It is absent if no attempt is left.
	NextAttempt uint16 `json:"next_attempt,omitzero"`
	// The name of the item, if the cause lies in one item.
	Item string `json:"item,omitzero"`
	// The account, if the cause lies in one account.
	AccountID ID `json:"account_id,omitzero"`
	// The step because of which a group of linked steps was refused: its position in the group, from 0.
	StepIndex int `json:"step_index,omitzero"`
}

// StepResult is the result of one step of a transaction.
type StepResult struct {
	// The ledger of the transaction and of all its accounts.
	Ledger uint32 `json:"ledger,omitzero"`
	// The application's id for the transaction, which is unique within the ledger.
	TransactionID string `json:"transaction_id,omitzero"`
	// The step is `pay`, `hold`, `capture`, `void` or `refund`.
	Step Step `json:"step,omitzero"`
	// The application's id for the refund, which is unique within the transaction. Only a refund has it.
	RefundID string `json:"refund_id,omitzero"`
	// `created` and `exists` mean that the step took effect as it was sent. `StepStatus` lists the other statuses.
	Status Status `json:"status,omitzero"`
	// Whether the step's key has legs. They may be a hold's: money has moved only if `state` is posted.
	Booked bool `json:"booked,omitzero"`
	// The transaction's present state. It is absent if the transaction is neither paid, held nor voided.
	State TransactionState `json:"state,omitzero"`
	// What the legs paid, held, captured, released or refunded for each item.
	Items []ItemAmount `json:"items,omitzero"`
	// The transfers that are booked under the step's key, by this request or by an earlier one. Present only if the
	// step had `include_legs`.
	Legs []Transfer `json:"legs,omitzero"`
	// The stored refusal. With `attempt_already_refused` it is the earlier refusal.
	Refusal *StepRefusal `json:"refusal,omitzero"`
}

// ItemTotal is an item's amount, and the sum of all its refunds.
type ItemTotal struct {
	// The name of the item.
	Name string `json:"name,omitzero"`
	// The amount that was paid, captured or held.
	Amount Amount `json:"amount,omitzero"`
	// The sum of all refunds of the item.
	Refunded Amount `json:"refunded,omitzero"`
}

// BookedStep is a step that was booked.
type BookedStep struct {
	// The step is `pay`, `hold`, `capture`, `void` or `refund`.
	Step Step `json:"step,omitzero"`
	// The application's id for the refund, which is unique within the transaction. Only a refund has it.
	RefundID string `json:"refund_id,omitzero"`
	// The transfers that the step booked, in order.
	Legs []Transfer `json:"legs,omitzero"`
}

// Transaction is a transaction's state and sums, with its steps.
type Transaction struct {
	// The ledger of the transaction and of all its accounts.
	Ledger uint32 `json:"ledger,omitzero"`
	// The application's id for the transaction, which is unique within the ledger.
	TransactionID string `json:"transaction_id,omitzero"`
	// The state is `held`, `posted`, `voided` or `expired`.
	State TransactionState `json:"state,omitzero"`
	// The items of the payment or capture, or else those of the hold.
	Items []ItemTotal `json:"items,omitzero"`
	// The steps in the order of booking.
	Steps []BookedStep `json:"steps,omitzero"`
}

// ChangeEvent is a change of balances, with both accounts as it left them.
type ChangeEvent struct {
	// The position after this event.
	Cursor Cursor `json:"cursor,omitzero"`
	// When the change happened, in nanoseconds since 1970.
	Timestamp Timestamp `json:"timestamp,omitzero"`
	// The type is `single_phase`, `two_phase_pending`, `two_phase_posted`, `two_phase_voided` or `two_phase_expired`.
	Type EventType `json:"type,omitzero"`
	// The transfer that was created, or that expired.
	Transfer Transfer `json:"transfer,omitzero"`
	// The debit account after the change.
	DebitAccount Account `json:"debit_account,omitzero"`
	// The credit account after the change.
	CreditAccount Account `json:"credit_account,omitzero"`
	// Whether the next event that the caller may see belongs to the same linked chain, step, or expiry of a held
	// transaction.
	Continues bool `json:"continues,omitzero"`
	// The authenticated name that created the transfer, such as `token:shop`. It is absent for an expiry.
	Author string `json:"author,omitzero"`
}

// Events is a page of change events.
type Events struct {
	// The events in their order, perhaps none.
	Events []ChangeEvent `json:"events,omitzero"`
	// The position after this page. Store it in one transaction with the effects of the events.
	Cursor Cursor `json:"cursor,omitzero"`
	// Whether the node has more events to examine. If not, the consumer has caught up.
	HasMore bool `json:"has_more,omitzero"`
}
