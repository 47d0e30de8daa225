package dashboard

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/node/admin"
)

const (
	feedSize        = 100              // items that a page shows
	feedIdleTimeout = 10 * time.Second // a stream ends when no page has read it for this long
)

// feedHandle is the cache's entry for a feed.
type feedHandle struct {
	feed     any // *feed[T]
	stop     context.CancelFunc
	lastUsed time.Time
}

// feed keeps the most recent items of a stream of requests or log lines. It is safe for concurrent use.
type feed[T any] struct {
	ready     chan struct{} // closed when the first attempt has caught up or failed
	markReady func()

	mu       sync.Mutex // guards the fields below
	items    []T        // oldest first
	backlog  []T        // items of an attempt that has not caught up yet
	live     bool
	err      error
	missed   uint64
	down     map[perigee.NodeID]string // why a node's items are unavailable
	kept     map[perigee.NodeID]*admin.Kept
	withheld []string
}

// feedView is a feed as a page shows it.
type feedView[T any] struct {
	Items    []T  // newest first
	Live     bool // the list is complete and up to date, apart from the Gaps
	Err      error
	Gaps     []string
	Oldest   []string // how far back the records of each node go
	Withheld []string // functions whose residency excludes the queried node
}

// follow returns the current items of a stream, which it opens on a node unless it is already open. node "" is any node.
func follow[T any](v *visit, key string, node perigee.NodeID, stream func(context.Context, Cluster, *feed[T]) error) feedView[T] {
	s := v.server
	key = fmt.Sprint(key, " at ", node)
	s.cache.mu.Lock()
	h := s.cache.feeds[key]
	if h == nil {
		f := &feed[T]{ready: make(chan struct{}), down: map[perigee.NodeID]string{}, kept: map[perigee.NodeID]*admin.Kept{}}
		f.markReady = sync.OnceFunc(func() { close(f.ready) })
		ctx, stop := context.WithCancel(s.ctx)
		h = &feedHandle{feed: f, stop: stop}
		if s.cache.feeds == nil {
			s.cache.feeds = map[string]*feedHandle{}
		}
		s.cache.feeds[key] = h
		s.workers.Go(func() {
			for ok := true; ok; ok = backoff.Sleep(ctx, retryDelay) {
				f.fail(s.callNode(ctx, node, func(c Cluster) error { return stream(ctx, c, f) }))
			}
		})
	}
	h.lastUsed = time.Now()
	s.cache.mu.Unlock()

	f := h.feed.(*feed[T])
	select {
	case <-f.ready:
	case <-time.After(updatePatience):
	}
	return f.view()
}

func (f *feed[T]) add(item T) {
	f.mu.Lock()
	defer f.mu.Unlock()
	list := &f.backlog
	if f.live {
		list = &f.items
	}
	*list = append((*list)[max(0, len(*list)+1-feedSize):], item)
}

// report records a stream's events other than items. Zero arguments are ignored.
func (f *feed[T]) report(node perigee.NodeID, problem string, missed uint64, caughtUp bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.missed += missed
	if problem != "" {
		f.down[node] = problem
	}
	if caughtUp && !f.live { // the backlog repeats what an earlier attempt received
		f.items, f.backlog, f.live, f.err = f.backlog, nil, true, nil
		f.markReady()
	}
}

// describe records what a node has said about its files.
func (f *feed[T]) describe(node perigee.NodeID, kept *admin.Kept) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if *kept != (admin.Kept{}) { // a stream that resumes does not search them
		f.kept[node] = kept
	}
}

// resume records that a node's items are available again.
func (f *feed[T]) resume(node perigee.NodeID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.down, node)
}

func (f *feed[T]) withhold(functions []string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.withheld = slices.Compact(slices.Sorted(slices.Values(slices.Concat(f.withheld, functions))))
}

// fail ends an attempt. Its items stay visible until the next attempt has caught up.
func (f *feed[T]) fail(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.err, f.live, f.backlog, f.missed, f.withheld = err, false, nil, 0, nil
	clear(f.down)
	clear(f.kept)
	f.markReady()
}

func (f *feed[T]) view() feedView[T] {
	f.mu.Lock()
	defer f.mu.Unlock()
	v := feedView[T]{Items: slices.Clone(f.items), Live: f.live, Err: f.err, Withheld: f.withheld}
	slices.Reverse(v.Items)
	for _, node := range slices.Sorted(maps.Keys(f.down)) {
		v.Gaps = append(v.Gaps, fmt.Sprintf("Entries from %s are missing: %s", node, f.down[node]))
	}
	for _, node := range slices.Sorted(maps.Keys(f.kept)) {
		kept := f.kept[node]
		if kept.Warning != "" {
			v.Gaps = append(v.Gaps, fmt.Sprintf("Entries from %s may be missing: %s", node, kept.Warning))
		}
		if !kept.Since.IsZero() {
			v.Oldest = append(v.Oldest, fmt.Sprintf("%s on %s", kept.Since.Local().Format(time.DateTime), node))
		}
	}
	if f.missed > 0 {
		v.Gaps = append(v.Gaps, fmt.Sprintf("Skipped because there were too many: %s.", formatCount(f.missed)))
	}
	return v
}
