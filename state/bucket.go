package state

import (
	"context"
	"errors"
	"hash/maphash"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee/state/engine"
)

// bucket is one that is here, as requests see it.
type bucket struct {
	*engine.Bucket
	seed  maphash.Seed
	locks [64]sync.Mutex      // each is held while one of some keys is written, or read from the disk
	hot   atomic.Pointer[hot] // nil unless this node is the home
	news  news                // wakes who waits for a write

	damaged atomic.Int64  // what the engine said when told was right
	unsure  atomic.Bool   // a write has failed, which may still happen: what is read does not get hot until a later one is done
	swept   atomic.Uint64 // no entry up to this log position is waiting to expire
	told    atomic.Uint64 // the last place of which a copy can know
}

func newBucket(b *engine.Bucket) *bucket { return &bucket{Bucket: b, seed: maphash.MakeSeed()} }

// heat has the bucket keep values in memory from now on, or no more if used is nil.
func (b *bucket) heat(used *atomic.Int64) {
	b.hot.Load().drop()
	if used == nil || b.Info().Name == Messages { // each of which is read once
		b.hot.Store(nil)
		return
	}
	b.hot.Store(&hot{used: used, entries: map[string]*engine.Entry{}})
}

// serve answers a request about the bucket from what is on this node's disk.
func (b *bucket) serve(r *http.Request, open *listings) (*http.Response, error) {
	switch {
	case strings.TrimPrefix(r.URL.Path, "/") != "":
	case b.Info().Name == Messages && r.Header.Get("Content-Type") == entriesType:
		return b.exchange(r)
	case r.Method == http.MethodGet && r.URL.Query().Has("changes"):
		return b.changes(r)
	}
	return handler{b, open}.serve(r)
}

// last returns what a key has; nil = nothing. The key's lock is held.
func (b *bucket) last(key string) (*engine.Entry, error) {
	e := b.hot.Load().get(key)
	if e == nil {
		var err error
		if e, err = b.Get(key); errors.Is(err, engine.ErrNone) {
			return nil, nil
		} else if err != nil {
			return nil, err
		}
		if !b.unsure.Load() {
			b.hot.Load().set(key, e)
		}
	}
	if gone(b, e) {
		return nil, nil
	}
	return e, nil
}

// read is last without the key's lock.
func (b *bucket) read(key string) (*engine.Entry, error) {
	if e := b.hot.Load().get(key); e != nil && !gone(b, e) {
		return e, nil
	}
	lock := b.lock(key)
	lock.Lock()
	defer lock.Unlock()
	return b.last(key)
}

func (b *bucket) write(_ context.Context, e *engine.Entry, decide func(old *engine.Entry) bool) error {
	lock := b.lock(e.Key)
	lock.Lock()
	defer lock.Unlock()
	if decide != nil {
		if old, err := b.last(e.Key); err != nil || !decide(old) {
			return err
		}
	}
	e.Version.Number, e.Time = b.Info().Number, time.Now().UTC().Truncate(time.Millisecond)
	unsure := b.unsure.Load()
	seq, err := b.Put(e)
	if err != nil {
		b.hot.Load().set(e.Key, nil)
		if !errors.Is(err, engine.ErrFull) {
			b.unsure.Store(true)
		}
		return err
	}
	if unsure {
		b.unsure.Store(false)
	}
	e.Version.Seq, e.Seq = seq, seq
	b.hot.Load().set(e.Key, e)
	b.news.tell()
	return nil
}

func (b *bucket) lock(key string) *sync.Mutex { return &b.locks[b.lockOf(key)] }

func (b *bucket) lockOf(key string) int {
	return int(maphash.String(b.seed, key) % uint64(len(b.locks)))
}
