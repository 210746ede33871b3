// The tests of what only this library has. The conformance scripts test the rest.

package jangbu

import (
	"context"
	"encoding/json"
	"errors"
	"math"
	"math/big"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"strings"
	"testing"
	"time"
)

const patience = time.Minute

const testClusterID = "a1a1a1a1a1a1a1a1a1a1a1a1a1a1a1a1"

// fixture has a client with one batch in flight, and a node that responds only when the test says so.
type fixture struct {
	*testing.T
	client   *Client
	server   *httptest.Server
	arrivals chan arrival
}

type arrival struct {
	ids     []ID
	header  http.Header
	respond chan struct{}
}

func newFixture(t *testing.T) *fixture {
	f := &fixture{T: t, arrivals: make(chan arrival, 10)}
	f.server = httptest.NewServer(f)
	t.Cleanup(f.server.Close)
	var err error
	config := Config{Nodes: []string{f.server.URL}, BatchesMax: 1, Timeout: time.Hour, AttemptTimeout: time.Hour}
	config.ClusterID = testClusterID
	f.client, err = NewClient(config)
	f.expectError(err, nil)
	t.Cleanup(func() { f.client.Close() })
	return f
}

func (f *fixture) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var body struct{ Transfers []Created }
	json.NewDecoder(r.Body).Decode(&body)
	results := body.Transfers
	var response any = createdList{results}
	if id, err := ParseID(path.Base(r.URL.Path)); err == nil {
		results = []Created{{ID: id}}
		response = &results[0]
	}
	arrived := arrival{header: r.Header, respond: make(chan struct{})}
	for index := range results {
		results[index].Status = StatusCreated
		arrived.ids = append(arrived.ids, results[index].ID)
	}
	f.arrivals <- arrived
	select {
	case <-arrived.respond:
		w.Write(encode(response))
	case <-r.Context().Done():
	}
}

type payment struct {
	cancel context.CancelFunc
	ended  chan error
}

// pay starts a transfer, and returns when it is queued. A test's ids count from 1.
func (f *fixture) pay(id uint64) payment {
	ctx, cancel := context.WithCancel(context.WithValue(f.Context(), callerKey{}, id))
	started := payment{cancel, make(chan error, 1)}
	go func() {
		_, err := f.client.CreateTransfer(ctx, NewTransfer{ID: IDOf(id), Amount: Units(1)})
		started.ended <- err
	}()
	f.waitUntil(func() bool {
		f.client.queue.mu.Lock()
		defer f.client.queue.mu.Unlock()
		return f.client.queue.callsCount == id
	})
	return started
}

func (f *fixture) waitUntil(holds func() bool) {
	f.Helper()
	for deadline := time.Now().Add(patience); !holds(); time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			f.Fatal("timed out")
		}
	}
}

// expectRequest waits for the next request, and returns the function that responds to it.
func (f *fixture) expectRequest(ids ...uint64) func() {
	f.Helper()
	f.waitUntil(func() bool { return len(f.arrivals) > 0 })
	arrived := <-f.arrivals
	if !slices.EqualFunc(arrived.ids, ids, func(id ID, number uint64) bool { return id == IDOf(number) }) {
		f.Fatalf("the request has the ids %v, want %v", arrived.ids, ids)
	}
	return func() { close(arrived.respond) }
}

func (f *fixture) expectEnd(p payment, targets ...error) {
	f.Helper()
	f.waitUntil(func() bool { return len(p.ended) > 0 })
	f.expectError(<-p.ended, targets...)
}

func (f *fixture) expectError(err error, targets ...error) {
	f.Helper()
	for _, target := range targets {
		if !errors.Is(err, target) {
			f.Fatalf("got %v, want %v", err, target)
		}
	}
	if errors.Is(err, ErrOutcomeUnknown) && errors.Is(err, ErrUnavailable) {
		f.Fatalf("%v also claims that nothing was done", err)
	}
}

func TestConfigFromEnvReadsTheClusterID(t *testing.T) {
	for _, id := range []string{strings.Repeat("a1", 16), ""} {
		t.Setenv("JANGBU_CLUSTER_ID", id)
		if got := ConfigFromEnv().ClusterID; got != id {
			t.Fatalf("the cluster id is %q, want %q", got, id)
		}
	}
}

