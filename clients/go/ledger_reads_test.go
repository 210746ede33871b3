package jangbu

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
)

// readingClient returns a client whose node has a response for each "PATH?QUERY". The query is sorted by name, and has
// neither the consistency nor the timeout. Any other request fails the test.
func readingClient(t *testing.T, responses map[string]string) *Client {
	return clientOf(t, httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		query := r.URL.Query()
		query.Del("read")
		query.Del("timeout")
		target := r.URL.Path + "?" + query.Encode()
		response, isExpected := responses[target]
		if !isExpected {
			t.Errorf("unexpected request: %s", target)
		}
		io.WriteString(w, response)
	})))
}

func TestAStatementHasSignedAmountsAndIsReadPageByPage(t *testing.T) {
	const line = `{"step":"refund","amount":"-7","by_kind":[{"kind":"food","amount":"-7"}],"balance_after":"-2"}`
	responses := map[string]string{}
	responses["/v1/ledgers/eur/accounts/fees/statement?limit=1"] = `{"lines":[` + line + `],"next_until":"41"}`
	responses["/v1/ledgers/eur/accounts/9/statement?since=5&until=41"] = `{"lines":[]}`
	eur := readingClient(t, responses).Ledger("eur")

	first, err := eur.Statement(t.Context(), Named("fees"), StatementOptions{Limit: 1})
	if err != nil || len(first.Lines) != 1 {
		t.Fatalf("got %v, %v", first, err)
	}
	got := first.Lines[0]
	if got.Amount != BalanceOf(-7) || got.ByKind[0].Amount != BalanceOf(-7) || got.BalanceAfter != BalanceOf(-2) {
		t.Errorf("the line is %+v", got)
	}
	last, err := eur.Statement(t.Context(), IDOf(9), StatementOptions{Since: Timestamp(5), Until: first.NextUntil})
	if err != nil || len(last.Lines) != 0 || last.NextUntil != 0 {
		t.Errorf("got %v, %v", last, err)
	}
}

func TestAccountsOfAKindHaveZeroAsABoundAndSpanPages(t *testing.T) {
	const firstQuery = "/v1/ledgers/eur/accounts?kind=wallet&max_balance=0&min_balance=-5"
	const secondQuery = "/v1/ledgers/978/accounts?kind=wallet&since=7"
	responses := map[string]string{}
	responses[firstQuery] = `{"accounts":[],"next":"` + secondQuery + `"}`
	responses[secondQuery] = `{"accounts":[{"id":"9","ledger":978,"ledger_name":"eur"}]}`
	responses["/v1/ledgers/usd/accounts?kind=wallet"] = responses[secondQuery]
	client := readingClient(t, responses)

	minimum, maximum := BalanceOf(-5), BalanceOf(0)
	filter := AccountsFilter{MinBalance: &minimum, MaxBalance: &maximum}
	var ids []ID
	for account, err := range client.Ledger("eur").Accounts(t.Context(), "wallet", filter) {
		if err != nil {
			t.Fatal(err)
		}
		ids = append(ids, account.ID)
	}
	if !slices.Equal(ids, []ID{IDOf(9)}) {
		t.Errorf("got %v", ids)
	}
	for _, err := range client.Ledger("usd").Accounts(t.Context(), "wallet", AccountsFilter{}) {
		if !errors.Is(err, ErrUnavailable) {
			t.Errorf("an account of another ledger passes: %v", err)
		}
	}
}

func TestAHandleFollowsOnlyTheEventsOfItsLedger(t *testing.T) {
	responses := map[string]string{}
	responses["/v1/events?cursor=0-0&ledger=eur&wait=10000ms"] = `{"events":[],"cursor":"5-0"}`
	eur := readingClient(t, responses).Ledger("eur")
	for events, err := range eur.Events(t.Context(), Beginning, EventOptions{}) {
		if err != nil || events.Cursor != "5-0" {
			t.Errorf("got %v, %v", events, err)
		}
		break
	}
	for _, err := range eur.Events(t.Context(), Beginning, EventOptions{Ledger: 700}) {
		expectInvalid(t, err, "ledger")
	}
}
