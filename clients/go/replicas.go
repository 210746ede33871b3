// A read's one short attempt at a read endpoint. That attempt and its error don't count.

package jangbu

import (
	"context"
	"net/http"
	"time"
)

const (
	// An address may be a load balancer that picks a replica for each connection, so reads take turns on many pools.
	poolsPerReadEndpoint = 32
	// replicaWaitMax is the longest wait for a replica. A read waits for at most a quarter of its time.
	replicaWaitMax = 250 * time.Millisecond
	// replicaAvoidedFor is how long the voters take the turns of a pool that has failed.
	replicaAvoidedFor = time.Second
	// With this avoidanceFactor, a caller spends at most a tenth of its time on an address that hangs.
	avoidanceFactor = 10
)

// tryReplica returns a replica's result, or false if the voters must be asked.
func (c *cluster) tryReplica(ctx context.Context, f *flight) (outcome, bool) {
	if f.isWrite || f.wait > 0 {
		return outcome{}, false
	}
	replica := c.nextReplica()
	if replica == nil {
		return outcome{}, false
	}
	sent := envelope{clusterID: c.id, token: replica.token.get(tokenAgeMax)}
	if sent.token != "" && sent.token == c.voters[0].token.get(tokenAgeMax) {
		return outcome{}, false // The read token's file now has the client's own token, which no replica may see.
	}

	startedAt := time.Now()
	limited, cancel := context.WithTimeout(ctx, min(replicaWaitMax, time.Until(f.deadline)/4))
	defer cancel()
	result := replica.exchange(limited, f, sent)
	if result.status == http.StatusUnauthorized {
		replica.token.get(0)
	}
	if result.mayRetry && ctx.Err() == nil {
		c.noteReplicaFailure(replica, time.Since(startedAt))
	}
	return result, result.err == nil || result.err.Kind == ErrNotFound
}

// nextReplica returns the replica whose turn it is, or nil.
func (c *cluster) nextReplica() *node {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.replicas) == 0 {
		return nil
	}
	replica := c.replicas[c.replicaTurn]
	c.replicaTurn = (c.replicaTurn + 1) % len(c.replicas)
	if time.Now().Before(replica.avoidedUntil) {
		return nil
	}
	return replica
}

func (c *cluster) noteReplicaFailure(failed *node, took time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	failed.avoidAtLeast(replicaAvoidedFor)
	for _, replica := range c.replicas {
		if replica.address == failed.address {
			replica.avoidAtLeast(min(took, replicaWaitMax) * avoidanceFactor)
		}
	}
}
