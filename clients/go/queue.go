// The queue of a client's calls: it bounds the requests in flight, and batches the calls that wait.
//
//	call ─► waits in its lane ─► a flight, alone or as a batch ─► cluster.send ─► the call's own result
//
// A lane is the queue of one kind of calls. A slot is the right to have a request in flight: there are ConnectionsMax
// slots, and a long poll needs none. A call is sent immediately if the bounds allow it. The rule for a backlog is in
// clients/README.md, under "Overload".
//
// Invariants
//   - A call's result is what it would have been alone, and its events stay together in one request.
//   - A call that ends before its request has had a connection is never sent.
//   - Only a new write that was never sent ends early, after half of its timeout.
//   - A write in doubt never ends with an error that says that nothing was done.
//
// A method whose name ends in Locked needs the queue's mutex.

package jangbu

import (
	"container/list"
	"context"
	"slices"
	"sync"
	"time"
)

const (
	// batchedEventsMax is the most events or legs of a call that is batched. A larger call gains little.
	batchedEventsMax = 16
	// batchEventsMax keeps a batch with full texts far below a node's limit of 4 MiB.
	batchEventsMax = 1000
	// queueRetryAfter is about as long as a few full batches take.
	queueRetryAfter = 100 * time.Millisecond
	// oldestFirstInterval is the number of batches of a backlog, of which the last takes the oldest calls. Otherwise,
	// workers that call again after each result would overtake the other workers indefinitely.
	oldestFirstInterval = 8
)

// batchKind describes the calls that can share a request.
type batchKind struct {
	eventsMax int
	rank      rank
	request   func(calls []*call) *request
}

// class decides how a lane's calls are treated when there are more calls than can be sent.
type class int

const (
	// urgentWrites get free slots first, and have room in a full queue.
	urgentWrites class = iota
	// newWrites are refused if they are still unsent after half of their timeout.
	newWrites
	// otherCalls wait for their turn: reads, and new writes that were sent before and so may be in doubt.
	otherCalls
)

type lane struct {
	class      class
	kind       *batchKind // nil if each call is sent alone
	waiting    list.List  // the calls, oldest first
	flights    set[*flight]
	flightsMax int
	// backlogBatchesCount is the number of consecutive batches that left calls in the lane.
	backlogBatchesCount int
}

func (l *lane) push(c *call) {
	c.lane = l
	c.place = l.waiting.PushBack(c)
	c.flight = nil
}

func (l *lane) oldest() *call { return l.waiting.Front().Value.(*call) }

func (l *lane) newest() *call { return l.waiting.Back().Value.(*call) }

// takesNewest reports whether the lane's next request takes the newest calls instead of the oldest.
func (l *lane) takesNewest() bool {
	if l.kind == nil || l.class == urgentWrites {
		return false
	}
	return (l.backlogBatchesCount+1)%oldestFirstInterval != 0
}

// precedes reports whether the lane gets a free slot before the other lane. The lane with fewer requests in flight
// goes first, so that the backlog of one lane can't keep another lane's calls waiting until they are refused.
func (l *lane) precedes(other *lane) bool {
	if len(l.flights) != len(other.flights) {
		return len(l.flights) < len(other.flights)
	}
	return l.oldest().number < other.oldest().number
}

type set[T comparable] map[T]bool

type queue struct {
	cluster *cluster
	config  *Config

	mu         sync.Mutex
	lanes      []*lane
	resent     *lane        // the calls that are sent again singly, except urgent writes
	flights    set[*flight] // all flights
	slots      set[*flight] // the flights that hold a slot
	paused     set[*flight] // the flights that have given up their slot until their retry
	due        list.List    // the paused flights that wait for a slot
	callsCount uint64
	isClosed   bool
	// Until pressureEndsAt, the client is under pressure (mixing.go).
	pressureEndsAt time.Time
}

