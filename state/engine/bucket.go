package engine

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
)

// Info says what a bucket is for. It is kept with the bucket; the package makes nothing of it but Limits.
type Info struct {
	Function string `json:"function"`
	Name     string `json:"name"`
	Limits   Limits `json:"limits"`
	Number   uint64 `json:"number"`            // the home whose writes it has
	Copied   uint64 `json:"copied,omitempty"`  // a copy's: which of the home's writes came next when this was written
	Noted    int64  `json:"noted,omitempty"`   // when Copied was written, in Unix seconds; 0 = not known
	Partial  bool   `json:"partial,omitempty"` // a copy's: it has never had all
	Role     string `json:"role,omitempty"`    // whose meaning the caller gives it
	Since    int64  `json:"since"`             // when the role began, in Unix seconds
	Removed  int64  `json:"removed,omitempty"` // since when nobody wants the bucket any more; 0 = somebody does
}

// Limits bounds a bucket. Zero fields bound nothing, unless they say so.
type Limits struct {
	Age     time.Duration `json:"age,omitempty"`     // an entry goes so long after its last write
	Size    int64         `json:"size,omitempty"`    // bytes on the disk
	History int           `json:"history,omitempty"` // earlier values of a key that stay
	Forget  time.Duration `json:"forget,omitempty"`  // the entry of a removed key goes after so long, though a crash may then bring the value back; 0 = see Remembers
}

// Remembers returns how long the entry of a removed key stays at least, unless its value would have ended, too: a copy
// that was away for longer has to begin anew.
func (l Limits) Remembers() time.Duration { return cmp.Or(l.Forget, 7*24*time.Hour) }

// Bucket is a set of keys with values. Its methods are safe for concurrent use.
type Bucket struct {
	engine *Engine
	id     string // its stream

	mu   sync.RWMutex // guards info
	info Info

	folder folder
	health health
	wide   sync.Map // filters that more keys fit than the server's index tells: to find that out costs as much as to count them
}

var (
	// ErrNone says that a key has no entry.
	ErrNone = errors.New("there is no such key")
	// ErrFull says that a write does not fit into the bucket's size.
	ErrFull = errors.New("the bucket is full")
)

const infoKey = "perigee"

// Create makes an empty bucket.
func (e *Engine) Create(info Info) (*Bucket, error) {
	e.creating.Lock()
	defer e.creating.Unlock()
	id := info.Function + "_" + info.Name + "_" + strconv.FormatInt(time.Now().UnixMilli(), 36)
	for e.find(id) != nil {
		id += "0"
	}
	b := e.bucket(id)
	if err := b.save("STREAM.CREATE.", info); err != nil {
		return nil, fmt.Errorf("make bucket %s of %s: %w", info.Name, info.Function, err)
	}
	if err := syncDirs(filepath.Join(e.cfg.Dir, "jetstream", "$G"), filepath.Join(e.cfg.Dir, "jetstream"), e.cfg.Dir, filepath.Dir(e.cfg.Dir)); err != nil {
		return nil, err
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.buckets[b.id] = b
	return b, nil
}

// bucket returns one that the server has, or will have.
func (e *Engine) bucket(id string) *Bucket {
	b := &Bucket{engine: e, id: id, folder: folder{path: filepath.Join(e.streams(), id, "msgs")}}
	b.health.reset()
	return b
}

// save has the server keep what the bucket is for, and its limits.
func (b *Bucket) save(call string, info Info) error {
	text, err := json.Marshal(info)
	if err != nil {
		return err
	}
	c := server.StreamConfig{
		Name: b.id, Subjects: []string{b.id + ".>"}, Storage: server.FileStorage, Replicas: 1,
		Retention: server.LimitsPolicy, Discard: server.DiscardNew, MaxMsgs: -1, MaxConsumers: -1, MaxMsgSize: -1,
		MaxBytes: cmp.Or(info.Limits.Size, -1), MaxAge: info.Limits.Age, MaxMsgsPer: int64(info.Limits.History) + 1,
		AllowDirect: true, AllowMsgTTL: true, AllowAtomicPublish: true, Metadata: map[string]string{infoKey: string(text)},
		Duplicates: 100 * time.Millisecond, // else the server looks for repeated messages in a window of two minutes
	}
	var answer server.JSApiStreamCreateResponse
	if err := b.engine.call(call+c.Name, c, &answer); err != nil {
		return err
	}
	b.info = info
	if err := b.spareConfig(); err != nil {
		return err
	}
	return syncDirs(b.engine.streams(), b.folder.path)
}

// ID returns the name of the bucket on this disk.
func (b *Bucket) ID() string { return b.id }

// Info returns what the bucket is for.
func (b *Bucket) Info() Info {
	b.mu.RLock()
	defer b.mu.RUnlock()
	return b.info
}

// SetInfo changes what the bucket is for, and its limits.
func (b *Bucket) SetInfo(info Info) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if info == b.info {
		return nil
	}
	if err := b.save("STREAM.UPDATE.", info); err != nil {
		return fmt.Errorf("change bucket %s of %s: %w", info.Name, info.Function, err)
	}
	return nil
}

// Delete removes the bucket with all that is in it.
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

// Size is what a bucket holds.
type Size struct {
	Keys  int    `json:"keys"` // removed ones included, as long as their entries stay
	Bytes int64  `json:"bytes"`
	Last  uint64 `json:"last"` // place of the last write
}

// Size returns what the bucket holds.
func (b *Bucket) Size() (Size, error) {
	var answer server.JSApiStreamInfoResponse
	if err := b.engine.call("STREAM.INFO."+b.id, struct{}{}, &answer); err != nil {
		return Size{}, fmt.Errorf("look at bucket %s of %s: %w", b.Info().Name, b.Info().Function, err)
	}
	s := answer.State
	return Size{Keys: s.NumSubjects, Bytes: int64(s.Bytes), Last: s.LastSeq}, nil
}
