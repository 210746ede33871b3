package jangbu

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
)

// scriptedClient returns a client whose node has a response for each "METHOD PATH BODY". Any other request fails the
// test.
func scriptedClient(t *testing.T, responses map[string]string) *Client {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		request := fmt.Sprintf("%s %s %s", r.Method, r.URL.Path, body)
		response, isExpected := responses[request]
		if !isExpected {
			t.Errorf("unexpected request: %s", request)
		}
		io.WriteString(w, response)
	}))
	return clientOf(t, server)
}

// clientOf returns a client of the server. Both are closed when the test ends.
func clientOf(t *testing.T, server *httptest.Server) *Client {
	t.Cleanup(server.Close)
	config := Config{Nodes: []string{server.URL}, ClusterID: testClusterID, Timeout: patience, AttemptTimeout: patience}
	client, err := NewClient(config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	return client
}

func TestAStepPassesItsNamesOn(t *testing.T) {
	const accounts = `"sources":[{"account_id":"bank"},{"account_id":"7"}],"to":"wallet:alice"`
	const item = `{` + accounts + `,"kind":"top_up","amount":"5"}`
	const key = `"ledger_name":"eur","transaction_id":"a","step":"pay"`
	const result = `{"ledger":978,` + key + `,"status":"created","booked":true}`
	const lone = `PUT /v1/ledgers/eur/transactions/a {"items":[` + item + `]}`
	const listed = `POST /v1/transactions {"steps":[{` + key + `,"items":[` + item + `]}]}`
	client := scriptedClient(t, map[string]string{lone: result, listed: `{"results":[` + result + `]}`})

	sources := []Source{{AccountID: Named("bank")}, {AccountID: IDOf(7)}}
	items := []Item{{Amount: Units(5), Sources: sources, To: Named("wallet:alice"), Kind: "top_up"}}
	if paid, err := client.Ledger("eur").Pay(t.Context(), "a", items); err != nil || paid.Ledger != 978 {
		t.Errorf("got %v, %v", paid, err)
	}
	if _, err := client.Together(t.Context(), []PreparedStep{NamedSteps("eur").Pay("a", items)}); err != nil {
		t.Error(err)
	}
}

func TestARefundNamesItsPayerAndReportsTheBalances(t *testing.T) {
	const request = `PUT /v1/ledgers/eur/transactions/a/refunds/b {"all":true,"paid_by":"goodwill","include_legs":true}`
	const key = `"ledger":978,"transaction_id":"a","step":"refund","refund_id":"b"`
	const effects = `"legs":[{"id":"1"}],"balances":[{"account_name":"goodwill","balance":"-7"}]`
	const result = `{` + key + `,"status":"created","booked":true,` + effects + `}`
	eur := scriptedClient(t, map[string]string{request: result}).Ledger("eur")
	refunded, err := eur.RefundAll(t.Context(), "a", "b", WithPaidBy(Named("goodwill")), IncludeLegs())
	if err != nil || len(refunded.Balances) != 1 || refunded.Balances[0].Balance != BalanceOf(-7) {
		t.Errorf("got %v, %v", refunded, err)
	}
}

func TestAPayerThatIsMalformedOrMisplacedIsRefused(t *testing.T) {
	client, ctx := scriptedClient(t, nil), t.Context()
	for _, payer := range []ID{{}, IDOf(-1), Named("")} {
		_, err := client.Ledger("eur").RefundAll(ctx, "a", "b", WithPaidBy(payer))
		expectInvalid(t, err, "paid_by")
	}
	goodwill := WithPaidBy(Named("goodwill"))
	_, err := client.Ledger("eur").CaptureAll(ctx, "a", goodwill)
	expectInvalid(t, err, "paid_by")
	_, err = client.Together(ctx, []PreparedStep{NamedSteps("eur").RefundAll("a", "b")}, goodwill)
	expectInvalid(t, err, "paid_by")
}

func TestAVoidedTransactionKeepsItsRefusal(t *testing.T) {
	const refusal = `"refusal":{"cause":"exceeds_credits"}`
	const voided = `{"ledger":978,"transaction_id":"a","state":"voided","steps":[],` + refusal + `}`
	eur := scriptedClient(t, map[string]string{"GET /v1/ledgers/eur/transactions/a ": voided}).Ledger("eur")
	found, err := eur.Get(t.Context(), "a")
	if err != nil || found.Refusal == nil || found.Refusal.Cause != StatusExceedsCredits {
		t.Errorf("got %v, %v", found, err)
	}
}

func TestLedgersAndAccountsAreReadAndOpenedByName(t *testing.T) {
	const bank = `{"account":{"id":"9","ledger":978,"ledger_name":"eur","name":"bank"}}`
	client := scriptedClient(t, map[string]string{
		"GET /v1/ledgers ":                   `{"ledgers":[{"name":"eur","number":978}]}`,
		"GET /v1/ledgers/eur/accounts/bank ": bank,
		"GET /v1/ledgers/eur/accounts/fees ": bank,
		"GET /v1/ledgers/usd/accounts/bank ": bank,
		"PUT /v1/ledgers/978/accounts/bank ": `{"id":"9","status":"exists"}`,
	})
	if ledgers, err := client.Ledgers(t.Context()); err != nil || len(ledgers) != 1 || ledgers[0].Number != 978 {
		t.Errorf("got %v, %v", ledgers, err)
	}
	if account, err := client.Ledger("eur").Account(t.Context(), "bank"); err != nil || account.ID != IDOf(9) {
		t.Errorf("got %v, %v", account, err)
	}
	if opened, err := client.Transactions(978).Open(t.Context(), "bank"); err != nil || opened.ID != IDOf(9) {
		t.Errorf("got %v, %v", opened, err)
	}
	for ledger, name := range map[string]string{"eur": "fees", "usd": "bank"} {
		if _, err := client.Ledger(ledger).Account(t.Context(), name); !errors.Is(err, ErrUnavailable) {
			t.Errorf("another account passes for %s in %s: %v", name, ledger, err)
		}
	}
}

func TestANameIsRefusedWhereOnlyANumberIsAllowed(t *testing.T) {
	client, ctx := scriptedClient(t, nil), t.Context()
	for _, name := range []ID{Named("bank"), Named("7"), Named("")} {
		for field, transfer := range map[string]NewTransfer{
			"id":                {ID: name, Amount: All},
			"debit_account_id":  {ID: IDOf(1), Amount: All, DebitAccountID: name},
			"credit_account_id": {ID: IDOf(1), Amount: All, CreditAccountID: name},
			"pending_id":        {ID: IDOf(1), Amount: All, PendingID: name},
			"original_id":       {ID: IDOf(1), Amount: All, OriginalID: name},
			"user_data_128":     {ID: IDOf(1), Amount: All, UserData128: name},
		} {
			_, err := client.CreateTransfer(ctx, transfer)
			expectInvalid(t, err, field)
		}
		_, err := client.CreateAccounts(ctx, NewAccount{ID: name})
		expectInvalid(t, err, "accounts[0].id")
		_, err = client.GetAccount(ctx, name)
		expectInvalid(t, err, "id")
		_, err = client.LookupAccounts(ctx, name)
		expectInvalid(t, err, "ids")
		for _, err := range client.AccountTransfers(ctx, name, Filter{}) {
			expectInvalid(t, err, "id")
		}
	}
}

func TestANameThatIsEmptyNumericOrUnsafeInAPathIsRefused(t *testing.T) {
	client, ctx := scriptedClient(t, nil), t.Context()
	eur := client.Ledger("eur")
	for _, name := range []string{"", "7", "..", "a/../b", "a?b", "wallet:%2F", "wallet:é"} {
		_, err := client.Ledger(name).Void(ctx, "a")
		expectInvalid(t, err, "ledger_name")
		_, err = client.Ledger(name).Get(ctx, "a")
		expectInvalid(t, err, "ledger_name")
		_, err = client.Ledger(name).Open(ctx, "bank")
		expectInvalid(t, err, "ledger_name")
		_, err = eur.Account(ctx, name)
		expectInvalid(t, err, "name")
		_, err = eur.Statement(ctx, Named(name), StatementOptions{})
		expectInvalid(t, err, "account")
		for _, err := range eur.Accounts(ctx, name, AccountsFilter{}) {
			expectInvalid(t, err, "kind")
		}
		_, err = eur.Capture(ctx, "a", []Item{{Amount: All, To: Named(name)}})
		expectInvalid(t, err, "items[0].to")
		_, err = eur.CaptureAll(ctx, "a", WithConditions(MinBalance(Named(name), BalanceOf(0))))
		expectInvalid(t, err, "conditions[0].account_id")
	}
}
