// The request of a transaction's step, and the outcome that follows from its result.
//
// Invariant: a result counts only if it has the key of the step that was sent.

package jangbu

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
)

// stepsMax is the most steps that a node takes in one request.
const stepsMax = 127

func (t Transactions) send(ctx context.Context, key stepKey, body stepBody, options []StepOption) (StepResult, error) {
	for _, option := range options {
		option(&body)
	}
	if err := cmp.Or(key.check(), body.check()); err != nil {
		return StepResult{}, err
	}
	op := operation{step: key, isWrite: true, isUrgent: key.Step == StepCapture || key.Step == StepVoid}
	op.alone = func() *request {
		return &request{
			method:        http.MethodPut,
			path:          key.path(),
			body:          encode(body),
			transactionID: key.TransactionID,
			parse:         parser(func(received *receivedStep) bool { return received.isOf(key) }),
		}
	}
	if body.legsCount() <= batchedEventsMax {
		op.batchKind = batchKindOf(key.Step, &body)
		op.events = [][]byte{encode(batchedStep{key, body})}
		op.share = shareStep
	}
	received, err := do[receivedStep](ctx, t.client.queue, op)
	if err != nil {
		return StepResult{}, err
	}
	result := received.result()
	if err := stepError(&result); err != nil {
		return StepResult{}, err
	}
	return result, nil
}

// stepError returns nil if the caller can proceed as it has planned.
func stepError(result *StepResult) error {
	refusal := cmp.Or(result.Refusal, &StepRefusal{Cause: result.Status})
	failure := func(kind error, cause Status) error {
		detail := fmt.Sprintf("the step %s of the transaction %s", result.Step, result.TransactionID)
		if refusal.Item != "" {
			detail += ", item " + refusal.Item
		}
		if !refusal.AccountID.IsZero() {
			detail += ", account " + refusal.AccountID.String()
		}
		return &Error{Kind: kind, Status: cause, Step: result, NextAttempt: refusal.NextAttempt, detail: detail}
	}

	// The state comes first, because a caller takes exists and ErrAlreadyBooked for paid or reserved money.
	isFirstStep := result.Step == StepPay || result.Step == StepHold
	switch {
	case isFirstStep && result.State == TransactionVoided:
		return failure(ErrHoldEnded, StatusTransactionVoided)
	case isFirstStep && result.State == TransactionExpired:
		return failure(ErrHoldEnded, StatusTransactionExpired)
	case result.Step == StepPay && result.State == TransactionHeld:
		return failure(ErrRefused, StatusTransactionHeld)
	case result.Status.OK():
		return nil
	case result.Booked:
		return failure(ErrAlreadyBooked, "")
	}
	return failure(ErrRefused, refusal.Cause)
}

// stepKey identifies a step.
type stepKey struct {
	Ledger        uint32 `json:"ledger"`
	TransactionID string `json:"transaction_id"`
	Step          Step   `json:"step"`
	RefundID      string `json:"refund_id,omitzero"`
}

func (t Transactions) key(id string, step Step) stepKey {
	return stepKey{Ledger: t.ledger, TransactionID: id, Step: step}
}

func (k stepKey) check() error {
	if err := checkName("transaction_id", k.TransactionID); err != nil || k.Step != StepRefund {
		return err
	}
	return checkName("refund_id", k.RefundID)
}

func (k stepKey) path() string {
	base := transactionPath(k.Ledger, k.TransactionID)
	switch k.Step {
	case StepCapture, StepVoid:
		return base + "/" + string(k.Step)
	case StepRefund:
		return base + "/refunds/" + k.RefundID
	}
	return base
}

func transactionPath(ledger uint32, id string) string {
	return fmt.Sprintf("/v1/ledgers/%d/transactions/%s", ledger, id)
}

type stepBody struct {
	Items       []sentItem `json:"items,omitzero"`
	All         bool       `json:"all,omitzero"`
	Hold        *holdTerms `json:"hold,omitzero"`
	Attempt     *uint16    `json:"attempt,omitzero"`
	EffectiveAt string     `json:"effective_at,omitzero"`
	Reference   string     `json:"reference,omitzero"`
	Memo        string     `json:"memo,omitzero"`
}

type holdTerms struct {
	Timeout uint32 `json:"timeout,omitzero"`
}

// sentItem is an item whose amount may be the word "all".
type sentItem struct {
	Item
	Amount string `json:"amount"`
}

func sentItems(items []Item) []sentItem {
	sent := make([]sentItem, len(items))
	for index, item := range items {
		sent[index] = sentItem{item, item.Amount.String()}
		if item.Amount == All {
			sent[index].Amount = "all"
		}
	}
	return sent
}

// check checks single values. A node checks whether the values fit together.
func (b *stepBody) check() error {
	for index, item := range b.Items {
		if err := item.Item.check(); err != nil {
			return inElement("items", index, err)
		}
	}
	return checkTexts(b.Reference, b.Memo)
}

func (b *stepBody) legsCount() int {
	count := 0
	for _, item := range b.Items {
		count += len(item.Sources) + len(item.Splits)
	}
	return count
}

// receivedStep is a step's result, or the problem of a refused step. A problem has the step's status in Reason, and an
// HTTP status in Status.
type receivedStep struct {
	StepResult
	Status any    `json:"status"`
	Reason Status `json:"reason"`
	Booked *bool  `json:"booked"`
}

func (r receivedStep) status() Status {
	if status, isResult := r.Status.(string); isResult {
		return Status(status)
	}
	return r.Reason
}

func (r receivedStep) isOf(key stepKey) bool {
	return stepKey{r.Ledger, r.TransactionID, r.Step, r.RefundID} == key && r.status() != "" && r.Booked != nil
}

func (r receivedStep) result() StepResult {
	result := r.StepResult
	result.Status = r.status()
	result.Booked = *r.Booked
	return result
}

type batchedStep struct {
	stepKey
	stepBody
}

type receivedSteps struct {
	Results []receivedStep `json:"results"`
}

// Steps share a request only with steps that a node treats alike.
var (
	paymentBatches = newStepBatches()
	// Holds count against a quota and against the disk's reserve.
	holdBatches = newStepBatches()
	// A node admits a request first if it has only voids, and captures without sources.
	captureAndVoidBatches     = newStepBatches()
	captureWithSourcesBatches = newStepBatches()
	// Refunds read the disk.
	refundBatches = newStepBatches()
)

func newStepBatches() *batchKind { return &batchKind{eventsMax: stepsMax, request: stepBatch} }

func batchKindOf(step Step, body *stepBody) *batchKind {
	switch step {
	case StepPay:
		return paymentBatches
	case StepHold:
		return holdBatches
	case StepRefund:
		return refundBatches
	}
	if slices.ContainsFunc(body.Items, func(item sentItem) bool { return len(item.Sources) > 0 }) {
		return captureWithSourcesBatches
	}
	return captureAndVoidBatches
}

func stepBatch(calls []*call) *request {
	var keys []stepKey
	var steps [][]byte
	for _, c := range calls {
		keys = append(keys, c.step)
		steps = append(steps, c.events...)
	}
	return &request{
		method: http.MethodPost,
		path:   "/v1/transactions",
		body:   encodeList("steps", steps),
		parse:  parser(func(r *receivedSteps) bool { return slices.EqualFunc(r.Results, keys, receivedStep.isOf) }),
	}
}

// shareStep sends a step again that met a limit, because the other steps may have taken room without using it.
func shareStep(batch any, offset int) (outcome, bool) {
	received := batch.(receivedSteps).Results[offset]
	return outcome{value: received}, !received.status().isAtLimit()
}