func newQueue(cluster *cluster, config *Config) *queue {
	q := &queue{
		cluster: cluster,
		config:  config,
		flights: set[*flight]{},
		slots:   set[*flight]{},
		paused:  set[*flight]{},
	}
	// Resent calls are many and the oldest, so they would take all slots.
	q.resent = q.addLaneLocked(otherCalls, nil, max(1, config.ConnectionsMax/2))
	return q
}

func (q *queue) add(c *call) {
	q.mu.Lock()
	defer q.mu.Unlock()
	lane := q.laneLocked(c.class(), c.batchKind)
	switch {
	case q.isClosed:
		c.end(outcome{err: unavailable("the client is closed")})
	case c.expiry() != nil:
		c.end(outcome{err: unavailable("the call wasn't sent")})
	case c.wait > 0:
		q.startLocked(lane, []*call{c})
	case q.isFullLocked(lane):
		c.end(queueOverloaded("the client's queue is full (QueueMax)"))
	default:
		q.callsCount++
		c.number = q.callsCount
		lane.push(c)
		q.dispatchLocked()
	}
}

// refuseIfUnsent ends a new write that is still waiting for its first request.
func (q *queue) refuseIfUnsent(c *call) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if c.hasEnded || c.flight != nil || c.lane.class != newWrites {
		return
	}
	c.lane.waiting.Remove(c.place)
	c.end(queueOverloaded("the call spent half of its timeout in the client's queue"))
}

// abandon ends a call whose caller no longer waits. The last call of a flight ends as soon as the flight has stopped.
func (q *queue) abandon(c *call) {
	q.mu.Lock()
	defer q.mu.Unlock()
	switch {
	case c.hasEnded:
	case c.flight != nil:
		c.flight.leaveLocked(c)
	default:
		q.dropLocked(c)
	}
}

func (q *queue) close() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.isClosed = true
	for _, lane := range q.lanes {
		for lane.waiting.Len() > 0 {
			q.dropLocked(lane.oldest())
		}
	}
	for f := range q.flights {
		f.cancel()
	}
}

// dropLocked ends a call that waits in its lane.
func (q *queue) dropLocked(c *call) {
	c.lane.waiting.Remove(c.place)
	switch {
	case q.isClosed:
		c.end(outcome{err: unavailable("the client is closed")})
	case c.expiry() == context.Canceled:
		c.end(outcome{err: unavailable("the call was still in the client's queue")})
	default:
		c.end(queueOverloaded("the call was still in the client's queue"))
	}
}

func queueOverloaded(detail string) outcome {
	return outcome{err: &Error{Kind: ErrOverloaded, RetryAfter: queueRetryAfter, IsLocal: true, detail: detail}}
}

// laneLocked returns the lane for the calls of this class and kind, and adds the lane if they are the first.
func (q *queue) laneLocked(class class, kind *batchKind) *lane {
	flightsMax := q.config.BatchesMax
	if kind == nil || q.config.DisableBatching {
		kind = nil
		flightsMax = q.config.ConnectionsMax
	}
	for _, lane := range q.lanes {
		if lane.class == class && lane.kind == kind && lane != q.resent {
			return lane
		}
	}
	return q.addLaneLocked(class, kind, flightsMax)
}

// resendLocked queues a call of a batch again, to be sent singly.
func (q *queue) resendLocked(c *call) {
	if c.isUrgent {
		q.laneLocked(urgentWrites, nil).push(c)
	} else {
		q.resent.push(c)
	}
	if q.isClosed || c.expiry() != nil {
		q.dropLocked(c)
	}
}

func (q *queue) addLaneLocked(class class, kind *batchKind, flightsMax int) *lane {
	added := &lane{class: class, kind: kind, flights: set[*flight]{}, flightsMax: flightsMax}
	q.lanes = append(q.lanes, added)
	return added
}

