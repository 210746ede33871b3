package jangbu

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"
)

// Transactions books transactions in one ledger, each under the application's own id. An id consists of 1 to 64
// characters from A-Za-z0-9._:- and begins with a letter or a digit.
//
// Each step takes effect at most once, and a retried step succeeds with [StatusExists]. Refusals are stored, so a retry
// of a refused step is also refused unless [WithAttempt] sets a higher attempt number.
type Transactions struct {
	client *Client
	ledger ledgerKey
}

// Transactions returns a handle for the transactions in a ledger. It doesn't send a request.
func (c *Client) Transactions(ledger uint32) Transactions {
	return Transactions{c, ledgerKey{Number: ledger}}
}

// Item is a part of a payment that can be refunded separately. The sources pay the account To, which pays the splits
// and keeps the rest. Only the capture of a held item may omit Code, Sources and To.
//
// In a declared ledger, each account may be [Named], and Kind may replace Code.
type Item struct {
	// Name is unique within the step, and may be empty.
	Name string `json:"name,omitzero"`
	// Amount is required. [All] means the entire amount held, plus as much as the sources can pay.
	Amount Amount `json:"amount"`
	// Code is the code of the legs that debit the sources.
	Code uint16 `json:"code,omitzero"`
	// Sources pay in order. In a capture, they pay only the amount in excess of the hold.
	Sources []Source `json:"sources,omitempty"`
	// To is the account that the sources pay.
	To ID `json:"to,omitzero"`
	// Splits receive parts of the item. A hold can't have splits.
	Splits []Split `json:"splits,omitempty"`
	// Kind is a declared kind of transfer, instead of Code. If To is [Named], the default is the item's Name up to its
	// first colon, or "payment" for an item without a name.
	Kind string `json:"kind,omitzero"`
}

// Source is an account that pays whatever the preceding sources didn't cover, up to its limits.
type Source struct {
	AccountID ID `json:"account_id,omitzero"`
	// Max, if set, is the maximum amount that the account pays.
	Max Amount `json:"max,omitzero"`
	// UpToBalance limits the amount that the account pays to its available balance.
	UpToBalance bool `json:"up_to_balance,omitzero"`
}

// Split is an account that receives part of an item. Set exactly one of Amount, Share and Rest.
type Split struct {
	AccountID ID `json:"account_id,omitzero"`
	// Code is the code of the split's leg.
	Code uint16 `json:"code,omitzero"`
	// Amount is a fixed amount.
	Amount Amount `json:"amount,omitzero"`
	// Share is a fraction of the item, such as "19/119". The result is rounded down, so use Amount for the tax on an
	// invoice.
	Share string `json:"share,omitzero"`
	// Rest assigns the remainder after the other splits to the last split.
	Rest bool `json:"rest,omitzero"`
	// Kind is a declared kind of transfer, instead of Code. If the account is [Named], the default is as in [Item].
	Kind string `json:"kind,omitzero"`
}

// StepOption sets an optional field of a step.
type StepOption func(*stepBody)

// WithAttempt sets the attempt number, so that a refused step is re-evaluated. Pass the NextAttempt from its [Error].
// The library never does this automatically.
func WithAttempt(attempt uint16) StepOption {
	return func(body *stepBody) { body.Attempt = &attempt }
}

// WithPaidBy makes an account, which may be [Named], pay for a refund. The account pays the refunded amount to each
// item's To, which repays the sources, and the splits return nothing. To keep a fee at the expense of To, pass To.
func WithPaidBy(account ID) StepOption {
	return func(body *stepBody) { body.PaidBy = &account }
}

// IncludeLegs includes the step's legs and their accounts' balances in its result, which requires an extra read on the
// node. Without it, Legs and Balances are empty. This option may differ between a step and its retry.
func IncludeLegs() StepOption {
	return func(body *stepBody) { body.IncludeLegs = true }
}

// WithReference sets an indexed reference of up to 64 bytes on the step's legs.
func WithReference(reference string) StepOption {
	return func(body *stepBody) { body.Reference = reference }
}

// WithMemo sets a description of up to 255 bytes on the step. It can't be erased, so don't include personal data.
func WithMemo(memo string) StepOption {
	return func(body *stepBody) { body.Memo = memo }
}

// WithEffectiveAt sets the past time at which a payment, a capture or a refund is effective for reporting.
func WithEffectiveAt(at Instant) StepOption {
	return func(body *stepBody) { body.EffectiveAt = formatInstant(at) }
}

// Pay books all of the items atomically.
func (t Transactions) Pay(ctx context.Context, id string, items []Item, options ...StepOption) (StepResult, error) {
	return t.send(ctx, unbound.Pay(id, items, options...))
}

