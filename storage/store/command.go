package store

import (
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/fxamacker/cbor/v2"
)

// Command is a list of operations that succeed or fail together. Its CBOR encoding is stored in the log and sent between
// nodes. An operation or field that older replicas would not understand may be used only after all members are upgraded.
type Command struct {
	ID   RequestID `cbor:"1,keyasint"`
	Time int64     `cbor:"2,keyasint"` // the leader's clock, in Unix milliseconds
	Ops  []Op      `cbor:"3,keyasint"`

	// Term, unless it is 0, is the only Raft term in which the command may be proposed. It is not stored.
	Term uint64 `cbor:"-"`
}

// MaxCommandBytes limits the encoding of a Command, so that it fits into one message and its values into a snapshot.
const MaxCommandBytes = 16 << 20

// RequestID identifies a write across retries. It starts with its creation time, so IDs are stored in order and old ones
// can be forgotten.
type RequestID [16]byte

// RequestLifetime is how long a RequestID is valid. A Command with an older ID fails, because it might be a duplicate.
const RequestLifetime = 2 * time.Minute

// NewRequestID returns a unique ID.
func NewRequestID(now time.Time) (id RequestID) {
	binary.BigEndian.PutUint64(id[:], uint64(now.UnixMilli())<<16)
	_, _ = rand.Read(id[6:]) // never fails
	return id
}

func (id RequestID) time() time.Time {
	return time.UnixMilli(int64(binary.BigEndian.Uint64(id[:]) >> 16))
}

// OpKind says what an Op does.
type OpKind uint8

// The kinds of Op. Their values are stored. Each Extension adds its own.
const (
	OpPut        OpKind = 1  // write Value and Type
	OpDelete     OpKind = 2  // write a tombstone if the key has a value
	OpAdd        OpKind = 3  // add Delta to an integer; Type applies unless the key already has an expiry
	OpCheck      OpKind = 4  // only evaluate the conditions, against the state before the Command
	OpInsert     OpKind = 5  // like OpPut, but skipped if the key has a value or a tombstone without a Type
	OpTombstone  OpKind = 6  // write a tombstone with Type, even if the key has no value
	OpConfigure  OpKind = 7  // set the bucket's Limits and mark it as declared
	OpRetire     OpKind = 8  // mark the bucket as no longer declared
	OpDrop       OpKind = 9  // delete the bucket
	OpSweep      OpKind = 10 // free some of the space of expired entries and dropped buckets
	OpSetPrimary OpKind = 11 // set Settings.Primary to Key, Chooser to Type and the rest to the PrimaryDetails in Value; IfMatch applies to Chooser
)

// Op is one operation of a Command.
type Op struct {
	Kind        OpKind   `cbor:"1,keyasint"`
	Bucket      string   `cbor:"2,keyasint,omitempty"`
	Limits      Limits   `cbor:"3,keyasint,omitempty"` // for creating the bucket if it does not exist
	Key         string   `cbor:"4,keyasint,omitempty"`
	Type        string   `cbor:"5,keyasint,omitempty"`
	Value       []byte   `cbor:"6,keyasint,omitempty"`
	Delta       int64    `cbor:"7,keyasint,omitempty"`
	Quiet       bool     `cbor:"8,keyasint,omitempty"`
	IfMatch     []string `cbor:"9,keyasint,omitempty"` // entity tags or "*", as in HTTP
	IfNoneMatch []string `cbor:"10,keyasint,omitempty"`

	Pages *PageChange `cbor:"11,keyasint,omitempty"`
	Blob  *BlobOp     `cbor:"12,keyasint,omitempty"`

	Owners *OwnerOp `cbor:"14,keyasint,omitempty"`
}

// Failure is the reason that a Command changed nothing.
type Failure uint8

// The failures of a Command. Their values are stored.
const (
	Succeeded       Failure = 0
	ConditionFailed Failure = 1
	NotInteger      Failure = 2
	Overflow        Failure = 3
	BucketFull      Failure = 4
	RequestExpired  Failure = 5

	GroupClosed Failure = 255 // see CloseOp
)

// Result is the outcome of a Command.
type Result struct {
	Failure Failure `cbor:"1,keyasint,omitempty"`
	Failed  int     `cbor:"2,keyasint,omitempty"` // index of the Op that failed
	// Ops has an element for each Op up to the last one that is a put, a delete, an add or part of an Extension. After a
	// failure, it has one element, which describes the current value of the key of the failed Op.
	Ops []OpResult `cbor:"3,keyasint,omitempty"`
}

// OpResult describes a key after an Op.
type OpResult struct {
	Version Version `cbor:"1,keyasint"`           // zero if nothing was written
	Time    int64   `cbor:"2,keyasint,omitempty"` // of the current value after ConditionFailed, in Unix milliseconds
	Number  int64   `cbor:"3,keyasint,omitempty"` // the sum of OpAdd, or the size limit after BucketFull
}

