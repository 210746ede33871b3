// These examples run on a development cluster that has the ledger "eur". See README.md.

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

// connect returns the ledger "eur". Its first call also creates the client.
func connect() jangbu.Transactions {
	if client == nil {
		client = must(jangbu.NewClient(jangbu.ConfigFromEnv()))
	}
	return client.Ledger("eur")
}

// unique appends a new key to a prefix. An application uses its own keys, such as the order's number.
func unique(prefix string) string { return prefix + ":" + jangbu.NewID().String() }

func topUp(wallet jangbu.ID, units int64) {
	bank := []jangbu.Source{{AccountID: jangbu.Named("bank")}}
	must(connect().Pay(ctx, unique("top-up"), []jangbu.Item{{Amount: jangbu.Units(units), Sources: bank, To: wallet}}))
}

// newWallet returns the name of a new wallet that has this balance.
func newWallet(units int64) jangbu.ID {
	wallet := jangbu.Named(unique("wallet"))
	topUp(wallet, units)
	return wallet
}

// meal returns the items of an order.
func meal(wallet, restaurant jangbu.ID, units int64) []jangbu.Item {
	sources := []jangbu.Source{{AccountID: wallet}}
	return []jangbu.Item{{Name: "food", Amount: jangbu.Units(units), Sources: sources, To: restaurant}}
}

// openAccount creates a numeric account in the ledger 700, for the examples with single transfers.
func openAccount() jangbu.ID {
	connect()
	return must(client.CreateAccount(ctx, jangbu.NewAccount{ID: jangbu.NewID(), Ledger: 700, Code: 1})).ID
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

// An order is held, captured with a fee, and refunded in part. The restaurant pays for the refund, so the fee stays.
func ExampleTransactions() {
	eur, wallet, restaurant := connect(), newWallet(50_00), jangbu.Named(unique("restaurant"))
	order := unique("order")
	must(eur.Hold(ctx, order, meal(wallet, restaurant, 20_00), time.Hour))

	fee := []jangbu.Split{{AccountID: jangbu.Named("fees"), Kind: "fee", Share: "10/100"}}
	must(eur.Capture(ctx, order, []jangbu.Item{{Name: "food", Amount: jangbu.Units(18_00), Splits: fee}}))
	amounts := map[string]jangbu.Amount{"food": jangbu.Units(5_00)}
	must(eur.Refund(ctx, order, "case-4", amounts, jangbu.WithPaidBy(restaurant)))

	for _, line := range must(eur.Statement(ctx, restaurant, jangbu.StatementOptions{Limit: 20})).Lines {
		fmt.Println(line.Step, line.Amount, line.BalanceAfter)
	}
	// Output:
	// refund -500 1120
	// capture 1620 1620
}

// A part of a hold is captured, and the rest stays reserved under a new id.
func ExampleClient_Together() {
	eur, wallet, restaurant := connect(), newWallet(60_00), jangbu.Named(unique("restaurant"))
	tab := unique("tab")
	must(eur.Hold(ctx, tab+":1", meal(wallet, restaurant, 60_00), time.Hour))

	steps := jangbu.NamedSteps("eur")
	results := must(client.Together(ctx, []jangbu.PreparedStep{
		steps.Capture(tab+":1", []jangbu.Item{{Name: "food", Amount: jangbu.Units(20_00)}}),
		steps.Hold(tab+":2", meal(wallet, restaurant, 40_00), time.Hour),
	}))
	fmt.Println(results[0].State, results[1].State)
	// Output: posted held
}

// A refused payment is tried again on purpose, after a top-up.
func ExampleWithAttempt() {
	eur, wallet, order := connect(), newWallet(5_00), unique("order")
	items := meal(wallet, jangbu.Named(unique("restaurant")), 9_00)

	_, err := eur.Pay(ctx, order, items)
	var refusal *jangbu.Error
	if errors.Is(err, jangbu.StatusExceedsCredits) && errors.As(err, &refusal) {
		topUp(wallet, 10_00)
		fmt.Println(must(eur.Pay(ctx, order, items, jangbu.WithAttempt(refusal.NextAttempt))).State)
	}
	// Output: posted
}

func ExampleWithConditions() {
	eur, wallet := connect(), newWallet(50_00)
	items := meal(wallet, jangbu.Named(unique("restaurant")), 3_00)
	spendingCap := jangbu.WithConditions(jangbu.MaxDebits(wallet, jangbu.Units(5_00)))

	fmt.Println(must(eur.Pay(ctx, unique("order"), items, spendingCap)).State)
	_, err := eur.Pay(ctx, unique("order"), items, spendingCap)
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

func ExampleTransactions_Events() {
	eur := connect()
	wallet := must(eur.Account(ctx, newWallet(1_00).String()))
	for page, err := range eur.Events(ctx, jangbu.Beginning, jangbu.EventOptions{After: wallet.Timestamp}) {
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
