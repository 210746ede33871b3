// The queue of a client's calls: it bounds the requests in flight, and batches the calls that wait.
//
//	call ─► waits in its lane ─► a flight, alone or as a batch ─► cluster.send ─► the call's own result
//
// A lane is the queue of one kind of calls. A slot is the right to have a request in flight: there are ConnectionsMax
// slots, and a long poll needs none. A call is sent at once if the bounds allow it.
//
// Invariants
//   - A call's result is what it would have been alone, and its events stay together in one request.
//   - A call that ends before its request has had a connection is never sent.
//   - Only a new write that was never sent ends early, and only under sustained overload (overload.go).
//   - A write in doubt never ends with an error that says that nothing was done.
//
// A method whose name ends in Locked needs the queue's mutex.

package jangbu

import (
	"container/list"
	"context"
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
	// gatherFor is enough for the callers of one batch to make their next calls, and far below a late response.
	gatherFor = 5 * time.Millisecond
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
	// newWrites are sent in small batches, and end early, under sustained overload.
	newWrites
	// otherCalls wait for their turn: reads, and new writes that were sent before and so may be in doubt.
	otherCalls
)

type lane struct {
	class      class
	overload   overloadDetector // never detects an overload unless the class is newWrites
	kind       *batchKind       // nil if each call is sent alone
	waiting    list.List        // the calls, oldest first
	flights    set[*flight]
	flightsMax int
	// isGathering tells whether the lane starts no request now, because more calls are expected.
	isGathering bool
}

func (l *lane) push(c *call) {
	c.lane = l
	c.place = l.waiting.PushBack(c)
	c.flight = nil
}

func (l *lane) oldest() *call { return l.waiting.Front().Value.(*call) }

// eventsMax returns the most events of the lane's next batch. The lane must have a kind.
func (l *lane) eventsMax() int { return l.overload.batchSize(l.kind.eventsMax) }

// noteArrival counts a new call, even if the queue has no room for it.
func (l *lane) noteArrival(c *call) {
	if l.waiting.Len() == 0 && len(l.flights) == 0 {
		l.overload.reset(c.calledAt)
	}
	l.overload.noteArrival()
}

// noteOutcome counts the end of a flight. A flight that has run out of attempts or time has served no call.
func (l *lane) noteOutcome(f *flight, result outcome) {
	if l.class != newWrites {
		return
	}
	own := f.ownCallsLocked()
	if len(own) == 0 {
		return
	}
	servedCount := len(own)
	if result.mayRetry {
		servedCount = 0
	}
	l.overload.noteEnd(time.Now(), own[0].calledAt, f.startedAt, servedCount)
}

// shed ends the calls that have waited too long in an overloaded lane.
func (l *lane) shed() {
	for l.waiting.Len() > 0 && l.overload.sheds(l.oldest()) {
		c := l.oldest()
		l.waiting.Remove(c.place)
		c.end(queueOverloaded("the call wasn't sent: calls are arriving faster than the cluster can serve them"))
	}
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
	lane.noteArrival(c)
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
		q.gatherLocked(lane)
		q.dispatchLocked()
	}
}

// gatherLocked briefly delays the first call in a lane of steps while the client is under pressure. A batch of holds
// wakes all its callers, whose first captures would otherwise be sent alone, and make the others wait for a response.
func (q *queue) gatherLocked(l *lane) {
	isFirst := l.waiting.Len() == 1 && q.hasRoomLocked(l)
	if !isFirst || !l.isMixable() || !q.isUnderPressureLocked() {
		return
	}
	l.isGathering = true
	time.AfterFunc(gatherFor, func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		l.isGathering = false
		q.dispatchLocked()
	})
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
	return outcome{err: &Error{Kind: ErrOverloaded, RetryAfter: queueRetryAfter, detail: detail}}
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
	added.overload = newOverloadDetector(q.config.AttemptTimeout)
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
	flightsMax := l.flightsMax
	if l.kind != nil && l.overload.hasShrunk() {
		flightsMax = 1
	}
	return q.hasFreeSlotLocked() && len(l.flights) < flightsMax && !l.isGathering
}

// dispatchLocked gives out the free slots, first to urgent writes.
func (q *queue) dispatchLocked() {
	for _, lane := range q.lanes {
		lane.shed()
	}
	q.dispatchAmongLocked(q.goesFirstLocked)
	q.dispatchAmongLocked(func(*lane) bool { return true })
}

// goesFirstLocked reports whether a lane has priority. Urgent writes have it until they hold three quarters of the
// slots. The other slots go to the oldest call, so that a job with many posts can't starve other calls.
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

// dispatchAmongLocked gives free slots to some lanes: first to the retries that are due, then to the oldest call.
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
		if isReady && (next == nil || lane.oldest().number < next.oldest().number) {
			next = lane
		}
	}
	return next
}

// takeLocked removes and returns the calls of a lane's next request.
func (q *queue) takeLocked(l *lane) []*call {
	var calls []*call
	eventsCount := 0
	for l.waiting.Len() > 0 {
		c := l.oldest()
		if c.expiry() != nil { // The caller's goroutine may not have noticed yet.
			q.dropLocked(c)
			continue
		}
		eventsCount += c.eventsCount()
		if len(calls) > 0 && (l.kind == nil || eventsCount > l.eventsMax()) {
			break
		}
		l.waiting.Remove(c.place)
		calls = append(calls, c)
	}
	return calls
}
