// A request, and what its response means.

package jangbu

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"net/http"
	"strings"
	"time"
)

// request is what every attempt sends.
type request struct {
	method string
	path   string // with the query
	body   []byte
	// id and transactionID are what the path names. A node's error must name the same.
	id            string
	transactionID string
	// hasAccountName tells whether the path has an account's name. An error may then name an id that only nodes know.
	hasAccountName bool
	// isGroup tells whether the request books a group of linked steps.
	isGroup bool
	// parse returns the result in a response's body. It fails if the body isn't the response to this request.
	parse func(body []byte) (any, error)
}

var errStray = errors.New("the response is incomplete, or belongs to a different request")

// parser returns a parse function that decodes a T, and accepts it if isOwn does.
func parser[T any](isOwn func(*T) bool) func([]byte) (any, error) {
	return func(body []byte) (any, error) {
		var result T
		if err := json.Unmarshal(body, &result); err != nil {
			return nil, err
		}
		if !isOwn(&result) {
			return nil, errStray
		}
		return result, nil
	}
}

// outcome is how an attempt has ended: with a value or with an error.
type outcome struct {
	value  any
	err    *Error
	status int // the HTTP status of a node's error

	mayRetry       bool
	inDoubt        bool   // whether the request may have been carried out
	isUnsent       bool   // whether no node has read the request
	isNodeFault    bool   // whether other calls should avoid the node
	isWrongCluster bool   // whether the node belongs to another cluster
	limit          string // the limit that an overloaded node names
}

// problem is the body of a node's error.
type problem struct {
	Reason        Reason       `json:"reason"`
	Done          string       `json:"done"`
	Detail        string       `json:"detail"`
	Field         string       `json:"field"`
	ID            string       `json:"id"`
	TransactionID string       `json:"transaction_id"`
	RetryAfterMs  uint32       `json:"retry_after_ms"`
	Limit         string       `json:"limit"`
	ClusterID     string       `json:"cluster_id"`
	LastCommon    Cursor       `json:"last_common"`
	ReadAt        *struct{}    `json:"read_at"`
	Results       []any        `json:"results"`
	Refusal       *StepRefusal `json:"refusal"`
}

// These values of a problem's field done leave no doubt.
const (
	doneNothing = "no"
	doneRefused = "not_by_this_call"
)

// interpret returns what a response means. It fails unless the response is a node's, and belongs to this request.
func (r *request) interpret(address string, received response) (outcome, error) {
	if received.status == http.StatusOK || received.status == http.StatusCreated {
		value, err := r.parse(received.body)
		return outcome{value: value}, err
	}
	var p problem
	if err := json.Unmarshal(received.body, &p); err != nil {
		return outcome{}, err
	}
	isRefusal := received.status == http.StatusConflict || received.status == http.StatusUnprocessableEntity
	isRefusedList := isRefusal && p.Results != nil
	isRefusedStep := (r.transactionID != "" || r.isGroup) && p.Done == doneRefused
	if isRefusedList || isRefusedStep {
		value, err := r.parse(received.body)
		return outcome{value: value}, err
	}

	isProblem := strings.HasPrefix(received.header.Get("Content-Type"), "application/problem+json")
	isOwn := (p.ID == r.id || r.hasAccountName) && p.TransactionID == r.transactionID
	if !isProblem || p.Reason == "" || p.Done == "" || !isOwn {
		return outcome{}, errStray
	}
	if p.Reason == ReasonWrongCluster && !clusterIDPattern.MatchString(p.ClusterID) {
		return outcome{}, errStray
	}
	result := p.outcome(address, received.status)
	result.status = received.status
	return result, nil
}

func (p *problem) outcome(address string, status int) outcome {
	unserved := unavailable("%s: %s (%s)", address, p.Detail, p.Reason)
	switch {
	case p.Done == doneRefused:
		return outcome{err: refused(Status(p.Reason))}
	case p.Done != doneNothing:
		return outcome{err: unserved, mayRetry: true, inDoubt: true, isNodeFault: p.Reason != ReasonOutcomeUnknown}
	case p.Reason == ReasonOverloaded:
		retryAfter := cmp.Or(time.Duration(p.RetryAfterMs)*time.Millisecond, pauseMax)
		overloaded := &Error{Kind: ErrOverloaded, RetryAfter: retryAfter, detail: p.Detail}
		return outcome{err: overloaded, mayRetry: true, limit: p.Limit}
	case p.Reason == ReasonWrongCluster:
		return outcome{err: unserved, mayRetry: true, isNodeFault: true, isWrongCluster: true}
	case p.Reason == ReasonHistoryChanged:
		return outcome{err: &Error{Kind: ErrHistoryChanged, LastCommon: p.LastCommon, detail: p.Detail}}
	case status >= 500 || status == http.StatusTooManyRequests || status == http.StatusRequestTimeout:
		return outcome{err: unserved, mayRetry: true, isNodeFault: true}
	case status == http.StatusUnauthorized || status == http.StatusForbidden:
		return outcome{err: &Error{Kind: ErrNotAllowed, Reason: p.Reason, detail: p.Detail}}
	case status == http.StatusNotFound && p.ReadAt != nil:
		return outcome{err: &Error{Kind: ErrNotFound, detail: p.Detail, storedRefusal: p.Refusal}}
	}
	return outcome{err: invalid(p.Field, "%s", strings.TrimPrefix(p.Detail, p.Field+": "))}
}

// encode returns the JSON of one of this package's types, all of which can be encoded.
func encode(value any) []byte {
	var buffer bytes.Buffer
	encoder := json.NewEncoder(&buffer)
	encoder.SetEscapeHTML(false) // escapes could make a full request too large for a node
	if err := encoder.Encode(value); err != nil {
		panic(err)
	}
	return bytes.TrimSpace(buffer.Bytes())
}

// encodeList returns an object whose only field is a list of encoded elements.
func encodeList(name string, elements [][]byte) []byte {
	body := []byte(`{"` + name + `":[`)
	body = append(body, bytes.Join(elements, []byte(","))...)
	return append(body, "]}"...)
}
