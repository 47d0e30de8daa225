package routestats

import (
	"crypto/sha256"
	"encoding/binary"
	"maps"
	"math"
	"net/http"
	"slices"
	"strconv"

	"github.com/perigee-edge/perigee"
)

const (
	maxPages            = 1024 // in a CallLog; pages with calls may fill as many entries again
	minCallFreeRequests = 5
)

// NoPage stands for the requests that are never assumed to make no call. A write that fails halfway does more harm than a
// detour, and the calls of a socket come long after its handshake.
const NoPage uint64 = 0

// PageOf identifies the reads of one revision that have the same host and path pattern, and all have or lack credentials.
// Unlike a route, a page never stands for other words than its own, so the first request to /login is not judged by /about.
func PageOf(rev perigee.RevisionID, r *http.Request) uint64 {
	if (r.Method != http.MethodGet && r.Method != http.MethodHead) || r.Header.Get("Upgrade") != "" {
		return NoPage
	}
	var parts [1 + maxSegments]string
	class := ClassOf(r, "")
	key := strconv.AppendBool(append(append(make([]byte, 0, 256), rev...), class.Host...), class.Credentials)
	for _, part := range appendPattern(parts[:0], r.Method, r.URL.Path) {
		key = append(append(key, '/'), part...)
	}
	sum := sha256.Sum256(key)
	return binary.BigEndian.Uint64(sum[:])
}

// CallLog records which functions each page has ever called. Averages would hide a rare call. The zero value is empty.
type CallLog map[uint64]PageCalls

// PageCalls is an entry of a CallLog.
type PageCalls struct {
	Requests int      `json:"requests,omitempty"` // only successful ones
	Callees  []string `json:"callees,omitempty"`
}

// Add merges more into the entry of a page. It ignores a new page if the log is full.
func (l *CallLog) Add(page uint64, more PageCalls) {
	if *l == nil {
		*l = CallLog{}
	}

	p, known := (*l)[page]
	full := len(*l) >= 2*maxPages || (len(*l) >= maxPages && len(more.Callees) == 0)
	if !known && full {
		return
	}

	p.Requests += max(0, more.Requests)
	for _, name := range more.Callees {
		if !slices.Contains(p.Callees, name) {
			p.Callees = append(p.Callees, name)
		}
	}
	(*l)[page] = p
}

// Merge adds a worker's log. If l is full, it first forgets the rare pages without calls.
func (l *CallLog) Merge(other CallLog) {
	if len(*l) >= maxPages {
		maps.DeleteFunc(*l, func(_ uint64, p PageCalls) bool { return p.Requests < minCallFreeRequests && len(p.Callees) == 0 })
	}
	for page, p := range other {
		l.Add(page, p)
	}
}

// FreeOf returns the sorted pages that are known to call none of the functions, and their share of all requests. The
// share is rounded up, so that plans do not change with every report. Without functions, there is no result.
func (l CallLog) FreeOf(functions []string) (pages []uint64, share float64) {
	free, all := 0, 0
	isListed := func(name string) bool { return slices.Contains(functions, name) }
	for page, p := range l {
		all += p.Requests
		canJudge := len(functions) > 0 && page != NoPage && p.Requests >= minCallFreeRequests
		if canJudge && !slices.ContainsFunc(p.Callees, isListed) {
			pages, free = append(pages, page), free+p.Requests
		}
	}

	slices.Sort(pages)
	return pages, math.Ceil(20*float64(free)/float64(max(1, all))) / 20
}