// Hold reserves the funds for the items until they are captured or voided, or until the timeout has elapsed. The
// timeout is in whole seconds. With a timeout of 0, the hold never expires.
//
// Hold succeeds only if the funds are reserved. A retry fails with [ErrHoldEnded] if the hold has been voided or has
// expired, and with [ErrAlreadyBooked] if the hold has been captured.
func (t Transactions) Hold(
	ctx context.Context, id string, items []Item, timeout time.Duration, options ...StepOption,
) (StepResult, error) {
	return t.send(ctx, unbound.Hold(id, items, timeout, options...))
}

// Capture books the final items of a held transaction, and releases the rest of the hold.
func (t Transactions) Capture(ctx context.Context, id string, items []Item, options ...StepOption) (StepResult, error) {
	return t.send(ctx, unbound.Capture(id, items, options...))
}

// CaptureAll captures the entire held amount.
func (t Transactions) CaptureAll(ctx context.Context, id string, options ...StepOption) (StepResult, error) {
	return t.send(ctx, unbound.CaptureAll(id, options...))
}

// Void releases a hold. It succeeds even if the hold hasn't arrived yet, in which case the hold is refused later.
func (t Transactions) Void(ctx context.Context, id string, options ...StepOption) (StepResult, error) {
	return t.send(ctx, unbound.Void(id, options...))
}

// Refund refunds an amount, or [All], for each specified item. The refund id must be unique within the transaction.
// Items with an amount of 0 are skipped, but a refund that wouldn't move any money is refused.
func (t Transactions) Refund(
	ctx context.Context, id, refundID string, amounts map[string]Amount, options ...StepOption,
) (StepResult, error) {
	return t.send(ctx, unbound.Refund(id, refundID, amounts, options...))
}

// RefundAll refunds the entire remaining amount of every item.
func (t Transactions) RefundAll(ctx context.Context, id, refundID string, options ...StepOption) (StepResult, error) {
	return t.send(ctx, unbound.RefundAll(id, refundID, options...))
}

// Get returns a transaction with all of its steps, or [ErrNotFound] if it hasn't been paid, held or voided.
func (t Transactions) Get(ctx context.Context, id string) (Transaction, error) {
	var whole Transaction
	for path := t.firstPage(id); path != ""; {
		current, err := t.readPage(ctx, id, path)
		if err != nil {
			return Transaction{}, err
		}
		// The last page's state and sums include all steps.
		current.Steps = append(whole.Steps, current.Steps...)
		whole = current.Transaction
		path = current.Next
	}
	return whole, nil
}

// GetRefusal returns the latest stored refusal of a transaction's payment or hold. It returns [ErrNotFound] if there is
// none, or if the transaction has since been paid, held or voided. The refusal of a group can't be read this way.
func (t Transactions) GetRefusal(ctx context.Context, id string) (StepRefusal, error) {
	_, err := t.readPage(ctx, id, t.firstPage(id))
	var failure *Error
	switch {
	case errors.As(err, &failure) && failure.storedRefusal != nil:
		return *failure.storedRefusal, nil
	case err == nil || errors.Is(err, ErrNotFound):
		return StepRefusal{}, &Error{Kind: ErrNotFound, detail: "no stored refusal for transaction " + id}
	}
	return StepRefusal{}, err
}

// stepsPage is a transaction with some of its steps.
type stepsPage struct {
	Transaction
	Next string `json:"next"`
	// EchoedName is the ledger's name, if the node reports it.
	EchoedName string `json:"ledger_name"`
}

func (t Transactions) firstPage(id string) string {
	return fmt.Sprintf("%s?read=%s", t.ledger.transactionPath(id), t.client.read)
}

// readPage checks the ledger and a transaction's id, and reads the page at the path.
func (t Transactions) readPage(ctx context.Context, id, path string) (stepsPage, error) {
	if err := cmp.Or(t.ledger.check(), checkName("transaction_id", id)); err != nil {
		return stepsPage{}, err
	}
	parse := parser(func(p *stepsPage) bool {
		// The link to the next page may have the ledger's number instead of its name.
		numeric := ledgerKey{Number: p.Ledger}
		isNextOwn := isNextOf(t.ledger.transactionPath(id), p.Next) || isNextOf(numeric.transactionPath(id), p.Next)
		return t.ledger.is(p.Ledger, p.EchoedName) && p.TransactionID == id && p.Steps != nil && isNextOwn
	})
	return do[stepsPage](ctx, t.client.queue, get(request{path: path, transactionID: id, parse: parse}))
}

// Amounts returns the amount that the step booked for each item, keyed by item name.
func (r StepResult) Amounts() map[string]Amount {
	amounts := make(map[string]Amount, len(r.Items))
	for _, item := range r.Items {
		amounts[item.Name] = item.Amount
	}
	return amounts
}
