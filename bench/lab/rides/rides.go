// The load generator of `jangbu-lab overload` for Go. ../src/overload/generator.rs has the protocol.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"strings"
	"sync"
	"time"

	"jangbu"
)

const (
	ledgerID    = 700
	fare        = 2000
	holdTimeout = time.Hour
)

var splits = []jangbu.Split{
	{AccountID: jangbu.IDOf(1), Code: 2, Amount: jangbu.Units(400)},
	{AccountID: jangbu.IDOf(2), Code: 3, Amount: jangbu.Units(100)},
}

// errorNames has the names that the other libraries give to the errors of a step.
var errorNames = map[error]string{
	jangbu.ErrInvalidRequest: "InvalidRequest",
	jangbu.ErrNotAllowed:     "NotAllowed",
	jangbu.ErrRefused:        "StepRefused",
	jangbu.ErrHoldEnded:      "HoldEnded",
	jangbu.ErrAlreadyBooked:  "AlreadyBooked",
	jangbu.ErrOverloaded:     "Overloaded",
	jangbu.ErrUnavailable:    "Unavailable",
	jangbu.ErrOutcomeUnknown: "OutcomeUnknown",
}

type ride struct {
	dueMs         int64
	client        int
	id            string
	rider, driver uint64
}

func main() {
	var ledgers []jangbu.Transactions
	for _, nodes := range os.Args[1:] {
		client, err := jangbu.NewClient(jangbu.Config{
			Nodes:  strings.Split(nodes, ","),
			CAFile: os.Getenv("JANGBU_CA"),
			Token:  os.Getenv("JANGBU_TOKEN"),
		})
		if err != nil {
			log.Fatal(err)
		}
		ledgers = append(ledgers, client.Transactions(ledgerID))
	}

	var plan []ride
	lines := bufio.NewScanner(os.Stdin)
	for lines.Scan() {
		if lines.Text() == "run" {
			fmt.Print(strings.Join(run(ledgers, plan), ""))
			plan = nil
			continue
		}
		var r ride
		if _, err := fmt.Sscan(lines.Text(), &r.dueMs, &r.client, &r.id, &r.rider, &r.driver); err != nil {
			log.Fatal(err)
		}
		plan = append(plan, r)
	}
}

// run starts each ride when it is due, and returns the results when all rides have ended.
func run(ledgers []jangbu.Transactions, plan []ride) []string {
	results := make([]string, len(plan))
	var rides sync.WaitGroup
	began := time.Now()
	for index, r := range plan {
		time.Sleep(time.Duration(r.dueMs)*time.Millisecond - time.Since(began))
		rides.Add(1)
		go func() {
			defer rides.Done()
			results[index] = r.book(ledgers[r.client], began)
		}()
	}
	rides.Wait()
	return results
}

func (r ride) book(ledger jangbu.Transactions, began time.Time) string {
	ctx := context.Background()
	startedMs := time.Since(began).Milliseconds()
	sources := []jangbu.Source{{AccountID: jangbu.IDOf(r.rider)}}
	held := []jangbu.Item{{Amount: jangbu.Units(fare), Code: 1, Sources: sources, To: jangbu.IDOf(r.driver)}}
	hold := outcomeOf(ledger.Hold(ctx, r.id, held, holdTimeout))
	capture := "-"
	if hold == "ok" {
		capture = outcomeOf(ledger.Capture(ctx, r.id, []jangbu.Item{{Amount: jangbu.Units(fare), Splits: splits}}))
	}
	return fmt.Sprintln(r.dueMs, startedMs, time.Since(began).Milliseconds(), hold, capture)
}

func outcomeOf(_ jangbu.StepResult, err error) string {
	if err == nil {
		return "ok"
	}
	var failure *jangbu.Error
	if !errors.As(err, &failure) || errorNames[failure.Kind] == "" {
		log.Fatal(err)
	}
	if failure.IsLocal {
		return "OverloadedLocally"
	}
	return errorNames[failure.Kind]
}
