// The application's hook, which observes each attempt and may add headers to it.
//
// Invariant: neither a panic of the hook nor a header from it changes a call's outcome.

package jangbu

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"regexp"
	"strings"
)

// AttemptHook is called before each HTTP request, including retries. It runs in the library's goroutines, and must not
// block.
//
// If the request carries a single call, ctx contains the values of that call's context. For a batch, ctx has no values.
//
// The hook may return a function, which is called once when the attempt finishes. It receives the HTTP status, or 0 and
// the error if there was no response. If the hook panics or adds an invalid header, the request is sent without the
// hook's headers, and a warning is written to the default slog logger.
type AttemptHook func(ctx context.Context, attempt Attempt) (onEnd func(status int, err error))

// Attempt describes an HTTP request that is about to be sent. It is unrelated to a step's [WithAttempt].
type Attempt struct {
	// Node is the node's URL, such as https://seoul:7403.
	Node string
	// Method and Path are the request's method and path. The path doesn't include the query.
	Method, Path string
	// Number is the attempt number within the request, starting at 1.
	Number int
	// Headers is initially empty. Any headers that the hook adds before it returns are sent with this attempt.
	Headers http.Header
}

// A node or a proxy refuses a request whose head is too large, so the hook's headers have these bounds.
const hookHeadersMax, hookHeaderBytesMax = 32, 8000

var (
	headerNamePattern  = regexp.MustCompile("^[A-Za-z0-9!#$%&'*+.^_`|~-]+$")
	headerValuePattern = regexp.MustCompile(`^[\t -~]*$`)
	// These headers decide who the caller is, or how a request and its response are read.
	reservedHeaderPattern = regexp.MustCompile(`(?i)^(accept|accept-encoding|authorization|connection|expect|host|` +
		`keep-alive|te|trailer|transfer-encoding|upgrade|range|(content|if|jangbu|proxy)-.*)$`)
)

// observation is what the hook has returned for one attempt. The zero value adds and reports nothing.
type observation struct {
	headerLines string
	onEnd       func(status int, err error)
}

// observe calls the hook, if there is one, for the flight's next attempt.
func (f *flight) observe(ctx context.Context, target *node) (observed observation) {
	hook := f.queue.config.OnAttempt
	if hook == nil {
		return observed
	}
	planned := f.request
	if planned == nil {
		planned = f.requestOf(f.calls) // Sealing may still drop calls, but changes neither the method nor the path.
	}
	path, _, _ := strings.Cut(planned.path, "?")
	f.attemptsCount++
	headers := http.Header{}
	attempt := Attempt{Node: target.url, Method: planned.method, Path: path, Number: f.attemptsCount, Headers: headers}

	defer logPanic()
	observed.onEnd = hook(ctx, attempt)
	lines, err := formatHeaders(headers)
	if err != nil {
		slog.WarnContext(ctx, "jangbu: sending the request without the headers from OnAttempt", "error", err)
	}
	observed.headerLines = lines
	return observed
}

func (o observation) end(status int, err error) {
	if o.onEnd != nil {
		defer logPanic()
		o.onEnd(status, err)
	}
}

// logPanic stops a panic of the application's code. It must be deferred.
func logPanic() {
	if cause := recover(); cause != nil {
		slog.Warn("jangbu: OnAttempt panicked; continuing the call", "panic", cause)
	}
}

// formatHeaders returns the lines of the hook's headers. Its error has no header's value, which may be a secret.
func formatHeaders(headers http.Header) (string, error) {
	lines := ""
	count := 0
	for name, values := range headers {
		for _, value := range values {
			lines += name + ": " + value + "\r\n"
			count++
			switch {
			case !headerNamePattern.MatchString(name) || !headerValuePattern.MatchString(value):
				return "", fmt.Errorf("the header %q is malformed", name)
			case reservedHeaderPattern.MatchString(name):
				return "", fmt.Errorf("the header %q is reserved by the client library", name)
			case count > hookHeadersMax || len(lines) > hookHeaderBytesMax:
				const message = "the header %q exceeds the limit of %d headers or %d bytes"
				return "", fmt.Errorf(message, name, hookHeadersMax, hookHeaderBytesMax)
			}
		}
	}
	return lines, nil
}
