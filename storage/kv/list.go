package kv

import (
	"cmp"
	"fmt"
	"hash/maphash"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/store"
)

// A listing walks the bucket's log, in which an update moves a key to the end. Stopping where the log ended when the
// listing began would miss keys that are updated before their turn. The listing therefore runs to the real end, and the
// node remembers which keys it has returned. If the node forgets them, a key may be repeated, but none is missed.

// Listed is a key in a list.
type Listed struct {
	Key      string    `json:"key"`
	ETag     string    `json:"etag"`
	Size     int       `json:"size"`
	Modified time.Time `json:"modified"`
}

// List is a page of keys, ordered by their last write, oldest first.
type List struct {
	Keys []Listed `json:"keys"`
	Next string   `json:"next,omitempty"` // opaque cursor for the from parameter; "" on the last page
}

const (
	maxKeysPerPage     = 1000
	maxScanTimePerPage = 2 * time.Second // a page ends early after this time, because a scan may pass millions of keys without a match
)

func toListedKey(e *store.Entry) Listed { return Listed{e.Key, e.Version.ETag(), e.Size, e.Time} }

func parseLimit(s string) (int, error) {
	limit, err := strconv.Atoi(cmp.Or(s, strconv.Itoa(maxKeysPerPage)))
	if err != nil || limit < 1 || limit > maxKeysPerPage {
		return 0, badRequest("limit=%.20s: use 1 to %d", s, maxKeysPerPage)
	}
	return limit, nil
}

// serveList serves GET /?prefix=P&from=NEXT&limit=N.
func (b bucketReader) serveList(r *http.Request) (*http.Response, error) {
	q := r.URL.Query()
	at, err := parseListCursor(q.Get("from"), b.label())
	if err != nil {
		return nil, err
	}
	limit, err := parseLimit(q.Get("limit"))
	if err != nil {
		return nil, err
	}
	returned, start := b.listings.take(at), at.logPosition
	defer func() { b.listings.put(at, returned) }()
	out := List{Keys: []Listed{}}
	for began := time.Now(); len(out.Keys) < limit && at.logPosition > 0 && time.Since(began) < maxScanTimePerPage; {
		page, next, err := b.scan(store.Range{Prefix: q.Get("prefix"), From: at.logPosition, Limit: limit - len(out.Keys)})
		if err != nil {
			return nil, err
		}
		for _, e := range page {
			if at.skipToLastVersion = at.skipToLastVersion && !at.lastVersion.Before(e.Version); at.skipToLastVersion {
				continue
			}
			at.lastVersion = e.Version
			if b.hasValue(e) && returned.recordIfNew(e, start) {
				out.Keys = append(out.Keys, toListedKey(e))
			}
		}
		at.logPosition = next
	}
	if at.logPosition > 0 {
		out.Next = at.String()
	}
	return group.RespondJSON(r, out)
}

// listCursor is the position of a listing.
type listCursor struct {
	changeCursor
	listingID         uint64 // random ID of the listing that the cursor continues
	skipToLastVersion bool   // positions have changed since the cursor was issued, so entries up to lastVersion must be skipped
}

const listCursorFormat = "%d-%t-%s"

func (c listCursor) String() string {
	return fmt.Sprintf(listCursorFormat, c.listingID, c.skipToLastVersion, c.changeCursor)
}

// parseListCursor reads a cursor for use with the bucket that has the label. A program may have kept a plain log position from
// an earlier release.
func parseListCursor(s, label string) (c listCursor, err error) {
	if position, err := strconv.ParseUint(cmp.Or(s, "1"), 10, 64); err == nil {
		return listCursor{changeCursor: changeCursor{logPosition: max(position, 1), bucketLabel: label}, listingID: rand.Uint64()}, nil
	}
	var rest string
	if _, err = fmt.Sscanf(s, listCursorFormat, &c.listingID, &c.skipToLastVersion, &rest); err == nil {
		c.changeCursor, err = parseChangeCursor(rest)
	}
	if err != nil {
		return c, badRequest("invalid cursor %.20q: use the value of next from the previous page", s)
	}
	if c.bucketLabel != label {
		c.logPosition, c.bucketLabel, c.skipToLastVersion = 1, label, true
	}
	return c, nil
}