func TestTheClusterIDDefaultsToTheEnvironment(t *testing.T) {
	nodes := []string{"127.0.0.1:1"}
	own := strings.Repeat("b2", 16)
	t.Setenv("JANGBU_CLUSTER_ID", testClusterID)
	for setting, want := range map[string]string{"": testClusterID, own: own} {
		client, err := NewClient(Config{Nodes: nodes, ClusterID: setting})
		if err != nil || client.cluster.id != want {
			t.Fatalf("the setting %q doesn't select the cluster %q: %v", setting, want, err)
		}
	}
	t.Setenv("JANGBU_CLUSTER_ID", "")
	client, _ := NewClient(Config{Nodes: nodes})
	_, err := client.Ledger("eur").Open(t.Context(), "bank")
	expectInvalid(t, err, "ClusterID")
}

func TestCancellingAfterSendingIsAnUnknownOutcome(t *testing.T) {
	f := newFixture(t)
	sent := f.pay(1)
	f.expectRequest(1)
	sent.cancel()
	f.expectEnd(sent, ErrOutcomeUnknown, context.Canceled)
}

func TestOneCallersContextNeverCancelsItsBatch(t *testing.T) {
	f := newFixture(t)
	f.pay(1)
	first, middle, last := f.pay(2), f.pay(3), f.pay(4)
	f.expectRequest(1)()
	respond := f.expectRequest(2, 3, 4)
	for _, cancelled := range []payment{first, last} {
		cancelled.cancel()
		f.expectEnd(cancelled, ErrOutcomeUnknown, context.Canceled)
	}
	respond()
	f.expectEnd(middle, nil)
}

func TestACallThatIsCancelledInTheQueueIsNeverSent(t *testing.T) {
	f := newFixture(t)
	f.pay(1)
	queued := f.pay(2)
	f.pay(3)
	queued.cancel()
	f.expectEnd(queued, ErrUnavailable, context.Canceled)
	f.expectRequest(1)()
	f.expectRequest(3)
}

func TestAReadPastItsDeadlineIsUnavailable(t *testing.T) {
	f := newFixture(t)
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	_, err := f.client.GetAccount(ctx, IDOf(1))
	f.expectError(err, ErrUnavailable, context.DeadlineExceeded)
}

func TestCloseEndsAllCalls(t *testing.T) {
	f := newFixture(t)
	sent, queued := f.pay(1), f.pay(2)
	f.expectRequest(1)
	f.client.Close()
	f.expectEnd(sent, ErrOutcomeUnknown)
	f.expectEnd(queued, ErrUnavailable)
	_, err := f.client.GetAccount(t.Context(), IDOf(1))
	f.expectError(err, ErrUnavailable)
}

func TestAnIdleConnectionThatTheNodeHasClosedIsNotUsed(t *testing.T) {
	f := newFixture(t)
	paid := f.pay(1)
	f.expectRequest(1)()
	f.expectEnd(paid, nil)
	f.server.CloseClientConnections()
	voter := f.client.cluster.voters[0]
	f.waitUntil(func() bool { return len(voter.idle[0].responses) > 0 })
	if voter.takeIdle() != nil {
		t.Fatal("the pool has returned the closed connection")
	}
}

func expectInvalid(t *testing.T, err error, field string) {
	t.Helper()
	var failure *Error
	if !errors.As(err, &failure) || failure.Kind != ErrInvalidRequest || failure.Field != field {
		t.Errorf("got %v, want an invalid %s", err, field)
	}
}

func TestForgottenAmountsAndUnitsAreRefused(t *testing.T) {
	client, _ := NewClient(Config{Nodes: []string{"127.0.0.1:1"}})
	post := NewTransfer{ID: IDOf(2), Flags: []TransferFlag{FlagPostPendingTransfer}, PendingID: IDOf(1)}
	_, err := client.CreateTransfer(t.Context(), post)
	expectInvalid(t, err, "amount")
	_, err = client.Chain(t.Context(), NewTransfer{ID: IDOf(1), Amount: Units(0)}, NewTransfer{ID: IDOf(2)})
	expectInvalid(t, err, "transfers[1].amount")
	_, err = client.Transactions(700).Hold(t.Context(), "a", nil, 3600)
	expectInvalid(t, err, "timeout")
}

