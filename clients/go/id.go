package jangbu

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"math/bits"
	"sync"
	"time"
)

// ID is the 128-bit id of an account or a transfer. Ids can be compared with ==, and used as map keys.
type ID struct {
	number uint128
	// Only IDOf makes a negative id, which every call refuses.
	isNegative bool
	// Only Named makes an id with a name. isNamed distinguishes an empty name, which is an error, from no name.
	isNamed bool
	name    string
}

// Named returns an account's name, such as "wallet:alice", for use in a step or in [Transactions.Statement].
// Everywhere else, the call fails with [ErrInvalidRequest] without sending a request. The result never equals the
// account's numeric id, which [Transactions.Account] returns.
func Named(name string) ID { return ID{isNamed: true, name: name} }

// IDOf returns the id with this number, so a signed database key can be used without conversion. A call with a negative
// id fails with [ErrInvalidRequest] without sending a request.
func IDOf[N integer](number N) ID { return ID{number: magnitude(number), isNegative: number < 0} }

// IDFromBytes returns the id with these big-endian bytes, such as those of a UUID.
func IDFromBytes(bytes [16]byte) ID {
	return ID{number: uint128{binary.BigEndian.Uint64(bytes[:8]), binary.BigEndian.Uint64(bytes[8:])}}
}

// ParseID parses an id from a decimal string.
func ParseID(text string) (ID, error) {
	number, err := parseUint128([]byte(text))
	return ID{number: number}, err
}

// IsZero reports whether the id is 0, which is never a valid record id.
func (id ID) IsZero() bool { return id == ID{} }

// Bytes returns the id's big-endian bytes. A negative id or a name returns the bytes of 0, so that it can't be mistaken
// for another record.
func (id ID) Bytes() [16]byte {
	if id.isNegative {
		return [16]byte{}
	}
	return id.number.bytes()
}

// String returns the id as a decimal string, or the name that was passed to [Named].
func (id ID) String() string {
	if id.isNamed {
		return id.name
	}
	return id.number.withSign(id.isNegative)
}

// MarshalText returns the same text as String.
func (id ID) MarshalText() ([]byte, error) { return []byte(id.String()), nil }

// UnmarshalText parses a decimal string. It refuses a name, so that a user's input can't select a named account.
func (id *ID) UnmarshalText(text []byte) error {
	number, err := parseUint128(text)
	*id = ID{number: number}
	return err
}

// AccountID derives an account id from the application's own key. All Jangbu client libraries derive the same id. The
// secret prevents other clients from claiming the id first, and must contain at least 16 random bytes. Back up the
// secret, and never change it.
//
// Normalize a key that isn't ASCII to Unicode form NFC. This function doesn't check the form, and two forms of the same
// text derive different ids.
func AccountID(secret []byte, ledger uint32, key string) (ID, error) {
	if len(secret) < 16 {
		return ID{}, invalid("secret", "must be at least 16 bytes long")
	}
	mac := hmac.New(sha256.New, secret)
	mac.Write([]byte("jangbu account id v1\x00"))
	mac.Write(binary.BigEndian.AppendUint32(nil, ledger))
	mac.Write([]byte(key))
	id := IDFromBytes([16]byte(mac.Sum(nil)))
	// With bit 127 set and bit 126 cleared, the id is neither 0, nor the maximum, nor reserved.
	id.number.high |= 1 << 63
	id.number.high &^= 1 << 62
	return id, nil
}

var defaultGenerator = NewIDGenerator(time.Now, func(bytes []byte) { rand.Read(bytes) })

// NewID returns a new id made of a 48-bit millisecond timestamp and 80 random bits. Store a transfer's id before you
// send it.
func NewID() ID { return defaultGenerator.Next() }

// IDGenerator generates ids like [NewID], but with a custom clock and source of randomness for tests. It is safe for
// concurrent use.
type IDGenerator struct {
	now        func() time.Time
	fillRandom func([]byte)
	mu         sync.Mutex
	last       uint128
}

// NewIDGenerator returns a generator that uses this clock and this source of random bytes.
func NewIDGenerator(now func() time.Time, fillRandom func([]byte)) *IDGenerator {
	return &IDGenerator{now: now, fillRandom: fillRandom}
}

// Next returns an id that is greater than all earlier ids from this generator, even if the clock jumps backwards.
func (g *IDGenerator) Next() ID {
	g.mu.Lock()
	defer g.mu.Unlock()
	var random [16]byte
	nowMs := min(g.now().UnixMilli(), 1<<48-1)
	if nowMs > int64(g.last.high>>16) {
		g.fillRandom(random[6:])
		random[6] &= 0x7f // leaves room for the steps within this millisecond
		g.last = IDFromBytes(random).number
		g.last.high |= uint64(nowMs) << 16
		return ID{number: g.last}
	}
	// The step is random, so that the next id can't be guessed.
	g.fillRandom(random[12:])
	low, carry := bits.Add64(g.last.low, IDFromBytes(random).number.low, 1)
	g.last = uint128{g.last.high + carry, low}
	return ID{number: g.last}
}
