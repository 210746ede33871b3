// These examples run on a real cluster: jangbu dev start; eval "$(jangbu dev env)"; go test

package jangbu_test

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"testing"
	"time"

	"jangbu"
)

var (
	ctx    = context.Background()
	client *jangbu.Client
)

func TestMain(m *testing.M) {
	flag.Parse()
	if os.Getenv("JANGBU_HTTP_ENDPOINTS") == "" && flag.Lookup("test.run").Value.String() == "" {
		fmt.Println("The examples are skipped, because JANGBU_HTTP_ENDPOINTS names no cluster.")
		flag.Set("test.run", "^Test")
	}
	m.Run()
}

// must keeps the examples short. An application handles its errors.
func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

// openAccount creates an account in the ledger 700. Its first call also makes the client.
func openAccount(flags ...jangbu.AccountFlag) jangbu.ID {
	if client == nil {
		client = must(jangbu.NewClient(jangbu.ConfigFromEnv()))
	}
	return must(client.CreateAccount(ctx, jangbu.NewAccount{ID: jangbu.NewID(), Ledger: 700, Code: 1, Flags: flags})).ID
}

func transfer(from, to jangbu.ID, units int64) jangbu.NewTransfer {
	return jangbu.NewTransfer{
		ID:              jangbu.NewID(),
		DebitAccountID:  from,
		CreditAccountID: to,
		Amount:          jangbu.Units(units),
		Ledger:          700,
		Code:            1,
	}
}

// A ride is held, captured with splits, and refunded in part.
func ExampleTransactions() {
	wallet, clearing, fees, driver := openAccount(), openAccount(), openAccount(), openAccount()
	orders := client.Transactions(700)
	ride := "ride-" + jangbu.NewID().String() // in an application, the order's number

	sources := []jangbu.Source{{AccountID: wallet}}
	estimate := jangbu.Item{Name: "fare", Amount: jangbu.Units(2000), Code: 3, Sources: sources, To: clearing}
	must(orders.Hold(ctx, ride, []jangbu.Item{estimate}, time.Hour))

	splits := []jangbu.Split{{AccountID: fees, Code: 5, Share: "1/5"}, {AccountID: driver, Code: 4, Rest: true}}
	must(orders.Capture(ctx, ride, []jangbu.Item{{Name: "fare", Amount: jangbu.Units(1800), Splits: splits}}))
	must(orders.Refund(ctx, ride, "case-4", map[string]jangbu.Amount{"fare": jangbu.Units(500)}))

	fmt.Println("refunded:", must(orders.Get(ctx, ride)).Items[0].Refunded)
	fmt.Println("the driver has:", must(client.GetAccount(ctx, driver)).Balance)
	// Output:
	// refunded: 500
	// the driver has: 1040
}

// A part of a hold is captured, and the rest stays reserved under a new id.
func ExampleClient_Together() {
	wallet, hotel := openAccount(), openAccount()
	sources := []jangbu.Source{{AccountID: wallet}}
	room := func(units int64) []jangbu.Item {
		return []jangbu.Item{{Amount: jangbu.Units(units), Code: 3, Sources: sources, To: hotel}}
	}
	stay := "stay-" + jangbu.NewID().String()
	must(client.Transactions(700).Hold(ctx, stay+":1", room(6000), time.Hour))

	// Capture 20.00, and keep the rest reserved.
	steps := jangbu.Steps(700)
	results, err := client.Together(ctx, []jangbu.PreparedStep{
		steps.Capture(stay+":1", []jangbu.Item{{Amount: jangbu.Units(2000)}}),
		steps.Hold(stay+":2", room(4000), time.Hour),
	})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(results[0].State, results[1].State)
	// Output: posted held
}

// A refused payment is tried again on purpose, after a top-up.
func ExampleWithAttempt() {
	bank, shop, wallet := openAccount(), openAccount(), openAccount(jangbu.AccountDebitsMustNotExceedCredits)
	orders := client.Transactions(700)
	order := "order-" + jangbu.NewID().String()
	sources := []jangbu.Source{{AccountID: wallet}}
	items := []jangbu.Item{{Amount: jangbu.Units(900), Code: 1, Sources: sources, To: shop}}

	_, err := orders.Pay(ctx, order, items)
	var refusal *jangbu.Error
	if errors.Is(err, jangbu.StatusExceedsCredits) && errors.As(err, &refusal) {
		fromBank := []jangbu.Source{{AccountID: bank}}
		topUp := jangbu.Item{Amount: jangbu.Units(1000), Code: 2, Sources: fromBank, To: wallet}
		must(orders.Pay(ctx, "top-up-"+wallet.String(), []jangbu.Item{topUp}))
		paid := must(orders.Pay(ctx, order, items, jangbu.WithAttempt(refusal.NextAttempt)))
		fmt.Println(paid.State)
	}
	// Output: posted
}

