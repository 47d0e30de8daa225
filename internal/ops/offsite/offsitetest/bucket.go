// Package offsitetest has an S3 bucket in memory and the keys of a cluster, for tests of continuous backup.
package offsitetest

import (
	"bytes"
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/perigee-edge/perigee/internal/storage/blob"
)

// Bucket behaves like blob.Bucket. It is safe for concurrent use.
type Bucket struct {
	mu      sync.Mutex // guards objects
	objects map[string]object
}

type object struct {
	data     []byte
	modified time.Time
}

// NewBucket returns an empty Bucket.
func NewBucket() *Bucket { return &Bucket{objects: map[string]object{}} }

// Check is like blob.Bucket.Check.
func (b *Bucket) Check(ctx context.Context) error { return ctx.Err() }

// Create is like blob.Bucket.Create.
func (b *Bucket) Create(ctx context.Context, key string, data []byte) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if _, exists := b.objects[key]; exists {
		return blob.ErrPrecondition
	}
	b.objects[key] = object{bytes.Clone(data), time.Now()}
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
	return bytes.Clone(o.data[:min(limit, len(o.data))]), ctx.Err()
}

// List is like blob.Bucket.List.
func (b *Bucket) List(ctx context.Context, dir, after string, limit int) (entries []blob.BucketEntry, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, key := range slices.Sorted(maps.Keys(b.objects)) {
		name, inside := strings.CutPrefix(key, dir)
		e := blob.BucketEntry{Name: name, Modified: b.objects[key].modified}
		if first, _, nested := strings.Cut(name, "/"); nested {
			e = blob.BucketEntry{Name: first + "/"}
		}
		if inside && e.Name > after && (limit == 0 || len(entries) < limit) {
			entries, after = append(entries, e), e.Name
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
