package main

import (
	"bytes"
	"context"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"iter"
	"math/big"
	"net"
	"reflect"
	"strings"
	"sync"
	"time"

	"jangbu"
)

// call has the arguments of every kind of call. clients/conformance/README.md describes them.
type call struct {
	Call      string
	Calls     []json.RawMessage
	TimeoutMs int `json:"timeout_ms"`
	Gate      int
	Says      []string
	NeverSays []string `json:"never_says"`
	Result    any

	ID, Against jangbu.ID
	IDs         []jangbu.ID
	Account     accountOrID
	Transfer    jangbu.NewTransfer
	Transfers   []jangbu.NewTransfer
	Ledger      uint32
	Code        uint16
	ClosedUntil time.Time `json:"closed_until"`

	At           time.Time
	Until        any
	Limit, Polls int
	Cursor       jangbu.Cursor
	Filter       struct {
		jangbu.Filter
		Reference  requiredText
		After      jangbu.Timestamp
		PostedOnly bool `json:"posted_only"`
	}

	TransactionID string `json:"transaction_id"`
	RefundID      string `json:"refund_id"`
	Body          struct {
		Items           []jangbu.Item
		All             bool
		Conditions      []condition
		Hold            struct{ Timeout int }
		Attempt         *uint16
		IncludeLegs     bool             `json:"include_legs"`
		EffectiveAt     jangbu.Timestamp `json:"effective_at"`
		Reference, Memo string
	}

	Steps       []call
	Attempt     *uint16
	IncludeLegs bool `json:"include_legs"`

	Secret, Key, Randomness string
	Clock                   []int64

	Kind           string
	Callers, Count int
	Seconds        float64
	Threads        bool
	FirstID        jangbu.ID `json:"first_id"`
	Accounts       []jangbu.ID
}

type condition struct {
	AccountID  jangbu.ID       `json:"account_id"`
	MinBalance *jangbu.Balance `json:"min_balance"`
	MaxBalance *jangbu.Balance `json:"max_balance"`
	MaxDebits  jangbu.Amount   `json:"max_debits"`
	MaxCredits jangbu.Amount   `json:"max_credits"`
	Unchanged  jangbu.Account
}

func (c condition) build() jangbu.Condition {
	switch {
	case c.MinBalance != nil:
		return jangbu.MinBalance(c.AccountID, *c.MinBalance)
	case c.MaxBalance != nil:
		return jangbu.MaxBalance(c.AccountID, *c.MaxBalance)
	case c.MaxDebits.IsSet():
		return jangbu.MaxDebits(c.AccountID, c.MaxDebits)
	case c.MaxCredits.IsSet():
		return jangbu.MaxCredits(c.AccountID, c.MaxCredits)
	}
	c.Unchanged.ID = c.AccountID
	return jangbu.Unchanged(c.Unchanged)
}

type accountOrID struct{ jangbu.NewAccount }

func (a *accountOrID) UnmarshalJSON(text []byte) error {
	if text[0] == '"' {
		return json.Unmarshal(text, &a.ID)
	}
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.DisallowUnknownFields()
	return decoder.Decode(&a.NewAccount)
}

// requiredText refuses null, as the compiler refuses nil for a string.
type requiredText string

func (t *requiredText) UnmarshalJSON(text []byte) error {
	if string(text) == "null" {
		return &json.UnmarshalTypeError{Value: "null", Type: reflect.TypeFor[string]()}
	}
	return json.Unmarshal(text, (*string)(t))
}

// withSurrogates puts back the unpaired surrogates that the JSON decoder has replaced.
func withSurrogates(text string) string { return strings.ReplaceAll(text, "\ufffd", "\xed\xa0\xbc") }

