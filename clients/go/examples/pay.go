// Pay tops up a wallet and pays for an order, in the ledger "eur" of Jangbu's README. It is safe to run again.
//
//	jangbu ledger apply eur.toml
//	go run ./examples
package main

import (
	"context"
	"fmt"
	"log"

	"jangbu"
)

func main() {
	client, err := jangbu.NewClient(jangbu.ConfigFromEnv())
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	ctx, eur, wallet := context.Background(), client.Ledger("eur"), jangbu.Named("wallet:alice")

	_, err = eur.Pay(ctx, "top-up-1", []jangbu.Item{{
		Amount:  jangbu.Units(50_00),
		Sources: []jangbu.Source{{AccountID: jangbu.Named("bank")}},
		To:      wallet,
	}})
	if err != nil {
		log.Fatal(err)
	}

	paid, err := eur.Pay(ctx, "order:17", []jangbu.Item{{
		Name:    "food",
		Amount:  jangbu.Units(12_00),
		Sources: []jangbu.Source{{AccountID: wallet}},
		To:      jangbu.Named("restaurant:luigi"),
		Splits:  []jangbu.Split{{AccountID: jangbu.Named("fees"), Kind: "fee", Share: "10/100"}},
	}})
	if err != nil {
		log.Fatal(err)
	}

	account, err := eur.Account(ctx, "wallet:alice")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(paid.Status, account.Balance)
}
