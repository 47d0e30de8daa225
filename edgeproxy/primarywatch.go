package edgeproxy

import (
	"context"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
)

// primaryWatchInterval is how often a gateway checks the primaries on which it has requests or sockets.
const primaryWatchInterval = 100 * time.Millisecond

// primaryWatches ends the requests and sockets on a failed primary once another node has taken over. The mesh would take
// about 15 seconds to notice the failure. The zero value is ready to use.
type primaryWatches struct {
	mu    sync.Mutex // guards the map and its values
	byKey map[primaryKey]map[*context.CancelCauseFunc]struct{}
}

type primaryKey struct {
	function string
	node     perigee.NodeID
}

// watch returns a context for an attempt on a primary, which may be canceled with errNodeLost. The caller must call done.
func (w *primaryWatches) watch(ctx context.Context, view func() *perigee.View, key primaryKey) (_ context.Context, done func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.byKey == nil {
		w.byKey = map[primaryKey]map[*context.CancelCauseFunc]struct{}{}
	}
	attempts := w.byKey[key]
	if attempts == nil {
		attempts = map[*context.CancelCauseFunc]struct{}{}
		w.byKey[key] = attempts
		w.checkLater(view, key)
	}
	attempts[&cancel] = struct{}{}
	return ctx, func() {
		cancel(nil)
		w.mu.Lock()
		defer w.mu.Unlock()
		delete(attempts, &cancel)
	}
}

// checkLater runs one timer for all attempts on a primary, until there are none.
func (w *primaryWatches) checkLater(view func() *perigee.View, key primaryKey) {
	time.AfterFunc(primaryWatchInterval, func() {
		lost := key.isLost(view())
		w.mu.Lock()
		defer w.mu.Unlock()
		if !lost && len(w.byKey[key]) > 0 {
			w.checkLater(view, key)
			return
		}
		for cancel := range w.byKey[key] {
			(*cancel)(errNodeLost)
		}
		delete(w.byKey, key)
	})
}

// isLost reports whether the node has been replaced and does not respond. After a planned move, it finishes its requests
// and closes its sockets itself.
func (k primaryKey) isLost(v *perigee.View) bool {
	homes, p := v.Desired.Homes[k.function], v.Observed.Nodes[k.node]
	return len(homes) > 0 && homes[0].Node != k.node && (p == nil || p.State == perigee.NodeSuspect || p.State == perigee.NodeDead)
}
