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
)

// batchKind describes the calls that can share a request.
type batchKind struct {
	eventsMax int
	request   func(calls []*call) *request
}

type lane struct {
	kind       *batchKind // nil if each call is sent alone
	waiting    list.List  // the calls, oldest first
	flights    set[*flight]
	flightsMax int
}

func (l *lane) push(c *call) {
	c.lane = l
	c.place = l.waiting.PushBack(c)
	c.flight = nil
}

func (l *lane) oldest() *call { return l.waiting.Front().Value.(*call) }

type set[T comparable] map[T]bool

type queue struct {
	cluster *cluster
	config  *Config

	mu         sync.Mutex
	lanes      []*lane
	alone      *lane        // the calls that can't be batched
	resent     *lane        // the calls that are sent again singly
	flights    set[*flight] // all flights
	slots      set[*flight] // the flights that hold a slot
	paused     set[*flight] // the flights that have given up their slot until their retry
	due        list.List    // the paused flights that wait for a slot
	callsCount uint64
	isClosed   bool
}

func newQueue(cluster *cluster, config *Config) *queue {
	q := &queue{
		cluster: cluster,
		config:  config,
		flights: set[*flight]{},
		slots:   set[*flight]{},
		paused:  set[*flight]{},
	}
	q.alone = q.addLaneLocked(nil, config.ConnectionsMax)
	// Resent calls are many and the oldest, so they would take all slots.
	q.resent = q.addLaneLocked(nil, max(1, config.ConnectionsMax/2))
	return q
}

func (q *queue) add(c *call) {
	q.mu.Lock()
	defer q.mu.Unlock()
	lane := q.laneLocked(c.batchKind)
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
		c.end(outcome{err: unavailable("the call was in the client's queue")})
	default:
		c.end(queueOverloaded("the call was in the client's queue"))
	}
}

func queueOverloaded(detail string) outcome {
	return outcome{err: &Error{Kind: ErrOverloaded, RetryAfter: queueRetryAfter, detail: detail}}
}

func (q *queue) laneLocked(kind *batchKind) *lane {
	if kind == nil || q.config.DisableBatching {
		return q.alone
	}
	for _, lane := range q.lanes {
		if lane.kind == kind {
			return lane
		}
	}
	return q.addLaneLocked(kind, q.config.BatchesMax)
}

func (q *queue) addLaneLocked(kind *batchKind, flightsMax int) *lane {
	added := &lane{kind: kind, flights: set[*flight]{}, flightsMax: flightsMax}
	q.lanes = append(q.lanes, added)
	return added
}

// isFullLocked reports whether one more call in this lane would exceed QueueMax.
func (q *queue) isFullLocked(target *lane) bool {
	// Paused requests count even while a slot is free: they leave room for new requests, which may pause too.
	count := len(q.paused)
	if !q.hasRoomLocked(target) {
		count++
		for _, lane := range q.lanes {
			count += lane.waiting.Len()
		}
	}
	return count > q.config.QueueMax
}

func (q *queue) hasFreeSlotLocked() bool { return len(q.slots) < q.config.ConnectionsMax }

func (q *queue) hasRoomLocked(l *lane) bool {
	return q.hasFreeSlotLocked() && len(l.flights) < l.flightsMax
}

// dispatchLocked gives out the free slots: first to the retries that are due, then to the lane with the oldest call.
func (q *queue) dispatchLocked() {
	q.resumeLocked()
	for lane := q.nextLaneLocked(); lane != nil; lane = q.nextLaneLocked() {
		if calls := q.takeLocked(lane); len(calls) > 0 {
			started := q.startLocked(lane, calls)
			q.slots[started] = true
			lane.flights[started] = true
		}
	}
}

func (q *queue) resumeLocked() {
	var next *list.Element
	for place := q.due.Front(); place != nil && q.hasFreeSlotLocked(); place = next {
		next = place.Next()
		f := place.Value.(*flight)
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

func (q *queue) nextLaneLocked() *lane {
	var next *lane
	for _, lane := range q.lanes {
		isReady := lane.waiting.Len() > 0 && q.hasRoomLocked(lane)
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
		if len(calls) > 0 && (l.kind == nil || eventsCount > l.kind.eventsMax) {
			break
		}
		l.waiting.Remove(c.place)
		calls = append(calls, c)
	}
	return calls
}
