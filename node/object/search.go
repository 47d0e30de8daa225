package object

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"time"

	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/objectdb"
	"github.com/perigee-edge/perigee/storage/replica"
)

// A route may wait for a cell that does not even have its object: a stale location, the nearest cell or the directory. If that
// link stalls, a search asks all other cells, so an object is available whenever its own cell is.

const (
	// searchAfter exceeds the time that a healthy link takes to connect across the world.
	searchAfter   = 750 * time.Millisecond
	searchTimeout = 3 * time.Second
	// maxSearches limits the concurrent searches of a function on one node.
	maxSearches = 64

	// paramOwns makes a request ask whether the cell owns the object in its body. The status 204 says that it does.
	paramOwns = "owns"
)

// search is an attempt to find an object without the route's link.
type search struct {
	cancel context.CancelFunc
	// If the search finds nothing, the calls up to upTo fail with failure. That is nil while the link is still trying.
	failure error
	upTo    uint64
}

// watchForStallLocked is called when a route begins to wait for the link.
func (l *link) watchForStallLocked(rt *route) {
	if l.isDownLocked() {
		rt.startSearchLocked()
	} else if l.stallTimer == nil || l.stalled {
		l.clearStallLocked()
		l.stallTimer = time.AfterFunc(searchAfter, l.stall)
	}
}

func (l *link) stall() {
	l.router.mu.Lock()
	defer l.router.mu.Unlock()
	if l.stallTimer == nil {
		return
	}
	l.stalled = true
	for rt := range l.waiting {
		rt.startSearchLocked()
	}
}

// isDownLocked reports whether the link is stalled, and recent attempts confirm that.
func (l *link) isDownLocked() bool {
	isAttempting := l.dialing || l.conn != nil
	return l.stalled && (isAttempting || time.Since(l.failedAt) < lostAfter)
}

func (l *link) clearStallLocked() {
	if l.stallTimer != nil {
		l.stallTimer.Stop()
	}
	l.stallTimer, l.stalled = nil, false
}

// giveUpLinkLocked fails the calls up to a position in the router's order, unless another cell has their object.
func (rt *route) giveUpLinkLocked(upTo uint64, failure error) {
	rt.startSearchLocked()
	if rt.search == nil {
		rt.failLocked(upTo, failure)
		return
	}
	rt.search.failure, rt.search.upTo = failure, upTo
	rt.leaveLinkLocked()
}

// startSearchLocked does nothing if the route cannot change its link, or if there is no other cell.
func (rt *route) startSearchLocked() {
	if rt.search != nil || rt.inFlight > 0 {
		return
	}
	r := rt.router
	v := r.service.cfg.View()
	var others []group.Key
	for _, c := range group.Cells(v, r.function) {
		if c.Key != rt.link.key && r.mayHold(v, c.Cell, rt.object.id) {
			others = append(others, c.Key)
		}
	}
	if len(others) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(r.service.ctx, searchTimeout)
	rt.search = &search{cancel: cancel}
	go rt.runSearch(ctx, rt.search, others)
}

func (rt *route) stopSearchLocked() {
	if rt.search != nil {
		rt.search.cancel()
		rt.search = nil
	}
}

func (rt *route) runSearch(ctx context.Context, s *search, cells []group.Key) {
	r := rt.router
	owner, found := r.findOwner(ctx, rt.object, cells)
	r.mu.Lock()
	defer r.mu.Unlock()
	if rt.search != s { // the calls were sent after all
		return
	}
	rt.stopSearchLocked()
	if found {
		rt.leaveLinkLocked()
		rt.lookup.successor, rt.lookup.hasSuccessor = owner, true
		rt.paceLookupLocked()
	} else if s.failure != nil {
		rt.failLocked(s.upTo, s.failure)
	}
	rt.advanceLocked()
}

// findOwner asks cells in parallel, and returns the first that owns an object.
func (r *router) findOwner(ctx context.Context, o objectKey, cells []group.Key) (uint16, bool) {
	if !r.beginSearch(ctx) {
		return 0, false
	}
	defer r.endSearch()
	type answer struct {
		cell uint16
		owns bool
	}
	answers := make(chan answer, len(cells))
	for _, key := range cells {
		go func() { answers <- answer{key.Cell, r.service.askOwns(ctx, key, o)} }()
	}
	for range cells {
		if a := <-answers; a.owns {
			return a.cell, true
		}
	}
	return 0, false
}

// beginSearch waits until fewer than maxSearches are running, and returns false if ctx ends first.
func (r *router) beginSearch(ctx context.Context) bool {
	select {
	case r.searches <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

func (r *router) endSearch() { <-r.searches }

func (s *Service) askOwns(ctx context.Context, key group.Key, o objectKey) bool {
	r, _ := http.NewRequestWithContext(ctx, http.MethodPost, "http://perigee/?"+paramOwns, bytes.NewReader(o.encode())) // the URL is valid
	resp, err := s.cfg.Groups.Route(s.newCall(key, r))
	if err != nil {
		return false
	}
	resp.Body.Close()
	return resp.StatusCode == http.StatusNoContent
}

// serveOwns answers askOwns. The answer is only a hint, so it needs no proof of leadership.
func (s *Service) serveOwns(g *replica.Group, c *group.Call) (*http.Response, error) {
	body, err := io.ReadAll(io.LimitReader(c.Request.Body, maxHeadField))
	o, ok := decodeObjectKey(body)
	if err != nil || !ok {
		return nil, group.Errorf(http.StatusBadRequest, "the request names no object")
	}
	if _, err := s.cfg.Store.Owns(g, objectdb.Ref{Function: c.Function, Namespace: o.namespace, ID: o.id}); err != nil {
		return nil, group.Errorf(http.StatusNotFound, "%v", err)
	}
	return group.Respond(c.Request, http.StatusNoContent, http.Header{}, nil), nil
}
