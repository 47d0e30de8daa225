package pagefile

import (
	"bufio"
	"errors"
	"time"

	"github.com/fxamacker/cbor/v2"

	"github.com/perigee-edge/perigee/internal/reqctx/bookmark"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
	"github.com/perigee-edge/perigee/storage/sqldb/tenant"
)

// A stream is a POST request whose body and response both stay open. Its URL carries an opening as JSON, and the response
// starts with the reply to that first opBegin. Afterwards the client sends requests, and the primary replies in order to
// those that have a reply. Each frame is its length as a varint, followed by CBOR. An empty frame is a sign of life.

const (
	openingParameter = "open"
	maxFrameBytes    = 2 << 20

	// The primary sends a sign of life this often while it works on a request. A client gives up after stallTimeout without one.
	heartbeatInterval = time.Second
	stallTimeout      = heartbeatInterval + group.SilenceLimit

	maxReadPages = 128
	// maxPushedPages bounds the recently changed pages that accompany the reply to opBegin.
	maxPushedPages = 32
	// maxListedPages bounds reply.Unconfirmed.
	maxListedPages = 1 << 14
)

type opening struct {
	Options pagedb.Options `json:"options"`
	Begin   beginning      `json:"begin"`
	Tenant  *tenantOpening `json:"tenant,omitempty"`
}

// beginning is the argument of opBegin.
type beginning struct {
	Write bool `json:"write,omitempty" cbor:"1,keyasint,omitempty"`
	// Proof spares the transaction a Barrier.
	Proof replica.Proof `json:"proof,omitzero" cbor:"20,keyasint"`
	// History and Version describe the client's cache.
	History uint64 `json:"history,omitempty" cbor:"3,keyasint,omitempty"`
	Version uint64 `json:"version,omitempty" cbor:"4,keyasint,omitempty"`
	// Watched says that the client sends signs of life for as long as the stream lasts. See pagedb.File.KeepAlive.
	Watched bool `json:"watched,omitempty" cbor:"10,keyasint,omitempty"`
}

type operation uint8

// The operations. After a failed opWrite or opTruncate, the transaction's later replies report that error.
const (
	opBegin    operation = 1 // ends the previous transaction, if there is one
	opReserve  operation = 2
	opRead     operation = 3 // up to Count pages from Number
	opWrite    operation = 4 // no reply
	opTruncate operation = 5 // to Count pages; no reply
	opCommit   operation = 6 // the reply waits for the commit
	opEnd      operation = 7 // no reply
	opWait     operation = 8 // the reply waits until everything that the file has read is committed
)

type request struct {
	Op     operation `cbor:"1,keyasint"`
	Begin  beginning `cbor:"2,keyasint,omitzero"`
	Number uint32    `cbor:"3,keyasint,omitempty"`
	Count  uint32    `cbor:"4,keyasint,omitempty"`
	Data   []byte    `cbor:"5,keyasint,omitempty"`
}

type reply struct {
	Code    int      `cbor:"1,keyasint,omitempty"` // the error's index in knownErrors
	Message string   `cbor:"2,keyasint,omitempty"` // "" for success
	Numbers []uint32 `cbor:"3,keyasint,omitempty"` // of the pages in Data
	Data    []byte   `cbor:"4,keyasint,omitempty"`

	Confirmation *replica.Confirmation `cbor:"20,keyasint,omitempty"` // of opBegin, opCommit and opWait
	// Position accompanies Confirmation, and includes all that the file has read or committed.
	Position bookmark.Position `cbor:"21,keyasint,omitzero"`

	// Only opBegin sets the remaining fields. See pagedb.Delta.
	Pages       uint32   `cbor:"5,keyasint,omitempty"`
	History     uint64   `cbor:"6,keyasint,omitempty"`
	Version     uint64   `cbor:"7,keyasint,omitempty"`
	Changed     []uint32 `cbor:"8,keyasint,omitempty"`
	Reset       bool     `cbor:"9,keyasint,omitempty"`
	Unconfirmed []uint32 `cbor:"10,keyasint,omitempty"`
	Uncacheable bool     `cbor:"11,keyasint,omitempty"` // Unconfirmed would be too long, and stands for all pages
	CopyHistory uint64   `cbor:"12,keyasint,omitempty"`
	Pending     bool     `cbor:"13,keyasint,omitempty"` // see link.beganOnPending

	Redirect *tenant.Redirect `cbor:"14,keyasint,omitempty"` // the error, if it is one
}

// errOtherPrimary means that a transaction could not begin on this stream, but may on a new one.
var errOtherPrimary = errors.New("the primary has changed")

// knownErrors are the errors that a reply identifies. An error that wraps several gets the first.
var knownErrors = []error{
	nil, errOtherPrimary, pagedb.ErrUnknown, pagedb.ErrFull, pagedb.ErrAborted, pagedb.ErrBusy, pagedb.ErrTimeout, pagedb.ErrInvalid,
	pagedb.ErrOtherSchema,
}

func replyOf(err error) *reply {
	if err == nil {
		return &reply{}
	}
	r := &reply{Message: err.Error()}
	r.Redirect, _ = errors.AsType[*tenant.Redirect](err)
	for code, known := range knownErrors {
		if r.Code == 0 && errors.Is(err, known) {
			r.Code = code
		}
	}
	return r
}

func (r *reply) err() error {
	if r.Message == "" {
		return nil
	}
	if r.Redirect != nil {
		return r.Redirect
	}
	e := remoteError{text: r.Message}
	if r.Code > 0 && r.Code < len(knownErrors) {
		e.known = knownErrors[r.Code]
	}
	return e
}

type remoteError struct {
	text  string
	known error
}

func (e remoteError) Error() string { return e.text }
func (e remoteError) Unwrap() error { return e.known }

var heartbeat = []byte{0}

func appendFrame(out []byte, message any) []byte {
	data, _ := cbor.Marshal(message) // all fields can be encoded
	return group.AppendField(out, data)
}

// readFrame reads the next message. It calls alive when a frame begins.
func readFrame(in *bufio.Reader, message any, alive func()) error {
	for {
		if _, err := in.Peek(1); err != nil {
			return err
		}
		alive()
		data, err := group.ReadField(in, maxFrameBytes)
		if err != nil {
			return err
		}
		if len(data) > 0 {
			return cbor.Unmarshal(data, message)
		}
	}
}
