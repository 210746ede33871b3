package jangbu

import (
	"context"
	"fmt"
	"log"
	"slices"
	"strings"
	"testing"
)

// callerKey is the key under which the context of a test's payment has the payment's id.
type callerKey struct{}

// expectCaller waits for the next request, and checks its header Caller.
func (f *fixture) expectCaller(want string) arrival {
	f.Helper()
	f.waitUntil(func() bool { return len(f.arrivals) > 0 })
	arrived := <-f.arrivals
	if got := arrived.header.Get("Caller"); got != want {
		f.Fatalf("the request for %v has the caller %q, want %q", arrived.ids, got, want)
	}
	return arrived
}

func TestTheHookHasItsCallersContextAfterTheQueueAndInARetryButNotInABatch(t *testing.T) {
	f := newFixture(t)
	f.client.queue.config.OnAttempt = func(ctx context.Context, attempt Attempt) func(int, error) {
		attempt.Headers.Set("Caller", fmt.Sprintf("%v %s %d", ctx.Value(callerKey{}), attempt.Path, attempt.Number))
		return nil
	}
	f.pay(1)
	f.pay(2)
	f.pay(3)
	close(f.expectCaller("1 /v1/transfers/1 1").respond)
	batch := f.expectCaller("<nil> /v1/transfers 1")
	queued := f.pay(4)
	close(batch.respond)
	f.expectCaller("4 /v1/transfers/4 1")
	f.server.CloseClientConnections()
	close(f.expectCaller("4 /v1/transfers/4 2").respond)
	f.expectEnd(queued, nil)
}

func TestEachAttemptEndsOnceWithItsStatusOrItsError(t *testing.T) {
	f := newFixture(t)
	var ends []string
	f.client.queue.config.OnAttempt = func(_ context.Context, attempt Attempt) func(int, error) {
		return func(status int, err error) {
			ends = append(ends, fmt.Sprintf("%s %s %d %v", attempt.Node, attempt.Method, status, err))
		}
	}
	paid := f.pay(1)
	f.expectRequest(1)()
	f.expectEnd(paid, nil)
	cancelled := f.pay(2)
	f.expectRequest(2)
	cancelled.cancel()
	f.expectEnd(cancelled, ErrOutcomeUnknown)
	want := []string{f.server.URL + " PUT 200 <nil>", f.server.URL + " PUT 0 context canceled"}
	if !slices.Equal(ends, want) {
		t.Fatalf("got %q, want %q", ends, want)
	}
}

func TestAFaultyHookOnlyLosesItsHeaders(t *testing.T) {
	defer log.SetOutput(log.Writer())
	for name, value := range map[string]string{
		"Panic":             "secret",
		"Baggage":           "secret\r\nHost: a",
		"Two Words":         "secret",
		"authorization":     "secret",
		"Content-Length":    "secret",
		"JANGBU-CLUSTER-ID": "secret",
		"Large":             strings.Repeat("secret", 2000),
	} {
		var logged strings.Builder
		log.SetOutput(&logged)
		f := newFixture(t)
		f.client.queue.config.OnAttempt = func(_ context.Context, attempt Attempt) func(int, error) {
			attempt.Headers.Set("Caller", "1")
			attempt.Headers[name] = []string{value}
			if name == "Panic" {
				panic(name)
			}
			return func(int, error) { panic("at the end") }
		}
		paid := f.pay(1)
		close(f.expectCaller("").respond)
		f.expectEnd(paid, nil)
		if text := logged.String(); !strings.Contains(text, name) || strings.Contains(text, "secret") {
			t.Errorf("the warning about %s is %q", name, text)
		}
	}
}
