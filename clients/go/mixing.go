// A mixed request has the waiting steps of several lanes, and counts towards the limit of the least urgent lane.
//
// The lanes themselves stay separate, so captures keep their own slots and are never shed. A node gives a request the
// priority of its least urgent step, so no mixed request starts under pressure.

package jangbu

import (
	"slices"
	"time"
)

// lateAfterMin is longer than a write takes across a continent.
const lateAfterMin = 500 * time.Millisecond

// rank is the position of a lane's calls in a mixed request.
type rank int

const (
	neverMixed rank = iota
	rankCapturesAndVoids
	rankOtherUrgentSteps
	rankNewSteps
)

func (l *lane) isMixable() bool { return l.kind != nil && l.kind.rank != neverMixed }

// notePressureLocked suspends mixed requests, because a request of this lane was refused or late.
func (q *queue) notePressureLocked(l *lane) {
	if l.isMixable() {
		q.pressureEndsAt = time.Now().Add(q.config.AttemptTimeout)
	}
}

func (q *queue) isUnderPressureLocked() bool { return time.Now().Before(q.pressureEndsAt) }

// lanesOfRequestLocked returns the lanes that share the next request of a ready lane, the most urgent lane first.
func (q *queue) lanesOfRequestLocked(ready *lane) []*lane {
	unmixed := []*lane{ready}
	if !ready.isMixable() || q.isUnderPressureLocked() {
		return unmixed
	}
	var lanes []*lane
	for _, l := range q.lanes {
		if l.isMixable() && l.waiting.Len() > 0 {
			lanes = append(lanes, l)
		}
	}
	slices.SortFunc(lanes, func(a, b *lane) int { return int(a.kind.rank - b.kind.rank) })
	leastUrgent := lanes[len(lanes)-1]
	if !q.hasRoomLocked(leastUrgent) || q.wouldOvertakeLocked(leastUrgent) {
		return unmixed
	}
	if !fitInBatch(lanes, leastUrgent.kind.eventsMax) {
		return unmixed
	}
	return lanes
}

// wouldOvertakeLocked reports whether a lane would take the last slot from an older call that can't be mixed.
func (q *queue) wouldOvertakeLocked(l *lane) bool {
	if len(q.slots)+1 < q.config.ConnectionsMax {
		return false
	}
	other := q.nextLaneLocked(func(other *lane) bool { return !other.isMixable() })
	return other != nil && other.oldest().number < l.oldest().number
}

func fitInBatch(lanes []*lane, eventsMax int) bool {
	eventsCount := 0
	for _, l := range lanes {
		for place := l.waiting.Front(); place != nil; place = place.Next() {
			eventsCount += place.Value.(*call).eventsCount()
			if eventsCount > eventsMax {
				return false
			}
		}
	}
	return true
}

// isLate reports whether the flight has taken long enough to put the client under pressure.
func (f *flight) isLate() bool {
	return time.Since(f.startedAt) > max(lateAfterMin, f.queue.config.AttemptTimeout/4)
}

// ownCallsLocked returns the flight's calls without those of more urgent lanes.
func (f *flight) ownCallsLocked() []*call {
	return slices.DeleteFunc(slices.Clone(f.calls), func(c *call) bool { return c.lane != f.lane })
}

// noteFailure records a failed attempt. After an overload, or if the flight is late, it returns the calls of more
// urgent lanes to the front of those lanes. inDoubt tells whether any attempt may have been applied.
func (f *flight) noteFailure(isOverloaded, inDoubt bool) {
	q := f.queue
	q.mu.Lock()
	defer q.mu.Unlock()
	if !isOverloaded && !f.isLate() {
		return
	}
	q.notePressureLocked(f.lane)
	own := f.ownCallsLocked()
	if len(own) == len(f.calls) || q.isClosed {
		return
	}
	for _, c := range slices.Backward(f.calls) {
		c.inDoubt = c.inDoubt || inDoubt
		if c.lane == f.lane || c.hasEnded {
			continue
		}
		f.waitingCount--
		c.flight = nil
		c.place = c.lane.waiting.PushFront(c)
		if c.expiry() != nil {
			q.dropLocked(c)
		}
	}
	f.calls = own
	f.sentCount = 0 // The next attempt seals a new request.
	if f.waitingCount == 0 {
		f.cancel()
	}
	q.dispatchLocked()
}