// keyListing records the keys that one listing has returned.
type keyListing struct {
	seed         maphash.Seed
	returnedKeys map[uint64]returnedKeyLocation // where each key was returned, by the hash of the key
	pageCount    int
	lastUsedAt   time.Time
}

type returnedKeyLocation struct {
	position uint64
	page     int
}

// recordIfNew reports whether an entry belongs on the page that starts at a log position. A client may request a page
// again, so keys that a previous request returned from that position onwards do not count as duplicates.
func (l *keyListing) recordIfNew(e *store.Entry, start uint64) bool {
	hash := maphash.String(l.seed, e.Key)
	if at, ok := l.returnedKeys[hash]; ok && (at.position < start || at.page == l.pageCount) {
		return false
	}
	l.returnedKeys[hash] = returnedKeyLocation{e.Position, l.pageCount}
	return true
}

func (l *keyListing) memoryCost() int { return len(l.returnedKeys) + 16 }

const (
	maxListingKeys     = 500_000 // about 20 MB
	listingIdleTimeout = 10 * time.Minute
)

// keyListingCache holds a node's unfinished listings between their pages. The zero value is ready to use.
type keyListingCache struct {
	keyIndexes sync.Map // *keyIndex by keyIndexID

	mu              sync.Mutex
	unfinished      map[listingID]*keyListing
	totalMemoryCost int
}

type listingID struct {
	bucketLabel string
	id          uint64
}

// take returns the listing of a cursor, or a new one, for the exclusive use of one request.
func (ls *keyListingCache) take(c listCursor) *keyListing {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	l := ls.remove(listingID{c.bucketLabel, c.listingID})
	if l == nil {
		l = &keyListing{seed: maphash.MakeSeed(), returnedKeys: map[uint64]returnedKeyLocation{}}
	}
	l.pageCount, l.lastUsedAt = l.pageCount+1, time.Now()
	return l
}

// put keeps a listing for its next page. If memory is short, it first evicts listings that never got past their first
// page, then the least recently used.
func (ls *keyListingCache) put(c listCursor, l *keyListing) {
	if c.logPosition == 0 {
		return
	}
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if ls.unfinished == nil {
		ls.unfinished = map[listingID]*keyListing{}
	}
	if ls.totalMemoryCost > maxListingKeys {
		for _, id := range slices.SortedFunc(maps.Keys(ls.unfinished), func(a, b listingID) int {
			x, y := ls.unfinished[a], ls.unfinished[b]
			return cmp.Or(cmp.Compare(min(x.pageCount, 2), min(y.pageCount, 2)), x.lastUsedAt.Compare(y.lastUsedAt))
		}) {
			if ls.totalMemoryCost > maxListingKeys/2 && len(ls.unfinished) > 1 { // one listing may be as large as its bucket
				ls.remove(id)
			}
		}
	}
	id := listingID{c.bucketLabel, c.listingID}
	ls.remove(id)
	ls.unfinished[id] = l
	ls.totalMemoryCost += l.memoryCost()
}

// expire forgets abandoned listings.
func (ls *keyListingCache) expire(now time.Time) {
	ls.expireIndexes(now)
	ls.mu.Lock()
	defer ls.mu.Unlock()
	for id, l := range ls.unfinished {
		if now.Sub(l.lastUsedAt) > listingIdleTimeout {
			ls.remove(id)
		}
	}
}

// remove deletes a listing and returns it. The caller must hold ls.mu.
func (ls *keyListingCache) remove(id listingID) *keyListing {
	l := ls.unfinished[id]
	if l != nil {
		delete(ls.unfinished, id)
		ls.totalMemoryCost -= l.memoryCost()
	}
	return l
}
