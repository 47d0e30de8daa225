package traffic

import (
	"fmt"
	"slices"

	"github.com/perigee-edge/perigee/internal/reqctx"
)

const (
	maxRecentRequests = 5000 // the limit covers all functions together

	// On a busy gateway, those cover only seconds. The failed and slow ones among them then move to a list of their own,
	// for the case that the archive is off or has no room.
	maxNotableRequests = 1000

	maxFollowers         = 32  // concurrent streams on one node
	maxQueuedPerFollower = 250 // requests between two reads; further ones are only counted
)

// recentRequests holds the most recent requests.
type recentRequests struct {
	latest, notable ring
}

// ring is a list that overwrites its oldest request.
type ring struct {
	requests []request
	next     int // index of the oldest request, once the ring is full
}

func (g *ring) add(r *request, limit int) {
	if len(g.requests) < limit {
		g.requests = append(g.requests, *r)
		return
	}
	g.requests[g.next] = *r
	g.next = (g.next + 1) % limit
}

func (g *ring) deleteFunc(drop func(request) bool) {
	if slices.ContainsFunc(g.requests, drop) {
		g.requests, g.next = slices.DeleteFunc(slices.Concat(g.requests[g.next:], g.requests[:g.next]), drop), 0
	}
}

func isError(r *request) bool {
	return r.Failure != nil || r.Outcome.IsFailure() || r.Outcome == reqctx.Abandoned
}

func (b *recentRequests) add(r *request) {
	if g := &b.latest; len(g.requests) == maxRecentRequests && kindOf(&g.requests[g.next]) != "" {
		b.notable.add(&g.requests[g.next], maxNotableRequests)
	}
	b.latest.add(r, maxRecentRequests)
}

// find returns the requests that match, in no particular order.
func (b *recentRequests) find(match func(*request) bool) (found []request) {
	search := func(list []request) {
		for i := range list {
			if match(&list[i]) {
				found = append(found, list[i])
			}
		}
	}
	search(b.latest.requests)
	search(b.notable.requests)
	return found
}

// retain drops the requests for which keep returns false.
func (b *recentRequests) retain(keep func(*request) bool) {
	drop := func(r request) bool { return !keep(&r) }
	b.latest.deleteFunc(drop)
	b.notable.deleteFunc(drop)
}

// follower collects new requests for one stream. Recorder.mu guards its fields and the calls to match.
type follower struct {
	match  func(*request) bool
	queued []request
	missed uint64
}

func (f *follower) offer(r *request) {
	switch {
	case !f.match(r):
	case len(f.queued) < maxQueuedPerFollower:
		f.queued = append(f.queued, *r)
	default:
		f.missed++
	}
}

// search returns the last n buffered requests that match, oldest first. If f is not nil, it receives all later requests
// until unfollow is called.
func (r *Recorder) search(match func(*request) bool, n int, f *follower) ([]request, error) {
	r.flush()
	r.mu.Lock()
	if f != nil {
		if len(r.followers) >= maxFollowers {
			r.mu.Unlock()
			return nil, fmt.Errorf("%d clients are already following requests on this node: try again later", maxFollowers)
		}
		r.followers = append(r.followers, f)
	}
	var found []request
	if n > 0 {
		found = r.recent.find(match)
	}
	r.mu.Unlock()
	sortRequests(found)
	return found[max(len(found)-n, 0):], nil
}

// next returns the requests that a follower has collected since the last call, and how many it missed.
func (r *Recorder) next(f *follower) (list []request, missed uint64) {
	r.flush()
	r.mu.Lock()
	list, missed, f.queued, f.missed = f.queued, f.missed, nil, 0
	r.mu.Unlock()
	sortRequests(list)
	return list, missed
}

func (r *Recorder) unfollow(f *follower) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.followers = slices.DeleteFunc(r.followers, func(other *follower) bool { return other == f })
}

func sortRequests(list []request) {
	slices.SortFunc(list, func(a, b request) int { return a.Started.Compare(b.Started) })
}
