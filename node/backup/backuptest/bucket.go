// Package backuptest has an S3 bucket in memory and the keys of a cluster, for tests of continuous backup.
package backuptest

import (
	"bytes"
	"context"
	"crypto/md5"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/perigee-edge/perigee/storage/blob"
)

// Bucket behaves like blob.Bucket. It is safe for concurrent use.
type Bucket struct {
	Unconditional bool // Create overwrites objects; set it before the first use

	mu      sync.Mutex // guards objects
	objects map[string]object
}

type object struct {
	data     []byte
	modified time.Time
	etag     string
	archived bool
}

func newObject(data []byte) object {
	return object{data: bytes.Clone(data), modified: time.Now(), etag: fmt.Sprintf("%x", md5.Sum(data))}
}

func (o object) entry(name string) blob.BucketEntry {
	return blob.BucketEntry{Name: name, Modified: o.modified, Size: int64(len(o.data)), ETag: o.etag, Archived: o.archived}
}

// NewBucket returns an empty Bucket.
func NewBucket() *Bucket { return &Bucket{objects: map[string]object{}} }

// Check is like blob.Bucket.Check.
func (b *Bucket) Check(ctx context.Context) error { return ctx.Err() }

// Conditional is like blob.Bucket.Conditional.
func (b *Bucket) Conditional() bool { return !b.Unconditional }

// Create is like blob.Bucket.Create.
func (b *Bucket) Create(ctx context.Context, key string, data []byte) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if _, exists := b.objects[key]; exists && !b.Unconditional {
		return blob.ErrPrecondition
	}
	b.objects[key] = newObject(data)
	return ctx.Err()
}

// Get is like blob.Bucket.Get.
func (b *Bucket) Get(ctx context.Context, key string, limit int) ([]byte, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	o, exists := b.objects[key]
	if !exists {
		return nil, blob.ErrNotFound
	}
	if o.archived {
		return nil, blob.ErrArchived
	}
	return bytes.Clone(o.data[:min(limit, len(o.data))]), ctx.Err()
}

// List is like blob.Bucket.List.
func (b *Bucket) List(ctx context.Context, dir, after string, limit int) (entries []blob.BucketEntry, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, key := range slices.Sorted(maps.Keys(b.objects)) {
		name, inside := strings.CutPrefix(key, dir)
		e := b.objects[key].entry(name)
		if first, _, nested := strings.Cut(name, "/"); nested {
			e = blob.BucketEntry{Name: first + "/"}
		}
		if inside && e.Name > after && (limit == 0 || len(entries) < limit) {
			entries, after = append(entries, e), e.Name
		}
	}
	return entries, ctx.Err()
}

// Walk is like blob.Bucket.Walk.
func (b *Bucket) Walk(ctx context.Context, dir string) (entries []blob.BucketEntry, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, key := range slices.Sorted(maps.Keys(b.objects)) {
		if name, inside := strings.CutPrefix(key, dir); inside {
			entries = append(entries, b.objects[key].entry(name))
		}
	}
	return entries, ctx.Err()
}

// Delete is like blob.Bucket.Delete.
func (b *Bucket) Delete(ctx context.Context, keys ...string) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, key := range keys {
		delete(b.objects, key)
	}
	return ctx.Err()
}

// Keys returns the sorted keys that contain a text.
func (b *Bucket) Keys(text string) []string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.DeleteFunc(slices.Sorted(maps.Keys(b.objects)), func(key string) bool { return !strings.Contains(key, text) })
}

// Damages lists what Damage can do to an object.
var Damages = []string{"missing", "truncated", "shortened", "archived", "changed"}

// Damage makes an object unusable, unless it is absent or empty.
func (b *Bucket) Damage(key, kind string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	o := b.objects[key]
	switch last := len(o.data) - 1; {
	case last < 0:
	case kind == "missing":
		delete(b.objects, key)
	case kind == "truncated": // within the header
		b.objects[key] = newObject(o.data[:min(last, 100)])
	case kind == "shortened":
		b.objects[key] = newObject(o.data[:last])
	case kind == "archived":
		o.archived = true
		b.objects[key] = o
	case kind == "changed":
		o.data[last]++
		b.objects[key] = newObject(o.data)
	default:
		panic("unknown damage " + kind)
	}
}
