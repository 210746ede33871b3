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

// ID is the 128-bit id of an account or a transfer. Ids can be compared with ==, and be the keys of a map.
type ID struct {
	number uint128
	// Only IDOf makes a negative id, which every call refuses.
	isNegative bool
}

// IDOf returns the id with this number, which may be a signed key of a database and needs no conversion. A call with a
// negative id fails with [ErrInvalidRequest], and sends nothing.
func IDOf[N integer](number N) ID { return ID{number: magnitude(number), isNegative: number < 0} }

// IDFromBytes returns the id with these big-endian bytes, such as those of a UUID.
func IDFromBytes(bytes [16]byte) ID {
	return ID{number: uint128{binary.BigEndian.Uint64(bytes[:8]), binary.BigEndian.Uint64(bytes[8:])}}
}

// ParseID reads an id from decimal digits.
func ParseID(text string) (ID, error) {
	number, err := parseUint128([]byte(text))
	return ID{number: number}, err
}

// IsZero reports whether the id is 0, which no record has.
func (id ID) IsZero() bool { return id == ID{} }

// Bytes returns the id's big-endian bytes. A negative id has the bytes of 0, so that they name no other record.
func (id ID) Bytes() [16]byte {
	if id.isNegative {
		return [16]byte{}
	}
	return id.number.bytes()
}

// String returns decimal digits.
func (id ID) String() string { return id.number.withSign(id.isNegative) }

// MarshalText returns decimal digits.
func (id ID) MarshalText() ([]byte, error) { return []byte(id.String()), nil }

// UnmarshalText reads decimal digits.
func (id *ID) UnmarshalText(text []byte) error {
	number, err := parseUint128(text)
	*id = ID{number: number}
	return err
}

// AccountID derives an account's id from the application's own key, as every library of Jangbu does. The secret has at
// least 16 random bytes, and keeps other clients from taking the id first. Back the secret up, and never change it.
func AccountID(secret []byte, ledger uint32, key string) (ID, error) {
	if len(secret) < 16 {
		return ID{}, invalid("secret", "must have at least 16 bytes")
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

// NewID returns a new id from 48 bits of milliseconds and 80 random bits. Store a transfer's id before you send it.
func NewID() ID { return defaultGenerator.Next() }

// IDGenerator makes ids as [NewID] does, but from a test's clock and randomness. It is safe for concurrent use.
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

// Next returns an id above all earlier ids of the generator, even if the clock has jumped back.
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
