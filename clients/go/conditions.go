// The conditions that make a step depend on the balances of accounts.

package jangbu

import "cmp"

// Condition is a condition on one account in a step's ledger, which may be [Named]. Pass it to a step with
// [WithConditions].
//
// [MinBalance], [MaxBalance], [MaxDebits] and [MaxCredits] return bounds, which are inclusive, and are checked after
// the step's last leg. [Unchanged] is checked before the step's first leg.
type Condition struct {
	sent sentCondition
}

// WithConditions makes a payment, a hold, a capture or a refund fail with [ErrRefused] unless all conditions are met. A
// step may have up to eight conditions. A retried step returns its stored result, regardless of its conditions.
func WithConditions(conditions ...Condition) StepOption {
	return func(body *stepBody) {
		for _, condition := range conditions {
			body.Conditions = append(body.Conditions, condition.sent)
		}
	}
}

// MinBalance requires that the account's posted credits minus its posted and pending debits are at least the bound.
func MinBalance(accountID ID, bound Balance) Condition {
	return Condition{sentCondition{AccountID: accountID, MinBalance: &bound}}
}

// MaxBalance requires that the account's posted and pending credits minus its posted debits are at most the bound.
func MaxBalance(accountID ID, bound Balance) Condition {
	return Condition{sentCondition{AccountID: accountID, MaxBalance: &bound}}
}

// MaxDebits requires that the total posted and pending debits since the account was created don't exceed the bound.
func MaxDebits(accountID ID, bound Amount) Condition {
	return Condition{sentCondition{AccountID: accountID, MaxDebits: &bound}}
}

// MaxCredits requires that the total posted and pending credits since the account was created don't exceed the bound.
func MaxCredits(accountID ID, bound Amount) Condition {
	return Condition{sentCondition{AccountID: accountID, MaxCredits: &bound}}
}

// Unchanged requires that an account's four totals still match those returned by [Client.GetAccount].
func Unchanged(account Account) Condition {
	expected := expectedBalances{
		DebitsPending:  account.DebitsPending,
		DebitsPosted:   account.DebitsPosted,
		CreditsPending: account.CreditsPending,
		CreditsPosted:  account.CreditsPosted,
	}
	return Condition{sentCondition{AccountID: account.ID, Unchanged: &expected}}
}

// sentCondition is the JSON of a condition. Only one of its pointers is set.
type sentCondition struct {
	AccountID  ID                `json:"account_id"`
	MinBalance *Balance          `json:"min_balance,omitzero"`
	MaxBalance *Balance          `json:"max_balance,omitzero"`
	MaxDebits  *Amount           `json:"max_debits,omitzero"`
	MaxCredits *Amount           `json:"max_credits,omitzero"`
	Unchanged  *expectedBalances `json:"unchanged,omitzero"`
}

type expectedBalances struct {
	DebitsPending  Amount `json:"debits_pending"`
	DebitsPosted   Amount `json:"debits_posted"`
	CreditsPending Amount `json:"credits_pending"`
	CreditsPosted  Amount `json:"credits_posted"`
}

func (c sentCondition) check() error {
	if c.AccountID.IsZero() {
		return invalid("account_id", "is missing")
	}
	return cmp.Or(
		c.AccountID.checkInStep("account_id"),
		checkBound("max_debits", c.MaxDebits),
		checkBound("max_credits", c.MaxCredits),
	)
}

// checkBound checks a bound on an account's debits or credits. The bound is nil in a condition of another kind.
func checkBound(field string, bound *Amount) error {
	if bound == nil {
		return nil
	}
	if !bound.IsSet() {
		return invalid(field, "is missing")
	}
	return bound.check(field)
}