// decoder accepts any bytes in strings, because HTTP headers need not be UTF-8.
var decoder, _ = cbor.DecOptions{
	UTF8:              cbor.UTF8DecodeInvalid,
	ExtraReturnErrors: cbor.ExtraDecErrorUnknownField,
	MaxArrayElements:  1 << 24,
}.DecMode() // the options are valid

// SetTime dates the command. If the clock is not trusted, a command that only frees space gets a time at which nothing has
// expired yet. A large transaction cannot do without OpTidyDatabase, which would also delete old history and undo points.
func (c *Command) SetTime(now time.Time, trusted bool) {
	c.Time = now.UnixMilli()
	if !trusted && len(c.Ops) == 1 && c.Ops[0].Kind.onlyFreesSpace() {
		c.Time = beforeAnyExpiry
	}
}

func (k OpKind) onlyFreesSpace() bool { return k == OpTidyDatabase || k == OpSweep || k == OpBlobSweep }

// beforeAnyExpiry is not 0, because a stored time of 0 means none.
const beforeAnyExpiry = 1

// ProposedAt returns the command's place in time, for backups.
func (c *Command) ProposedAt() time.Time {
	if c.Time == beforeAnyExpiry {
		return c.ID.time()
	}
	return time.UnixMilli(c.Time)
}

// Encode returns the command's stored form.
func (c *Command) Encode() []byte {
	data, _ := cbor.Marshal(c) // all fields can be encoded
	return data
}

// DecodeCommand parses the result of Encode.
func DecodeCommand(data []byte) (*Command, error) {
	c := &Command{}
	if err := decoder.Unmarshal(data, c); err != nil {
		return nil, fmt.Errorf("decode command: %w", err)
	}
	if err := c.Validate(); err != nil {
		return nil, fmt.Errorf("decode command: %w: upgrade this node", err)
	}
	return c, nil
}

// Validate returns an error if this release cannot apply the command.
func (c *Command) Validate() error {
	for _, op := range c.Ops {
		if e := extensionOf(op.Kind); e != nil {
			if err := e.validate(&op); err != nil {
				return err
			}
		} else if op.Kind < OpPut || op.Kind > OpSetPrimary {
			return fmt.Errorf("unknown operation %d", op.Kind)
		}
	}
	return nil
}

// Grows reports whether the command may need more disk space. Deletes and tombstones make room.
func (c *Command) Grows() bool {
	return slices.ContainsFunc(c.Ops, func(op Op) bool {
		e := extensionOf(op.Kind)
		writesValue := op.Kind == OpPut || op.Kind == OpAdd || op.Kind == OpInsert
		return writesValue || (e != nil && e.grows(&op))
	})
}

// IsUserWrite reports whether the operation changes a function's data, as opposed to maintaining the database.
func (op *Op) IsUserWrite() bool {
	e := extensionOf(op.Kind)
	return op.Kind <= OpTombstone || (e != nil && e.isUserWrite(op))
}

// Matches reports whether a list of entity tags selects a value, which may be nil (RFC 9110, section 13.1).
func Matches(tags []string, current *Entry) bool {
	if current == nil || len(tags) == 0 {
		return false
	}
	return slices.Contains(tags, "*") || slices.Contains(tags, current.Version.ETag())
}

// Evaluate returns the entry that a put, delete, add or check writes, given the key's current value or nil. The entry is
// nil if there is nothing to write. It has no version or time yet.
func (op *Op) Evaluate(current *Entry) (*Entry, OpResult, Failure) {
	if (len(op.IfMatch) > 0 && !Matches(op.IfMatch, current)) || Matches(op.IfNoneMatch, current) {
		if current == nil {
			return nil, OpResult{}, ConditionFailed
		}
		return nil, OpResult{Version: current.Version, Time: current.Time.UnixMilli()}, ConditionFailed
	}
	e := &Entry{
		Key:     op.Key,
		Type:    op.Type,
		Quiet:   op.Quiet,
		Value:   op.Value,
		Size:    len(op.Value),
		Removed: op.Kind == OpDelete || op.Kind == OpTombstone,
	}
	switch {
	case op.Kind == OpCheck, op.Kind == OpDelete && current == nil:
		return nil, OpResult{}, Succeeded
	case op.Kind != OpAdd:
		return e, OpResult{}, Succeeded
	}
	sum := op.Delta
	if current != nil {
		old, err := strconv.ParseInt(strings.TrimSpace(string(current.Value)), 10, 64)
		if err != nil {
			return nil, OpResult{}, NotInteger
		}
		sum += old
		if (sum > old) != (op.Delta > 0) {
			return nil, OpResult{}, Overflow
		}
		if _, expires := Expiry(current.Type); expires { // a counter for a time window keeps its deadline
			e.Type = current.Type
		}
	}
	e.Value = strconv.AppendInt(nil, sum, 10)
	e.Size = len(e.Value)
	return e, OpResult{Number: sum}, Succeeded
}
