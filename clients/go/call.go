// One call of the application, from its arrival to the error or the value that it returns.

package jangbu

import (
	"cmp"
	"container/list"
	"context"
	"errors"
	"slices"
	"time"
)

// operation describes what a call sends.
type operation struct {
	// alone returns the call's own request. It may read the caller's arguments, because a call that is sent alone
	// never returns before its flight has stopped. A batch may read only ids, steps and events, which are copies.
	alone func() *request
	// ids are the records that the call creates or looks up, and steps are the steps that it sends.
	ids   []ID
	steps []sentStep
	// transactionID is set only for a lone step.
	transactionID string
	// isWrite tells whether a failed attempt can leave the outcome unknown.
	isWrite bool
	// isUrgent tells whether the call captures, posts or voids a hold, or has a control transfer such as a freeze.
	isUrgent bool
	// wait is how long a node may wait for change events. Only a long poll has it.
	wait time.Duration

	// batchKind is nil if the call must be sent alone.
	batchKind *batchKind
	// events are what a write adds to the body of a batch.
	events [][]byte
	// share picks the call's outcome from the result of a batch, given the position of the call's first event. It
	// returns false if the call must be sent again singly.
	share func(result any, offset int) (outcome, bool)
}

// eventsCount returns how many places of a batch the operation takes.
func (o *operation) eventsCount() int { return max(len(o.ids), len(o.events)) }

func (o *operation) class() class {
	switch {
	case o.isUrgent:
		return urgentWrites
	case o.isWrite:
		return newWrites
	}
	return otherCalls
}

type call struct {
	operation
	ctx      context.Context
	calledAt time.Time
	timeout  time.Duration
	deadline time.Time
	// done is closed when value and err are set.
	done  chan struct{}
	value any
	err   error

	// The queue's mutex guards the remaining fields.
	number       uint64        // the position in the order of arrival
	lane         *lane         // the lane in which the call waits or has waited
	place        *list.Element // the call's place in that lane
	flight       *flight       // the flight that carries the call, or nil while the call is in its lane
	hasEnded     bool
	inDoubt      bool
	doubt        *Error // the error of the latest attempt whose outcome is unknown, if such an attempt has ended
	wrongCluster string // the response of a node of another cluster, if an attempt has met one
}

const clusterIDRequired = "is required for writes: set JANGBU_CLUSTER_ID, or pass the id in the client's settings. " +
	"`jangbu cluster status` prints the id, and `jangbu dev env` sets it for a development cluster"

// do makes a call, and waits for its result, which has the type T.
func do[T any](ctx context.Context, q *queue, op operation) (T, error) {
	if op.isWrite && q.config.ClusterID == "" {
		var none T
		return none, invalid("ClusterID", "%s", clusterIDRequired)
	}
	c := &call{operation: op, ctx: ctx, calledAt: time.Now(), timeout: q.config.Timeout, done: make(chan struct{})}
	c.deadline = c.calledAt.Add(c.timeout + c.wait)
	if deadline, ok := ctx.Deadline(); ok && deadline.Before(c.deadline) {
		c.deadline = deadline
		c.timeout = min(c.timeout, time.Until(deadline))
	}
	q.add(c)

	if op.class() == newWrites {
		refusal := time.AfterFunc(c.timeout/2, func() { q.refuseIfUnsent(c) })
		defer refusal.Stop()
	}
	timer := time.NewTimer(time.Until(c.deadline))
	defer timer.Stop()
	select {
	case <-c.done:
	case <-ctx.Done():
		q.abandon(c)
	case <-timer.C:
		q.abandon(c)
	}
	<-c.done
	if c.err != nil {
		var none T
		return none, c.err
	}
	return c.value.(T), nil
}

// expiry returns why the caller no longer waits, or nil.
func (c *call) expiry() error {
	if err := c.ctx.Err(); err != nil {
		return err
	}
	if time.Until(c.deadline) <= 0 {
		return context.DeadlineExceeded
	}
	return nil
}

// end wakes the caller, given the last attempt's outcome.
func (c *call) end(last outcome) {
	switch {
	case last.err != nil:
		c.err = c.finalError(*last.err)
	case c.inDoubt && hasResultAtLimit(last.value):
		// A limit burns no id, so the earlier attempt may still create what this attempt wasn't admitted for.
		c.err = c.finalError(*unavailable("the cluster has reached a limit"))
	default:
		c.value = last.value
	}
	c.hasEnded = true
	close(c.done)
}

// hasResultAtLimit reports whether a limit kept out an event of a list, or a group of linked steps.
func hasResultAtLimit(value any) bool {
	switch response := value.(type) {
	case createdList:
		return slices.ContainsFunc(response.Results, func(r Created) bool { return r.Status.isAtLimit() })
	case receivedSteps:
		return response.Results[0].status().isAtLimit()
	}
	return false
}

// finalError adds what the earlier attempts may have done. It takes a copy, because a batch's calls share an error.
func (c *call) finalError(last Error) *Error {
	if last.Kind == ErrRefused {
		return &last // A refusal by the ledger resolves any doubt.
	}
	if c.isWrite && c.inDoubt {
		return c.unknownOutcome()
	}
	if last.Kind != ErrUnavailable && last.Kind != ErrOverloaded {
		return &last
	}
	c.addExpiry(&last)
	if c.wrongCluster != "" {
		return &Error{Kind: ErrNotAllowed, Reason: ReasonWrongCluster, detail: c.wrongCluster, cause: last.cause}
	}
	return &last
}

// unknownOutcome returns the error of a write in doubt. It doesn't quote a later attempt that did nothing, because the
// caller could take that for the outcome of the whole call.
func (c *call) unknownOutcome() *Error {
	// A call that leaves its batch during the first attempt has no failed attempt to quote.
	doubt := cmp.Or(c.doubt, unavailable("no response within the timeout"))
	unknown := &Error{Kind: ErrOutcomeUnknown, detail: doubt.detail, cause: doubt.cause}
	unknown.IDs = slices.Clone(c.ids)
	unknown.TransactionID = c.transactionID
	c.addExpiry(unknown)
	return unknown
}

// addExpiry makes an error match the error of the call's context, if the caller no longer waits.
func (c *call) addExpiry(failure *Error) {
	if expiry := c.expiry(); expiry != nil {
		failure.detail += ": " + expiry.Error()
		failure.cause = errors.Join(expiry, failure.cause)
	}
}