func TestNegativeNumbersInATransferAreRefusedByName(t *testing.T) {
	client, _ := NewClient(Config{Nodes: []string{"127.0.0.1:1"}})
	var paid, fee int64 = 20, 25
	id, one, negativeID := IDOf(1), Units(1), IDOf(paid-fee)
	for field, transfer := range map[string]NewTransfer{
		"amount":            {ID: id, Amount: Units(paid - fee)},
		"limit":             {ID: id, Flags: []TransferFlag{FlagSettingLimit}, Limit: Units(-1)},
		"timeout":           {ID: id, Amount: one, Timeout: -1},
		"id":                {ID: negativeID, Amount: one},
		"debit_account_id":  {ID: id, Amount: one, DebitAccountID: negativeID},
		"credit_account_id": {ID: id, Amount: one, CreditAccountID: negativeID},
		"pending_id":        {ID: id, Amount: one, PendingID: negativeID},
		"original_id":       {ID: id, Amount: one, Flags: []TransferFlag{FlagRefund}, OriginalID: negativeID},
		"user_data_128":     {ID: id, Amount: one, UserData128: negativeID},
		"effective_at":      {ID: id, Amount: one, EffectiveAt: -1},
	} {
		_, err := client.CreateTransfer(t.Context(), transfer)
		expectInvalid(t, err, field)
		_, err = client.Chain(t.Context(), NewTransfer{ID: IDOf(2), Amount: one}, transfer)
		expectInvalid(t, err, "transfers[1]."+field)
	}
	_, err := client.CreateTransfer(t.Context(), NewTransfer{ID: id, Amount: one, Timeout: int64(time.Minute)})
	expectInvalid(t, err, "timeout")
}

func TestNegativeNumbersInAStepAreRefusedByName(t *testing.T) {
	client, _ := NewClient(Config{Nodes: []string{"127.0.0.1:1"}})
	orders := client.Transactions(700)
	for field, item := range map[string]Item{
		"amount":                {Amount: Units(-1)},
		"to":                    {Amount: All, To: IDOf(-1)},
		"sources[1].max":        {Amount: All, Sources: []Source{{}, {Max: Units(-1)}}},
		"sources[0].account_id": {Amount: All, Sources: []Source{{AccountID: IDOf(-1)}}},
		"splits[0].amount":      {Amount: All, Splits: []Split{{Amount: Units(math.MinInt64)}}},
		"splits[0].account_id":  {Amount: All, Splits: []Split{{AccountID: IDOf(-1)}}},
	} {
		_, err := orders.Pay(t.Context(), "a", []Item{item})
		expectInvalid(t, err, "items[0]."+field)
	}
	_, err := orders.Refund(t.Context(), "a", "b", map[string]Amount{"fare": Units(-1)})
	expectInvalid(t, err, "items[0].amount")
}

func TestAMalformedOrMisplacedConditionIsRefusedByName(t *testing.T) {
	client, _ := NewClient(Config{Nodes: []string{"127.0.0.1:1"}})
	valid := WithConditions(MinBalance(IDOf(1), BalanceOf(-5)))
	for field, condition := range map[string]Condition{
		"account_id":  Unchanged(Account{}),
		"max_debits":  MaxDebits(IDOf(1), Amount{}),
		"max_credits": MaxCredits(IDOf(1), Units(-1)),
	} {
		// The index shows that the second option doesn't replace the first.
		_, err := client.Transactions(700).CaptureAll(t.Context(), "a", valid, WithConditions(condition))
		expectInvalid(t, err, "conditions[1]."+field)
	}
	_, err := client.Together(t.Context(), []PreparedStep{Steps(700).CaptureAll("a")}, valid)
	expectInvalid(t, err, "conditions")
}