func (c *call) run(ctx context.Context, client *jangbu.Client) (any, error) {
	switch c.Call {
	case "pay", "hold", "capture", "void", "refund":
		result, err := c.step(ctx, client.Transactions(c.Ledger))
		return stepReport(result), err
	case "group":
		return c.group(ctx, client)
	case "create_account":
		created, err := client.CreateAccount(ctx, c.Account.NewAccount)
		return created.Status, err
	case "create_transfer":
		c.Transfer.Memo = withSurrogates(c.Transfer.Memo)
		created, err := client.CreateTransfer(ctx, c.Transfer)
		return object{"status": created.Status, "amount": created.Amount}, err
	case "create_transfers":
		results, err := client.CreateTransfers(ctx, c.Transfers...)
		return mapped(results, func(r jangbu.Created) jangbu.Status { return r.Status }), err
	case "close_period":
		created, err := client.ClosePeriod(ctx, jangbu.NewTransfer{
			ID:              c.ID,
			DebitAccountID:  c.Account.ID,
			CreditAccountID: c.Against,
			Ledger:          c.Ledger,
			Code:            c.Code,
			ClosedUntil:     jangbu.TimestampOf(c.ClosedUntil),
		})
		return created.Status, err
	case "account_id":
		return jangbu.AccountID(must(hex.DecodeString(c.Secret)), c.Ledger, c.Key)
	case "ids":
		return c.generateIDs(), nil
	case "together":
		return c.together(client), nil
	case "load":
		return c.load(ctx, client), nil
	}
	return c.read(ctx, client)
}

func (c *call) read(ctx context.Context, client *jangbu.Client) (any, error) {
	reference := withSurrogates(string(c.Filter.Reference))
	filter := c.Filter.Filter
	switch c.Call {
	case "get_account":
		account, err := client.GetAccount(ctx, c.ID)
		return account.Balance, err
	case "lookup_accounts":
		accounts, err := client.LookupAccounts(ctx, c.IDs...)
		return mapped(accounts, func(a jangbu.Account) any { return a.ID }), err
	case "get_transfer":
		transfer, err := client.GetTransfer(ctx, c.ID)
		if err != nil {
			return nil, err
		}
		return object{"id": transfer.ID, "amount": transfer.Amount, "state": transfer.Pending.State}, nil
	case "get_refunds":
		transfer, err := client.GetTransfer(ctx, c.ID)
		refunds := mapped(transfer.Refunds, func(t jangbu.Transfer) any { return []any{t.Amount, t.Memo} })
		return []any{transfer.Refunded, refunds}, err
	case "get_balance_at":
		found, err := client.GetBalanceAt(ctx, c.ID, c.At)
		return []any{found.At, found.DebitsPosted, found.Balance}, err
	case "get_transaction":
		found, err := client.Transactions(c.Ledger).Get(ctx, c.TransactionID)
		return transactionReport(found), err
	case "get_refusal":
		refusal, err := client.Transactions(c.Ledger).GetRefusal(ctx, c.TransactionID)
		return object{"cause": refusal.Cause, "numbers": refusalNumbers(refusal)}, err
	case "query_accounts":
		row := func(a jangbu.Account) []any { return []any{a.Reference, a.Memo, a.Limit, a.Flags} }
		return rows(client.AccountsByReference(ctx, reference, filter), 0, row)
	case "query_transfers":
		row := func(t jangbu.Transfer) []any { return []any{t.Reference, t.Memo} }
		return rows(client.TransfersByReference(ctx, reference, filter), 0, row)
	case "account_transfers":
		filter.Limit = c.Limit
		filter.PostedOnly = c.Filter.PostedOnly
		filter.Until = instant(c.Until)
		row := func(t jangbu.Transfer) []any { return []any{t.ID, t.BalanceAfter} }
		return rows(client.AccountTransfers(ctx, c.ID, filter), 0, row)
	case "events":
		event := func(e jangbu.ChangeEvent) any { return []any{e.Cursor, e.Timestamp, e.Continues} }
		row := func(page jangbu.Events) []any { return []any{mapped(page.Events, event), page.Cursor, page.HasMore} }
		options := jangbu.EventOptions{Ledger: filter.Ledger, After: c.Filter.After}
		return rows(client.Events(ctx, c.Cursor, options), c.Polls, row)
	}
	panic("unknown call " + c.Call)
}

func instant(value any) jangbu.Instant {
	if text, ok := value.(string); ok {
		return must(time.Parse(time.RFC3339, text))
	}
	return jangbu.Timestamp(value.(float64))
}

func (c *call) step(ctx context.Context, orders jangbu.Transactions) (jangbu.StepResult, error) {
	id, body := c.TransactionID, c.Body
	options := c.options()
	switch {
	case c.Call == "pay":
		return orders.Pay(ctx, id, body.Items, options...)
	case c.Call == "hold":
		return orders.Hold(ctx, id, body.Items, time.Duration(body.Hold.Timeout)*time.Second, options...)
	case c.Call == "void":
		return orders.Void(ctx, id, options...)
	case c.Call == "capture" && body.All:
		return orders.CaptureAll(ctx, id, options...)
	case c.Call == "capture":
		return orders.Capture(ctx, id, body.Items, options...)
	case body.All:
		return orders.RefundAll(ctx, id, c.RefundID, options...)
	}
	return orders.Refund(ctx, id, c.RefundID, c.amounts(), options...)
}

