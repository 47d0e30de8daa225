// Package queueformat defines the storage format, CloudEvents encoding and retry policy of queue messages. It does no
// I/O; package node/trigger/queue stores and delivers the messages.
//
// A parameter named line is the name of a queue.
package queueformat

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

// Message is a queued CloudEvent. Body holds the event's data.
type Message struct {
	ID     string      `json:"id"`               // the same for every attempt
	Header http.Header `json:"header,omitempty"` // Content-Type and event attributes such as Ce-Type
	Sent   time.Time   `json:"sent"`
	Due    time.Time   `json:"due,omitzero"`     // time of the next attempt; zero means immediately
	Tries  int         `json:"tries,omitempty"`  // failed attempts that count against the retry limit
	Status int         `json:"status,omitempty"` // HTTP status of the last attempt, or 0
	Leased bool        `json:"leased,omitempty"` // an attempt is in progress, and keeps moving Due
	Body   []byte      `json:"-"`
}

// Encode returns the stored form of a message: the length of the JSON metadata as a uvarint, the metadata, and
// the body.
func (m *Message) Encode() ([]byte, error) {
	head, err := json.Marshal(m)
	if err != nil {
		return nil, err
	}
	b := binary.AppendUvarint(make([]byte, 0, len(head)+len(m.Body)+3), uint64(len(head)))
	return append(append(b, head...), m.Body...), nil
}

// Decode parses the output of Encode.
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

// NewID returns a random message ID.
func NewID() string { return rand.Text() }

// DigestOf returns the digest of an external sender's key, as it appears in a manifest.
func DigestOf(key string) string {
	sum := sha256.Sum256([]byte(key))
	return "sha256:" + hex.EncodeToString(sum[:])
}

// Key returns the storage key of the message in a queue. Messages with the same ID and source have the same key,
// which is how duplicates are detected.
func (m *Message) Key(line string) string {
	sum := sha256.Sum256([]byte(m.Header.Get("Ce-Source") + "\x00" + m.ID))
	return Prefix(line) + base32.HexEncoding.WithPadding(base32.NoPadding).EncodeToString(sum[:16])
}

// Prefix returns the common prefix of a queue's storage keys.
func Prefix(line string) string { return line + "/" }

// Dead returns the name of a queue's dead-letter queue.
func Dead(line string) string { return line + ".dead" }

// Live is the inverse of Dead. It reports whether line is a dead-letter queue.
func Live(line string) (string, bool) { return strings.CutSuffix(line, ".dead") }

const (
	initialBackoff            = time.Second
	backoffFactor             = 4
	maxBackoff                = time.Hour
	maxBackoffAfter429Or503   = 5 * time.Minute    // backoff after 429 or 503; not shorter, because each retry rewrites the message
	maxAgeForUncountedRetries = 7 * 24 * time.Hour // message age until which 429 and 503 do not count as attempts
)

// MaxDelay is the longest delay that can be requested for a delivery or a retry.
const MaxDelay = 30 * 24 * time.Hour

// Pause returns the backoff after the given number of failed attempts.
func Pause(tries int) time.Duration {
	d := initialBackoff
	for ; tries > 1 && d < maxBackoff; tries-- {
		d *= backoffFactor
	}
	return min(d, maxBackoff)
}

// Outcome is the outcome of a delivery attempt.
type Outcome int

// Outcomes of a delivery attempt.
const (
	Done  Outcome = iota // acknowledged
	Again                // to be retried at Message.Due
	Died                 // dead-lettered
)

// After records the response to an attempt and returns the outcome. status is 0 if there was no response, after
// is the delay that the function requested or 0, and retry is the maximum number of retries.
//
// The statuses 429 and 503 mean that the function was busy or unavailable. They do not count as attempts until
// the message is a week old, or throttling a function would dead-letter its messages.
func (m *Message) After(status int, after time.Duration, retry int, now time.Time) Outcome {
	m.Status = status
	if status/100 == 2 {
		return Done
	}

	pause, age := Pause(m.Tries+1), now.Sub(m.Sent)
	if busy := status == http.StatusTooManyRequests || status == http.StatusServiceUnavailable; busy && age < maxAgeForUncountedRetries {
		pause = max(min(max(pause, age/2), maxBackoffAfter429Or503), min(after, MaxDelay))
	} else {
		m.Tries++
		if m.Tries > retry {
			return Died
		}
		if after > 0 {
			pause = min(after, MaxDelay)
		}
	}

	m.Due = now.Add(pause)
	return Again
}
