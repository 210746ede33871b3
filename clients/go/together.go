// Builds steps, and sends them as a group.
//
// Invariant: a group of linked steps is never split between requests.

package jangbu

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"net/http"
	"slices"
	"time"
)

// Together books the steps atomically, in order, and returns their results. The call is safe to retry. It takes 1 to
// 127 steps. Each step must belong to a different transaction, in any ledger. Its options are [WithAttempt] and
// [IncludeLegs].
//
// The errors are the same as for a single step. Check the Results of an [Error]: an earlier call may have booked some
// of the steps.
func (c *Client) Together(ctx context.Context, steps []PreparedStep, options ...StepOption) ([]StepResult, error) {
	members, err := linkGroup(steps, options)
	if err != nil {
		return nil, err
	}
	op := operation{isWrite: true, isUrgent: slices.ContainsFunc(members, PreparedStep.isUrgent)}
	for _, member := range members {
		op.steps = append(op.steps, member.sent())
		op.events = append(op.events, encode(batchedStep{member.key, member.body}))
	}
	op.batchKind = batchKindOf(members...)
	op.share = func(batch any, offset int) (outcome, bool) {
		own := receivedSteps{batch.(receivedSteps).Results[offset : offset+len(members)]}
		return outcome{value: own}, !hasResultAtLimit(own)
	}
	op.alone = func() *request {
		return &request{
			method:  http.MethodPost,
			path:    "/v1/transactions",
			body:    encodeList("steps", op.events),
			isGroup: true,
			parse:   parser(func(received *receivedSteps) bool { return received.areOf(op.steps) }),
		}
	}
	received, err := do[receivedSteps](ctx, c.queue, op)
	if err != nil {
		return nil, err
	}
	results := received.results()
	if err := stepError(results); err != nil {
		return nil, err
	}
	return results, nil
}

// Steps builds steps for [Client.Together] without sending them. Its value is the ledger, as in jangbu.Steps(978).
//
// The arguments are the same as for [Transactions], except [WithAttempt], which applies to the whole group. Together
// reports a malformed argument with the index of its step, as in steps[1].items[0].amount.
type Steps uint32

// unbound builds steps whose ledger is set afterwards, with PreparedStep.in.
const unbound Steps = 0

// PreparedStep is a step built by [Steps]. Don't modify its sources or splits while the step is in use.
type PreparedStep struct {
	key  stepKey
	body stepBody
	// timeout is a hold's timeout as the caller gave it, which the body may be unable to express.
	timeout time.Duration
}

// Pay builds the step for [Transactions.Pay].
func (s Steps) Pay(id string, items []Item, options ...StepOption) PreparedStep {
	return s.prepare(id, StepPay, stepBody{Items: sentItems(items)}, options)
}

// Hold builds the step for [Transactions.Hold].
func (s Steps) Hold(id string, items []Item, timeout time.Duration, options ...StepOption) PreparedStep {
	terms := &holdTerms{Timeout: uint32(timeout / time.Second)}
	step := s.prepare(id, StepHold, stepBody{Items: sentItems(items), Hold: terms}, options)
	step.timeout = timeout
	return step
}

// Capture builds the step for [Transactions.Capture].
func (s Steps) Capture(id string, items []Item, options ...StepOption) PreparedStep {
	return s.prepare(id, StepCapture, stepBody{Items: sentItems(items)}, options)
}

// CaptureAll builds the step for [Transactions.CaptureAll].
func (s Steps) CaptureAll(id string, options ...StepOption) PreparedStep {
	return s.prepare(id, StepCapture, stepBody{All: true}, options)
}

// Void builds a void. Unlike a standalone void, a linked void is refused unless the hold is open.
func (s Steps) Void(id string, options ...StepOption) PreparedStep {
	return s.prepare(id, StepVoid, stepBody{}, options)
}

// Refund builds the step for [Transactions.Refund].
func (s Steps) Refund(id, refundID string, amounts map[string]Amount, options ...StepOption) PreparedStep {
	// The items' order is a part of the body, so every retry must have the same order.
	var items []Item
	for _, name := range slices.Sorted(maps.Keys(amounts)) {
		items = append(items, Item{Name: name, Amount: amounts[name]})
	}
	step := s.prepare(id, StepRefund, stepBody{Items: sentItems(items)}, options)
	step.key.RefundID = refundID
	return step
}

// RefundAll builds the step for [Transactions.RefundAll].
func (s Steps) RefundAll(id, refundID string, options ...StepOption) PreparedStep {
	step := s.prepare(id, StepRefund, stepBody{All: true}, options)
	step.key.RefundID = refundID
	return step
}

func (s Steps) prepare(id string, kind Step, body stepBody, options []StepOption) PreparedStep {
	key := stepKey{ledgerKey: ledgerKey{Number: uint32(s)}, TransactionID: id, Step: kind}
	return PreparedStep{key: key, body: withOptions(body, options)}
}

// NamedSteps is like [Steps], but its value is the name of a declared ledger, as in jangbu.NamedSteps("eur").
type NamedSteps string

