// The calls that create accounts and transfers, and the rules for which of them may be batched.

package jangbu

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
)

// CreateAccount creates an account. A retry succeeds with [StatusExists].
func (c *Client) CreateAccount(ctx context.Context, account NewAccount) (Created, error) {
	if err := account.check(); err != nil {
		return Created{}, err
	}
	fields := account
	fields.ID = ID{}
	return do[Created](ctx, c.queue, createOne("accounts", account.ID, fields))
}

// CreateAccounts creates 1 to 8,189 accounts. It reports refusals in the same way as [Client.CreateTransfers].
func (c *Client) CreateAccounts(ctx context.Context, accounts ...NewAccount) ([]Created, error) {
	op, err := createMany("accounts", accounts)
	if err != nil {
		return nil, err
	}
	return c.createAll(ctx, "accounts", op)
}

// CreateTransfer creates a transfer. A retry succeeds with [StatusExists] and doesn't move money again.
func (c *Client) CreateTransfer(ctx context.Context, transfer NewTransfer) (Created, error) {
	if err := transfer.check(); err != nil {
		return Created{}, err
	}
	fields := transfer
	fields.ID = ID{}
	op := createOne("transfers", transfer.ID, fields)
	op.isUrgent = transfer.isUrgent()
	if isBatchable(transfer) && transfer.isAmountKnown() {
		op.batchKind = transferBatches
		op.events = [][]byte{encode(transfer)}
		op.share = func(batch any, offset int) (outcome, bool) {
			created := batch.(createdList).Results[offset]
			if !created.Status.OK() {
				return outcome{err: refused(created.Status)}, !created.Status.isAtLimit()
			}
			created.Amount = transfer.Amount
			return outcome{value: created}, true
		}
	}
	return do[Created](ctx, c.queue, op)
}

// CreateTransfers creates 1 to 8,189 transfers, in order. If any are refused, it returns all results together with
// [ErrRefused], and the transfers whose status is OK are in the ledger.
func (c *Client) CreateTransfers(ctx context.Context, transfers ...NewTransfer) ([]Created, error) {
	op, err := createMany("transfers", transfers)
	if err != nil {
		return nil, err
	}
	op.isUrgent = slices.ContainsFunc(transfers, NewTransfer.isUrgent)
	if isBatchable(transfers...) {
		op.batchKind = transferBatches
		op.share = func(batch any, offset int) (outcome, bool) {
			own := slices.Clone(batch.(createdList).Results[offset : offset+len(transfers)])
			return outcome{value: createdList{own}}, !areAllAtLimit(own)
		}
	}
	return c.createAll(ctx, "transfers", op)
}

// Chain creates the transfers atomically.
func (c *Client) Chain(ctx context.Context, transfers ...NewTransfer) ([]Created, error) {
	linked := slices.Clone(transfers)
	for index := range len(linked) - 1 {
		linked[index] = linked[index].with(FlagLinked)
	}
	return c.CreateTransfers(ctx, linked...)
}

// ClosePeriod closes the books of the transfer's Ledger up to the past time ClosedUntil. The transfer must specify two
// accounts in that ledger, and doesn't move money. It requires the account-admin role.
func (c *Client) ClosePeriod(ctx context.Context, transfer NewTransfer) (Created, error) {
	return c.CreateTransfer(ctx, transfer.with(FlagClosingPeriod))
}

// createdList is the response to a list of accounts or transfers.
type createdList struct {
	Results []Created `json:"results"`
}

func (c *Client) createAll(ctx context.Context, collection string, op operation) ([]Created, error) {
	list, err := do[createdList](ctx, c.queue, op)
	if err != nil {
		return nil, err
	}
	refusals := slices.DeleteFunc(slices.Clone(list.Results), func(r Created) bool { return r.Status.OK() })
	if len(refusals) == 0 {
		return list.Results, nil
	}
	// In a chain, only one event has a cause of its own.
	index := slices.IndexFunc(refusals, func(r Created) bool { return r.Status != StatusLinkedEventFailed })
	first := refusals[max(0, index)]
	detail := fmt.Sprintf("id %v; %d of %d %s were refused", first.ID, len(refusals), len(list.Results), collection)
	if len(refusals) < len(list.Results) {
		detail += "; the others are in the ledger and must not be resent under new ids"
	}
	return list.Results, &Error{Kind: ErrRefused, Status: first.Status, detail: detail}
}

// createOne returns the operation that creates one record. The fields lack the id, which is in the path.
func createOne(collection string, id ID, fields any) operation {
	alone := func() *request {
		return &request{
			method: http.MethodPut,
			path:   "/v1/" + collection + "/" + id.String(),
			body:   encode(fields),
			id:     id.String(),
			parse:  parser(func(created *Created) bool { return created.ID == id && created.Status.OK() }),
		}
	}
	return operation{alone: alone, ids: []ID{id}, isWrite: true}
}

