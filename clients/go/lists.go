// The calls that return iterators. Each requests a page when it is needed, and ends after its first error.

package jangbu

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"net/url"
	"strings"
	"time"
)

// Filter selects the records of a list. Fields with a zero value are ignored.
type Filter struct {
	// Ledger is required in a query if the client can access only some ledgers. Not valid for statements.
	Ledger uint32
	// These fields must match the corresponding fields of the record.
	Code        uint16
	UserData128 ID
	UserData64  uint64
	UserData32  uint32
	// Since and Until are inclusive bounds on the record's timestamp.
	Since, Until Instant
	// Side selects the account's debits or its credits. Valid only for statements.
	Side Side
	// Control selects control transfers, such as freezes. Valid only for statements.
	Control bool
	// Open selects open holds, which are listed newest first. Valid only for statements.
	Open bool
	// PostedOnly selects the transfers that changed the posted balance. Valid only for statements.
	PostedOnly bool
	// Reversed lists the newest record first.
	Reversed bool
	// Limit is the maximum number of records across all pages.
	Limit int
}

// Side is an account's side of a transfer: debit or credit.
type Side string

const (
	Debit  Side = "debit"
	Credit Side = "credit"
)

// AccountTransfers lists an account's statement: its transfers, each with the balance after it.
func (c *Client) AccountTransfers(ctx context.Context, id ID, filter Filter) iter.Seq2[Transfer, error] {
	belongs := func(t Transfer) bool { return t.DebitAccountID == id || t.CreditAccountID == id }
	statement := listing{path: fmt.Sprintf("/v1/accounts/%v/transfers", id), account: &id, filter: filter}
	return listRecords(ctx, c, statement, belongs)
}

// QueryAccounts lists the accounts that match a filter.
func (c *Client) QueryAccounts(ctx context.Context, filter Filter) iter.Seq2[Account, error] {
	return listRecords(ctx, c, listing{path: "/v1/accounts", filter: filter}, hasID[Account])
}

// QueryTransfers lists the transfers that match a filter.
func (c *Client) QueryTransfers(ctx context.Context, filter Filter) iter.Seq2[Transfer, error] {
	return listRecords(ctx, c, listing{path: "/v1/transfers", filter: filter}, hasID[Transfer])
}

// AccountsByReference lists the accounts with a given reference that match a filter. An empty reference is an error.
func (c *Client) AccountsByReference(ctx context.Context, reference string, filter Filter) iter.Seq2[Account, error] {
	return listRecords(ctx, c, listing{path: "/v1/accounts", reference: &reference, filter: filter}, hasID[Account])
}

// TransfersByReference lists the transfers with a given reference that match a filter. An empty reference is an error.
func (c *Client) TransfersByReference(ctx context.Context, reference string, filter Filter) iter.Seq2[Transfer, error] {
	return listRecords(ctx, c, listing{path: "/v1/transfers", reference: &reference, filter: filter}, hasID[Transfer])
}

// Cursor is an opaque position in the change event stream.
type Cursor string

// Beginning is the position before the first change event.
const Beginning Cursor = "0-0"

// EventOptions holds the optional arguments for [Client.Events].
type EventOptions struct {
	// Ledger selects one ledger. The default is all ledgers that the client can access.
	Ledger uint32
	// After skips the events up to this time.
	After Instant
	// Wait is how long a node waits for events before it returns an empty page, up to 60 s. The default is 10 s.
	Wait time.Duration
}

// Events follows the change events after a cursor, page by page, until the loop exits or an error occurs. A page may be
// empty. Store each page's cursor together with the effects of its events, and resume from that cursor after an error.
func (c *Client) Events(ctx context.Context, after Cursor, options EventOptions) iter.Seq2[Events, error] {
	return c.followEvents(ctx, after, parameter("ledger", options.Ledger), options)
}

// followEvents returns the iterator of Events. ledgerParameter is the part of the query that selects a ledger, or "".
func (c *Client) followEvents(
	ctx context.Context, after Cursor, ledgerParameter string, options EventOptions,
) iter.Seq2[Events, error] {
	return func(yield func(Events, error) bool) {
		cursor := after
		for {
			events, err := c.pollEvents(ctx, cursor, ledgerParameter, options)
			if !yield(events, err) || err != nil {
				return
			}
			cursor = events.Cursor
		}
	}
}

func (c *Client) pollEvents(
	ctx context.Context, cursor Cursor, ledgerParameter string, options EventOptions,
) (Events, error) {
	if cursor == "" {
		return Events{}, invalid("cursor", "must be a cursor from a page or an event, or Beginning")
	}
	wait := cmp.Or(options.Wait, 10*time.Second)
	if err := checkDuration("wait", wait); err != nil {
		return Events{}, err
	}
	query := parameter("cursor", cursor) +
		parameter("after", formatInstant(options.After)) +
		ledgerParameter +
		parameter("wait", milliseconds(wait))
	isComplete := func(event ChangeEvent) bool { return event.Cursor != "" && hasID(event.Transfer) }
	isPage := func(p *Events) bool { return p.Cursor != "" && p.Events != nil && every(p.Events, isComplete) }
	op := get(request{path: fmt.Sprintf("/v1/events?%sread=%s", query, c.read), parse: parser(isPage)})
	op.wait = wait
	return do[Events](ctx, c.queue, op)
}