// isFullLocked reports whether one more call in this lane would exceed QueueMax. Urgent writes have as much
// room again, so that a queue full of new holds keeps no capture out.
func (q *queue) isFullLocked(target *lane) bool {
	// Paused requests count even while a slot is free: they leave room for new requests, which may pause too.
	count := len(q.paused)
	if !q.hasRoomLocked(target) {
		count++
		for _, lane := range q.lanes {
			count += lane.waiting.Len()
		}
	}
	if target.class == urgentWrites {
		count -= q.config.QueueMax
	}
	return count > q.config.QueueMax
}

func (q *queue) hasFreeSlotLocked() bool { return len(q.slots) < q.config.ConnectionsMax }

func (q *queue) hasRoomLocked(l *lane) bool {
	return q.hasFreeSlotLocked() && len(l.flights) < l.flightsMax
}

// dispatchLocked gives out the free slots, first to urgent writes.
func (q *queue) dispatchLocked() {
	q.dispatchAmongLocked(q.goesFirstLocked)
	q.dispatchAmongLocked(func(*lane) bool { return true })
}

// goesFirstLocked reports whether a lane has priority. Urgent writes have it until they hold three quarters of the
// slots. All lanes compete for the other slots, so that a job with many posts can't starve other calls.
func (q *queue) goesFirstLocked(l *lane) bool {
	if l.class != urgentWrites {
		return false
	}
	urgentCount := 0
	for f := range q.slots {
		if f.lane.class == urgentWrites {
			urgentCount++
		}
	}
	return urgentCount < max(1, q.config.ConnectionsMax*3/4)
}

// dispatchAmongLocked gives free slots to some lanes: first to the retries that are due, then to waiting calls.
func (q *queue) dispatchAmongLocked(isEligible func(*lane) bool) {
	q.resumeLocked(isEligible)
	for lane := q.nextLaneLocked(isEligible); lane != nil; lane = q.nextLaneLocked(isEligible) {
		var calls []*call
		for _, sharing := range q.lanesOfRequestLocked(lane) {
			calls = append(calls, q.takeLocked(sharing)...)
		}
		if len(calls) > 0 {
			leastUrgent := calls[len(calls)-1].lane
			started := q.startLocked(leastUrgent, calls)
			q.slots[started] = true
			leastUrgent.flights[started] = true
		}
	}
}

func (q *queue) resumeLocked(isEligible func(*lane) bool) {
	var next *list.Element
	for place := q.due.Front(); place != nil && q.hasFreeSlotLocked(); place = next {
		next = place.Next()
		f := place.Value.(*flight)
		if !isEligible(f.lane) {
			continue
		}
		if f.lane == q.resent {
			if !q.hasRoomLocked(f.lane) {
				continue
			}
			f.lane.flights[f] = true
		}
		q.due.Remove(place)
		delete(q.paused, f)
		q.slots[f] = true
		close(f.resumed)
	}
}

func (q *queue) nextLaneLocked(isEligible func(*lane) bool) *lane {
	var next *lane
	for _, lane := range q.lanes {
		isReady := lane.waiting.Len() > 0 && q.hasRoomLocked(lane) && isEligible(lane)
		if isReady && (next == nil || lane.precedes(next)) {
			next = lane
		}
	}
	return next
}

// takeLocked removes and returns the calls of a lane's next request, in their order of arrival.
func (q *queue) takeLocked(l *lane) []*call {
	takesNewest := l.takesNewest()
	var calls []*call
	eventsCount := 0
	for l.waiting.Len() > 0 {
		c := l.oldest()
		if takesNewest {
			c = l.newest()
		}
		if c.expiry() != nil { // The caller's goroutine may not have noticed yet.
			q.dropLocked(c)
			continue
		}
		eventsCount += c.eventsCount()
		if len(calls) > 0 && (l.kind == nil || eventsCount > l.kind.eventsMax) {
			break
		}
		l.waiting.Remove(c.place)
		calls = append(calls, c)
	}
	if takesNewest {
		slices.Reverse(calls)
	}

	if l.waiting.Len() > 0 {
		l.backlogBatchesCount++
	} else {
		l.backlogBatchesCount = 0
	}
	return calls
}
