package node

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
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/control"
)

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

// initRemovalLock registers the control route through which other nodes use this node's lock.
func (n *Node) initRemovalLock(mux *http.ServeMux) {
	mux.Handle("POST /removal-lock", control.MembersOnly(func(w http.ResponseWriter, r *http.Request) {
		q := r.URL.Query()
		control.WriteJSON(w, http.StatusOK, n.setRemovalLock(perigee.NodeID(q.Get("node")), q.Get("token")))
	}))
}

// setRemovalLock takes this node's lock, or releases it if node is "".
func (n *Node) setRemovalLock(node perigee.NodeID, token string) (busy perigee.NodeID) {
	if node == "" {
		n.removal.release(token)
		return ""
	}
	return n.removal.take(n.View(), node, token)
}

func (n *Node) serveLockRemoval(r *http.Request) (any, error) {
	node, token := perigee.NodeID(r.URL.Query().Get("node")), r.URL.Query().Get("token")
	if node == "" || token == "" {
		return nil, errors.New("the parameters node and token are required")
	}
	lock := n.setRemovalLocks(r.Context(), node, token)
	if lock.Busy != "" {
		n.setRemovalLocks(context.WithoutCancel(r.Context()), "", token)
	}
	return lock, nil
}

func (n *Node) serveUnlockRemoval(r *http.Request) (any, error) {
	if !n.removal.hasSucceeded(n.View()) { // otherwise each node keeps its lock until it knows that too
		n.setRemovalLocks(r.Context(), "", r.URL.Query().Get("token"))
	}
	return struct{}{}, nil
}

// setRemovalLocks calls setRemovalLock on all nodes that have a lock.
func (n *Node) setRemovalLocks(ctx context.Context, node perigee.NodeID, token string) (lock admin.RemovalLock) {
	if lock.Busy = n.setRemovalLock(node, token); lock.Busy != "" {
		return lock
	}
	v, path := n.View(), "/removal-lock?"+url.Values{"node": {string(node)}, "token": {token}}.Encode()
	var mu sync.Mutex // guards lock
	// AskAll fails only for an unknown node name, and none is given.
	_ = control.AskAll(ctx, n.gossip.Members(), "", func(ctx context.Context, p *perigee.Peer) error {
		if p.ID == n.ID() || v.Desired.Revoked[p.ID] || p.Version != "" && !feature.Supports(p, feature.RemovalLock) {
			return nil
		}
		ctx, cancel := limitIfSuspect(ctx, p)
		defer cancel()
		var busy perigee.NodeID
		b, err := control.Post(ctx, n.meshLink.Control(p.ID), path, nil)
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
		if p.ID != n.ID() {
			lock.Silent = append(lock.Silent, p.ID)
		}
	})
	return lock
}