// newRecord is a NewAccount or a NewTransfer.
type newRecord interface {
	identified
	check() error
}

func createMany[R newRecord](collection string, records []R) (operation, error) {
	if err := checkCount(collection, len(records)); err != nil {
		return operation{}, err
	}
	var ids []ID
	var events [][]byte
	for index, record := range records {
		if err := record.check(); err != nil {
			return operation{}, inElement(collection, index, err)
		}
		ids = append(ids, record.id())
		events = append(events, encode(record))
	}
	alone := func() *request { return listRequest(collection, ids, events) }
	return operation{alone: alone, ids: ids, events: events, isWrite: true}, nil
}

func listRequest(collection string, ids []ID, events [][]byte) *request {
	isOwn := func(result Created, id ID) bool { return result.ID == id && result.Status != "" }
	return &request{
		method: http.MethodPost,
		path:   "/v1/" + collection,
		body:   encodeList(collection, events),
		parse:  parser(func(list *createdList) bool { return slices.EqualFunc(list.Results, ids, isOwn) }),
	}
}

var transferBatches = &batchKind{eventsMax: batchEventsMax, request: transferBatch}

func transferBatch(calls []*call) *request {
	var ids []ID
	var events [][]byte
	for _, c := range calls {
		ids = append(ids, c.ids...)
		events = append(events, c.events...)
	}
	return listRequest("transfers", ids, events)
}

// isBatchable reports whether a call's transfers have the same outcome in a batch as in a request of their own.
func isBatchable(transfers ...NewTransfer) bool {
	last := len(transfers) - 1
	switch {
	case len(transfers) > batchedEventsMax:
		return false
	case transfers[last].isLinked():
		return false // An open chain would include the next call's transfer.
	case every(transfers, NewTransfer.resolvesHold), slices.ContainsFunc(transfers, NewTransfer.isControl):
		return false // A node admits such a request first. A batch would lose that priority.
	case slices.ContainsFunc(transfers, NewTransfer.isImported):
		return false // A request's events are all imported, or none is.
	case slices.ContainsFunc(transfers, NewTransfer.isTimedHold):
		// Near a quota, another call's hold can take this hold's room. The call must then be sent again, which is
		// possible only if it was refused as a whole, as a single chain is.
		return every(transfers[:last], NewTransfer.isLinked)
	}
	return true
}

// areAllAtLimit reports whether a limit refused every event of a call, directly or through the event's chain. Such a
// call is sent again singly, because the other calls of its batch may have taken room that they didn't use.
func areAllAtLimit(results []Created) bool {
	hasMetLimit := false
	for _, result := range results {
		if result.Status.isAtLimit() {
			hasMetLimit = true
		} else if result.Status != StatusLinkedEventFailed {
			return false
		}
	}
	return hasMetLimit
}

func every[T any](elements []T, holds func(T) bool) bool {
	return !slices.ContainsFunc(elements, func(element T) bool { return !holds(element) })
}

func (a NewAccount) check() error {
	isImported := slices.Contains(a.Flags, AccountImported)
	return cmp.Or(
		checkRecord(a.ID, a.Timestamp, isImported),
		checkTexts(a.Reference, a.Memo),
		a.UserData128.check("user_data_128"),
	)
}

func (t NewTransfer) check() error {
	return cmp.Or(
		checkRecord(t.ID, t.Timestamp, t.isImported()),
		checkTexts(t.Reference, t.Memo),
		t.checkNumbers(),
		t.checkFlags(),
	)
}

// with returns the transfer with one more flag. It never writes to the caller's slice.
func (t NewTransfer) with(flag TransferFlag) NewTransfer {
	if !t.has(flag) {
		t.Flags = append(slices.Clip(t.Flags), flag)
	}
	return t
}

func (t NewTransfer) has(flag TransferFlag) bool { return slices.Contains(t.Flags, flag) }
func (t NewTransfer) isLinked() bool             { return t.has(FlagLinked) }
func (t NewTransfer) isImported() bool           { return t.has(FlagImported) }
func (t NewTransfer) isUrgent() bool             { return t.resolvesHold() || t.isControl() }
func (t NewTransfer) isTimedHold() bool          { return t.has(FlagPending) && t.Timeout > 0 }

func (t NewTransfer) resolvesHold() bool {
	return t.has(FlagPostPendingTransfer) || t.has(FlagVoidPendingTransfer)
}

func (t NewTransfer) isControl() bool {
	return t.has(FlagFreezing) || t.has(FlagUnfreezing) || t.has(FlagSettingLimit) || t.has(FlagClosingPeriod)
}

// isAmountKnown reports whether the transfer moves the amount of its request. The results of a batch have no amounts.
func (t NewTransfer) isAmountKnown() bool {
	return t.Amount != All && !t.has(FlagBalancingDebit) && !t.has(FlagBalancingCredit)
}
