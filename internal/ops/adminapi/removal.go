package adminapi

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/url"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/internal/ops/monitor"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/control"
)

// Removals serves the lock that orders the removals of nodes, and the drain that precedes them.
type Removals struct {
	*Member

	Drain func() (drained bool) // starts this node's drain unless that has begun, and does not wait

	lock removalLock
}

// removalLock makes `perigee node rm` check and revoke one node at a time. A removal takes the lock on every node that it
// reaches, and its check counts only on those nodes. Two removals that each count on a majority of a function's replicas
// therefore meet on at least one node.
type removalLock struct {
	mu      sync.Mutex // guards the fields below
	node    perigee.NodeID
	token   string
	expires time.Time
}

// take returns the node whose removal holds the lock instead, or "". A removal that has succeeded holds the lock until
// it is in this node's View, so that the next check sees it.
func (l *removalLock) take(v *perigee.View, node perigee.NodeID, token string) (busy perigee.NodeID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.token != token && time.Now().Before(l.expires) && !v.Desired.Revoked[l.node] {
		return l.node
	}
	l.node, l.token, l.expires = node, token, time.Now().Add(admin.RemovalLockLifetime)
	return ""
}

func (l *removalLock) hasSucceeded(v *perigee.View) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return v.Desired.Revoked[l.node]
}

func (l *removalLock) release(token string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.token == token {
		l.expires = time.Time{}
	}
}

// handlePeers registers the control routes through which other nodes use this node's lock and drain it.
func (api *Removals) handlePeers(mux *http.ServeMux) {
	mux.Handle("POST /removal-drain", control.MembersOnly(api.serveNodeDrain))
	mux.Handle("POST /removal-lock", control.MembersOnly(func(w http.ResponseWriter, r *http.Request) {
		q := r.URL.Query()
		control.WriteJSON(w, http.StatusOK, api.setRemovalLock(perigee.NodeID(q.Get("node")), q.Get("token")))
	}))
}

// setRemovalLock takes this node's lock, or releases it if node is "".
func (api *Removals) setRemovalLock(node perigee.NodeID, token string) (busy perigee.NodeID) {
	if node == "" {
		api.lock.release(token)
		return ""
	}
	return api.lock.take(api.View(), node, token)
}

func (api *Removals) serveLockRemoval(r *http.Request) (any, error) {
	node, token := perigee.NodeID(r.URL.Query().Get("node")), r.URL.Query().Get("token")
	if node == "" || token == "" {
		return nil, errors.New("the parameters node and token are required")
	}
	lock := api.setRemovalLocks(r.Context(), node, token, r.URL.Query().Has("unasked"))
	if lock.Busy != "" {
		api.setRemovalLocks(context.WithoutCancel(r.Context()), "", token, false)
	}
	return lock, nil
}

func (api *Removals) serveUnlockRemoval(r *http.Request) (any, error) {
	if !api.lock.hasSucceeded(api.View()) { // otherwise each node keeps its lock until it knows that too
		api.setRemovalLocks(r.Context(), "", r.URL.Query().Get("token"), false)
	}
	return struct{}{}, nil
}

// setRemovalLocks calls setRemovalLock on all nodes that have a lock. unasked leaves out the node that is being removed.
func (api *Removals) setRemovalLocks(ctx context.Context, node perigee.NodeID, token string, unasked bool) (lock admin.RemovalLock) {
	if lock.Busy = api.setRemovalLock(node, token); lock.Busy != "" {
		return lock
	}
	v, path := api.View(), "/removal-lock?"+url.Values{"node": {string(node)}, "token": {token}}.Encode()
	var mu sync.Mutex // guards lock
	// AskAll fails only for an unknown node name, and none is given.
	_ = control.AskAll(ctx, api.Gossip.Members(), "", func(ctx context.Context, p *perigee.Peer) error {
		if p.ID == api.ID() || (unasked && p.ID == node) || v.Desired.Revoked[p.ID] || (p.Version != "" && !feature.Supports(p, feature.RemovalLock)) {
			return nil
		}
		ctx, cancel := monitor.LimitIfSuspect(ctx, p)
		defer cancel()
		var busy perigee.NodeID
		b, err := control.Post(ctx, api.Control(p.ID), path, nil)
		if err == nil {
			err = json.Unmarshal(b, &busy)
		}
		mu.Lock()
		defer mu.Unlock()
		lock.Busy = cmp.Or(lock.Busy, busy)
		return err
	}, func(p *perigee.Peer, _ error) {
		mu.Lock()
		defer mu.Unlock()
		if p.ID != api.ID() {
			lock.Silent = append(lock.Silent, p.ID)
		}
	})
	return lock
}
