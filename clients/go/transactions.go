package jangbu

import (
	"context"
	"fmt"
	"time"
)

// Transactions books the transactions of one ledger, each under the application's own id. An id has 1 to 64 characters
// of A-Za-z0-9._:- and begins with a letter or a digit.
//
// Each step takes effect at most once, and a repeated step succeeds with [StatusExists]. A refusal is stored, so a
// repeated step is refused too, unless it has a higher [WithAttempt].
type Transactions struct {
	client *Client
	ledger uint32
}

// Transactions returns the transactions of a ledger. It sends nothing.
func (c *Client) Transactions(ledger uint32) Transactions { return Transactions{c, ledger} }

// Item is a part of a payment that can be refunded alone. The sources pay the account To, which pays the splits and
// keeps the rest. Only the capture of a held item may leave out Code, Sources and To.
type Item struct {
	// Name is unique within the step, and may be empty.
	Name string `json:"name,omitzero"`
	// Amount is required. [All] takes what is held, and all that the sources can give.
	Amount Amount `json:"amount"`
	// Code is the code of the legs from the sources.
	Code uint16 `json:"code,omitzero"`
	// Sources pay in order. In a capture, they pay only what exceeds the hold.
	Sources []Source `json:"sources,omitempty"`
	// To is the account that the sources pay.
	To ID `json:"to,omitzero"`
	// Splits get parts of the item. A hold has no splits.
	Splits []Split `json:"splits,omitempty"`
}

// Source is an account that gives what the sources before it have left unpaid, within its bounds.
type Source struct {
	AccountID ID `json:"account_id,omitzero"`
	// Max, if it is set, is the most that the account gives.
	Max Amount `json:"max,omitzero"`
	// UpToBalance makes the account give at most its available balance.
	UpToBalance bool `json:"up_to_balance,omitzero"`
}

// Split is an account that gets a part of an item. It has exactly one of Amount, Share and Rest.
type Split struct {
	AccountID ID `json:"account_id,omitzero"`
	// Code is the code of the split's leg.
	Code uint16 `json:"code,omitzero"`
	// Amount is a fixed part.
	Amount Amount `json:"amount,omitzero"`
	// Share is a fraction of the item, such as "19/119". The part is rounded down, so pass an invoice's tax as Amount.
	Share string `json:"share,omitzero"`
	// Rest gives the last split what the other splits leave.
	Rest bool `json:"rest,omitzero"`
}

// StepOption sets an optional field of a step.
type StepOption func(*stepBody)

// WithAttempt has a refused step decided again. Pass the NextAttempt of its [Error]. The library never does so itself.
func WithAttempt(attempt uint16) StepOption {
	return func(body *stepBody) { body.Attempt = &attempt }
}

// IncludeLegs requests the step's legs in its result, at the cost of a read on the node. Without it, Legs is empty.
// A repeated step may differ in this option.
func IncludeLegs() StepOption {
	return func(body *stepBody) { body.IncludeLegs = true }
}

// WithReference gives the step's legs an indexed reference of up to 64 bytes.
func WithReference(reference string) StepOption {
	return func(body *stepBody) { body.Reference = reference }
}

// WithMemo gives the step a description of up to 255 bytes. It can't be erased, so keep personal data out.
func WithMemo(memo string) StepOption {
	return func(body *stepBody) { body.Memo = memo }
}

// WithEffectiveAt sets the past time at which a payment, a capture or a refund counts in reports.
func WithEffectiveAt(at Instant) StepOption {
	return func(body *stepBody) { body.EffectiveAt = formatInstant(at) }
}

// Pay books all of the items, or none.
func (t Transactions) Pay(ctx context.Context, id string, items []Item, options ...StepOption) (StepResult, error) {
	return t.send(ctx, Steps(t.ledger).Pay(id, items, options...))
}

// Hold reserves the items until they are captured or voided, or until the timeout has passed. The timeout is in whole
// seconds. With a timeout of 0, the hold never expires.
func (t Transactions) Hold(
	ctx context.Context, id string, items []Item, timeout time.Duration, options ...StepOption,
) (StepResult, error) {
	return t.send(ctx, Steps(t.ledger).Hold(id, items, timeout, options...))
}

// Capture books the final items of a held transaction, and releases the rest of the hold.
func (t Transactions) Capture(ctx context.Context, id string, items []Item, options ...StepOption) (StepResult, error) {
	return t.send(ctx, Steps(t.ledger).Capture(id, items, options...))
}

// CaptureAll books all that is held.
func (t Transactions) CaptureAll(ctx context.Context, id string, options ...StepOption) (StepResult, error) {
	return t.send(ctx, Steps(t.ledger).CaptureAll(id, options...))
}

// Void releases a hold. It succeeds even if the hold hasn't arrived, and that hold is then refused.
func (t Transactions) Void(ctx context.Context, id string, options ...StepOption) (StepResult, error) {
	return t.send(ctx, Steps(t.ledger).Void(id, options...))
}

// Refund returns an amount, or [All], of each named item. The refund's id is unique within the transaction.
// An item with the amount 0 is skipped, but a refund that would move nothing is refused.
func (t Transactions) Refund(
	ctx context.Context, id, refundID string, amounts map[string]Amount, options ...StepOption,
) (StepResult, error) {
	return t.send(ctx, Steps(t.ledger).Refund(id, refundID, amounts, options...))
}

// RefundAll returns all that is left of every item.
func (t Transactions) RefundAll(ctx context.Context, id, refundID string, options ...StepOption) (StepResult, error) {
	return t.send(ctx, Steps(t.ledger).RefundAll(id, refundID, options...))
}

// Get returns a transaction with all of its steps, or [ErrNotFound] if it was never paid, held or voided.
func (t Transactions) Get(ctx context.Context, id string) (Transaction, error) {
	if err := checkName("transaction_id", id); err != nil {
		return Transaction{}, err
	}
	type stepsPage struct {
		Transaction
		Next string `json:"next"`
	}
	base := transactionPath(t.ledger, id)
	parse := parser(func(p *stepsPage) bool {
		return p.Ledger == t.ledger && p.TransactionID == id && p.Steps != nil && isNextOf(base, p.Next)
	})

	var whole Transaction
	for path := fmt.Sprintf("%s?read=%s", base, t.client.read); path != ""; {
		current, err := do[stepsPage](ctx, t.client.queue, get(request{path: path, transactionID: id, parse: parse}))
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

// Amounts returns what the step has booked for each item, by the item's name.
func (r StepResult) Amounts() map[string]Amount {
	amounts := make(map[string]Amount, len(r.Items))
	for _, item := range r.Items {
		amounts[item.Name] = item.Amount
	}
	return amounts
}
