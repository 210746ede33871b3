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
	"strings"
)

// stepsMax is the most steps that a node takes in one request.
const stepsMax = 127

// noStep takes the place of a step's position if no step is at fault.
const noStep = -1

// send sends a step in the handle's ledger.
func (t Transactions) send(ctx context.Context, step PreparedStep) (StepResult, error) {
	step = step.in(t.ledger)
	if err := step.check(); err != nil {
		return StepResult{}, err
	}
	key := step.key
	body := step.body
	sent := step.sent()
	op := operation{steps: []sentStep{sent}, transactionID: key.TransactionID, isWrite: true, isUrgent: step.isUrgent()}
	op.alone = func() *request {
		return &request{
			method:        http.MethodPut,
			path:          key.path(),
			body:          encode(body),
			transactionID: key.TransactionID,
			parse:         parser(func(received *receivedStep) bool { return received.isOf(sent) }),
		}
	}
	op.batchKind = batchKindOf(step)
	if op.batchKind != nil {
		op.events = [][]byte{encode(batchedStep{key, body})}
		op.share = shareStep
	}
	received, err := do[receivedStep](ctx, t.client.queue, op)
	if err != nil {
		return StepResult{}, err
	}
	result := received.result()
	if err := stepError([]StepResult{result}); err != nil {
		return StepResult{}, err
	}
	// A captured hold reserves nothing, so a caller that proceeded would deliver again without being paid again.
	if result.Step == StepHold && result.State == TransactionPosted {
		return StepResult{}, newStepError(ErrAlreadyBooked, "", []StepResult{result}, noStep)
	}
	return result, nil
}

// stepError returns the error of a lone step or of a group, or nil if the caller can proceed as it has planned.
func stepError(results []StepResult) error {
	status := results[0].Status
	if status.isAtLimit() {
		reason := Reason(strings.ToUpper(string(status)))
		return &Error{Kind: ErrNotAllowed, Reason: reason, detail: "the cluster has reached a limit"}
	}
	if status == StatusStepAlreadyBooked {
		return newStepError(ErrRefused, status, results, slices.IndexFunc(results, StepResult.isBooked))
	}

	// The state comes first, because a caller takes exists and ErrAlreadyBooked for paid or reserved money.
	// In a refused group, only the state of the step at fault counts.
	isBooked := every(results, StepResult.isBooked)
	atFault := indexAtFault(results)
	isJudged := func(index int) bool { return isBooked || index == atFault }
	for index, result := range results {
		isFirstStep := result.Step == StepPay || result.Step == StepHold
		if !isJudged(index) || !isFirstStep {
			continue
		}
		switch result.State {
		case TransactionVoided:
			return newStepError(ErrHoldEnded, StatusTransactionVoided, results, index)
		case TransactionExpired:
			return newStepError(ErrHoldEnded, StatusTransactionExpired, results, index)
		}
	}
	for index, result := range results {
		if isJudged(index) && result.Step == StepPay && result.State == TransactionHeld {
			return newStepError(ErrRefused, StatusTransactionHeld, results, index)
		}
	}

	if status.OK() {
		return nil
	}
	if isBooked {
		return newStepError(ErrAlreadyBooked, "", results, noStep)
	}
	refusal := cmp.Or(results[0].Refusal, &StepRefusal{Cause: status})
	return newStepError(ErrRefused, refusal.Cause, results, atFault)
}

// indexAtFault returns the position of the step that a group's refusal names, or noStep. For a lone step, it is 0.
func indexAtFault(results []StepResult) int {
	if len(results) == 1 {
		return 0
	}
	// Only a skipped group's refusal has no index, and the record has 0 for an absent number.
	refusal := results[0].Refusal
	if refusal == nil || refusal.Cause == StatusSkipped {
		return noStep
	}
	return int(refusal.StepIndex)
}

// newStepError returns an error that describes the step at the index, or for noStep the whole call.
func newStepError(kind error, cause Status, results []StepResult, index int) *Error {
	result := &results[max(0, index)]
	failure := &Error{Kind: kind, Status: cause, Step: result, StepIndex: index, Results: results}
	failure.detail = fmt.Sprintf("step %s of transaction %s", result.Step, result.TransactionID)
	switch {
	case len(results) == 1:
		failure.StepIndex = noStep
	case index == noStep:
		failure.detail = "the group that begins with " + failure.detail
	default:
		failure.detail = fmt.Sprintf("steps[%d], %s", index, failure.detail)
	}
	if refusal := result.Refusal; refusal != nil {
		failure.NextAttempt = refusal.NextAttempt
	}
	return failure
}

func (r StepResult) isBooked() bool { return r.Booked }

// stepKey identifies a step.
type stepKey struct {
	ledgerKey
	TransactionID string `json:"transaction_id"`
	Step          Step   `json:"step"`
	RefundID      string `json:"refund_id,omitzero"`
}

func (k stepKey) check() error {
	if err := k.ledgerKey.check(); err != nil {
		return err
	}
	if err := checkName("transaction_id", k.TransactionID); err != nil || k.Step != StepRefund {
		return err
	}
	return checkName("refund_id", k.RefundID)
}

func (k stepKey) path() string {
	base := k.transactionPath(k.TransactionID)
	switch k.Step {
	case StepCapture, StepVoid:
		return base + "/" + string(k.Step)
	case StepRefund:
		return base + "/refunds/" + k.RefundID
	}
	return base
}