func (c *call) group(ctx context.Context, client *jangbu.Client) (any, error) {
	var options []jangbu.StepOption
	if c.IncludeLegs {
		options = append(options, jangbu.IncludeLegs())
	}
	if c.Attempt != nil {
		options = append(options, jangbu.WithAttempt(*c.Attempt))
	}
	steps := mapped(c.Steps, func(member call) jangbu.PreparedStep { return member.prepared() })
	results, err := client.Together(ctx, steps, options...)
	if c.IncludeLegs {
		return mapped(results, stepReport), err
	}
	return mapped(results, func(result jangbu.StepResult) any { return result.State }), err
}

func (c *call) prepared() jangbu.PreparedStep {
	steps := jangbu.Steps(c.Ledger)
	id, body := c.TransactionID, c.Body
	options := c.options()
	switch {
	case c.Call == "pay":
		return steps.Pay(id, body.Items, options...)
	case c.Call == "hold":
		return steps.Hold(id, body.Items, time.Duration(body.Hold.Timeout)*time.Second, options...)
	case c.Call == "void":
		return steps.Void(id, options...)
	case c.Call == "capture" && body.All:
		return steps.CaptureAll(id, options...)
	case c.Call == "capture":
		return steps.Capture(id, body.Items, options...)
	case body.All:
		return steps.RefundAll(id, c.RefundID, options...)
	}
	return steps.Refund(id, c.RefundID, c.amounts(), options...)
}

func (c *call) options() []jangbu.StepOption {
	options := []jangbu.StepOption{
		jangbu.WithReference(c.Body.Reference),
		jangbu.WithMemo(c.Body.Memo),
		jangbu.WithEffectiveAt(c.Body.EffectiveAt),
		jangbu.WithConditions(mapped(c.Body.Conditions, condition.build)...),
	}
	if c.Body.IncludeLegs {
		options = append(options, jangbu.IncludeLegs())
	}
	if c.Body.Attempt != nil {
		options = append(options, jangbu.WithAttempt(*c.Body.Attempt))
	}
	return options
}

func (c *call) amounts() map[string]jangbu.Amount {
	amounts := map[string]jangbu.Amount{}
	for _, item := range c.Body.Items {
		amounts[item.Name] = item.Amount
	}
	return amounts
}

func stepReport(result jangbu.StepResult) object {
	fields := object{"status": result.Status, "state": result.State}
	if result.Booked {
		fields["amounts"] = result.Amounts()
		fields["legs"] = mapped(result.Legs, func(t jangbu.Transfer) string {
			return fmt.Sprintf("%s %v %v %v", t.Leg.Item, t.DebitAccountID, t.CreditAccountID, t.Amount)
		})
	}
	return fields
}

func transactionReport(found jangbu.Transaction) object {
	item := func(i jangbu.ItemTotal) string { return fmt.Sprintf("%s %v %v", i.Name, i.Amount, i.Refunded) }
	step := func(s jangbu.BookedStep) []any {
		if s.RefundID == "" {
			return []any{s.Step, nil, len(s.Legs)}
		}
		return []any{s.Step, s.RefundID, len(s.Legs)}
	}
	return object{"state": found.State, "items": mapped(found.Items, item), "steps": mapped(found.Steps, step)}
}

func (c *call) generateIDs() []jangbu.ID {
	var now time.Time
	randomness := bytes.NewReader(must(hex.DecodeString(c.Randomness)))
	generator := jangbu.NewIDGenerator(func() time.Time { return now }, func(to []byte) { must(randomness.Read(to)) })
	return mapped(c.Clock, func(milliseconds int64) jangbu.ID {
		now = time.UnixMilli(milliseconds)
		return generator.Next()
	})
}

