// The calls that read records by their ids.

package jangbu

import (
	"context"
	"fmt"
	"net/http"
	"slices"
)

// GetAccount returns an account, or [ErrNotFound].
func (c *Client) GetAccount(ctx context.Context, id ID) (Account, error) {
	if err := id.check("id"); err != nil {
		return Account{}, err
	}
	type found struct {
		Account *Account `json:"account"`
	}
	op := c.getByID("accounts", id, parser(func(f *found) bool { return f.Account != nil && f.Account.ID == id }))
	op.batchKind = c.lookups
	op.share = func(batch any, _ int) (outcome, bool) {
		own := pickAccounts(batch, id)
		if len(own) == 0 {
			return outcome{err: &Error{Kind: ErrNotFound, detail: "no account with id " + id.String()}}, true
		}
		return outcome{value: found{&own[0]}}, true
	}
	result, err := do[found](ctx, c.queue, op)
	if err != nil {
		return Account{}, err
	}
	return *result.Account, nil
}

// GetTransfer returns a transfer with its refunds and, for a hold, its outcome, or [ErrNotFound].
func (c *Client) GetTransfer(ctx context.Context, id ID) (Transfer, error) {
	if err := id.check("id"); err != nil {
		return Transfer{}, err
	}
	type found struct {
		Transfer Transfer   `json:"transfer"`
		Pending  *Hold      `json:"pending"`
		Refunded Amount     `json:"refunded"`
		Refunds  []Transfer `json:"refunds"`
	}
	op := c.getByID("transfers", id, parser(func(f *found) bool { return f.Transfer.ID == id }))
	result, err := do[found](ctx, c.queue, op)
	transfer := result.Transfer
	transfer.Pending = result.Pending
	transfer.Refunded = result.Refunded
	transfer.Refunds = result.Refunds
	return transfer, err
}

// GetBalanceAt returns an account's posted totals as of a time, or [ErrNotFound] if the account didn't exist at that
// time.
func (c *Client) GetBalanceAt(ctx context.Context, id ID, at Instant) (BalanceAt, error) {
	if err := id.check("id"); err != nil {
		return BalanceAt{}, err
	}
	instant := formatInstant(at)
	if instant == "" {
		return BalanceAt{}, invalid("at", "is missing")
	}
	return do[BalanceAt](ctx, c.queue, get(request{
		path:  fmt.Sprintf("/v1/accounts/%v/balance?at=%s&read=%s", id, instant, c.read),
		id:    id.String(),
		parse: parser(func(balance *BalanceAt) bool { return balance.ID == id }),
	}))
}

// LookupAccounts looks up 1 to 8,189 accounts, in the order of the ids. Ids that aren't found are skipped.
func (c *Client) LookupAccounts(ctx context.Context, ids ...ID) ([]Account, error) {
	if err := checkIDs(ids); err != nil {
		return nil, err
	}
	ids = slices.Clone(ids)
	op := operation{ids: ids, alone: func() *request { return lookupRequest[Account](c, "accounts", ids) }}
	if len(ids) <= batchedEventsMax {
		op.batchKind = c.lookups
		op.share = func(batch any, _ int) (outcome, bool) {
			return outcome{value: page[Account]{Accounts: pickAccounts(batch, ids...)}}, true
		}
	}
	found, err := do[page[Account]](ctx, c.queue, op)
	return found.Accounts, err
}

// LookupTransfers looks up 1 to 8,189 transfers, in the order of the ids. Ids that aren't found are skipped.
func (c *Client) LookupTransfers(ctx context.Context, ids ...ID) ([]Transfer, error) {
	if err := checkIDs(ids); err != nil {
		return nil, err
	}
	op := operation{alone: func() *request { return lookupRequest[Transfer](c, "transfers", ids) }}
	found, err := do[page[Transfer]](ctx, c.queue, op)
	return found.Transfers, err
}

// get returns the operation that sends a request with the method GET.
func get(r request) operation {
	r.method = http.MethodGet
	return operation{alone: func() *request { return &r }}
}

func (c *Client) getByID(collection string, id ID, parse func([]byte) (any, error)) operation {
	alone := func() *request {
		path := fmt.Sprintf("/v1/%s/%v?read=%s", collection, id, c.read)
		return &request{method: http.MethodGet, path: path, id: id.String(), parse: parse}
	}
	return operation{alone: alone, ids: []ID{id}}
}

func lookupRequest[R identified](c *Client, collection string, ids []ID) *request {
	asked := make(set[ID], len(ids))
	for _, id := range ids {
		asked[id] = true
	}
	wasAsked := func(record R) bool { return asked[record.id()] }
	return &request{
		method: http.MethodPost,
		path:   fmt.Sprintf("/v1/%s/lookup?read=%s", collection, c.read),
		body:   encode(map[string][]ID{"ids": ids}),
		parse:  parser(func(found *page[R]) bool { return found.hasOnly(wasAsked) }),
	}
}

// accountsByID is the result of a batch of lookups.
type accountsByID map[ID]*Account

func (c *Client) lookupBatch(calls []*call) *request {
	var ids []ID
	for _, lookup := range calls {
		ids = append(ids, lookup.ids...)
	}
	batch := lookupRequest[Account](c, "accounts", ids)
	parsePage := batch.parse
	batch.parse = func(body []byte) (any, error) {
		found, err := parsePage(body)
		if err != nil {
			return nil, err
		}
		accounts := found.(page[Account]).Accounts
		byID := make(accountsByID, len(accounts))
		for index := range accounts {
			byID[accounts[index].ID] = &accounts[index]
		}
		return byID, nil
	}
	return batch
}

// pickAccounts returns copies, because several calls of one batch may ask for the same account.
func pickAccounts(batch any, ids ...ID) []Account {
	accounts := make([]Account, 0, len(ids))
	for _, id := range ids {
		if shared, ok := batch.(accountsByID)[id]; ok {
			account := *shared
			account.Flags = slices.Clone(account.Flags)
			accounts = append(accounts, account)
		}
	}
	return accounts
}

// identified is a record that has an id.
type identified interface{ id() ID }

func (a Account) id() ID     { return a.ID }
func (a NewAccount) id() ID  { return a.ID }
func (t Transfer) id() ID    { return t.ID }
func (t NewTransfer) id() ID { return t.ID }