type stepBody struct {
	Items       []sentItem      `json:"items,omitzero"`
	All         bool            `json:"all,omitzero"`
	Hold        *holdTerms      `json:"hold,omitzero"`
	PaidBy      *ID             `json:"paid_by,omitzero"`
	Conditions  []sentCondition `json:"conditions,omitzero"`
	Attempt     *uint16         `json:"attempt,omitzero"`
	EffectiveAt string          `json:"effective_at,omitzero"`
	Reference   string          `json:"reference,omitzero"`
	Memo        string          `json:"memo,omitzero"`
	IncludeLegs bool            `json:"include_legs,omitzero"`
	Linked      bool            `json:"linked,omitzero"`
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
	for index, condition := range b.Conditions {
		if err := condition.check(); err != nil {
			return inElement("conditions", index, err)
		}
	}
	return cmp.Or(b.checkPaidBy(), checkTexts(b.Reference, b.Memo))
}

// checkPaidBy refuses an id that was never set, because an ordinary refund would charge other accounts.
func (b *stepBody) checkPaidBy() error {
	if b.PaidBy == nil {
		return nil
	}
	if b.PaidBy.IsZero() {
		return invalid("paid_by", "is missing")
	}
	return b.PaidBy.checkInStep("paid_by")
}

func (b *stepBody) legsCount() int {
	count := 0
	for _, item := range b.Items {
		count += len(item.Sources) + len(item.Splits)
	}
	return count
}

// sentStep is what a step's result is checked against.
type sentStep struct {
	key         stepKey
	includeLegs bool
	isLinked    bool
}

func (p PreparedStep) sent() sentStep { return sentStep{p.key, p.body.IncludeLegs, p.body.Linked} }

// receivedStep is a step's result, or the problem of a refused step. A problem has the step's status in Reason, and an
// HTTP status in Status.
type receivedStep struct {
	StepResult
	Status any    `json:"status"`
	Reason Status `json:"reason"`
	Booked *bool  `json:"booked"`
	// EchoedName is the ledger's name, if the node reports it.
	EchoedName string `json:"ledger_name"`
}

func (r receivedStep) status() Status {
	if status, isResult := r.Status.(string); isResult {
		return Status(status)
	}
	return r.Reason
}

func (r receivedStep) isOf(sent sentStep) bool {
	key := stepKey{sent.key.ledgerKey, r.TransactionID, r.Step, r.RefundID}
	if key != sent.key || !key.is(r.Ledger, r.EchoedName) || r.status() == "" || r.Booked == nil {
		return false
	}
	needsLegs := sent.includeLegs && *r.Booked
	return !needsLegs || len(r.Legs) > 0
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

// areOf reports whether the results belong to the steps, and whether the results of each group agree.
func (r receivedSteps) areOf(sent []sentStep) bool {
	if !slices.EqualFunc(r.Results, sent, receivedStep.isOf) {
		return false
	}
	groupStart := 0
	for index, step := range sent {
		if step.isLinked {
			continue
		}
		group := receivedSteps{r.Results[groupStart : index+1]}
		if len(group.Results) > 1 && !isOneDecision(group.results()) {
			return false
		}
		groupStart = index + 1
	}
	return true
}

func (r receivedSteps) results() []StepResult {
	results := make([]StepResult, len(r.Results))
	for index, received := range r.Results {
		results[index] = received.result()
	}
	return results
}

// Steps wait with the steps that a node treats alike.
var (
	// A node admits a request first if it has only voids, and captures without sources.
	captureAndVoidBatches = newStepBatches(rankCapturesAndVoids)
	otherUrgentBatches    = newStepBatches(rankOtherUrgentSteps)
	paymentAndHoldBatches = newStepBatches(rankNewSteps)
	// Refunds read the disk.
	refundBatches = newStepBatches(neverMixed)
)

func newStepBatches(rank rank) *batchKind {
	return &batchKind{eventsMax: stepsMax, rank: rank, request: stepBatch}
}

// batchKindOf returns the kind of batch for a lone step or a group, or nil if the call is too large for a batch.
func batchKindOf(steps ...PreparedStep) *batchKind {
	legsCount := 0
	for _, step := range steps {
		legsCount += step.body.legsCount()
	}
	switch {
	case max(len(steps), legsCount) > batchedEventsMax:
		return nil
	case slices.ContainsFunc(steps, PreparedStep.isRefund):
		return refundBatches
	case !slices.ContainsFunc(steps, PreparedStep.isUrgent):
		return paymentAndHoldBatches
	case len(steps) > 1 || steps[0].hasSources():
		return otherUrgentBatches
	}
	return captureAndVoidBatches
}

func (p PreparedStep) isRefund() bool { return p.key.Step == StepRefund }
func (p PreparedStep) isUrgent() bool { return p.key.Step == StepCapture || p.key.Step == StepVoid }

func (p PreparedStep) hasSources() bool {
	return slices.ContainsFunc(p.body.Items, func(item sentItem) bool { return len(item.Sources) > 0 })
}

func stepBatch(calls []*call) *request {
	var sent []sentStep
	var steps [][]byte
	for _, c := range calls {
		sent = append(sent, c.steps...)
		steps = append(steps, c.events...)
	}
	return &request{
		method: http.MethodPost,
		path:   "/v1/transactions",
		body:   encodeList("steps", steps),
		parse:  parser(func(r *receivedSteps) bool { return r.areOf(sent) }),
	}
}

// shareStep sends a step again that met a limit, because the other steps may have taken room without using it.
func shareStep(batch any, offset int) (outcome, bool) {
	received := batch.(receivedSteps).Results[offset]
	return outcome{value: received}, !received.status().isAtLimit()
}
