package jangbu

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"
)

// These are the kinds of errors, divided by what the caller can do next. Test for them with [errors.Is].
var (
	// ErrInvalidRequest means that an argument is malformed, and nothing was done.
	ErrInvalidRequest = errors.New("invalid request")
	// ErrNotAllowed means that credentials, a limit or the cluster's id forbid the call, and nothing was done.
	ErrNotAllowed = errors.New("not allowed")
	// ErrNotFound means that a node has read its state, and the record isn't there.
	ErrNotFound = errors.New("not found")
	// ErrRefused means that the rules of the ledger say no.
	ErrRefused = errors.New("refused")
	// ErrHoldEnded means that the transaction of a payment or a hold is voided or has expired. It is also ErrRefused.
	// The other steps of a group may have moved money: look at the Results before you replace them.
	ErrHoldEnded = fmt.Errorf("hold ended: %w", ErrRefused)
	// ErrAlreadyBooked means that an earlier call has booked the step with other arguments. It is not a refusal.
	ErrAlreadyBooked = errors.New("already booked with another body")
	// ErrHistoryChanged means that a cursor isn't in the cluster's history, as after a restore.
	ErrHistoryChanged = errors.New("history changed")
	// ErrOverloaded means that a node or the client has too much load, and this call did nothing.
	ErrOverloaded = errors.New("overloaded")
	// ErrUnavailable means that the call ended without a node's result, and did nothing.
	ErrUnavailable = errors.New("unavailable")
	// ErrOutcomeUnknown means that the write may have been done. Repeat it with the same id, never with a new id.
	ErrOutcomeUnknown = errors.New("outcome unknown")
)

// Error is the type of every error of a call. Get it with [errors.As].
//
// [errors.Is] matches its Kind, its Status, and the error of a context that has ended the call.
type Error struct {
	// Kind is one of this package's Err variables.
	Kind error
	// Field names what is malformed, for ErrInvalidRequest. A request's fields have their names in the HTTP API.
	Field string
	// Reason says what forbids the call, for ErrNotAllowed.
	Reason Reason
	// Status is the cause, for ErrRefused. If a step's refusal was stored earlier, it is the original cause.
	Status Status
	// Step is the result of a step that is refused or already booked. In a group, it is the result of the step at
	// fault, or else of the first step.
	Step *StepResult
	// StepIndex is set with Step. It is the position in its group of the step at fault, or -1 for a lone step and if no
	// step is at fault.
	StepIndex int
	// Results is set with Step, and has the result of each step of the call. If a result is Booked, an earlier call has
	// booked that step.
	Results []StepResult
	// NextAttempt is the value for [WithAttempt] that has a refused step decided again, or 0 if there is none.
	NextAttempt uint16
	// RetryAfter is how long to wait, for ErrOverloaded.
	RetryAfter time.Duration
	// IDs are the accounts or transfers in doubt, for ErrOutcomeUnknown.
	IDs []ID
	// TransactionID is the transaction in doubt, for a lone step's ErrOutcomeUnknown.
	TransactionID string
	// LastCommon is the last cursor that both histories have, for ErrHistoryChanged.
	LastCommon Cursor

	detail string
	// cause is an error of the network or of a context. It is never an *Error, whose kind would match too.
	cause error
}

// Error says what failed, why, and what to do.
func (e *Error) Error() string {
	message := fmt.Sprint("jangbu: ", e.Kind)
	if code := cmp.Or(string(e.Status), string(e.Reason)); code != "" {
		message += " (" + code + ")"
	}
	if e.Field != "" {
		message += ": " + e.Field
	}
	message += ": " + e.detail
	if advice := e.advice(); advice != "" {
		message += "; " + advice
	}
	return message
}

// Is reports whether the target is the error's kind or its status.
func (e *Error) Is(target error) bool {
	return errors.Is(e.Kind, target) || (e.Status != "" && target == e.Status)
}

// Unwrap returns the error of the network or of the context, if there is any.
func (e *Error) Unwrap() error { return e.cause }

// Error makes a status a target for [errors.Is], as in errors.Is(err, jangbu.StatusExceedsCredits).
func (s Status) Error() string { return string(s) }

// OK reports whether the status is created or exists, so that the record is in the ledger.
func (s Status) OK() bool { return s == StatusCreated || s == StatusExists }

func (s Status) isAtLimit() bool { return slices.Contains(atLimit, s) }

func (e *Error) advice() string {
	switch {
	case e.Kind == ErrOutcomeUnknown:
		return "repeat the call with the same id, never with a new one"
	case e.Kind == ErrUnavailable:
		return "nothing was done by this call: retry later"
	case e.Kind == ErrOverloaded:
		return fmt.Sprint("nothing was done by this call: retry in ", e.RetryAfter)
	case e.Kind == ErrAlreadyBooked:
		return "don't book it again under a new id"
	case e.Step != nil:
		return e.stepAdvice()
	case e.Status.isAtLimit():
		return "when an operator has made room, repeat it with the same id"
	case e.Status == StatusIDAlreadyFailed || slices.Contains(burning, e.Status):
		return "what was refused had no effect: to try again on purpose, use a new id"
	case slices.Contains(conflicting, e.Status):
		return "the id belongs to another record, which is in the ledger: look it up before you choose a new id"
	case slices.Contains(importRefusals, e.Status):
		return "see the rules for imports: docs/reference/ledger.md#importing-history"
	}
	return ""
}

func (e *Error) stepAdvice() string {
	if e.Status == StatusStepAlreadyBooked {
		return "another call has booked that step, so this group can never be booked: look at Results"
	}
	if len(e.Results) > 1 && e.Step.Booked {
		return "the other steps of the group are booked, and may have moved money: look at Results"
	}
	if e.Step.Step == StepPay && e.Status == StatusTransactionHeld {
		return "the id belongs to an open hold, and nothing is paid: capture or void it"
	}
	final := []Status{StatusTransactionPosted, StatusTransactionVoided, StatusTransactionExpired}
	if e.NextAttempt == 0 || e.Step.Refusal == nil || slices.Contains(final, e.Status) {
		return "no further attempt can succeed"
	}
	const advice = "the refusal is stored for attempt %d, and may be that of an earlier request: " +
		"to try again on purpose, keep the id and send the attempt %d"
	return fmt.Sprintf(advice, e.Step.Refusal.Attempt, e.NextAttempt)
}

func invalid(field, format string, arguments ...any) *Error {
	return &Error{Kind: ErrInvalidRequest, Field: field, detail: fmt.Sprintf(format, arguments...)}
}

func unavailable(format string, arguments ...any) *Error {
	return &Error{Kind: ErrUnavailable, detail: fmt.Sprintf(format, arguments...)}
}

func refused(status Status) *Error {
	return &Error{Kind: ErrRefused, Status: status, detail: "the rules of the ledger refuse it"}
}

// inElement names a malformed field by its place in a list, as in transfers[2].amount.
func inElement(list string, index int, err error) error {
	var malformed *Error
	if errors.As(err, &malformed) {
		malformed.Field = fmt.Sprintf("%s[%d].%s", list, index, malformed.Field)
	}
	return err
}
