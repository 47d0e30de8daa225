package state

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

	"github.com/perigee-edge/perigee/internal/store"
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
	maxListed = 1000
	listTime  = 2 * time.Second // a page is cut short after this time: few of millions of keys may have the prefix
)

func listed(e *store.Entry) Listed { return Listed{e.Key, e.Version.ETag(), e.Size, e.Time} }

func parseLimit(s string) (int, error) {
	limit, err := strconv.Atoi(cmp.Or(s, strconv.Itoa(maxListed)))
	if err != nil || limit < 1 || limit > maxListed {
		return 0, badRequest("limit=%.20s: use 1 to %d", s, maxListed)
	}
	return limit, nil
}

// serveList serves GET /?prefix=P&from=NEXT&limit=N.
func (b reader) serveList(r *http.Request) (*http.Response, error) {
	q := r.URL.Query()
	at, err := parseCursor(q.Get("from"), b.label())
	if err != nil {
		return nil, err
	}
	limit, err := parseLimit(q.Get("limit"))
	if err != nil {
		return nil, err
	}
	returned, start := b.listings.take(at), at.position
	defer func() { b.listings.put(at, returned) }()
	out := List{Keys: []Listed{}}
	for began := time.Now(); len(out.Keys) < limit && at.position > 0 && time.Since(began) < listTime; {
		page, next, err := b.scan(store.Range{Prefix: q.Get("prefix"), From: at.position, Limit: limit - len(out.Keys)})
		if err != nil {
			return nil, err
		}
		for _, e := range page {
			if at.seeking = at.seeking && !at.last.Before(e.Version); at.seeking {
				continue
			}
			if at.last = e.Version; b.hasValue(e) && returned.add(e, start) {
				out.Keys = append(out.Keys, listed(e))
			}
		}
		at.position = next
	}
	if at.position > 0 {
		out.Next = at.String()
	}
	return respondJSON(r, out)
}

// cursor is the position of a listing.
type cursor struct {
	mark
	listing uint64 // random ID
	seeking bool   // positions have changed since the cursor was issued, so entries up to mark.last must be skipped
}

const cursorFormat = "%d-%t-%s"

func (c cursor) String() string { return fmt.Sprintf(cursorFormat, c.listing, c.seeking, c.mark) }

// parseCursor reads a cursor for use with the bucket that has the label. Older nodes issue plain log positions.
func parseCursor(s, label string) (c cursor, err error) {
	if position, err := strconv.ParseUint(cmp.Or(s, "1"), 10, 64); err == nil {
		return cursor{mark: mark{position: max(position, 1), label: label}, listing: rand.Uint64()}, nil
	}
	var rest string
	if _, err = fmt.Sscanf(s, cursorFormat, &c.listing, &c.seeking, &rest); err == nil {
		c.mark, err = parseMark(rest)
	}
	if err != nil {
		return c, badRequest("invalid cursor %.20q: use the value of next from the previous page", s)
	}
	if c.label != label {
		c.position, c.label, c.seeking = 1, label, true
	}
	return c, nil
}

// listing records the keys that one listing has returned.
type listing struct {
	seed  maphash.Seed
	keys  map[uint64]listedAt // by the hash of the key
	pages int
	used  time.Time
}

type listedAt struct {
	position uint64
	page     int
}

// add reports whether an entry belongs on the page that starts at a log position. A client may request a page again,
// so keys that a previous request returned from that position onwards do not count as duplicates.
func (l *listing) add(e *store.Entry, start uint64) bool {
	hash := maphash.String(l.seed, e.Key)
	if at, ok := l.keys[hash]; ok && (at.position < start || at.page == l.pages) {
		return false
	}
	l.keys[hash] = listedAt{e.Position, l.pages}
	return true
}

func (l *listing) cost() int { return len(l.keys) + 16 }

const (
	maxListingKeys = 500_000 // about 20 MB
	listingIdle    = 10 * time.Minute
)

// listings holds a node's unfinished listings between their pages. The zero value is ready to use.
type listings struct {
	indexes sync.Map // *keyIndex by indexID

	mu   sync.Mutex
	open map[listingID]*listing
	cost int
}

type listingID struct {
	label string
	id    uint64
}

// take returns the listing of a cursor, or a new one, for the exclusive use of one request.
func (ls *listings) take(c cursor) *listing {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	l := ls.remove(listingID{c.label, c.listing})
	if l == nil {
		l = &listing{seed: maphash.MakeSeed(), keys: map[uint64]listedAt{}}
	}
	l.pages, l.used = l.pages+1, time.Now()
	return l
}

// put keeps a listing for its next page. If memory is short, it first evicts listings that never got past their first
// page, then the least recently used.
func (ls *listings) put(c cursor, l *listing) {
	if c.position == 0 {
		return
	}
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if ls.open == nil {
		ls.open = map[listingID]*listing{}
	}
	if ls.cost > maxListingKeys {
		for _, id := range slices.SortedFunc(maps.Keys(ls.open), func(a, b listingID) int {
			x, y := ls.open[a], ls.open[b]
			return cmp.Or(cmp.Compare(min(x.pages, 2), min(y.pages, 2)), x.used.Compare(y.used))
		}) {
			if ls.cost > maxListingKeys/2 && len(ls.open) > 1 { // one listing may be as large as its bucket
				ls.remove(id)
			}
		}
	}
	id := listingID{c.label, c.listing}
	ls.remove(id)
	ls.open[id] = l
	ls.cost += l.cost()
}

// expire forgets abandoned listings.
func (ls *listings) expire(now time.Time) {
	ls.expireIndexes(now)
	ls.mu.Lock()
	defer ls.mu.Unlock()
	for id, l := range ls.open {
		if now.Sub(l.used) > listingIdle {
			ls.remove(id)
		}
	}
}

// remove requires mu.
func (ls *listings) remove(id listingID) *listing {
	l := ls.open[id]
	if l != nil {
		delete(ls.open, id)
		ls.cost -= l.cost()
	}
	return l
}
