package state

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

// The engine lists entries in the order of their writes. To list them by key, a node builds a sorted index of the keys
// in one directory (the prefix up to its last "/"), and updates it from the log before each page.

const (
	indexTime     = 8 * time.Second // how long one request works on an index; below askTime
	indexLifetime = 6 * time.Hour
	minIndexed    = 256 // an index of fewer log entries is not kept, because building it again is cheap
)

// keyIndex holds the keys of one directory, in byte order.
type keyIndex struct {
	built time.Time

	mu   sync.Mutex // guards the fields below
	keys []string
	next uint64 // the log position of the first entry that has not been applied
	read int    // entries applied so far
}

type indexID struct{ disk, directory string }

// typedKey is a key in a list that is ordered by key.
type typedKey struct {
	Listed
	Type string `json:"type,omitempty"`
}

// listByKey serves GET /?order=key&prefix=P&from=NEXT&limit=N. The cursor is the next key, so it is valid on any node.
func (b handler) listByKey(r *http.Request) (*http.Response, error) {
	q := r.URL.Query()
	if q.Get("order") != "key" {
		return nil, badRequest("invalid order %.20q: use order=key, or omit it for the order of writes", q.Get("order"))
	}
	limit, err := strconv.Atoi(cmp.Or(q.Get("limit"), strconv.Itoa(maxListed)))
	if err != nil || limit < 1 || limit > maxListed {
		return nil, badRequest("limit=%.20s: use 1 to %d", q.Get("limit"), maxListed)
	}
	from, err := base64.RawURLEncoding.DecodeString(q.Get("from"))
	if err != nil {
		return nil, badRequest("invalid cursor %.20q: use the value of next from the previous page", q.Get("from"))
	}
	keys, err := b.sortedKeys(q.Get("prefix"), string(from), limit+1)
	if err != nil {
		return nil, err
	}
	out := struct {
		Keys []typedKey `json:"keys"`
		Next string     `json:"next,omitempty"`
	}{Keys: []typedKey{}}
	if len(keys) > limit {
		keys, out.Next = keys[:limit], base64.RawURLEncoding.EncodeToString([]byte(keys[limit]))
	}
	for _, key := range keys {
		e, err := b.read(key)
		if err != nil {
			return nil, err
		}
		if e != nil { // otherwise it has expired since it was indexed
			out.Keys = append(out.Keys, typedKey{Listed{key, etag(e.Version), len(e.Value), e.Time}, e.Type})
		}
	}
	body, err := json.Marshal(out)
	if err != nil {
		return nil, err
	}
	return respond(r, http.StatusOK, http.Header{"Content-Type": {"application/json"}}, append(body, '\n')), nil
}

// sortedKeys returns up to limit keys that have a prefix and do not sort before from.
func (b handler) sortedKeys(prefix, from string, limit int) (keys []string, err error) {
	deadline := time.Now().Add(indexTime)
	id := indexID{b.ID(), prefix[:strings.LastIndexByte(prefix, '/')+1]}
	stored, _ := b.listings.indexes.LoadOrStore(id, &keyIndex{next: 1, built: time.Now()})
	index := stored.(*keyIndex)
	index.mu.Lock()
	defer index.mu.Unlock()
	if err := index.update(b, id.directory, deadline); err != nil {
		return nil, err
	}
	if index.read < minIndexed {
		b.listings.indexes.Delete(id)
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
func (x *keyIndex) update(s store, directory string, deadline time.Time) error {
	changes := map[string]bool{} // whether each written key has a value
	defer x.apply(changes)
	for time.Now().Before(deadline) {
		page, next, err := s.List(directory, x.next, maxListed)
		if err != nil {
			return err
		}
		for _, e := range page {
			changes[e.Key], x.next = !gone(s, e), max(x.next, e.Seq+1)
		}
		if x.read += len(page); next == 0 {
			return nil
		}
		x.next = next
	}
	return &problem{http.StatusServiceUnavailable, "the bucket's keys are still being indexed: repeat the request"}
}

// apply merges changes into the sorted keys.
func (x *keyIndex) apply(changes map[string]bool) {
	if len(changes) == 0 {
		return
	}
	merged, rest := make([]string, 0, len(x.keys)+len(changes)), x.keys
	for _, key := range slices.Sorted(maps.Keys(changes)) {
		i, found := slices.BinarySearch(rest, key)
		if merged, rest = append(merged, rest[:i]...), rest[i:]; found {
			rest = rest[1:]
		}
		if changes[key] {
			merged = append(merged, key)
		}
	}
	x.keys = append(merged, rest...)
}

// expireIndexes frees old indexes. This also drops keys that a bucket's TTL has removed without a log entry.
func (ls *listings) expireIndexes(now time.Time) {
	for id, index := range ls.indexes.Range {
		if now.Sub(index.(*keyIndex).built) > indexLifetime {
			ls.indexes.Delete(id)
		}
	}
}