func (c *call) together(client *jangbu.Client) []any {
	var reports []chan any
	for _, text := range c.Calls {
		var inner struct{ Gate int }
		err := json.Unmarshal(text, &inner)
		passGate(must(inner.Gate, err))

		queued := make(chan struct{})
		reported := make(chan any)
		go func() { reported <- report(client, text, sync.OnceFunc(func() { close(queued) })) }()
		reports = append(reports, reported)
		<-queued
	}
	passGate(c.Gate)
	return mapped(reports, func(reported chan any) any { return <-reported })
}

// passGate connects to the script's gate, and waits until the gate closes the connection. Port 0 means no gate.
func passGate(port int) {
	if port == 0 {
		return
	}
	connection := must(net.Dial("tcp", fmt.Sprintf("127.0.0.1:%d", port)))
	defer connection.Close()
	must(io.ReadAll(connection))
}

func (c *call) load(ctx context.Context, client *jangbu.Client) object {
	var mu sync.Mutex
	var outcomes []string
	var callers sync.WaitGroup
	startedAt := time.Now()
	caller := func() {
		defer callers.Done()
		mu.Lock()
		defer mu.Unlock()
		for len(outcomes) < c.Count && time.Since(startedAt).Seconds() < c.Seconds {
			index := len(outcomes)
			outcomes = append(outcomes, "")
			mu.Unlock()
			outcome, err := c.loadCall(ctx, client, index)
			if err != nil {
				outcome = errorNames[err.(*jangbu.Error).Kind]
			}
			mu.Lock()
			outcomes[index] = outcome
		}
	}
	callers.Add(c.Callers)
	for range c.Callers {
		go caller()
	}
	callers.Wait()
	return object{"seconds": time.Since(startedAt).Seconds(), "outcomes": outcomes}
}

func (c *call) loadCall(ctx context.Context, client *jangbu.Client, index int) (string, error) {
	account := c.Accounts[index%len(c.Accounts)]
	if c.Kind == "lookup" {
		_, err := client.GetAccount(ctx, account)
		return "found", err
	}
	if c.Kind == "order" || c.Kind == "ride" {
		result, err := c.loadTransaction(ctx, client.Transactions(c.Ledger), index)
		return string(result.Status), err
	}
	id := c.FirstID.Bytes()
	first := new(big.Int).SetBytes(id[:])
	first.Add(first, big.NewInt(int64(index))).FillBytes(id[:])
	created, err := client.CreateTransfer(ctx, jangbu.NewTransfer{
		ID:              jangbu.IDFromBytes(id),
		DebitAccountID:  account,
		CreditAccountID: c.Accounts[(index+1)%len(c.Accounts)],
		Amount:          jangbu.Units(1),
		Ledger:          c.Ledger,
		Code:            1,
	})
	return string(created.Status), err
}

// loadTransaction books an order or a ride, and returns the result of the last step that it tried.
func (c *call) loadTransaction(ctx context.Context, ledger jangbu.Transactions, index int) (jangbu.StepResult, error) {
	account := func(offset int) jangbu.ID { return c.Accounts[(index+offset)%len(c.Accounts)] }
	id := fmt.Sprintf("%s-%d", c.FirstID, index)
	sources := []jangbu.Source{{AccountID: account(0)}}
	fare := jangbu.Item{Amount: jangbu.Units(10), Code: 1, Sources: sources, To: account(1)}
	splits := []jangbu.Split{
		{AccountID: account(2), Code: 2, Amount: jangbu.Units(2)},
		{AccountID: account(3), Code: 3, Amount: jangbu.Units(1)},
	}
	if c.Kind == "order" {
		fare.Splits = splits
		return ledger.Pay(ctx, id, []jangbu.Item{fare})
	}
	if held, err := ledger.Hold(ctx, id, []jangbu.Item{fare}, time.Hour); err != nil {
		return held, err
	}
	return ledger.Capture(ctx, id, []jangbu.Item{{Amount: fare.Amount, Splits: splits}})
}

func mapped[T, U any](elements []T, convert func(T) U) []U {
	converted := make([]U, len(elements))
	for index, element := range elements {
		converted[index] = convert(element)
	}
	return converted
}

// rows converts the first countMax elements of a list, or all of them if countMax is 0.
func rows[T any](list iter.Seq2[T, error], countMax int, row func(T) []any) ([][]any, error) {
	collected := [][]any{}
	for element, err := range list {
		if err != nil {
			return nil, err
		}
		collected = append(collected, row(element))
		if len(collected) == countMax {
			break
		}
	}
	return collected, nil
}
