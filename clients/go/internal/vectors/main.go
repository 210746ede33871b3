// Vectors makes the calls of clients/conformance with this library. It reads a script's client and calls as a line of
// JSON, and writes a line with what the calls have reported.
package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"os"
	"reflect"
	"strings"
	"time"

	"jangbu"
)

type object = map[string]any

type script struct {
	Client settings
	Calls  []json.RawMessage
}

type settings struct {
	Nodes                       []string
	CA, Certificate, Key, Token string
	Read                        jangbu.Consistency
	Batching                    *bool
	ReadEndpoints               []string `json:"read_endpoints"`
	TokenFile                   string   `json:"token_file"`
	ReadToken                   string   `json:"read_token"`
	ReadTokenFile               string   `json:"read_token_file"`
	ClusterID                   string   `json:"cluster_id"`
	TimeoutMs                   int      `json:"timeout_ms"`
	AttemptTimeoutMs            int      `json:"attempt_timeout_ms"`
	BatchesMax                  int      `json:"batches_max"`
	ConnectionsMax              int      `json:"connections_max"`
	QueueMax                    int      `json:"queue_max"`
}

func main() {
	input := json.NewDecoder(os.Stdin)
	input.DisallowUnknownFields()
	for {
		var next script
		err := input.Decode(&next)
		if err == io.EOF {
			return
		}
		reports := play(must(next, err))
		os.Stdout.Write(append(must(json.Marshal(reports)), '\n'))
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func play(s script) (reports []any) {
	var client *jangbu.Client
	if len(s.Client.Nodes) > 0 {
		client = must(jangbu.NewClient(s.Client.config()))
		defer client.Close()
	}
	for _, text := range s.Calls {
		reports = append(reports, report(client, text, func() {}))
	}
	return reports
}

func (s settings) config() jangbu.Config {
	return jangbu.Config{
		Nodes:           s.Nodes,
		ReadEndpoints:   s.ReadEndpoints,
		ClusterID:       s.ClusterID,
		CAFile:          s.CA,
		CertFile:        s.Certificate,
		KeyFile:         s.Key,
		Token:           s.Token,
		TokenFile:       s.TokenFile,
		ReadToken:       s.ReadToken,
		ReadTokenFile:   s.ReadTokenFile,
		Read:            s.Read,
		Timeout:         time.Duration(s.TimeoutMs) * time.Millisecond,
		AttemptTimeout:  time.Duration(s.AttemptTimeoutMs) * time.Millisecond,
		DisableBatching: s.Batching != nil && !*s.Batching,
		BatchesMax:      s.BatchesMax,
		ConnectionsMax:  s.ConnectionsMax,
		QueueMax:        s.QueueMax,
	}
}

// watchedContext tells when a call is queued: only then does the library wait for the context's end.
type watchedContext struct {
	context.Context
	onQueued func()
}

func (c watchedContext) Done() <-chan struct{} {
	c.onQueued()
	return c.Context.Done()
}

func report(client *jangbu.Client, text []byte, onQueued func()) any {
	defer onQueued()
	text = bytes.ReplaceAll(text, []byte(`"amount": "all"`), []byte(`"amount": "`+jangbu.All.String()+`"`))
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.DisallowUnknownFields()
	var c call
	if err := decoder.Decode(&c); err != nil {
		return object{"error": "InvalidRequest", "field": untypableField(err)}
	}

	ctx := context.Background()
	if c.TimeoutMs > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Duration(c.TimeoutMs)*time.Millisecond)
		defer cancel()
	}
	value, err := c.run(watchedContext{ctx, onQueued}, client)
	if err == nil {
		return value
	}
	if errors.Is(err, jangbu.ErrNotFound) {
		return "absent"
	}
	fields := errorReport(err.(*jangbu.Error))
	if statuses, ok := value.([]jangbu.Status); ok && len(statuses) > 0 {
		fields["results"] = statuses
	}
	if c.Says != nil {
		fields["message"] = strings.TrimPrefix(err.Error(), "jangbu: ")
	}
	return fields
}

// untypableField names an argument that the library's types can't hold, so that a program with it wouldn't compile.
func untypableField(err error) string {
	var mismatch *json.UnmarshalTypeError
	if errors.As(err, &mismatch) {
		// The decoder doesn't report indexes. The scripts have such values only in the first element of a list.
		path := strings.NewReplacer("body.", "", "filter.", "", "items.", "items[0].", "splits.", "splits[0].")
		return path.Replace(strings.ToLower(mismatch.Field))
	}
	return strings.Trim(strings.TrimPrefix(err.Error(), "json: unknown field "), `"`)
}

var errorNames = map[error]string{
	jangbu.ErrInvalidRequest: "InvalidRequest",
	jangbu.ErrNotAllowed:     "NotAllowed",
	jangbu.ErrNotFound:       "absent",
	jangbu.ErrRefused:        "Refused",
	jangbu.ErrHoldEnded:      "HoldEnded",
	jangbu.ErrAlreadyBooked:  "AlreadyBooked",
	jangbu.ErrHistoryChanged: "HistoryChanged",
	jangbu.ErrOverloaded:     "Overloaded",
	jangbu.ErrUnavailable:    "Unavailable",
	jangbu.ErrOutcomeUnknown: "OutcomeUnknown",
}

// refusalNumbers returns a refusal's time and numbers, or nil if the refusal has no limit.
func refusalNumbers(refusal jangbu.StepRefusal) []any {
	if refusal.Limit == nil {
		return nil
	}
	return []any{refusal.Timestamp, refusal.Limit, refusal.Before, refusal.After}
}

func errorReport(e *jangbu.Error) object {
	fields := object{
		"error":          errorNames[e.Kind],
		"status":         e.Status,
		"reason":         e.Reason,
		"field":          strings.ReplaceAll(e.Field, "ClusterID", "cluster_id"),
		"retry_after_ms": e.RetryAfter.Milliseconds(),
		"is_local":       e.IsLocal,
		"last_common":    e.LastCommon,
		"transaction_id": e.TransactionID,
		"next_attempt":   e.NextAttempt,
	}
	switch {
	case e.Kind == jangbu.ErrOutcomeUnknown:
		fields["ids"] = append([]jangbu.ID{}, e.IDs...)
	case e.Kind == jangbu.ErrAlreadyBooked:
		fields["result"] = stepReport(*e.Step)
	case e.Step != nil:
		maps.Copy(fields, object{"cause": e.Status, "status": e.Step.Status, "state": e.Step.State})
		if refusal := e.Step.Refusal; refusal != nil {
			maps.Copy(fields, object{"item": refusal.Item, "account_id": refusal.AccountID})
			fields["numbers"] = refusalNumbers(*refusal)
		}
		if e.Kind == jangbu.ErrRefused {
			fields["error"] = "StepRefused"
		}
	}
	maps.DeleteFunc(fields, func(_ string, value any) bool { return reflect.ValueOf(value).IsZero() })
	if e.Step != nil && e.StepIndex >= 0 {
		fields["step_index"] = e.StepIndex
	}
	if e.Step != nil && len(e.Results) != 1 {
		fields["booked"] = mapped(e.Results, func(result jangbu.StepResult) bool { return result.Booked })
		if e.StepIndex < 0 {
			delete(fields, "state") // Step is only the first result then.
		}
	}
	return fields
}
