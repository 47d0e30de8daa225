// Package queue says what becomes of messages that wait for a function: when each is due, and what follows a try. It is
// pure; package node/queue keeps the messages and sends them.
package queue

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/base32"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"
)

// MaxMessage is the maximum size of a message body in bytes.
const MaxMessage = 1 << 20

// Message is what waits for a function: a CloudEvent, whose data is the body.
type Message struct {
	ID     string      `json:"id"`               // the same at each try
	Header http.Header `json:"header,omitempty"` // Content-Type, and attributes of the event like Ce-Type
	Sent   time.Time   `json:"sent"`
	Due    time.Time   `json:"due,omitzero"`     // when to try it next; zero = now
	Tries  int         `json:"tries,omitempty"`  // that count
	Status int         `json:"status,omitempty"` // what the function answered last; 0 = nothing
	Body   []byte      `json:"-"`
}

// Encode returns a message as it is stored: uvarint length and JSON of the fields, body.
func (m *Message) Encode() ([]byte, error) {
	head, err := json.Marshal(m)
	if err != nil {
		return nil, err
	}
	b := binary.AppendUvarint(make([]byte, 0, len(head)+len(m.Body)+3), uint64(len(head)))
	return append(append(b, head...), m.Body...), nil
}

// Decode reads what Encode wrote.
func Decode(b []byte) (*Message, error) {
	size, n := binary.Uvarint(b)
	if n <= 0 || size > uint64(len(b)-n) {
		return nil, errors.New("the stored message is damaged")
	}
	m := &Message{}
	if err := json.Unmarshal(b[n:][:size], m); err != nil {
		return nil, fmt.Errorf("the stored message is damaged: %w", err)
	}
	m.Body = b[n:][size:]
	return m, nil
}

// NewID returns an ID that no other message has.
func NewID() string { return rand.Text() }

// DigestOf returns what a manifest says of a key with which others may send.
func DigestOf(key string) string {
	sum := sha256.Sum256([]byte(key))
	return "sha256:" + hex.EncodeToString(sum[:])
}

// Key returns the key under which a message waits. It is the same for the same id from the same source.
func (m *Message) Key(line string) string {
	sum := sha256.Sum256([]byte(m.Header.Get("Ce-Source") + "\x00" + m.ID))
	return Prefix(line) + base32.HexEncoding.WithPadding(base32.NoPadding).EncodeToString(sum[:16])
}

// Prefix is what the keys of the messages in a line begin with.
func Prefix(line string) string { return line + "/" }

// Dead returns the line of the messages that a function refused to the end.
func Dead(line string) string { return line + ".dead" }

// Live returns the line from which the dead messages of a line came; false = it is none of those.
func Live(line string) (string, bool) { return strings.CutSuffix(line, ".dead") }

const (
	firstPause = time.Second
	pauseGrows = 4
	maxPause   = time.Hour
	maxBusy    = 5 * time.Minute    // between tries that don't count: all that wait are tried and written again
	patience   = 7 * 24 * time.Hour // with answers that don't count
)

// MaxDelay is how long a message may wait before it is tried, or tried again.
const MaxDelay = 30 * 24 * time.Hour

// Pause returns how long to wait after so many tries that failed.
func Pause(tries int) time.Duration {
	d := firstPause
	for ; tries > 1 && d < maxPause; tries-- {
		d *= pauseGrows
	}
	return min(d, maxPause)
}

// Fate is what becomes of a message after a try.
type Fate int

// The fates.
const (
	Done  Fate = iota // the function took it
	Again             // it is tried again when it is due
	Died              // it was refused to the end
)

// After notes the answer to a try, and says what follows. status is 0 if there was none. after is what the function
// asked to wait, 0 = nothing. A message is sent again retry times, if
// that is above 0.
//
// 429 and 503 say that it was not tried at all: the function is busy, or nowhere. Such tries don't count for a week.
func (m *Message) After(status int, after time.Duration, retry int, now time.Time) Fate {
	m.Status = status
	if status/100 == 2 {
		return Done
	}
	pause, age := Pause(m.Tries+1), now.Sub(m.Sent)
	if busy := status == http.StatusTooManyRequests || status == http.StatusServiceUnavailable; busy && age < patience {
		pause = max(min(max(pause, age/2), maxBusy), min(after, MaxDelay))
	} else if m.Tries++; m.Tries > retry {
		return Died
	} else if after > 0 {
		pause = min(after, MaxDelay)
	}
	m.Due = now.Add(pause)
	return Again
}
