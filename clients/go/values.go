// Amounts, balances and times. All of them are decimal strings in JSON.

package jangbu

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"
	"math/big"
	"math/bits"
	"strconv"
	"time"
)

// Amount is a sum of money in a ledger's smallest unit, from 0 to 2^128 - 1. Amounts can be compared with ==.
//
// The zero value means "not set", and differs from Units(0). An omitted amount therefore causes an error instead of
// posting 0.
type Amount struct {
	units uint128
	isSet bool
	// Only Units makes a negative amount, which every call refuses.
	isNegative bool
}

// All means the entire remaining amount in a post or a refund, and as much as the sources can pay in an [Item].
var All = Amount{units: uint128{math.MaxUint64, math.MaxUint64}, isSet: true}

// Units returns an amount in the ledger's smallest unit, such as cents. A call with a negative amount fails with
// [ErrInvalidRequest] without sending a request. Use [ParseAmount] for larger amounts.
func Units(count int64) Amount {
	return Amount{units: magnitude(count), isSet: true, isNegative: count < 0}
}

// ParseAmount parses an amount of up to 128 bits from a decimal string.
func ParseAmount(text string) (Amount, error) {
	units, err := parseUint128([]byte(text))
	return Amount{units: units, isSet: err == nil}, err
}

// IsSet reports whether the amount has a value.
func (a Amount) IsSet() bool { return a.isSet }

// Int64 returns the amount, and whether it is set and fits into an int64.
func (a Amount) Int64() (units int64, ok bool) {
	value := a.BigInt()
	return value.Int64(), a.isSet && value.IsInt64()
}

// BigInt returns the amount as a new integer, which is 0 if the amount isn't set.
func (a Amount) BigInt() *big.Int { return Balance{a.units, a.isNegative}.BigInt() }

// Compare returns -1, 0 or 1 if the amount is less than, equal to or greater than the other amount.
func (a Amount) Compare(other Amount) int { return a.BigInt().Cmp(other.BigInt()) }

// String returns a decimal number, or "" if the amount isn't set.
func (a Amount) String() string {
	if !a.isSet {
		return ""
	}
	return a.units.withSign(a.isNegative)
}

// MarshalText returns the same text as String.
func (a Amount) MarshalText() ([]byte, error) { return []byte(a.String()), nil }

// UnmarshalText parses the output of MarshalText, but refuses a negative amount.
func (a *Amount) UnmarshalText(text []byte) error {
	if len(text) == 0 {
		*a = Amount{}
		return nil
	}
	units, err := parseUint128(text)
	*a = Amount{units: units, isSet: err == nil}
	return err
}

// Balance is an account's credits minus its debits. It may be negative.
type Balance struct {
	units      uint128
	isNegative bool
}

// BalanceOf returns a balance in the ledger's smallest unit. Use [Balance.UnmarshalText] for larger balances.
func BalanceOf(units int64) Balance { return Balance{units: magnitude(units), isNegative: units < 0} }

// Int64 returns the balance, and whether it fits into 64 bits.
func (b Balance) Int64() (units int64, ok bool) {
	value := b.BigInt()
	return value.Int64(), value.IsInt64()
}

// BigInt returns the balance as a new integer.
func (b Balance) BigInt() *big.Int {
	value := b.units.bigInt()
	if b.isNegative {
		value.Neg(value)
	}
	return value
}

// String returns the balance as a decimal string, with a minus sign if it is negative.
func (b Balance) String() string { return b.BigInt().String() }

// MarshalText returns the same text as String.
func (b Balance) MarshalText() ([]byte, error) { return []byte(b.String()), nil }

// UnmarshalText parses the output of MarshalText.
func (b *Balance) UnmarshalText(text []byte) (err error) {
	text, b.isNegative = bytes.CutPrefix(text, []byte("-"))
	b.units, err = parseUint128(text)
	return err
}

// Timestamp is a ledger time, in nanoseconds since 1970. 0 means not set.
type Timestamp int64

// TimestampOf converts a time to a timestamp. A time outside the years 1970 to 2262 is clamped to that range.
func TimestampOf(t time.Time) Timestamp { return Timestamp(max(1, t.Sub(time.Unix(0, 0)))) }

// UTC returns the timestamp as a time.
func (t Timestamp) UTC() time.Time { return time.Unix(0, int64(t)).UTC() }

// MarshalText encodes the value as a decimal string.
func (t Timestamp) MarshalText() ([]byte, error) { return strconv.AppendInt(nil, int64(t), 10), nil }

// UnmarshalText parses a decimal string.
func (t *Timestamp) UnmarshalText(text []byte) error {
	nanoseconds, err := strconv.ParseInt(string(text), 10, 64)
	*t = Timestamp(nanoseconds)
	return err
}

// Instant is a [time.Time] or a [Timestamp]. Nil and the zero values of both types mean not set.
type Instant interface {
	UTC() time.Time
}

// formatInstant returns an instant for a URL or a step, or "" for none. A time is limited to what a node can read.
func formatInstant(instant Instant) string {
	if instant == nil || instant == Timestamp(0) || instant.UTC().IsZero() {
		return ""
	}
	if timestamp, ok := instant.(Timestamp); ok {
		return strconv.FormatInt(int64(timestamp), 10)
	}
	switch t := instant.UTC(); {
	case t.Year() < 1970:
		return "1970-01-01T00:00:00Z"
	case t.Year() >= 9999:
		return "9999-01-01T00:00:00Z"
	default:
		return t.Format(time.RFC3339Nano)
	}
}

type uint128 struct{ high, low uint64 }

// integer has the types in which applications keep their keys.
type integer interface {
	~int | ~int32 | ~int64 | ~uint | ~uint32 | ~uint64
}

// magnitude returns a number without its sign.
func magnitude[N integer](number N) uint128 {
	if number < 0 {
		return uint128{low: -uint64(number)}
	}
	return uint128{low: uint64(number)}
}

func parseUint128(text []byte) (uint128, error) {
	var number uint128
	isValid := len(text) > 0
	for _, character := range text {
		digit := uint64(character - '0')
		overflow, high := bits.Mul64(number.high, 10)
		spill, low := bits.Mul64(number.low, 10)
		low, carry := bits.Add64(low, digit, 0)
		high, carry = bits.Add64(high, spill, carry)
		isValid = isValid && digit <= 9 && overflow == 0 && carry == 0
		number = uint128{high, low}
	}
	if !isValid {
		return uint128{}, fmt.Errorf("jangbu: %.50q is not a decimal number from 0 to 2^128 - 1", text)
	}
	return number, nil
}

func (n uint128) String() string {
	if n.high == 0 {
		return strconv.FormatUint(n.low, 10)
	}
	const divisor = 1e19 // the greatest power of ten in 64 bits
	low, lastDigits := bits.Div64(n.high%divisor, n.low, divisor)
	return fmt.Sprintf("%s%019d", uint128{n.high / divisor, low}.String(), lastDigits)
}

func (n uint128) withSign(isNegative bool) string {
	if isNegative {
		return "-" + n.String()
	}
	return n.String()
}

func (n uint128) bytes() (bigEndian [16]byte) {
	binary.BigEndian.PutUint64(bigEndian[:8], n.high)
	binary.BigEndian.PutUint64(bigEndian[8:], n.low)
	return bigEndian
}

func (n uint128) bigInt() *big.Int {
	bigEndian := n.bytes()
	return new(big.Int).SetBytes(bigEndian[:])
}
