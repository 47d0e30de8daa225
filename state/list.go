package state

import (
	"cmp"
	"encoding/json"
	"fmt"
	"hash/maphash"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/perigee-edge/perigee/state/engine"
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

// list serves GET /?prefix=P&from=NEXT&limit=N.
func (b handler) list(r *http.Request) (*http.Response, error) {
	q := r.URL.Query()
	if q.Has("order") {
		return b.listByKey(r)
	}
	at, err := parseCursor(q.Get("from"), b.ID())
	if err != nil {
		return nil, err
	}
	limit := maxListed
	if s := q.Get("limit"); s != "" {
		if limit, err = strconv.Atoi(s); err != nil || limit < 1 || limit > maxListed {
			return nil, badRequest("limit=%.20s: use 1 to %d", s, maxListed)
		}
	}
	returned, start := b.listings.take(at), at.place
	defer func() { b.listings.put(at, returned) }()
	out := List{Keys: []Listed{}}
	for began := time.Now(); len(out.Keys) < limit && at.place > 0 && time.Since(began) < listTime; {
		page, next, err := b.List(q.Get("prefix"), at.place, limit-len(out.Keys))
		if err != nil {
			return nil, err
		}
		for _, e := range page {
			if at.seeking = at.seeking && !at.last.Before(e.Version); at.seeking {
				continue
			}
			if at.last = e.Version; !gone(b, e) && returned.add(e, start) {
				out.Keys = append(out.Keys, Listed{e.Key, etag(e.Version), len(e.Value), e.Time})
			}
		}
		at.place = next
	}
	if at.place > 0 {
		out.Next = at.String()
	}
	body, err := json.Marshal(out)
	if err != nil {
		return nil, err
	}
	return respond(r, http.StatusOK, http.Header{"Content-Type": {"application/json"}}, append(body, '\n')), nil
}

// cursor is the position of a listing.
type cursor struct {
	mark
	listing uint64 // random ID
	seeking bool   // the bucket has moved to another disk, where entries up to mark.last must be skipped
}

const cursorFormat = "%d-%t-%s"

func (c cursor) String() string { return fmt.Sprintf(cursorFormat, c.listing, c.seeking, c.mark) }

// parseCursor reads a cursor for use with the bucket whose ID is disk. Older nodes issue plain log positions.
func parseCursor(s, disk string) (c cursor, err error) {
	if place, err := strconv.ParseUint(cmp.Or(s, "1"), 10, 64); err == nil {
		return cursor{mark: mark{place: max(place, 1), disk: disk}, listing: rand.Uint64()}, nil
	}
	var rest string
	if _, err = fmt.Sscanf(s, cursorFormat, &c.listing, &c.seeking, &rest); err == nil {
		c.mark, err = parseMark(rest)
	}
	if err != nil {
		return c, badRequest("invalid cursor %.20q: use the value of next from the previous page", s)
	}
	if c.disk != disk {
		c.place, c.disk, c.seeking = 1, disk, true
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
	place uint64
	page  int
}

// add reports whether an entry belongs on the page that starts at a log position. A client may request a page again,
// so keys that a previous request returned from that position onwards do not count as duplicates.
func (l *listing) add(e *engine.Entry, start uint64) bool {
	hash := maphash.String(l.seed, e.Key)
	if at, ok := l.keys[hash]; ok && (at.place < start || at.page == l.pages) {
		return false
	}
	l.keys[hash] = listedAt{e.Seq, l.pages}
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
	disk string
	id   uint64
}

// take returns the listing of a cursor, or a new one, for the exclusive use of one request.
func (ls *listings) take(c cursor) *listing {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	l := ls.remove(listingID{c.disk, c.listing})
	if l == nil {
		l = &listing{seed: maphash.MakeSeed(), keys: map[uint64]listedAt{}}
	}
	l.pages, l.used = l.pages+1, time.Now()
	return l
}

// put keeps a listing for its next page. If memory is short, it first evicts listings that never got past their first
// page, then the least recently used.
func (ls *listings) put(c cursor, l *listing) {
	if c.place == 0 {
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
	id := listingID{c.disk, c.listing}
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
