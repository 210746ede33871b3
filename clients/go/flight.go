// A flight is one request with its calls, through all of its attempts.
//
// A flight has its own goroutine and its own context, which is cancelled only when no call waits for it any more. Its
// request is sealed when there is a connection. Until then a call can leave the flight, and is never sent.

package jangbu

import (
	"container/list"
	"context"
	"net/http"
	"slices"
	"time"
)

type flight struct {
	queue     *queue
	lane      *lane
	cancel    context.CancelFunc
	isBatch   bool
	startedAt time.Time
	// These fields are those of the call with the latest deadline.
	isWrite  bool
	wait     time.Duration
	timeout  time.Duration
	deadline time.Time
	// Only the flight's goroutine uses these fields.
	request       *request
	attemptsCount int // how often the hook was called

	// The queue's mutex guards the remaining fields.
	calls        []*call // the calls in the request, in order; some may have ended
	waitingCount int     // how many of the calls haven't ended
	sentCount    int     // how often the request was sent, without the times that unseal took back
	duePlace     *list.Element
	resumed      chan struct{} // closed when a paused flight has a slot again
}

func (q *queue) startLocked(l *lane, calls []*call) *flight {
	latest := slices.MaxFunc(calls, func(a, b *call) int { return a.deadline.Compare(b.deadline) })
	// A batch has the values of no caller's context, so that it appears in no caller's trace.
	values := context.Background()
	if len(calls) == 1 {
		values = context.WithoutCancel(calls[0].ctx)
	}
	ctx, cancel := context.WithCancel(values)
	f := &flight{
		queue:        q,
		lane:         l,
		cancel:       cancel,
		isBatch:      len(calls) > 1,
		startedAt:    time.Now(),
		isWrite:      latest.isWrite,
		wait:         latest.wait,
		timeout:      latest.timeout,
		deadline:     latest.deadline,
		calls:        calls,
		waitingCount: len(calls),
	}
	for _, c := range calls {
		c.flight = f
	}
	q.flights[f] = true
	go f.run(ctx)
	return f
}

func (f *flight) run(ctx context.Context) {
	defer f.cancel()
	q := f.queue
	result := q.cluster.send(ctx, f)

	q.mu.Lock()
	defer q.mu.Unlock()
	if q.isClosed && result.mayRetry {
		result.err = unavailable("the client is closed")
	}
	if f.isLate() {
		q.notePressureLocked(f.lane)
	}
	offset := 0
	for _, c := range f.calls {
		if !c.hasEnded {
			f.deliverLocked(c, result, offset)
		}
		offset += c.eventsCount()
	}
	delete(q.flights, f)
	delete(q.slots, f)
	delete(q.paused, f)
	delete(f.lane.flights, f)
	if f.duePlace != nil {
		q.due.Remove(f.duePlace)
	}
	q.dispatchLocked()
}

// deliverLocked ends a call with its part of the flight's outcome, or queues the call to be sent again singly.
func (f *flight) deliverLocked(c *call, result outcome, offset int) {
	c.inDoubt = c.inDoubt || result.inDoubt
	isFinal := !f.mustSplit(result)
	if f.isBatch && result.err == nil {
		result, isFinal = c.share(result.value, offset)
	}
	if isFinal {
		c.end(result)
		return
	}
	f.queue.notePressureLocked(f.lane)
	f.queue.resendLocked(c)
}

// mustSplit reports whether a batch was refused for what may be the fault of one call.
func (f *flight) mustSplit(result outcome) bool {
	switch result.status {
	case http.StatusBadRequest, http.StatusForbidden, http.StatusConflict,
		http.StatusRequestEntityTooLarge, http.StatusUnprocessableEntity:
		return f.isBatch && !result.mayRetry
	}
	// One call's repeated id can reach this limit for the whole batch.
	return f.isBatch && result.limit == "tenant_lookups"
}

// leaveLocked ends one call, while the flight goes on for the other calls. The last call stops the flight instead, and
// ends with the flight's outcome, which tells whether anything was sent.
func (f *flight) leaveLocked(c *call) {
	if f.waitingCount == 1 {
		f.cancel()
		return
	}
	f.waitingCount--
	c.inDoubt = c.inDoubt || f.sentCount > 0
	c.end(outcome{err: unavailable("no response within the timeout")})
}

// seal returns the request to send now. From now on the request stays the same, unless noteFailure divides it.
func (f *flight) seal() *request {
	f.queue.mu.Lock()
	isFirst := f.sentCount == 0
	if isFirst {
		f.calls = slices.DeleteFunc(f.calls, func(c *call) bool { return c.hasEnded })
	}
	calls := f.calls
	f.sentCount++
	f.queue.mu.Unlock()

	if isFirst {
		f.request = f.requestOf(calls)
	}
	return f.request
}

func (f *flight) requestOf(calls []*call) *request {
	if f.isBatch {
		return f.lane.kind.request(calls)
	}
	return calls[0].alone()
}

// unseal takes back the last seal, because the node has refused the request for one of its headers.
func (f *flight) unseal() {
	f.queue.mu.Lock()
	defer f.queue.mu.Unlock()
	f.sentCount--
}

// noteDoubt records the error of an attempt whose outcome is unknown, which ErrOutcomeUnknown quotes.
func (f *flight) noteDoubt(failure *Error) {
	f.queue.mu.Lock()
	defer f.queue.mu.Unlock()
	for _, c := range f.calls {
		c.doubt = failure
	}
}

func (f *flight) noteWrongCluster(message string) {
	f.queue.mu.Lock()
	defer f.queue.mu.Unlock()
	for _, c := range f.calls {
		c.wrongCluster = message
	}
}

// attemptTimeout returns the time limit of an attempt. The first attempt gets at most a third of the call's timeout,
// so that a hung node leaves time for a retry. A long poll is exempt.
func (f *flight) attemptTimeout(isFirst bool) time.Duration {
	if isFirst && f.wait == 0 {
		return min(f.queue.config.AttemptTimeout, f.timeout/3)
	}
	return f.queue.config.AttemptTimeout + f.wait
}

// fairWait returns how long an attempt must have waited before silence counts as the node's fault.
func (f *flight) fairWait() time.Duration {
	return f.wait + min(f.queue.config.AttemptTimeout, f.timeout/3)/2
}

// pause waits before a retry, without a slot. It returns when the flight has a slot again, or the context has ended.
func (f *flight) pause(ctx context.Context, duration time.Duration) {
	if duration == 0 {
		return
	}
	needsSlot := f.wait == 0
	if needsSlot {
		f.releaseSlot()
	}
	select {
	case <-time.After(duration):
	case <-ctx.Done():
		return
	}
	if needsSlot {
		select {
		case <-f.requestSlot():
		case <-ctx.Done():
		}
	}
}

func (f *flight) releaseSlot() {
	q := f.queue
	q.mu.Lock()
	defer q.mu.Unlock()
	delete(q.slots, f)
	q.paused[f] = true
	// A batch still counts towards its lane's limit, because the next batch would meet the same overload.
	if !f.isBatch {
		delete(f.lane.flights, f)
	}
	q.dispatchLocked()
}

func (f *flight) requestSlot() <-chan struct{} {
	q := f.queue
	q.mu.Lock()
	defer q.mu.Unlock()
	f.resumed = make(chan struct{})
	f.duePlace = q.due.PushBack(f)
	q.dispatchLocked()
	return f.resumed
}
