package jangbu

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"
)

// These error kinds differ in what the caller can do next. Test for them with [errors.Is].
var (
	// ErrInvalidRequest means that an argument is malformed. The call had no effect.
	ErrInvalidRequest = errors.New("invalid request")
	// ErrNotAllowed means that the credentials, a limit or the cluster id don't allow the call. It had no effect.
	ErrNotAllowed = errors.New("not allowed")
	// ErrNotFound means that the read succeeded, but the record doesn't exist.
	ErrNotFound = errors.New("not found")
	// ErrRefused means that the call was refused by the ledger's rules.
	ErrRefused = errors.New("refused")
	// ErrHoldEnded means that the transaction of a payment or a hold has been voided or has expired. It also matches
	// ErrRefused. In a group, the other steps may have moved money: check the Results before you resend any of them
	// under a new id.
	ErrHoldEnded = fmt.Errorf("hold ended: %w", ErrRefused)
	// ErrAlreadyBooked means that an earlier call booked the step with different arguments, or that a repeated hold has
	// already been captured. It is not a refusal.
	ErrAlreadyBooked = errors.New("already booked with a different body")
	// ErrHistoryChanged means that a cursor isn't in the cluster's history, for example after a restore.
	ErrHistoryChanged = errors.New("history changed")
	// ErrOverloaded means that a node or the client is overloaded. The call had no effect.
	ErrOverloaded = errors.New("overloaded")
	// ErrUnavailable means that the call failed without a result from a node. The call had no effect.
	ErrUnavailable = errors.New("unavailable")
	// ErrOutcomeUnknown means that the write may have taken effect. Retry it with the same id, never with a new id.
	ErrOutcomeUnknown = errors.New("outcome unknown")
)

// Error is the type of all errors returned by calls. Use [errors.As] to access it.
//
// [errors.Is] matches its Kind, its Status, and the error of a context that cancelled the call.
type Error struct {
	// Kind is one of this package's Err variables.
	Kind error
	// Field identifies the malformed field, for ErrInvalidRequest. Request fields use their HTTP API names.
	Field string
	// Reason is the reason why the call isn't allowed, for ErrNotAllowed.
	Reason Reason
	// Status is the cause, for ErrRefused. If a step's refusal was stored earlier, it is the original cause.
	Status Status
	// Step is the result of a step that was refused or was already booked. In a group, it is the result of the step
	// that caused the error, or otherwise of the first step. Its Refusal, if set, has the time of the refusal, and the
	// item, account and numbers that caused it.
	Step *StepResult
	// StepIndex is set together with Step. It is the position in the group of the step that caused the error. It is -1
	// for a single step, or if no particular step caused the error.
	StepIndex int
	// Results is set together with Step, and contains the result of each step in the call. If a result is Booked, that
	// step was booked by an earlier call.
	Results []StepResult
	// NextAttempt is the value to pass to [WithAttempt] to have a refused step re-evaluated, or 0 if there is none.
	NextAttempt uint16
	// RetryAfter is how long to wait, for ErrOverloaded.
	RetryAfter time.Duration
	// IsLocal is true for an ErrOverloaded from the client's own queue, and false for one from a node.
	IsLocal bool
	// IDs are the accounts or transfers whose outcome is unknown, for ErrOutcomeUnknown.
	IDs []ID
	// TransactionID is the transaction whose outcome is unknown, for ErrOutcomeUnknown from a single step.
	TransactionID string
	// LastCommon is the last cursor that the two histories have in common, for ErrHistoryChanged.
	LastCommon Cursor

	detail string
	// storedRefusal is the refusal that a node returns with ErrNotFound for a transaction.
	storedRefusal *StepRefusal
	// cause is an error of the network or of a context. It is never an *Error, whose kind would match too.
	cause error
}

// Error describes what failed, why, and what to do.
func (e *Error) Error() string {
	message := "jangbu: " + e.summary()
	if e.Field != "" {
		message += ": " + e.Field
	}
	message += ": " + e.detail
	if advice := e.advice(); advice != "" {
		message += "; " + advice
	}
	return message
}

// summary returns the node's explanation of a step's refusal, or otherwise the error's kind and its status or reason.
func (e *Error) summary() string {
	if e.isCapturedHold() {
		return "already captured"
	}
	// The transaction's state may be the cause instead of the stored refusal.
	if e.Step != nil && e.Step.Refusal != nil && e.Step.Refusal.Cause == e.Status {
		return e.Step.Refusal.Message
	}
	if code := cmp.Or(string(e.Status), string(e.Reason)); code != "" {
		return fmt.Sprintf("%v (%s)", e.Kind, code)
	}
	return fmt.Sprint(e.Kind)
}

