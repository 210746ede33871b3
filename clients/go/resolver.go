// The last addresses of the nodes' names, so that a slow or failed DNS server doesn't prevent a connection.

package jangbu

import (
	"context"
	"net"
	"sync"
)

// resolver looks up the names of one client's nodes.
type resolver struct {
	lookupHost func(ctx context.Context, host string) ([]string, error)

	mu         sync.Mutex
	unresolved []string              // the nodes' names, until the first connection
	addresses  map[string][]string   // the result of each name's last lookup that succeeded
	running    map[string]*dnsLookup // at most one lookup for each name
}

// dnsLookup is a lookup in the background. Its result may be read once done is closed.
type dnsLookup struct {
	done      chan struct{}
	addresses []string
	err       error
}

func newResolver() *resolver {
	return &resolver{
		lookupHost: net.DefaultResolver.LookupHost,
		addresses:  map[string][]string{},
		running:    map[string]*dnsLookup{},
	}
}

// resolve returns a host's last addresses, of which there is at least one, and refreshes them in the background.
// It blocks only if no lookup of the host has succeeded yet.
func (r *resolver) resolve(ctx context.Context, host string) ([]string, error) {
	r.mu.Lock()
	known := r.addresses[host]
	lookup := r.refresh(host)
	// The DNS server may fail together with this node, so a failover must not need a first lookup.
	for _, other := range r.unresolved {
		r.refresh(other)
	}
	r.unresolved = nil
	r.mu.Unlock()

	if len(known) > 0 {
		return known, nil
	}
	select {
	case <-lookup.done:
		return lookup.addresses, lookup.err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// refresh returns the host's running lookup, and starts one if there is none. The caller holds the mutex.
func (r *resolver) refresh(host string) *dnsLookup {
	if lookup := r.running[host]; lookup != nil {
		return lookup
	}
	lookup := &dnsLookup{done: make(chan struct{})}
	r.running[host] = lookup
	go func() {
		defer close(lookup.done)
		// The lookup outlives the attempt that started it. The system's resolver limits its time.
		lookup.addresses, lookup.err = r.lookupHost(context.Background(), host)
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.running, host)
		if lookup.err == nil {
			r.addresses[host] = lookup.addresses
		}
	}()
	return lookup
}
