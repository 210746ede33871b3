// The retries of a request: it goes to one node after another, until there is a response or no time is left.
//
//	a result, a refusal, malformed, forbidden ─► return it
//	overloaded                                ─► the same node, after the delay that it asks for
//	a credential is new                       ─► the same node, within the same attempt
//	unavailable, unreachable, another cluster ─► the next node
//	cut, silent, or no response of a node     ─► the next node; the request is now in doubt
//
// Invariants
//   - A retry has the same body, byte for byte, unless a mixed request was divided (mixing.go).
//   - Every write names the client's cluster, so no node of another cluster carries it out.
//   - The doubt of an attempt is reported, whatever the later attempts say.

package jangbu

import (
	"cmp"
	"context"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync"
	"time"
)

const (
	// attemptsMax limits the attempts that reach a node: one for each node of a small cluster.
	attemptsMax = 3
	// These bound the random pauses. The longest is about as long as an election takes.
	pauseMin, pauseMax = 20 * time.Millisecond, 500 * time.Millisecond
	// voterAvoidedFor is about as long as a restart takes.
	voterAvoidedFor = 5 * time.Second
)

type cluster struct {
	voters   []*node
	replicas []*node
	// id is empty if the application has specified no cluster. The client can then only read.
	id string

	mu          sync.Mutex
	replicaTurn int
}

func newCluster(config *Config) (*cluster, error) {
	settings, err := loadTLS(config)
	if err != nil {
		return nil, err
	}
	ownToken, readToken, err := loadTokens(config)
	if err != nil {
		return nil, err
	}
	names := newResolver()
	voters, err := newNodes("Nodes", config.Nodes, names, settings, ownToken)
	if err != nil {
		return nil, err
	}
	readEndpoints := slices.Repeat(config.ReadEndpoints, poolsPerReadEndpoint)
	replicas, err := newNodes("ReadEndpoints", readEndpoints, names, settings, readToken)
	if err != nil {
		return nil, err
	}
	return &cluster{voters: voters, replicas: replicas, id: config.ClusterID}, nil
}

func (c *cluster) close() {
	for _, node := range slices.Concat(c.voters, c.replicas) {
		node.close()
	}
}

// send returns the outcome of a flight's last attempt, with the doubt of all its attempts.
func (c *cluster) send(ctx context.Context, f *flight) outcome {
	if result, ok := c.tryReplica(ctx, f); ok {
		return result
	}
	// A retry without the time for a response could only put the call in doubt.
	retriesEndAt := f.deadline.Add(-min(100*time.Millisecond, f.timeout/5))
	tries := map[*node]int{}
	voter := c.pick(tries)
	attempts := 0
	inDoubt := false
	for triesCount := 1; ; triesCount++ {
		tries[voter]++
		result := c.attempt(ctx, voter, f, f.attemptTimeout(attempts == 0))
		c.noteOutcome(voter, result)
		if result.inDoubt {
			f.noteDoubt(result.err)
		}
		inDoubt = inDoubt || result.inDoubt
		result.inDoubt = inDoubt
		if !result.mayRetry || f.mustSplit(result) {
			return result
		}
		if !result.isUnsent {
			attempts++
		}
		isOverloaded := result.err.Kind == ErrOverloaded
		f.noteFailure(isOverloaded, inDoubt)

		var pause time.Duration
		if isOverloaded {
			// Callers that were refused together must not return together.
			pause = result.err.RetryAfter + rand.N(result.err.RetryAfter)
		} else {
			voter = c.pick(tries)
			pause = backoff(triesCount - len(c.voters))
		}
		if attempts >= attemptsMax || pause >= time.Until(retriesEndAt) {
			return result
		}
		f.pause(ctx, pause)
		if ctx.Err() != nil || time.Now().After(retriesEndAt) {
			return result
		}
	}
}

// backoff returns the random pause before the next attempt. There is none until each voter was tried once.
func backoff(retriesAfterFirstRound int) time.Duration {
	if retriesAfterFirstRound < 0 {
		return 0
	}
	doublings := min(retriesAfterFirstRound, 16) // more could overflow
	return rand.N(min(pauseMax, pauseMin<<doublings))
}

// attempt sends the request to one voter, and again if the response leads to a new credential.
func (c *cluster) attempt(ctx context.Context, voter *node, f *flight, timeout time.Duration) outcome {
	ctx, cancel := context.WithTimeout(ctx, min(timeout, time.Until(f.deadline)))
	defer cancel()
	c.noteAttempt(voter)
	for {
		sent := envelope{clusterID: c.id, token: voter.token.get(tokenAgeMax)}
		sentTLS := voter.tlsSettings(tlsAgeMax)
		result := voter.exchange(ctx, f, sent)
		isUnauthenticated := result.status == http.StatusUnauthorized && !result.inDoubt
		if isUnauthenticated && (voter.token.get(0) != sent.token || voter.tlsSettings(0) != sentTLS) {
			f.unseal()
			continue
		}
		if result.isWrongCluster {
			f.unseal()
			f.noteWrongCluster(result.err.detail)
		}
		return result
	}
}

// pick returns the voter that was tried least often. A tie goes to the first voter that is avoided least long.
func (c *cluster) pick(tries map[*node]int) *node {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	avoidedFor := func(voter *node) time.Duration { return max(0, voter.avoidedUntil.Sub(now)) }
	return slices.MinFunc(c.voters, func(a, b *node) int {
		return cmp.Or(cmp.Compare(tries[a], tries[b]), cmp.Compare(avoidedFor(a), avoidedFor(b)))
	})
}

// noteAttempt keeps other calls away from a voter that has failed, while one call tests it.
func (c *cluster) noteAttempt(voter *node) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !voter.avoidedUntil.IsZero() {
		voter.avoidAtLeast(voterAvoidedFor)
	}
}

func (c *cluster) noteOutcome(voter *node, result outcome) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if result.isNodeFault {
		voter.avoidedUntil = time.Now().Add(voterAvoidedFor/2 + rand.N(voterAvoidedFor))
	} else if !result.mayRetry {
		voter.avoidedUntil = time.Time{}
	}
}

func (n *node) avoidAtLeast(duration time.Duration) {
	if until := time.Now().Add(duration); until.After(n.avoidedUntil) {
		n.avoidedUntil = until
	}
}
