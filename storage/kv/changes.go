package kv

import (
	"fmt"
	"net/http"
	"strconv"
	"time"

	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/store"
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

// changeCursor is a position in a bucket's write order, from which a client continues to read changes.
type changeCursor struct {
	lastVersion store.Version // version of the last write before the cursor
	logPosition uint64        // log position of the next write; valid only in a bucket with the same label
	bucketLabel string
}

func (m changeCursor) String() string {
	return fmt.Sprintf("%d-%d-%d-%s", m.lastVersion.Number, m.lastVersion.Seq, m.logPosition, m.bucketLabel)
}

func parseChangeCursor(s string) (m changeCursor, err error) {
	if s == "" {
		return m, nil
	}
	if _, err = fmt.Sscanf(s, "%d-%d-%d-%s", &m.lastVersion.Number, &m.lastVersion.Seq, &m.logPosition, &m.bucketLabel); err != nil {
		err = badRequest("invalid after=%.80q: use the value of mark from the previous page", s)
	}
	return m, err
}

// serveChanges serves GET /?changes&prefix=P&after=MARK. Without a mark, since=UNIXMILLISECONDS skips older writes.
func (b bucketReader) serveChanges(r *http.Request) (*http.Response, error) {
	q := r.URL.Query()
	at, err := parseChangeCursor(q.Get("after"))
	if err != nil {
		return nil, err
	}
	since := int64(0)
	if s := q.Get("since"); s != "" && q.Get("after") == "" {
		if since, err = strconv.ParseInt(s, 10, 64); err != nil {
			return nil, badRequest("invalid since=%.20s: use Unix milliseconds", s)
		}
	}

	if at.bucketLabel != b.label() { // the cursor is from another copy of the bucket: start over, and skip already reported writes by version
		at.logPosition, at.bucketLabel = 1, b.label()
	}

	out := Changes{Keys: []Change{}, More: true}
	for known := at.lastVersion; out.More && len(out.Keys) < maxKeysPerPage; {
		page, next, err := b.scan(store.Range{
			Prefix:     q.Get("prefix"),
			From:       at.logPosition,
			Limit:      maxKeysPerPage - len(out.Keys),
			Tombstones: true,
		})
		if err != nil {
			return nil, err
		}

		if len(page) > 0 {
			at.logPosition = page[len(page)-1].Position + 1
		}
		out.More = next > 0
		if out.More {
			at.logPosition = next
		}

		for _, e := range page {
			if at.lastVersion.Before(e.Version) {
				at.lastVersion = e.Version
			}
			if known.Before(e.Version) && !e.Quiet && e.Time.UnixMilli() >= since {
				out.Keys = append(out.Keys, Change{e.Key, e.Version.ETag(), e.Time, e.Removed})
			}
		}
	}

	out.Mark = at.String()
	return group.RespondJSON(r, out)
}
