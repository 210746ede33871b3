// The calls for declared ledgers and their named accounts. The library only passes names on, and a node resolves them.

package jangbu

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
)

// Ledger returns a handle for the declared ledger with this name. It doesn't send a request. If the name is malformed,
// each call fails with [ErrInvalidRequest]. [Client.Transactions] returns the same handle for a ledger's number.
func (c *Client) Ledger(name string) Transactions { return Transactions{c, ledgerNamed(name)} }

// Ledgers returns the declarations of the ledgers that the client can access, in the order of their numbers.
func (c *Client) Ledgers(ctx context.Context) ([]Declaration, error) {
	type found struct {
		Ledgers []Declaration `json:"ledgers"`
	}
	result, err := do[found](ctx, c.queue, get(request{
		path:  fmt.Sprintf("/v1/ledgers?read=%s", c.read),
		parse: parser(func(f *found) bool { return f.Ledgers != nil }),
	}))
	return result.Ledgers, err
}

// Account returns the account with a name, such as "wallet:alice". An account that hasn't been opened has zero
// balances, and the Timestamp 0.
func (t Transactions) Account(ctx context.Context, name string) (Account, error) {
	path, err := t.ledger.accountPath(name)
	if err != nil {
		return Account{}, err
	}
	type found struct {
		Account Account `json:"account"`
	}
	isOwn := func(f *found) bool {
		return f.Account.Name == name && t.ledger.is(f.Account.Ledger, f.Account.LedgerName)
	}
	result, err := do[found](ctx, t.client.queue, get(request{
		path:           fmt.Sprintf("%s?read=%s", path, t.client.read),
		hasAccountName: true,
		parse:          parser(isOwn),
	}))
	return result.Account, err
}

// Open opens the account with a name, and returns its id. A retry succeeds with [StatusExists]. A step opens its
// accounts by itself, unless their kind is declared with must_exist.
func (t Transactions) Open(ctx context.Context, name string) (Created, error) {
	path, err := t.ledger.accountPath(name)
	if err != nil {
		return Created{}, err
	}
	alone := func() *request {
		return &request{
			method:         http.MethodPut,
			path:           path,
			body:           []byte{}, // A proxy may require a Content-Length, which a nil body doesn't have.
			hasAccountName: true,
			parse:          parser(func(created *Created) bool { return !created.ID.IsZero() && created.Status.OK() }),
		}
	}
	return do[Created](ctx, t.client.queue, operation{alone: alone, isWrite: true})
}

// ledgerKey identifies a ledger by its number or by its name.
type ledgerKey struct {
	Number uint32 `json:"ledger,omitzero"`
	Name   string `json:"ledger_name,omitzero"`
	// isNamed distinguishes an empty name, which is an error, from no name.
	isNamed bool
}

func ledgerNamed(name string) ledgerKey { return ledgerKey{Name: name, isNamed: true} }

func (l ledgerKey) check() error {
	if l.isNamed {
		return checkDeclaredName("ledger_name", l.Name)
	}
	return nil
}

// is reports whether a response with this ledger and ledger_name can belong to the ledger. The name is optional.
func (l ledgerKey) is(number uint32, name string) bool {
	if l.isNamed {
		return name == l.Name || name == ""
	}
	return number == l.Number
}

// inURL returns the ledger's name or number. The caller must have checked the name.
func (l ledgerKey) inURL() string {
	if l.isNamed {
		return l.Name
	}
	return fmt.Sprint(l.Number)
}

func (l ledgerKey) path() string { return "/v1/ledgers/" + l.inURL() }

func (l ledgerKey) transactionPath(id string) string { return l.path() + "/transactions/" + id }

// accountPath checks the names of the ledger and of an account, and returns the account's path.
func (l ledgerKey) accountPath(name string) (string, error) {
	return l.path() + "/accounts/" + name, cmp.Or(l.check(), checkDeclaredName("name", name))
}