func TestAFilterOrOptionThatDoesNotApplyIsRefusedByName(t *testing.T) {
	client, _ := NewClient(Config{Nodes: []string{"127.0.0.1:1"}})
	for field, filter := range map[string]Filter{
		"side":        {Side: Debit},
		"control":     {Control: true},
		"open":        {Open: true},
		"posted_only": {PostedOnly: true},
	} {
		for _, err := range client.TransfersByReference(t.Context(), "a", filter) {
			expectInvalid(t, err, field)
		}
	}
	for _, err := range client.AccountTransfers(t.Context(), IDOf(1), Filter{Ledger: 700}) {
		expectInvalid(t, err, "ledger")
	}
	_, err := client.Transactions(700).Hold(t.Context(), "a", nil, 0, WithEffectiveAt(time.Now()))
	expectInvalid(t, err, "effective_at")
	_, err = client.Transactions(700).Void(t.Context(), "a", WithConditions(MaxDebits(IDOf(1), Units(5))))
	expectInvalid(t, err, "conditions")
}

func TestANegativeIDInAReadIsRefusedByName(t *testing.T) {
	client, _ := NewClient(Config{Nodes: []string{"127.0.0.1:1"}})
	_, err := client.GetAccount(t.Context(), IDOf(-1))
	expectInvalid(t, err, "id")
	_, err = client.LookupTransfers(t.Context(), IDOf(1), IDOf(-1))
	expectInvalid(t, err, "ids")
	for _, err := range client.AccountTransfers(t.Context(), IDOf(-1), Filter{}) {
		expectInvalid(t, err, "id")
	}
}

func TestAnAmountKeepsItsSign(t *testing.T) {
	for _, want := range []int64{math.MinInt64, -5, 0, 5, math.MaxInt64} {
		amount, number := Units(want), big.NewInt(want)
		got, ok := amount.Int64()
		if !ok || got != want || amount.String() != number.String() || amount.Compare(Units(0)) != number.Sign() {
			t.Errorf("%d has become %v", want, amount)
		}
		if balance := BalanceOf(want); balance.String() != number.String() {
			t.Errorf("%d has become the balance %v", want, balance)
		}
	}
	if _, ok := All.Int64(); ok {
		t.Error("All fits into an int64")
	}
}

func TestABadSettingIsRefusedByName(t *testing.T) {
	nodes := []string{"seoul:7403"}
	for field, config := range map[string]Config{
		"Nodes":         {Nodes: []string{"seoul"}},
		"ReadEndpoints": {Nodes: nodes, ReadEndpoints: []string{"https://busan:7403/v1"}},
		"Token":         {Nodes: []string{"http://seoul:7403"}, Token: "a"},
		"TokenFile":     {Nodes: nodes, TokenFile: t.TempDir()},
		"ReadToken":     {Nodes: nodes, ReadEndpoints: nodes, Token: "a", ReadToken: "a\n"},
		"Timeout":       {Nodes: nodes, Timeout: 10},
		"Read":          {Nodes: nodes, Read: MaxStaleness(500)},
		"CAFile":        {Nodes: nodes, CAFile: "go.mod"},
	} {
		_, err := NewClient(config)
		expectInvalid(t, err, field)
	}
}

func TestNumbersAgreeWithBigIntegers(t *testing.T) {
	for _, base := range []int64{2, 3, 10} {
		for power := big.NewInt(1); power.BitLen() < 140; power.Mul(power, big.NewInt(base)) {
			for _, want := range []*big.Int{power, new(big.Int).Sub(power, big.NewInt(1))} {
				got, err := ParseAmount(want.String())
				isExact := got.String() == want.String() && got.BigInt().Cmp(want) == 0
				if fits := want.BitLen() <= 128; fits != (err == nil) || fits != isExact {
					t.Errorf("%v is read as %v, %v", want, got, err)
				}
			}
		}
	}
	for _, text := range []string{"", "-1", "+1", "1.0", "1e3", " 1"} {
		if _, err := ParseID(text); err == nil {
			t.Errorf("%q is accepted", text)
		}
	}
}

func TestANameHasOnlyCharactersThatAreSafeInAPath(t *testing.T) {
	for _, name := range []string{"7", "aZ0._:-", strings.Repeat("a", 64)} {
		if !isName(name) {
			t.Errorf("%q is refused", name)
		}
	}
	for _, name := range []string{"", "..", "a/b", "a\n", "é", "a\xff", strings.Repeat("a", 65)} {
		if isName(name) {
			t.Errorf("%q is accepted", name)
		}
	}
}
