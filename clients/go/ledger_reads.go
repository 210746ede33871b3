// The statements, account lists and change events of one ledger.

package jangbu

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"regexp"
)

// numericAccountsPath matches the path of a ledger's accounts if that path has the ledger's number.
var numericAccountsPath = regexp.MustCompile(`^/v1/ledgers/[0-9]+/accounts`)

// StatementOptions selects a page of a statement. Fields with a zero value are ignored.
type StatementOptions struct {
	// Since and Until are inclusive bounds on the line's timestamp.
	Since, Until Instant
	// Limit is the maximum number of lines in the page, up to 1,000. The default is 100.
	Limit int
}

// Statement returns one page of an account's statement, newest first, with one line for each step or single transfer.
// To read the next page, pass the page's NextUntil as Until. NextUntil is 0 on the last page.
//
// A [Named] account that hasn't been opened has an empty statement. An unknown numeric id fails with [ErrNotFound].
func (t Transactions) Statement(ctx context.Context, account ID, options StatementOptions) (Statement, error) {
	err := cmp.Or(t.ledger.check(), account.checkInStep("account"), checkSign("limit", options.Limit < 0))
	if err != nil {
		return Statement{}, err
	}
	path := fmt.Sprintf("%s/accounts/%v/statement", t.ledger.path(), account)
	query := parameter("since", formatInstant(options.Since)) +
		parameter("until", formatInstant(options.Until)) +
		parameter("limit", options.Limit)
	return do[Statement](ctx, t.client.queue, get(request{
		path:           fmt.Sprintf("%s?%sread=%s", path, query, t.client.read),
		hasAccountName: true,
		parse:          parser(func(statement *Statement) bool { return statement.Lines != nil }),
	}))
}

// AccountsFilter selects among the accounts of one kind. Fields with a zero value are ignored.
type AccountsFilter struct {
	// MinBalance and MaxBalance are inclusive bounds on the account's balance. A pointer to 0 is a bound.
	MinBalance, MaxBalance *Balance
	// Since is an inclusive lower bound on the time at which the account was opened.
	Since Instant
	// Limit is the maximum number of accounts across all pages.
	Limit int
}

// Accounts lists the accounts of a declared kind, such as "restaurant", in the order in which they were opened. The
// list isn't a snapshot: each account is read at some moment during the iteration.
func (t Transactions) Accounts(ctx context.Context, kind string, filter AccountsFilter) iter.Seq2[Account, error] {
	err := cmp.Or(t.ledger.check(), checkDeclaredName("kind", kind), checkSign("limit", filter.Limit < 0))
	if err != nil {
		return failedList[Account](err)
	}
	path := t.ledger.path() + "/accounts"
	query := parameter("kind", kind) +
		parameter("min_balance", filter.MinBalance) +
		parameter("max_balance", filter.MaxBalance) +
		parameter("since", formatInstant(filter.Since)) +
		parameter("limit", min(filter.Limit, pageMax))
	belongs := func(account Account) bool { return hasID(account) && t.ledger.is(account.Ledger, account.LedgerName) }
	parse := parser(func(p *page[Account]) bool {
		// The link to the next page may have the ledger's number instead of its name.
		pathOfNext := cmp.Or(numericAccountsPath.FindString(p.Next), path)
		return p.hasOnly(belongs) && isNextOf(pathOfNext, p.Next)
	})
	first := request{path: fmt.Sprintf("%s?%sread=%s", path, query, t.client.read), parse: parse}
	return followPages[Account](ctx, t.client, first, filter.Limit)
}

// Events is like [Client.Events], but follows only the handle's ledger. The option Ledger must not be set.
func (t Transactions) Events(ctx context.Context, after Cursor, options EventOptions) iter.Seq2[Events, error] {
	err := cmp.Or(t.ledger.check(), checkUnset("ledger", options.Ledger != 0, "the events of a handle"))
	if err != nil {
		return failedList[Events](err)
	}
	return t.client.followEvents(ctx, after, parameter("ledger", t.ledger.inURL()), options)
}
