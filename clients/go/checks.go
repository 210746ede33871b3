// The checks of arguments. A value that a node calls malformed would cost its whole batch a second round trip.

package jangbu

import (
	"cmp"
	"math"
	"regexp"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"
)

// pageMax is the most records of one request or response.
const pageMax = 8189

// nameBytesMax is the longest id of a transaction or a refund, and the longest name of an item.
const nameBytesMax = 64

var (
	clusterIDPattern   = regexp.MustCompile(`^[0-9a-f]{32}$`)
	consistencyPattern = regexp.MustCompile(`^(linearizable|local|[1-9][0-9]*(ms|s|m))$`)
)

// checkRecord checks the fields that accounts and transfers share.
func checkRecord(id ID, timestamp Timestamp, isImported bool) error {
	if id.IsZero() {
		return invalid("id", "is missing")
	}
	if timestamp != 0 && !isImported {
		return invalid("timestamp", "is set by the ledger unless the record has the imported flag")
	}
	return cmp.Or(id.check("id"), checkSign("timestamp", timestamp < 0))
}

func (a Amount) check(field string) error { return checkSign(field, a.isNegative) }

// check checks an id that must be a number.
func (id ID) check(field string) error {
	if id.isNamed {
		return invalid(field, "must be a numeric id, because only steps accept names: use the ID of the account")
	}
	return checkSign(field, id.isNegative)
}

// checkInStep checks an account of a step, which may be a number or a name.
func (id ID) checkInStep(field string) error {
	if id.isNamed {
		return checkDeclaredName(field, id.name)
	}
	return id.check(field)
}

func checkSign(field string, isNegative bool) error {
	if isNegative {
		return invalid(field, "must not be negative")
	}
	return nil
}

// checkUnset checks a filter or an option that a kind of call, such as "a void", doesn't support.
func checkUnset(field string, isSet bool, call string) error {
	if isSet {
		return invalid(field, "is not allowed in %s", call)
	}
	return nil
}

// checkIDs checks the ids of a lookup.
func checkIDs(ids []ID) error {
	for _, id := range ids {
		if err := id.check("ids"); err != nil {
			return err
		}
	}
	return checkCount("ids", len(ids))
}

// checkNumbers checks the fields of a transfer whose types can hold more than the ledger accepts.
func (t NewTransfer) checkNumbers() error {
	if t.Timeout < 0 || t.Timeout > math.MaxUint32 {
		return invalid("timeout", "must be between 0 and 2^32 - 1 seconds, got %d", t.Timeout)
	}
	return cmp.Or(
		t.Amount.check("amount"),
		t.Limit.check("limit"),
		t.DebitAccountID.check("debit_account_id"),
		t.CreditAccountID.check("credit_account_id"),
		t.PendingID.check("pending_id"),
		t.OriginalID.check("original_id"),
		t.UserData128.check("user_data_128"),
		checkSign("closed_until", t.ClosedUntil < 0),
		checkSign("effective_at", t.EffectiveAt < 0),
	)
}

// check checks the single values of an item, and those of its sources and splits.
func (i Item) check() error {
	if !i.Amount.IsSet() {
		return invalid("amount", "is missing")
	}
	if i.Name != "" {
		if err := checkName("name", i.Name); err != nil {
			return err
		}
	}
	for index, source := range i.Sources {
		if err := cmp.Or(source.AccountID.checkInStep("account_id"), source.Max.check("max")); err != nil {
			return inElement("sources", index, err)
		}
	}
	for index, split := range i.Splits {
		if err := cmp.Or(split.AccountID.checkInStep("account_id"), split.Amount.check("amount")); err != nil {
			return inElement("splits", index, err)
		}
	}
	return cmp.Or(i.Amount.check("amount"), i.To.checkInStep("to"))
}

// checkFlags checks that a transfer's fields fit its flags.
func (t NewTransfer) checkFlags() error {
	switch {
	case !t.Amount.IsSet() && !t.has(FlagVoidPendingTransfer) && !t.isControl():
		return invalid("amount", "is not set; set it explicitly even if it is 0, or use All in a post or refund")
	case t.has(FlagRefund) && !t.PendingID.IsZero():
		return invalid("pending_id", "must be 0 in a refund; use original_id instead")
	case t.has(FlagRefund) == t.OriginalID.IsZero():
		return invalid("original_id", "is required in a refund, and not allowed otherwise")
	case t.has(FlagSettingLimit) && !t.UserData128.IsZero():
		return invalid("user_data_128", "must be 0 with the setting_limit flag")
	case t.has(FlagSettingLimit) != t.Limit.IsSet():
		return invalid("limit", "is required with the setting_limit flag, and not allowed otherwise")
	case t.has(FlagClosingPeriod) != (t.ClosedUntil != 0):
		return invalid("closed_until", "is required with the closing_period flag, and not allowed otherwise")
	}
	return nil
}

func checkTexts(reference, memo string) error {
	return cmp.Or(checkText("reference", reference, referenceBytesMax), checkText("memo", memo, memoBytesMax))
}

// checkText doesn't quote the text in its error, because errors are logged.
func checkText(field, text string, bytesMax int) error {
	switch {
	case !utf8.ValidString(text):
		return invalid(field, "is not valid UTF-8")
	case len(text) > bytesMax:
		return invalid(field, "must not be longer than %d bytes", bytesMax)
	case strings.ContainsFunc(text, isControlCharacter):
		return invalid(field, "must not contain control characters, line breaks or bidirectional controls")
	}
	return nil
}

func isControlCharacter(r rune) bool {
	return unicode.IsControl(r) || ('\u2028' <= r && r <= '\u202e') || ('\u2066' <= r && r <= '\u2069')
}

// checkName checks the id of a transaction or a refund, or the name of an item. A valid name is safe in a URL.
func checkName(field, name string) error {
	if !isName(name) {
		return invalid(field, "must be 1 to 64 characters from A-Za-z0-9._:- and begin with a letter or digit")
	}
	return nil
}

// checkDeclaredName checks the name of a ledger or an account. A valid name is safe in a URL, and can't be read as a
// number. A node checks the name against the declaration.
func checkDeclaredName(field, name string) error {
	if !isName(name) || name[0] < 'a' || name[0] > 'z' {
		return invalid(field, "must be 1 to 64 characters from A-Za-z0-9._:- and begin with a lowercase letter")
	}
	return nil
}

func checkCount(field string, count int) error {
	if count < 1 || count > pageMax {
		return invalid(field, "has %d elements, but must have 1 to %d", count, pageMax)
	}
	return nil
}

// checkDuration also refuses a number of seconds without its unit, which Go takes for nanoseconds.
func checkDuration(field string, duration time.Duration) error {
	if duration < time.Millisecond || duration > 24*time.Hour {
		return invalid(field, "must be between 1ms and 24h, got %v", duration)
	}
	return nil
}

// isName runs for every step, and so avoids the cost of a regular expression.
func isName(name string) bool {
	for index, c := range name {
		isAlphanumeric := c <= unicode.MaxASCII && (unicode.IsLetter(c) || unicode.IsDigit(c))
		if !isAlphanumeric && (index == 0 || !strings.ContainsRune("._:-", c)) {
			return false
		}
	}
	return name != "" && len(name) <= nameBytesMax
}