// isCapturedHold reports whether the error belongs to an identical retry of a hold that has since been captured.
func (e *Error) isCapturedHold() bool {
	return e.Kind == ErrAlreadyBooked && e.Step != nil && e.Step.Status.OK()
}

// Is reports whether the target is the error's kind or its status.
func (e *Error) Is(target error) bool {
	return errors.Is(e.Kind, target) || (e.Status != "" && target == e.Status)
}

// Unwrap returns the underlying network or context error, if any.
func (e *Error) Unwrap() error { return e.cause }

// Error allows a status to be used as a target for [errors.Is], as in errors.Is(err, jangbu.StatusExceedsCredits).
func (s Status) Error() string { return string(s) }

// OK reports whether the status is created or exists, which means that the record is in the ledger.
func (s Status) OK() bool { return s == StatusCreated || s == StatusExists }

func (s Status) isAtLimit() bool { return slices.Contains(atLimit, s) }

func (e *Error) advice() string {
	switch {
	case e.Kind == ErrOutcomeUnknown:
		return "retry the call with the same id, never with a new one"
	case e.Kind == ErrUnavailable:
		return "this call had no effect: retry later"
	case e.Kind == ErrOverloaded:
		return fmt.Sprint("this call had no effect: retry in ", e.RetryAfter)
	case e.isCapturedHold():
		return "the transaction has been paid, and this call reserved nothing"
	case e.Kind == ErrAlreadyBooked && len(e.Results) == 1 && e.Results[0].Step == StepCapture:
		return "a tip or an extra charge needs its own transaction"
	case e.Kind == ErrAlreadyBooked:
		return "don't book it again under a new id"
	case e.Step != nil:
		return e.stepAdvice()
	case e.Status.isAtLimit():
		return "retry with the same id after an operator has freed up capacity"
	case e.Status == StatusIDAlreadyFailed || slices.Contains(burning, e.Status):
		return "the refused operation had no effect: to make a new attempt, use a new id"
	case slices.Contains(conflicting, e.Status):
		return "the id is already used by a different record: look it up before choosing a new id"
	case slices.Contains(importRefusals, e.Status):
		return "see the import rules: docs/reference/ledger.md#importing-history"
	}
	return ""
}

func (e *Error) stepAdvice() string {
	if e.Status == StatusStepAlreadyBooked {
		return "another call already booked that step, so this group can never be booked: check Results"
	}
	if len(e.Results) > 1 && e.Step.Booked {
		return "the other steps in the group are booked and may have moved money: check Results"
	}
	if e.Step.Step == StepPay && e.Status == StatusTransactionHeld {
		return "the id belongs to an open hold, so nothing has been paid: capture or void the hold"
	}
	final := []Status{StatusTransactionPosted, StatusTransactionVoided, StatusTransactionExpired}
	if e.NextAttempt == 0 || e.Step.Refusal == nil || slices.Contains(final, e.Status) {
		return "no further attempt can succeed"
	}
	const advice = "the refusal is stored for attempt %d: to try again, keep the id and send attempt %d"
	return fmt.Sprintf(advice, e.Step.Refusal.Attempt, e.NextAttempt)
}

func invalid(field, format string, arguments ...any) *Error {
	return &Error{Kind: ErrInvalidRequest, Field: field, detail: fmt.Sprintf(format, arguments...)}
}

// unreadable returns the error for a credential file. It omits the path, which may be a secret passed by mistake.
func unreadable(setting string, err error) *Error {
	var withPath *fs.PathError
	if errors.As(err, &withPath) {
		return invalid(setting, "must be the path of a readable file: %v", withPath.Err)
	}
	return invalid(setting, "must be the path of a readable file")
}

func unavailable(format string, arguments ...any) *Error {
	return &Error{Kind: ErrUnavailable, detail: fmt.Sprintf(format, arguments...)}
}

func refused(status Status) *Error {
	return &Error{Kind: ErrRefused, Status: status, detail: "the ledger refused the request"}
}

// inElement names a malformed field by its place in a list, as in transfers[2].amount.
func inElement(list string, index int, err error) error {
	var malformed *Error
	if errors.As(err, &malformed) {
		malformed.Field = fmt.Sprintf("%s[%d].%s", list, index, malformed.Field)
	}
	return err
}
