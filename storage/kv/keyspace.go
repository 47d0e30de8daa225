package kv

import (
	"errors"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/buffers"
	"github.com/perigee-edge/perigee/internal/sys/clustertime"
	"github.com/perigee-edge/perigee/storage/nats"
	"github.com/perigee-edge/perigee/storage/store"
)

// keyspace reads one bucket. The entries that it returns may be tombstones or have expired, unless stated otherwise.
type keyspace interface {
	label() string // identifies this copy of the bucket's log; see store.Bucket.Label
	limits() store.Limits
	get(key string) (*store.Entry, error) // nil if there is no entry
	getVersion(key, etag string) (*store.Entry, error)
	// now returns the time by which values expire.
	now() time.Time
	history(key string) ([]*store.Entry, error)
	// scan returns the latest entries in a range, in write order. It may also return values and tombstones outside the
	// range.
	scan(store.Range) (list []*store.Entry, next uint64, err error)
	// scanKeys returns a page of entries with a prefix, in key order.
	scanKeys(prefix, from string, limit int) (list []*store.Entry, next string, err error)
}

// localKeyspace is a bucket in a function's database. The transaction reports its errors when it ends.
type localKeyspace struct {
	tx     *store.Tx
	bucket *store.Bucket // nil if nothing has been written yet
	clock  *clustertime.Clock
	room   *resultRoom
}

func (k localKeyspace) now() time.Time { return k.clock.Now() }

func (k localKeyspace) label() string {
	if k.bucket == nil {
		return "empty"
	}
	return k.bucket.Label
}

func (k localKeyspace) limits() store.Limits {
	if k.bucket == nil {
		return store.Limits{}
	}
	return k.bucket.Limits
}

func (k localKeyspace) get(key string) (*store.Entry, error) {
	if k.bucket == nil {
		return nil, nil
	}
	return k.withValue(k.tx.Peek(k.bucket, key, buffers.FreeBytes))
}

func (k localKeyspace) getVersion(key, etag string) (*store.Entry, error) {
	e, err := findVersion(k, key, etag)
	if err != nil {
		return nil, err
	}
	return k.withValue(e)
}

// withValue reserves memory for an entry's value and loads it, unless the entry is nil or complete.
func (k localKeyspace) withValue(e *store.Entry) (*store.Entry, error) {
	if e == nil || len(e.Value) == e.Size {
		return e, nil
	}
	if err := k.room.fit(e.Size); err != nil {
		return nil, err
	}

	e.Value = k.tx.Value(k.bucket, e.Position)
	return e, nil
}

func findVersion(k keyspace, key, etag string) (*store.Entry, error) {
	list, err := k.history(key)
	for _, e := range list {
		if e.Version.ETag() == etag {
			return e, nil
		}
	}
	return nil, err
}

func (k localKeyspace) history(key string) ([]*store.Entry, error) {
	if k.bucket == nil {
		return nil, nil
	}
	return k.tx.History(k.bucket, key), nil
}

func (k localKeyspace) scan(r store.Range) (list []*store.Entry, next uint64, err error) {
	if k.bucket != nil {
		list, next = k.tx.Scan(k.bucket, r)
	}
	return list, next, k.tx.Err()
}

func (k localKeyspace) scanKeys(prefix, from string, limit int) (list []*store.Entry, next string, err error) {
	if k.bucket != nil {
		list, next = k.tx.ScanKeys(k.bucket, prefix, from, limit, k.now())
	}
	return list, next, nil
}

// natsKeyspace is a bucket in a NATS stream: in the operator's cluster, or in an earlier release's directory.
type natsKeyspace struct {
	stream interface {
		ID() string
		Info() nats.Info
		Get(key string) (*store.Entry, error)
		History(key string) ([]*store.Entry, error)
		List(prefix string, from uint64, limit int) ([]*store.Entry, uint64, error)
	}
	listings *keyListingCache
	clock    *clustertime.Clock
}

func (k natsKeyspace) now() time.Time { return k.clock.Now() }

func (k natsKeyspace) label() string { return k.stream.ID() }

func (k natsKeyspace) limits() store.Limits { return nats.DecodeLimits("", k.stream.Info().Limits) }

func (k natsKeyspace) get(key string) (*store.Entry, error) {
	e, err := k.stream.Get(key)
	if errors.Is(err, nats.ErrNone) {
		return nil, nil
	}
	return e, err
}

func (k natsKeyspace) getVersion(key, etag string) (*store.Entry, error) {
	return findVersion(k, key, etag)
}

func (k natsKeyspace) history(key string) ([]*store.Entry, error) {
	return k.stream.History(key)
}

func (k natsKeyspace) scan(r store.Range) ([]*store.Entry, uint64, error) {
	return k.stream.List(r.Prefix, r.From, r.Limit)
}
