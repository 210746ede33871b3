// Detects a sustained overload of one lane of new writes, and says how the lane responds to it.
//
// Time is divided into rounds. A round lasts at least lateAfter, and ends only when a request ends. The lane has fallen
// behind in a round if all requests ended late, and clearly more calls have arrived than were served.
//
// A long wait alone is not an overload:
//   - A failover is one round, however long it takes. Afterwards, more calls are served than arrive.
//   - A burst of calls soon stops arriving, however long it takes to serve them.
//   - Callers that wait for their results make only as many calls as are served.
//
// The reasons for the rules are in docs/internals/decisions/0045-client-load-shedding.md.

package jangbu

import "time"

const (
	// lateAfterMin is more than a write takes across a continent.
	lateAfterMin = 500 * time.Millisecond
	// arrivalsPerServedMax leaves a margin, because calls are served in batches.
	arrivalsPerServedMax = 1.1
	// Waiting calls end early only after this many rounds of falling behind.
	roundsBeforeShedding = 4
	// A backlog is kept if it can be served within the time limit divided by this number.
	backlogDivisor = 3
	// Under overload, a call may wait in its lane for its time limit divided by this number.
	waitDivisor = 10
	// A small batch is a full batch halved this many times: 32 steps instead of 127.
	halvingsSmall = 2
	// While even small batches take twice lateAfter, they are halved further, down to 8 steps.
	halvingsMax = 4
)

type overloadDetector struct {
	// lateAfter is the least length of a round, and the time after which a call is late and a request is slow.
	lateAfter    time.Duration
	roundsBehind int // in how many rounds in a row the lane has fallen behind
	halvings     int // how often the size of a full batch is halved
	round        period
	// sinceInTime is the period since a request last ended in time, up to the end of the last round.
	sinceInTime period
	hasShed     bool // whether a call has ended early in this round
	// wasStrained tells whether even the last request that ended in time took more than a third of lateAfter.
	wasStrained bool
}

// period counts the calls since a point in time.
type period struct {
	startedAt    time.Time
	arrivedCount int
	servedCount  int
}

func newOverloadDetector(attemptTimeout time.Duration) overloadDetector {
	return overloadDetector{lateAfter: max(lateAfterMin, attemptTimeout/4)}
}

func (d *overloadDetector) reset(now time.Time) {
	d.roundsBehind = 0
	d.halvings = 0
	d.sinceInTime = period{startedAt: now}
	d.startRound(now)
}

func (d *overloadDetector) startRound(now time.Time) {
	d.round = period{startedAt: now}
	d.hasShed = false
}

func (d *overloadDetector) noteArrival() { d.round.arrivedCount++ }

// noteEnd records the end of a request that left its lane at sentAt, and whose oldest call was made at calledAt.
func (d *overloadDetector) noteEnd(now, calledAt, sentAt time.Time, servedCount int) {
	took := now.Sub(sentAt)
	if now.Sub(calledAt) <= d.lateAfter {
		d.wasStrained = took > d.lateAfter/3
		d.reset(now)
		return
	}
	d.round.servedCount += servedCount
	if now.Sub(d.round.startedAt) >= d.lateAfter {
		d.endRound(now)
	}
	d.resizeBatches(took)
}

func (d *overloadDetector) endRound(now time.Time) {
	hasExcess := float64(d.round.arrivedCount) > arrivalsPerServedMax*float64(d.round.servedCount)
	// Shedding goes on until the queue is short, or the backlog would outlast the overload.
	if hasExcess || d.hasShed {
		d.roundsBehind++
	} else {
		d.roundsBehind = 0
	}
	d.sinceInTime.arrivedCount += d.round.arrivedCount
	d.sinceInTime.servedCount += d.round.servedCount
	d.startRound(now)
}

// resizeBatches sets the size of the next batches, given how long the last request took. Batches shrink long before
// calls end early, because full batches of many clients would time out, and shrinking fails no call.
func (d *overloadDetector) resizeBatches(took time.Duration) {
	// A single round may be a failover, but only an overload slows requests down before they are late.
	isOverloaded := d.roundsBehind > 1 || (d.roundsBehind == 1 && d.wasStrained)
	// If requests are fast, the limit is the distance or the client, and small batches would only lower the rate.
	isSlow := took > d.lateAfter
	switch {
	case !isOverloaded || !isSlow:
		d.halvings = max(0, d.halvings-1)
	case d.halvings < halvingsSmall:
		d.halvings = halvingsSmall
	case took > 2*d.lateAfter:
		d.halvings = min(halvingsMax, d.halvings+1)
	}
}

// hasShrunk reports whether batches are small now. Only one small batch is in flight at a time.
func (d *overloadDetector) hasShrunk() bool { return d.halvings > 0 }

// batchSize returns the most events of the next batch, given the size of a full batch.
func (d *overloadDetector) batchSize(size int) int {
	for range d.halvings {
		size = (size + 1) / 2
	}
	return size
}

// sheds reports whether a waiting call must end now.
func (d *overloadDetector) sheds(c *call) bool {
	if !d.isSustained(c.timeout) || time.Since(c.calledAt) <= c.timeout/waitDivisor {
		return false
	}
	d.hasShed = true
	return true
}

// isSustained reports whether the overload is so long and so large that calls with this time limit must fail.
func (d *overloadDetector) isSustained(timeout time.Duration) bool {
	lateFor := d.round.startedAt.Sub(d.sinceInTime.startedAt)
	// A busy client takes seconds to make a burst of calls, and serves few of them meanwhile.
	if d.roundsBehind < roundsBeforeShedding || lateFor < timeout/2 {
		return false
	}
	// A large backlog would delay the recovery, because new calls wait behind it.
	backlogCount := d.sinceInTime.arrivedCount - d.sinceInTime.servedCount
	servedPerSecond := float64(d.sinceInTime.servedCount) / lateFor.Seconds()
	return float64(backlogCount) > servedPerSecond*timeout.Seconds()/backlogDivisor
}
