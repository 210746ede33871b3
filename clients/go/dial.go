// The TCP connection to a host that may have several addresses.
//
// A net.Dialer alone won't do: it gives each address of one family at least 2 s, which is the time of a whole attempt.

package jangbu

import (
	"cmp"
	"context"
	"net"
	"time"
)

// headStartMax is how long an address is tried alone before the next address joins it, as RFC 8305 recommends.
const headStartMax = 250 * time.Millisecond

type dialed struct {
	socket net.Conn
	err    error
}

// dial returns the first connection that any address of a host accepts. The context must have a deadline.
func dial(ctx context.Context, names *resolver, hostAndPort string) (net.Conn, error) {
	host, port, err := net.SplitHostPort(hostAndPort)
	if err != nil {
		return nil, err
	}
	untried, err := names.resolve(ctx, host)
	if err != nil {
		return nil, err
	}
	deadline, _ := ctx.Deadline()
	headStart := min(headStartMax, time.Until(deadline)/time.Duration(len(untried)+1))

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results := make(chan dialed)
	var firstErr error
	for remaining := len(untried); remaining > 0; {
		var headStartEnded <-chan time.Time
		if len(untried) > 0 {
			go dialOne(ctx, net.JoinHostPort(untried[0], port), results)
			untried = untried[1:]
			headStartEnded = time.After(headStart)
		}
		select {
		case result := <-results:
			if result.err == nil {
				return result.socket, nil
			}
			firstErr = cmp.Or(firstErr, result.err)
			remaining--
		case <-headStartEnded:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	return nil, firstErr
}

// dialOne connects to one address, and closes the connection if it is no longer wanted.
func dialOne(ctx context.Context, address string, results chan<- dialed) {
	socket, err := new(net.Dialer).DialContext(ctx, "tcp", address)
	select {
	case results <- dialed{socket, err}:
	case <-ctx.Done():
		if err == nil {
			socket.Close()
		}
	}
}