// Pay is like [Steps.Pay].
func (s NamedSteps) Pay(id string, items []Item, options ...StepOption) PreparedStep {
	return unbound.Pay(id, items, options...).in(ledgerNamed(string(s)))
}

// Hold is like [Steps.Hold].
func (s NamedSteps) Hold(id string, items []Item, timeout time.Duration, options ...StepOption) PreparedStep {
	return unbound.Hold(id, items, timeout, options...).in(ledgerNamed(string(s)))
}

// Capture is like [Steps.Capture].
func (s NamedSteps) Capture(id string, items []Item, options ...StepOption) PreparedStep {
	return unbound.Capture(id, items, options...).in(ledgerNamed(string(s)))
}

// CaptureAll is like [Steps.CaptureAll].
func (s NamedSteps) CaptureAll(id string, options ...StepOption) PreparedStep {
	return unbound.CaptureAll(id, options...).in(ledgerNamed(string(s)))
}

// Void is like [Steps.Void].
func (s NamedSteps) Void(id string, options ...StepOption) PreparedStep {
	return unbound.Void(id, options...).in(ledgerNamed(string(s)))
}

// Refund is like [Steps.Refund].
func (s NamedSteps) Refund(id, refundID string, amounts map[string]Amount, options ...StepOption) PreparedStep {
	return unbound.Refund(id, refundID, amounts, options...).in(ledgerNamed(string(s)))
}

// RefundAll is like [Steps.RefundAll].
func (s NamedSteps) RefundAll(id, refundID string, options ...StepOption) PreparedStep {
	return unbound.RefundAll(id, refundID, options...).in(ledgerNamed(string(s)))
}

// in returns a copy of the step in a ledger.
func (p PreparedStep) in(ledger ledgerKey) PreparedStep {
	p.key.ledgerKey = ledger
	return p
}

func withOptions(body stepBody, options []StepOption) stepBody {
	for _, option := range options {
		option(&body)
	}
	return body
}

func (p PreparedStep) check() error {
	seconds := p.timeout / time.Second
	if p.timeout%time.Second != 0 || seconds < 0 || seconds > math.MaxUint32 {
		return invalid("timeout", "must be a whole number of seconds between 0 and 2^32 - 1, got %v", p.timeout)
	}
	return cmp.Or(p.key.check(), p.body.check(), p.checkOptions())
}

// checkOptions refuses the options that don't apply to this kind of step.
func (p PreparedStep) checkOptions() error {
	if p.body.PaidBy != nil && !p.isRefund() {
		return invalid("paid_by", "is allowed only in a refund")
	}
	switch p.key.Step {
	case StepHold:
		return checkUnset("effective_at", p.body.EffectiveAt != "", "a hold")
	case StepVoid:
		return cmp.Or(
			checkUnset("effective_at", p.body.EffectiveAt != "", "a void"),
			checkUnset("conditions", len(p.body.Conditions) > 0, "a void"),
		)
	}
	return nil
}

// linkGroup checks the arguments of Together, and returns linked copies of the steps with the group's options.
func linkGroup(steps []PreparedStep, options []StepOption) ([]PreparedStep, error) {
	if len(steps) < 1 || len(steps) > stepsMax {
		return nil, invalid("steps", "has %d elements, but must have 1 to %d", len(steps), stepsMax)
	}
	shared := withOptions(stepBody{}, options)
	const group = "the options of a group: pass it to each step"
	err := cmp.Or(
		checkUnset("reference", shared.Reference != "", group),
		checkUnset("memo", shared.Memo != "", group),
		checkUnset("effective_at", shared.EffectiveAt != "", group),
		checkUnset("paid_by", shared.PaidBy != nil, group),
		checkUnset("conditions", len(shared.Conditions) > 0, group),
	)
	if err != nil {
		return nil, err
	}

	members := make([]PreparedStep, len(steps))
	for index, step := range steps {
		if err := step.check(); err != nil {
			return nil, inElement("steps", index, err)
		}
		if step.body.Attempt != nil {
			field := fmt.Sprintf("steps[%d].attempt", index)
			return nil, invalid(field, "applies to the whole group: pass it to Together")
		}
		step.body.Attempt = shared.Attempt
		step.body.IncludeLegs = step.body.IncludeLegs || shared.IncludeLegs
		step.body.Linked = index < len(steps)-1
		members[index] = step
	}
	return members, nil
}

// isOneDecision reports whether a group's results have one status, with which their other fields agree.
func isOneDecision(results []StepResult) bool {
	status := results[0].Status
	switch {
	case !every(results, func(result StepResult) bool { return result.Status == status }):
		return false
	case status.OK() || status == StatusExistsWithDifferentBody:
		return every(results, StepResult.isBooked)
	case status == StatusStepAlreadyBooked:
		return slices.ContainsFunc(results, StepResult.isBooked)
	}
	index := indexAtFault(results)
	return noStep <= index && index < len(results)
}