// listing describes a list of accounts or transfers.
type listing struct {
	path      string
	account   *ID     // the account in the path, if the list is a statement
	reference *string // nil if the list isn't selected by a reference
	filter    Filter
}

// idInPath returns the id that a node's error must name, or "" if the path has none.
func (l listing) idInPath() string {
	if l.account == nil {
		return ""
	}
	return l.account.String()
}

// check checks a statement's account, and refuses the fields of the filter that don't apply to this kind of list.
func (l listing) check() error {
	if l.account != nil {
		return cmp.Or(checkUnset("ledger", l.filter.Ledger != 0, "a statement"), l.account.check("id"))
	}
	return cmp.Or(
		checkUnset("side", l.filter.Side != "", "a query"),
		checkUnset("control", l.filter.Control, "a query"),
		checkUnset("open", l.filter.Open, "a query"),
		checkUnset("posted_only", l.filter.PostedOnly, "a query"),
	)
}

// firstPage returns the path and the query of the list's first page.
func (l listing) firstPage(read Consistency) (string, error) {
	err := cmp.Or(
		l.check(),
		checkSign("limit", l.filter.Limit < 0),
		l.filter.UserData128.check("user_data_128"),
	)
	if err != nil {
		return "", err
	}
	query := ""
	if l.reference != nil {
		if err := checkText("reference", *l.reference, referenceBytesMax); err != nil {
			return "", err
		}
		query = "reference=" + url.QueryEscape(*l.reference) + "&"
	}
	query += parameter("ledger", l.filter.Ledger) +
		parameter("code", l.filter.Code) +
		parameter("user_data_128", l.filter.UserData128) +
		parameter("user_data_64", l.filter.UserData64) +
		parameter("user_data_32", l.filter.UserData32) +
		parameter("since", formatInstant(l.filter.Since)) +
		parameter("until", formatInstant(l.filter.Until)) +
		parameter("side", l.filter.Side) +
		parameter("control", l.filter.Control) +
		parameter("open", l.filter.Open) +
		parameter("posted_only", l.filter.PostedOnly) +
		parameter("reversed", l.filter.Reversed) +
		parameter("limit", min(l.filter.Limit, pageMax))
	return fmt.Sprintf("%s?%sread=%s", l.path, query, read), nil
}

// parameter returns "name=value&", or "" for a zero value.
func parameter[T comparable](name string, value T) string {
	var zero T
	if value == zero {
		return ""
	}
	return name + "=" + url.QueryEscape(fmt.Sprint(value)) + "&"
}

// listRecords returns a list's iterator. A record for which belongs is false exposes a stray response.
func listRecords[R any](ctx context.Context, c *Client, l listing, belongs func(R) bool) iter.Seq2[R, error] {
	path, err := l.firstPage(c.read)
	if err != nil {
		return failedList[R](err)
	}
	parse := parser(func(p *page[R]) bool { return p.hasOnly(belongs) && isNextOf(l.path, p.Next) })
	return followPages[R](ctx, c, request{path: path, id: l.idInPath(), parse: parse}, l.filter.Limit)
}

// followPages returns an iterator over the records of all pages, or over the first limit records if limit isn't 0.
func followPages[R any](ctx context.Context, c *Client, first request, limit int) iter.Seq2[R, error] {
	return func(yield func(R, error) bool) {
		count := 0
		next := first
		for next.path != "" {
			current, err := do[page[R]](ctx, c.queue, get(next))
			if err != nil {
				var none R
				yield(none, err)
				return
			}
			for _, record := range current.records() {
				count++
				if !yield(record, nil) || count == limit {
					return
				}
			}
			next.path = current.Next
		}
	}
}

// failedList returns an iterator that yields only an error.
func failedList[R any](err error) iter.Seq2[R, error] {
	return func(yield func(R, error) bool) {
		var none R
		yield(none, err)
	}
}

// page is a response with accounts or with transfers, as R says.
type page[R any] struct {
	Accounts  []R    `json:"accounts"`
	Transfers []R    `json:"transfers"`
	Next      string `json:"next"`
}

func (p *page[R]) records() []R {
	if _, isOfAccounts := any(p).(*page[Account]); isOfAccounts {
		return p.Accounts
	}
	return p.Transfers
}

// hasOnly reports whether the page has its list, and all records belong there.
func (p *page[R]) hasOnly(belongs func(R) bool) bool {
	return p.records() != nil && every(p.records(), belongs)
}

func hasID[R identified](record R) bool { return !record.id().IsZero() }

// isNextOf reports whether the link to the next page, if there is one, stays within the list and is safe to send.
func isNextOf(path, next string) bool {
	return next == "" || (strings.HasPrefix(next, path+"?") && isVisibleASCII(next))
}
