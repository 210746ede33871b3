// One address of the cluster, and one exchange of a request and a response with it.

package jangbu

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"
)

type node struct {
	pool
	url   string
	token *token
	// Other nodes are preferred until this time. The cluster's mutex guards it.
	avoidedUntil time.Time
}

func newNodes(setting string, addresses []string, names *resolver, settings *tlsSource, token *token) ([]*node, error) {
	var nodes []*node
	for _, address := range addresses {
		parsed, ok := parseAddress(address)
		if !ok {
			return nil, invalid(setting, "%q must be host:port or https://host:port (a node's listen.api)", address)
		}
		names.unresolved = append(names.unresolved, parsed.Hostname())
		added := &node{
			pool:  pool{address: parsed.Host, names: names},
			url:   parsed.String(),
			token: token,
		}
		if parsed.Scheme == "https" {
			added.tls = settings
			added.serverName = cmp.Or(settings.base.ServerName, parsed.Hostname())
		} else if token.text != "" {
			return nil, invalid(token.setting, "would be sent in plain text: use https")
		}
		nodes = append(nodes, added)
	}
	return nodes, nil
}

func parseAddress(address string) (*url.URL, bool) {
	address = strings.TrimSuffix(address, "/")
	if !strings.Contains(address, "://") {
		address = "https://" + address
	}
	parsed, err := url.Parse(address)
	if err != nil {
		return nil, false
	}
	port, err := strconv.ParseUint(parsed.Port(), 10, 16)
	hasOnlyHost := address == "https://"+parsed.Host || address == "http://"+parsed.Host
	return parsed, hasOnlyHost && parsed.Hostname() != "" && err == nil && port > 0
}

// envelope has the headers that may change between the attempts of a request.
type envelope struct {
	clusterID string
	token     string
	hookLines string
}

// exchange sends a flight's request once. The context has the attempt's deadline.
func (n *node) exchange(ctx context.Context, f *flight, headers envelope) outcome {
	observed := f.observe(ctx, n)
	headers.hookLines = observed.headerLines
	var endStatus int
	var endErr error
	defer func() { observed.end(endStatus, endErr) }()

	startedAt := time.Now()
	failed := func(err error, isUnsent bool) outcome {
		// Both errors are nil if the deadline has passed, but its timer hasn't run yet.
		endErr = cmp.Or(ctx.Err(), err, context.DeadlineExceeded)
		// An attempt that was cancelled early, or had little time left after the queue, says nothing about the node.
		isNodeFault := !hasEnded(ctx) || time.Since(startedAt) >= f.fairWait()
		if isNodeFault && !isUnsent {
			// What has ended one connection, such as a NAT's failover, has probably ended the idle ones too.
			n.closeIdle()
		}
		failure := unavailable("%s: no response within the timeout", n.address)
		if !hasEnded(ctx) {
			failure = unavailable("%s: no response: %v", n.address, err)
			failure.cause = err
		}
		return outcome{err: failure, mayRetry: true, inDoubt: !isUnsent, isUnsent: isUnsent, isNodeFault: isNodeFault}
	}

	connection, err := n.take(ctx)
	if err != nil {
		return failed(err, true)
	}
	defer n.release(connection)
	if hasEnded(ctx) {
		return failed(ctx.Err(), true)
	}

	request := f.seal()
	requestID := strconv.FormatUint(rand.Uint64(), 36)
	target := request.path
	if f.wait == 0 {
		target = withTimeout(ctx, target)
	}
	received := connection.roundTrip(ctx, n.message(request, target, headers, requestID))
	if received.err != nil {
		return failed(received.err, provesUnread(received.err))
	}
	if echoed := received.header.Get("Jangbu-Request-Id"); echoed != "" && echoed != requestID {
		connection.isReusable = false
		return failed(errStray, false)
	}
	endStatus = received.status
	result, err := request.interpret(n.address, received)
	if err != nil {
		// The response to this request may still come, and the next request would take it for its own.
		connection.isReusable = false
		return n.strayOutcome(received.status, err)
	}
	return result
}

// hasEnded also reports a deadline that has passed, but whose timer hasn't run yet.
func hasEnded(ctx context.Context) bool {
	deadline, hasDeadline := ctx.Deadline()
	return ctx.Err() != nil || (hasDeadline && time.Until(deadline) <= 0)
}

// strayOutcome returns the outcome after a response that isn't a node's, such as a proxy's page or a redirect.
func (n *node) strayOutcome(status int, err error) outcome {
	if status == http.StatusRequestEntityTooLarge {
		const advice = "send smaller requests with the same ids, or raise the proxy's limit"
		return outcome{err: invalid("body", "is too large for a proxy (HTTP 413): %s", advice), status: status}
	}
	failure := unavailable("%s: HTTP %d, which is not a valid node response to this request", n.address, status)
	failure.cause = err
	return outcome{err: failure, mayRetry: true, inDoubt: true, isNodeFault: true}
}

// message returns the bytes of a request. Every text in its head was checked or escaped earlier.
func (n *node) message(r *request, target string, headers envelope, requestID string) []byte {
	message := fmt.Appendf(nil, "%s %s HTTP/1.1\r\nHost: %s\r\n", r.method, target, n.address)
	message = fmt.Appendf(message, "Jangbu-Request-Id: %s\r\n", requestID)
	if headers.clusterID != "" {
		message = fmt.Appendf(message, "Jangbu-Cluster-Id: %s\r\n", headers.clusterID)
	}
	if headers.token != "" {
		message = fmt.Appendf(message, "Authorization: Bearer %s\r\n", headers.token)
	}
	if r.body != nil {
		message = fmt.Appendf(message, "Content-Type: application/json\r\nContent-Length: %d\r\n", len(r.body))
	}
	message = append(message, headers.hookLines...)
	message = append(message, "Accept: application/json\r\n\r\n"...)
	return append(message, r.body...)
}

// withTimeout tells the node to give up a little before the context's deadline, so that its response arrives: the node
// knows whether anything was done.
func withTimeout(ctx context.Context, path string) string {
	separator := "?"
	if strings.Contains(path, "?") {
		separator = "&"
	}
	deadline, _ := ctx.Deadline()
	return path + separator + "timeout=" + milliseconds(max(time.Millisecond, time.Until(deadline)*9/10))
}
