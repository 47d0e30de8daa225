package edgeproxy

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
)

// primaryWatchInterval is how often a gateway checks the primaries on which it has requests or sockets.
const primaryWatchInterval = 100 * time.Millisecond

// primaryWatches ends the requests and sockets on a failed primary once another node has taken over, and the sockets to Durable
// Objects that pass through a node that is gone. The zero value is ready to use.
type primaryWatches struct {
	mu    sync.Mutex // guards the map and its values
	byKey map[primaryKey]map[*context.CancelCauseFunc]struct{}
}

type primaryKey struct {
	function   string
	node       perigee.NodeID
	wasPrimary bool // when the attempt began
}

// runWatched is like runRemote, but gives up as soon as the node is lost. It then closes an open WebSocket with the code 1012.
func (v *requestState) runWatched(ctx context.Context, c *placement.Candidate, tr *peerRequest) error {
	claims := v.view.Desired.Primaries[v.fn.Name]
	ctx, done := v.proxy.primaries.watch(ctx, v.proxy, primaryKey{v.fn.Name, c.Node, len(claims) > 0 && claims[0].Node == c.Node})
	defer done()

	err := v.runRemote(ctx, c, tr)
	canceled := errors.Is(context.Cause(ctx), errNodeLost)
	if err != nil && canceled {
		err = errNodeLost
	}

	// A node that is only suspected may answer the cancellation by ending the stream without an error.
	lost := canceled || errors.Is(err, errNodeLost)
	if lost && v.upgrade != nil && v.upgrade.tunnel.closeForRestart() {
		return nil
	}
	return err
}

// watch returns a context for an attempt, which may be canceled with errNodeLost. The caller must call done.
func (w *primaryWatches) watch(ctx context.Context, p *Proxy, key primaryKey) (_ context.Context, done func()) {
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
		w.checkLater(p, key)
	}
	attempts[&cancel] = struct{}{}
	return ctx, func() {
		cancel(nil)
		w.mu.Lock()
		defer w.mu.Unlock()
		delete(attempts, &cancel)
	}
}

// checkLater runs one timer for all attempts with one key, until there are none.
func (w *primaryWatches) checkLater(p *Proxy, key primaryKey) {
	time.AfterFunc(primaryWatchInterval, func() {
		lost := key.isLost(p.cfg.View(), p.mayReturn(key.node))
		w.mu.Lock()
		defer w.mu.Unlock()
		if !lost && len(w.byKey[key]) > 0 {
			w.checkLater(p, key)
			return
		}
		for cancel := range w.byKey[key] {
			(*cancel)(errNodeLost)
		}
		delete(w.byKey, key)
	})
}

// isLost reports whether another node is the primary, and this one does not respond. After a planned move, a node finishes its
// requests and closes its sockets itself. A node that may still return is given up only after a failover.
func (k primaryKey) isLost(v *perigee.View, mayReturn bool) bool {
	claims, p := v.Desired.Primaries[k.function], v.Observed.Nodes[k.node]
	anotherIsPrimary := len(claims) > 0 && claims[0].Node != k.node
	if !anotherIsPrimary {
		return false
	}

	dead := p == nil || p.State == perigee.NodeDead
	if k.wasPrimary {
		return dead || p.State == perigee.NodeSuspect
	}
	return dead && !mayReturn
}
