package nats

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"strconv"
	"sync"
	"time"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/perigee-edge/perigee"
)

// Info is the metadata stored with a bucket. This package interprets only Limits.
type Info struct {
	Function string               `json:"function"`
	Name     string               `json:"name"`
	Limits   perigee.BucketLimits `json:"limits"`
	Number   uint64               `json:"number"`            // generation of the primary whose writes the bucket contains
	Copied   uint64               `json:"copied,omitempty"`  // on a standby: the next sequence number to copy from the primary, as of this update
	Noted    int64                `json:"noted,omitempty"`   // when Copied was written, in Unix seconds; 0 if unknown
	Partial  bool                 `json:"partial,omitempty"` // on a standby: the initial copy has never completed
	Role     string               `json:"role,omitempty"`    // defined by the caller
	Since    int64                `json:"since"`             // when the role began, in Unix seconds
	Removed  int64                `json:"removed,omitempty"` // when the bucket stopped being used; 0 while it is in use
}

// Bucket is a set of keys with values. Its methods are safe for concurrent use.
type Bucket struct {
	engine *Engine
	id     string // name of the bucket's stream

	info Info

	dir                    blockDir
	health                 bucketHealth
	filtersTooWideForIndex sync.Map // filters that match too many keys for the server's index; cached because finding out costs as much as counting them
}

var (
	// ErrNone is returned if a key has no entry.
	ErrNone = errors.New("there is no such key")
	// ErrFull is returned if a write would exceed the bucket's size limit.
	ErrFull = errors.New("the bucket is full")
)

const infoMetadataKey = "perigee"

// Create creates an empty bucket.
func (e *Engine) Create(info Info) (*Bucket, error) {
	e.createMu.Lock()
	defer e.createMu.Unlock()
	id := info.Function + "_" + info.Name + "_" + strconv.FormatInt(time.Now().UnixMilli(), 36)
	for e.bucketByID(id) != nil {
		id += "0"
	}
	b := e.newBucket(id)
	if err := b.createStream(info); err != nil {
		return nil, fmt.Errorf("create bucket %s of %s: %w", info.Name, info.Function, err)
	}
	if err := syncDirs(filepath.Join(e.cfg.Dir, "jetstream", "$G"), filepath.Join(e.cfg.Dir, "jetstream"), e.cfg.Dir, filepath.Dir(e.cfg.Dir)); err != nil {
		return nil, err
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.buckets[b.id] = b
	return b, nil
}

// newBucket returns a handle for a stream that exists or is about to be created.
func (e *Engine) newBucket(id string) *Bucket {
	b := &Bucket{engine: e, id: id, dir: blockDir{path: filepath.Join(e.streamsDir(), id, "msgs")}}
	b.health.reset()
	return b
}

// createStream creates the stream with the bucket's metadata and limits.
func (b *Bucket) createStream(info Info) error {
	text, err := json.Marshal(info)
	if err != nil {
		return err
	}
	c := server.StreamConfig{
		Name:               b.id,
		Subjects:           []string{b.id + ".>"},
		Storage:            server.FileStorage,
		Replicas:           1,
		Retention:          server.LimitsPolicy,
		Discard:            server.DiscardNew,
		MaxMsgs:            -1,
		MaxConsumers:       -1,
		MaxMsgSize:         -1,
		MaxBytes:           cmp.Or(info.Limits.Size, -1),
		MaxAge:             info.Limits.Age,
		MaxMsgsPer:         int64(info.Limits.History) + 1,
		AllowDirect:        true,
		AllowMsgTTL:        true,
		AllowAtomicPublish: true,
		Metadata:           map[string]string{infoMetadataKey: string(text)},
		Duplicates:         100 * time.Millisecond, // the default would deduplicate messages over two minutes
	}
	var answer server.JSApiStreamCreateResponse
	if err := b.engine.call("STREAM.CREATE."+c.Name, c, &answer); err != nil {
		return err
	}
	b.info = info
	if err := b.backUpConfig(); err != nil {
		return err
	}
	return syncDirs(b.engine.streamsDir(), b.dir.path)
}

// ID returns the bucket's name on disk.
func (b *Bucket) ID() string { return b.id }

// Info returns the bucket's metadata.
func (b *Bucket) Info() Info { return b.info }

// Delete deletes the bucket and all its entries.
func (b *Bucket) Delete() error {
	var answer server.JSApiStreamDeleteResponse
	if err := b.engine.call("STREAM.DELETE."+b.id, struct{}{}, &answer); err != nil {
		return fmt.Errorf("delete bucket %s of %s: %w", b.Info().Name, b.Info().Function, err)
	}
	b.engine.mu.Lock()
	defer b.engine.mu.Unlock()
	delete(b.engine.buckets, b.id)
	return nil
}

// Size describes the contents of a bucket.
type Size struct {
	Keys  int    `json:"keys"` // includes deleted keys that still have a tombstone
	Bytes int64  `json:"bytes"`
	Last  uint64 `json:"last"` // sequence number of the last write
}

// Size returns the bucket's key count, size in bytes and last sequence number.
func (b *Bucket) Size() (Size, error) {
	var answer server.JSApiStreamInfoResponse
	if err := b.engine.call("STREAM.INFO."+b.id, struct{}{}, &answer); err != nil {
		return Size{}, fmt.Errorf("get the size of bucket %s of %s: %w", b.Info().Name, b.Info().Function, err)
	}
	s := answer.State
	return Size{Keys: s.NumSubjects, Bytes: int64(s.Bytes), Last: s.LastSeq}, nil
}
