package kv

import (
	"encoding/base64"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/store"
)

// A NATS stream lists entries in the order of their writes. To list them by key, a node builds a sorted index of the keys
// in one directory (the prefix up to its last "/"), and updates it from the log before each page.

const (
	maxIndexingTimePerRequest = 8 * time.Second // how long one request may spend updating a key index; less than forwardTimeout
	keyIndexLifetime          = 6 * time.Hour
	minEntriesToCacheIndex    = 256 // an index of fewer log entries is not kept, because building it again is cheap
)

// keyIndex holds the keys of one directory, in byte order.
type keyIndex struct {
	builtAt time.Time

	mu              sync.Mutex // guards the fields below
	keys            []string
	nextLogPosition uint64 // the log position of the first entry that has not been applied
	appliedEntries  int    // number of log entries applied so far
}

type keyIndexID struct{ bucketLabel, directory string }

// keyWithMediaType is a key in a list that is ordered by key.
type keyWithMediaType struct {
	Listed
	Type string `json:"type,omitempty"`
}

// serveListByKey serves GET /?order=key&prefix=P&from=NEXT&limit=N. The cursor is the next key, so it is valid on any node.
func (b bucketReader) serveListByKey(r *http.Request) (*http.Response, error) {
	q := r.URL.Query()
	if q.Get("order") != "key" {
		return nil, badRequest("invalid order %.20q: use order=key, or omit it for the order of writes", q.Get("order"))
	}
	limit, err := parseLimit(q.Get("limit"))
	if err != nil {
		return nil, err
	}
	from, err := base64.RawURLEncoding.DecodeString(q.Get("from"))
	if err != nil {
		return nil, badRequest("invalid cursor %.20q: use the value of next from the previous page", q.Get("from"))
	}
	list, next, err := b.scanKeys(q.Get("prefix"), string(from), limit)
	if err != nil {
		return nil, err
	}
	out := struct {
		Keys []keyWithMediaType `json:"keys"`
		Next string             `json:"next,omitempty"`
	}{[]keyWithMediaType{}, base64.RawURLEncoding.EncodeToString([]byte(next))}
	for _, e := range list {
		out.Keys = append(out.Keys, keyWithMediaType{toListedKey(e), e.Type})
	}
	return group.RespondJSON(r, out)
}

func (k natsKeyspace) scanKeys(prefix, from string, limit int) (list []*store.Entry, next string, err error) {
	keys, err := k.sortedKeys(prefix, from, limit+1)
	if len(keys) > limit {
		keys, next = keys[:limit], keys[limit]
	}
	for _, key := range keys {
		e, err := k.get(key)
		if err != nil {
			return nil, "", err
		}
		if e.HasValue(k.limits(), k.now()) { // otherwise it has expired since it was indexed
			e.Value, list = nil, append(list, e)
		}
	}
	return list, next, err
}

// sortedKeys returns up to limit keys that have a prefix and do not sort before from.
func (k natsKeyspace) sortedKeys(prefix, from string, limit int) (keys []string, err error) {
	deadline := time.Now().Add(maxIndexingTimePerRequest)
	id := keyIndexID{k.label(), prefix[:strings.LastIndexByte(prefix, '/')+1]}
	stored, _ := k.listings.keyIndexes.LoadOrStore(id, &keyIndex{nextLogPosition: 1, builtAt: time.Now()})
	index := stored.(*keyIndex)
	index.mu.Lock()
	defer index.mu.Unlock()
	if err := index.update(k, id.directory, deadline); err != nil {
		return nil, err
	}
	if index.appliedEntries < minEntriesToCacheIndex {
		k.listings.keyIndexes.Delete(id)
	}
	start, _ := slices.BinarySearch(index.keys, max(prefix, from))
	for _, key := range index.keys[start:] {
		if len(keys) == limit || !strings.HasPrefix(key, prefix) {
			break
		}
		keys = append(keys, key)
	}
	return keys, nil
}

// update applies the new entries of the log. If the deadline passes, the next request continues the work.
func (x *keyIndex) update(k keyspace, directory string, deadline time.Time) error {
	changes := map[string]bool{} // whether each written key has a value
	defer x.apply(changes)
	for time.Now().Before(deadline) {
		page, next, err := k.scan(store.Range{
			Prefix:     directory,
			From:       x.nextLogPosition,
			Limit:      maxKeysPerPage,
			Tombstones: true,
		})
		if err != nil {
			return err
		}
		for _, e := range page {
			changes[e.Key], x.nextLogPosition = e.HasValue(k.limits(), k.now()), max(x.nextLogPosition, e.Position+1)
		}
		x.appliedEntries += len(page)
		if next == 0 {
			return nil
		}
		x.nextLogPosition = next
	}
	return group.Errorf(http.StatusServiceUnavailable, "the bucket's keys are still being indexed: repeat the request")
}

// apply merges changes into the sorted keys.
func (x *keyIndex) apply(changes map[string]bool) {
	if len(changes) == 0 {
		return
	}
	merged, rest := make([]string, 0, len(x.keys)+len(changes)), x.keys
	for _, key := range slices.Sorted(maps.Keys(changes)) {
		i, found := slices.BinarySearch(rest, key)
		merged, rest = append(merged, rest[:i]...), rest[i:]
		if found {
			rest = rest[1:]
		}
		if changes[key] {
			merged = append(merged, key)
		}
	}
	x.keys = append(merged, rest...)
}

// expireIndexes frees old indexes. This also drops keys that a bucket's TTL has removed without a log entry.
func (ls *keyListingCache) expireIndexes(now time.Time) {
	for id, index := range ls.keyIndexes.Range {
		if now.Sub(index.(*keyIndex).builtAt) > keyIndexLifetime {
			ls.keyIndexes.Delete(id)
		}
	}
}
