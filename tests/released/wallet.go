// A wallet application in Go, written from the released documents. See README.md before you change it.
package main

import (
	"context"
	"errors"
	"log"
	"time"

	"jangbu"
)

const ledger = 804

func main() {
	ctx := context.Background()
	client := must(jangbu.NewClient(jangbu.ConfigFromEnv()))
	defer client.Close()

	openAccount := func(key string, flags ...jangbu.AccountFlag) jangbu.ID {
		id := must(jangbu.AccountID([]byte("0123456789abcdef"), ledger, key))
		must(client.CreateAccounts(ctx, jangbu.NewAccount{ID: id, Ledger: ledger, Code: 1, Flags: flags}))
		return id
	}
	bank, shop, fees := openAccount("bank"), openAccount("shop"), openAccount("fees")
	wallet := openAccount("wallet", jangbu.AccountDebitsMustNotExceedCredits)
	expect("the wallet's id", wallet.String(), "247280161962841312285405630896422498471")

	orders := client.Transactions(ledger)
	topUp := jangbu.Item{Amount: jangbu.Units(5000), Code: 1, Sources: []jangbu.Source{{AccountID: bank}}, To: wallet}
	must(orders.Pay(ctx, "deposit:1", []jangbu.Item{topUp}))
	retried := must(orders.Pay(ctx, "deposit:1", []jangbu.Item{topUp}))
	expect("the retried top-up", retried.Status, "exists")

	fromWallet := []jangbu.Source{{AccountID: wallet}}
	goods := jangbu.Item{Name: "goods", Amount: jangbu.Units(2000), Code: 2, Sources: fromWallet, To: shop}
	reserved := must(orders.Hold(ctx, "order:1", []jangbu.Item{goods}, time.Hour))
	expect("the hold", reserved.State, "held")
	splits := []jangbu.Split{{AccountID: fees, Code: 3, Share: "10/100"}}
	must(orders.Capture(ctx, "order:1", []jangbu.Item{{Name: "goods", Amount: jangbu.Units(1800), Splits: splits}}))
	must(orders.Refund(ctx, "order:1", "case-4", map[string]jangbu.Amount{"goods": jangbu.Units(500)}))

	tooExpensive := jangbu.Item{Amount: jangbu.Units(4000), Code: 2, Sources: fromWallet, To: shop}
	_, err := orders.Pay(ctx, "order:2", []jangbu.Item{tooExpensive})
	if !errors.Is(err, jangbu.ErrRefused) || !errors.Is(err, jangbu.StatusExceedsCredits) {
		log.Fatalf("expected a refusal with exceeds_credits, got %v", err)
	}

	expect("the wallet's balance", must(client.GetAccount(ctx, wallet)).Balance.String(), "3700")
	expect("the fees' balance", must(client.GetAccount(ctx, fees)).Balance.String(), "130")
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func expect[T comparable](what string, actual, expected T) {
	if actual != expected {
		log.Fatalf("%s: expected %v, got %v", what, expected, actual)
	}
}
