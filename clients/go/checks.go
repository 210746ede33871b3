// The checks of arguments. A value that a node calls malformed would cost its whole batch a second round trip.

package jangbu

import (
	"cmp"
	"regexp"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"
)

// pageMax is the most records of one request or response.
const pageMax = 8189

var (
	clusterIDPattern   = regexp.MustCompile(`^[0-9a-f]{32}$`)
	consistencyPattern = regexp.MustCompile(`^(linearizable|local|[1-9][0-9]*(ms|s|m))$`)
	namePattern        = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._:-]{0,63}$`)
)

// checkRecord checks the fields that accounts and transfers share.
func checkRecord(id ID, timestamp Timestamp, isImported bool) error {
	if id.IsZero() {
		return invalid("id", "is missing")
	}
	if timestamp != 0 && !isImported {
		return invalid("timestamp", "is set by the ledger, unless the record has the flag imported")
	}
	return nil
}

// checkFlags checks that a transfer's fields fit its flags.
func (t NewTransfer) checkFlags() error {
	switch {
	case !t.Amount.IsSet() && !t.has(FlagVoidPendingTransfer) && !t.isControl():
		return invalid("amount", "is not set; set it even if it is 0, or to All in a post or a refund")
	case t.has(FlagRefund) && !t.PendingID.IsZero():
		return invalid("pending_id", "must be 0 in a refund, which names its original_id")
	case t.has(FlagRefund) == t.OriginalID.IsZero():
		return invalid("original_id", "must be set in a refund, and only there")
	case t.has(FlagSettingLimit) && !t.UserData128.IsZero():
		return invalid("user_data_128", "must be 0 with the flag setting_limit")
	case t.has(FlagSettingLimit) != t.Limit.IsSet():
		return invalid("limit", "must be set with the flag setting_limit, and only there")
	case t.has(FlagClosingPeriod) != (t.ClosedUntil != 0):
		return invalid("closed_until", "must be set with the flag closing_period, and only there")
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
		return invalid(field, "must not have control characters, line breaks or bidirectional controls")
	}
	return nil
}

func isControlCharacter(r rune) bool {
	return unicode.IsControl(r) || ('\u2028' <= r && r <= '\u202e') || ('\u2066' <= r && r <= '\u2069')
}

// checkName checks the id of a transaction or a refund, or the name of an item. A valid name is safe in a URL.
func checkName(field, name string) error {
	if !namePattern.MatchString(name) {
		return invalid(field, "must have 1 to 64 characters of A-Za-z0-9._:- and begin with a letter or a digit")
	}
	return nil
}

func checkCount(field string, count int) error {
	if count < 1 || count > pageMax {
		return invalid(field, "has %d elements; 1 to %d are allowed", count, pageMax)
	}
	return nil
}

// checkDuration also refuses a number of seconds without its unit, which Go takes for nanoseconds.
func checkDuration(field string, duration time.Duration) error {
	if duration < time.Millisecond || duration > 24*time.Hour {
		return invalid(field, "is %v, and must be from 1ms to 24h", duration)
	}
	return nil
}
