package jangbu

import (
	"context"
	"errors"
	"slices"
	"testing"
)

func TestTheResolverKeepsTheLastAddressesAndFollowsANameThatMoves(t *testing.T) {
	f := &fixture{T: t}
	results := make(chan []string, 1) // Each lookup waits for its result. With nil, it fails.
	defer close(results)
	names := newResolver()
	names.lookupHost = func(ctx context.Context, _ string) ([]string, error) {
		if addresses := <-results; addresses != nil {
			return addresses, ctx.Err()
		}
		return nil, errors.New("the DNS server is down")
	}
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	_, err := names.resolve(ended, "seoul.test")
	f.expectError(err, context.Canceled)

	first, moved := []string{"127.0.0.1"}, []string{"127.0.0.2"}
	steps := []struct{ result, want []string }{{first, first}, {nil, first}, {moved, moved}}
	for _, step := range steps {
		results <- step.result
		f.waitUntil(func() bool {
			names.mu.Lock()
			defer names.mu.Unlock()
			return len(names.running) == 0
		})
		// This starts the next lookup, and must not wait for it.
		if got, err := names.resolve(ended, "seoul.test"); !slices.Equal(got, step.want) {
			t.Fatalf("got %v and the error %v, want %v", got, err, step.want)
		}
	}
}

func TestTheResolverLooksUpAllNamesBeforeAFailover(t *testing.T) {
	f := &fixture{T: t}
	client, err := NewClient(Config{Nodes: []string{"seoul.test:7403", "busan.test:7403"}})
	f.expectError(err, nil)
	defer client.Close()
	hosts := make(chan string, 2)
	names := client.cluster.voters[0].names
	names.lookupHost = func(_ context.Context, host string) ([]string, error) {
		hosts <- host
		return []string{"127.0.0.1"}, nil
	}
	_, err = names.resolve(t.Context(), "seoul.test")
	f.expectError(err, nil)
	f.waitUntil(func() bool { return len(hosts) == 2 })
}
