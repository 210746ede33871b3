// HTTP/1.1 connections, and a pool of them.
//
// An http.Transport won't do: it needs the body's length before it has a connection, so a call couldn't leave its batch
// during a slow handshake. It also repeats some requests by itself, and can't close the connection of a stray response.

package jangbu

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"
)

// responseBytesMax bounds the memory of a response. It is far above a full page of change events.
const responseBytesMax = 256 << 20

// slowHandshakeMax is how long a handshake may outlive its attempt. It is well above the 10 s that a node allows.
const slowHandshakeMax = 30 * time.Second

var errGRPCPort = errors.New("this is the gRPC port; use the node's listen.api")

// response is a whole response, or the error that has ended the connection.
type response struct {
	status int
	header http.Header
	body   []byte
	isLast bool // whether the node closes the connection
	err    error
}

// connection carries one request at a time. Its goroutine always reads, and so notices if an idle connection ends.
type connection struct {
	socket     net.Conn
	stream     net.Conn    // the socket, or TLS over it
	settings   *tls.Config // the result of pool.tlsSettings at the handshake
	responses  chan response
	isReusable bool
}

// roundTrip sends a request, and waits for its response or the end of the context.
func (c *connection) roundTrip(ctx context.Context, message []byte) response {
	stop := context.AfterFunc(ctx, c.close)
	// A failed write doesn't end the exchange, because a node may refuse a request before it has read the body.
	_, writeErr := c.stream.Write(message)
	received := <-c.responses
	c.socket.SetWriteDeadline(time.Time{})
	c.isReusable = stop() && writeErr == nil && received.err == nil && !received.isLast
	return received
}

func (c *connection) close() { c.socket.Close() }

func (c *connection) readResponses() {
	defer c.close()
	limited := &io.LimitedReader{R: c.stream}
	reader := bufio.NewReader(limited)
	for {
		limited.N = responseBytesMax
		received := readResponse(reader)
		c.socket.SetWriteDeadline(time.Now()) // ends the write of a body that the node no longer reads
		if len(c.responses) > 0 {
			// The peer sends responses without requests. The channel's second place is reserved for this error.
			received = response{err: errors.New("received more responses than requests were sent")}
		}
		c.responses <- received
		if received.err != nil {
			return
		}
	}
}

// readResponse reads the next final response, and skips interim responses.
func readResponse(reader *bufio.Reader) response {
	for {
		start, err := reader.Peek(9)
		if err != nil {
			return response{err: err}
		}
		if isHTTP2Frame(start) {
			return response{err: errGRPCPort}
		}
		head, err := http.ReadResponse(reader, nil)
		if err != nil {
			return response{err: err}
		}
		if head.StatusCode >= http.StatusOK {
			body, err := io.ReadAll(head.Body)
			return response{status: head.StatusCode, header: head.Header, body: body, isLast: head.Close, err: err}
		}
	}
}

// isHTTP2Frame reports whether nine bytes are the header of a SETTINGS or GOAWAY frame without flags.
func isHTTP2Frame(header []byte) bool {
	const settings, goAway = 4, 7
	isOfConnection := string(header[4:]) == "\x00\x00\x00\x00\x00"
	return header[0] == 0 && (header[3] == settings || header[3] == goAway) && isOfConnection
}

// provesUnread reports whether an error shows that the peer has read no request. In TLS 1.3, a node refuses a
// certificate only after the client has finished its handshake. Package tls doesn't export the type of alerts.
func provesUnread(err error) bool {
	var alert *net.OpError
	if errors.As(err, &alert) && alert.Op == "remote error" {
		return strings.Contains(alert.Error(), "certificate") || strings.Contains(alert.Error(), "handshake failure")
	}
	return errors.Is(err, errGRPCPort)
}

// pool keeps the idle connections to one address. The queue bounds how many connections are in use.
type pool struct {
	address    string
	names      *resolver
	tls        *tlsSource // nil for plain text
	serverName string

	mu       sync.Mutex
	idle     []*connection
	slow     *connection // the connection whose handshake has outlived its attempt, if any
	isClosed bool
}

// take returns an idle connection, or opens a connection.
func (p *pool) take(ctx context.Context) (*connection, error) {
	if idle := p.takeIdle(); idle != nil {
		return idle, nil
	}
	socket, err := dial(ctx, p.names, p.address)
	if err != nil {
		return nil, err
	}
	opened := &connection{socket: socket, stream: socket, responses: make(chan response, 2), isReusable: true}
	if p.tls != nil {
		if err := p.handshake(ctx, opened); err != nil {
			return nil, err
		}
	}
	go opened.readResponses()
	return opened, nil
}

// handshake blocks until a new connection has TLS. After an error, the caller must not use or close the connection.
func (p *pool) handshake(ctx context.Context, opened *connection) error {
	opened.settings = p.tlsSettings(tlsAgeMax)
	named := opened.settings.Clone()
	named.ServerName = p.serverName
	secured := tls.Client(opened.socket, named)
	opened.stream = secured
	finished := make(chan error, 1)
	go func() { finished <- secured.HandshakeContext(context.WithoutCancel(ctx)) }()
	select {
	case err := <-finished:
		if err == nil {
			return nil
		}
		opened.close()
		if strings.Contains(err.Error(), "no application protocol") {
			return errGRPCPort
		}
		return err
	case <-ctx.Done():
		p.continueHandshake(opened, finished)
		return ctx.Err()
	}
}

// continueHandshake lets a handshake finish in the background, and keeps its connection for a later attempt.
// Only one handshake continues at a time, so that connections to a silent node don't accumulate.
func (p *pool) continueHandshake(opened *connection, finished <-chan error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.isClosed || p.slow != nil {
		opened.close()
		return
	}
	p.slow = opened
	timeout := time.AfterFunc(slowHandshakeMax, opened.close)
	go func() {
		err := <-finished
		opened.isReusable = timeout.Stop() && err == nil
		if opened.isReusable {
			go opened.readResponses()
		}
		p.mu.Lock()
		p.slow = nil
		p.mu.Unlock()
		p.release(opened)
	}()
}

// tlsSettings returns what tlsSource.get does, or nil for plain text.
func (p *pool) tlsSettings(ageMax time.Duration) *tls.Config {
	if p.tls == nil {
		return nil
	}
	return p.tls.get(ageMax)
}

func (p *pool) takeIdle() *connection {
	settings := p.tlsSettings(tlsAgeMax)
	p.mu.Lock()
	defer p.mu.Unlock()
	for len(p.idle) > 0 {
		newest := p.idle[len(p.idle)-1]
		p.idle = p.idle[:len(p.idle)-1]
		// A connection keeps the certificate that it began with, so it is replaced when the files change.
		if len(newest.responses) == 0 && newest.settings == settings {
			return newest
		}
		newest.close()
	}
	return nil
}

func (p *pool) release(used *connection) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.isClosed || !used.isReusable {
		used.close()
		return
	}
	p.idle = append(p.idle, used)
}

func (p *pool) closeIdle() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, idle := range p.idle {
		idle.close()
	}
	p.idle = nil
}

func (p *pool) close() {
	p.mu.Lock()
	p.isClosed = true
	if p.slow != nil {
		p.slow.close()
	}
	p.mu.Unlock()
	p.closeIdle()
}
