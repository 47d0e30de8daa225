package state

import (
	"fmt"
	"net/http"
	"strconv"
	"time"

	"github.com/perigee-edge/perigee/internal/store"
)

// Change reports the latest write to a key.
type Change struct {
	Key      string    `json:"key"`
	ETag     string    `json:"etag"`
	Modified time.Time `json:"modified"`
	Removed  bool      `json:"removed,omitempty"`
}

// Changes is a page of a bucket's changes, in write order.
type Changes struct {
	Keys []Change `json:"keys"`
	Mark string   `json:"mark"` // the after parameter of the next request; it survives failovers and restores
	More bool     `json:"more,omitempty"`
}

// HeaderQuiet marks a write that does not appear in Changes, so that it fires no trigger.
const HeaderQuiet = "Perigee-Quiet"

// mark is a position in a bucket's write order.
type mark struct {
	last     store.Version // of the last write before the mark
	position uint64        // of the next write; valid only in a bucket with the same label
	label    string
}

func (m mark) String() string {
	return fmt.Sprintf("%d-%d-%d-%s", m.last.Number, m.last.Seq, m.position, m.label)
}

func parseMark(s string) (m mark, err error) {
	if s == "" {
		return m, nil
	}
	if _, err = fmt.Sscanf(s, "%d-%d-%d-%s", &m.last.Number, &m.last.Seq, &m.position, &m.label); err != nil {
		err = badRequest("invalid after=%.80q: use the value of mark from the previous page", s)
	}
	return m, err
}

// serveChanges serves GET /?changes&prefix=P&after=MARK. Without a mark, since=UNIXMILLISECONDS skips older writes.
func (b reader) serveChanges(r *http.Request) (*http.Response, error) {
	q := r.URL.Query()
	at, err := parseMark(q.Get("after"))
	if err != nil {
		return nil, err
	}
	since := int64(0)
	if s := q.Get("since"); s != "" && q.Get("after") == "" {
		if since, err = strconv.ParseInt(s, 10, 64); err != nil {
			return nil, badRequest("since=%.20s: use Unix milliseconds", s)
		}
	}
	if at.label != b.label() { // start over, and skip the known writes by their versions
		at.position, at.label = 1, b.label()
	}
	out := Changes{Keys: []Change{}, More: true}
	for known := at.last; out.More && len(out.Keys) < maxListed; {
		page, next, err := b.scan(store.Range{Prefix: q.Get("prefix"), From: at.position, Limit: maxListed - len(out.Keys), Tombstones: true})
		if err != nil {
			return nil, err
		}
		if len(page) > 0 {
			at.position = page[len(page)-1].Position + 1
		}
		if out.More = next > 0; out.More {
			at.position = next
		}
		for _, e := range page {
			if at.last.Before(e.Version) {
				at.last = e.Version
			}
			if known.Before(e.Version) && !e.Quiet && e.Time.UnixMilli() >= since {
				out.Keys = append(out.Keys, Change{e.Key, e.Version.ETag(), e.Time, e.Removed})
			}
		}
	}
	out.Mark = at.String()
	return respondJSON(r, out)
}