func ExampleWithConditions() {
	wallet, shop := openAccount(), openAccount()
	orders := client.Transactions(700)
	items := []jangbu.Item{{Amount: jangbu.Units(300), Code: 1, Sources: []jangbu.Source{{AccountID: wallet}}, To: shop}}
	spendingCap := jangbu.WithConditions(jangbu.MaxDebits(wallet, jangbu.Units(500)))

	fmt.Println(must(orders.Pay(ctx, "first-"+wallet.String(), items, spendingCap)).State)
	_, err := orders.Pay(ctx, "second-"+wallet.String(), items, spendingCap)
	fmt.Println(errors.Is(err, jangbu.StatusAboveMaxDebits))
	// Output:
	// posted
	// true
}

func ExampleClient_CreateTransfer_holdPostAndRefund() {
	payer, payee := openAccount(), openAccount()
	hold := transfer(payer, payee, 2000)
	hold.Flags = []jangbu.TransferFlag{jangbu.FlagPending}
	must(client.CreateTransfer(ctx, hold))

	post := jangbu.NewTransfer{ID: jangbu.NewID(), PendingID: hold.ID, Amount: jangbu.All, Ledger: 700}
	post.Flags = []jangbu.TransferFlag{jangbu.FlagPostPendingTransfer}
	fmt.Println("posted:", must(client.CreateTransfer(ctx, post)).Amount)

	refund := jangbu.NewTransfer{ID: jangbu.NewID(), OriginalID: post.ID, Amount: jangbu.Units(300), Ledger: 700}
	refund.Flags = []jangbu.TransferFlag{jangbu.FlagRefund}
	must(client.CreateTransfer(ctx, refund))
	fmt.Println("refunded:", must(client.GetTransfer(ctx, post.ID)).Refunded)
	// Output:
	// posted: 2000
	// refunded: 300
}

func ExampleClient_Chain() {
	payer, payee, missing := openAccount(), openAccount(), jangbu.NewID()
	sale, fee := transfer(payer, payee, 970), transfer(payer, missing, 30)
	_, err := client.Chain(ctx, sale, fee)
	fmt.Println("refused:", errors.Is(err, jangbu.StatusCreditAccountNotFound))
	fmt.Println("created:", len(must(client.LookupTransfers(ctx, sale.ID, fee.ID))))
	// Output:
	// refused: true
	// created: 0
}

func ExampleClient_AccountTransfers() {
	payer, payee := openAccount(), openAccount()
	created := must(client.CreateTransfers(ctx, transfer(payer, payee, 100), transfer(payer, payee, 20)))
	filter := jangbu.Filter{Since: created[0].Timestamp.UTC(), Reversed: true}
	for line, err := range client.AccountTransfers(ctx, payer, filter) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(line.Amount, line.BalanceAfter)
	}
	// Output:
	// 20 -120
	// 100 -100
}

func ExampleClient_Events() {
	payer, payee := openAccount(), openAccount()
	created := must(client.CreateTransfer(ctx, transfer(payer, payee, 100)))
	options := jangbu.EventOptions{Ledger: 700, After: created.Timestamp - 1}
	for page, err := range client.Events(ctx, jangbu.Beginning, options) {
		if err != nil {
			log.Fatal(err)
		}
		// An application stores page.Cursor together with the effects of page.Events, and stays in the loop.
		if len(page.Events) > 0 {
			fmt.Println(page.Events[0].Type, page.Events[0].CreditAccount.Balance)
			break
		}
	}
	// Output: single_phase 100
}

func ExampleAccountID() {
	secret := []byte("0123456789abcdef") // in an application, random bytes from its secret store
	fmt.Println(must(jangbu.AccountID(secret, 978, "rider:1")))
	// Output: 182000455823552305763515310612057505750
}
