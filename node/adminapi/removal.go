package adminapi

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"net/url"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/peercall"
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
	holder  removal
	expires time.Time
}

// removal is a request for the lock.
type removal struct {
	node   perigee.NodeID // "" releases the lock
	token  string
	asker  perigee.NodeID // the node to which the command is connected
	urgent bool           // node may be compromised, so a lock that it has asked for does not count
}

func parseRemoval(q url.Values, asker perigee.NodeID) removal {
	return removal{node: perigee.NodeID(q.Get("node")), token: q.Get("token"), asker: asker, urgent: q.Has("urgent")}
}

// take returns the node whose removal holds the lock instead, or "". A removal that has succeeded holds the lock until
// it is in this node's View, so that the next check sees it.
func (l *removalLock) take(v *perigee.View, next removal) (busy perigee.NodeID) {
	l.mu.Lock()
	defer l.mu.Unlock()

	isHeld := l.holder.token != next.token && time.Now().Before(l.expires) && !v.Desired.Revoked[l.holder.node]
	isVoid := v.Desired.Revoked[l.holder.asker] || (next.urgent && l.holder.asker == next.node)
	if isHeld && !isVoid {
		return l.holder.node
	}
	l.holder, l.expires = next, time.Now().Add(admin.RemovalLockLifetime)
	return ""
}

func (l *removalLock) hasSucceeded(v *perigee.View) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return v.Desired.Revoked[l.holder.node]
}

func (l *removalLock) release(token string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.holder.token == token {
		l.expires = time.Time{}
	}
}

// removalLockMethod calls setRemovalLock on another node.
var removalLockMethod = peercall.Method[url.Values, perigee.NodeID]{Route: "POST /removal-lock"}

// handlePeers registers the control routes through which other nodes use this node's lock and drain it.
func (api *Removals) handlePeers(mux *http.ServeMux) {
	drainMethod.Handle(mux, api.drainLocally)
	removalLockMethod.Handle(mux, func(_ context.Context, from perigee.NodeClaims, q url.Values) (perigee.NodeID, error) {
		return api.setRemovalLock(parseRemoval(q, from.ID)), nil
	})
}

// setRemovalLock takes or releases this node's lock.
func (api *Removals) setRemovalLock(rm removal) (busy perigee.NodeID) {
	if rm.node == "" {
		api.lock.release(rm.token)
		return ""
	}
	return api.lock.take(api.View(), rm)
}

func (api *Removals) serveLockRemoval(r *http.Request) (any, error) {
	rm := parseRemoval(r.URL.Query(), api.ID())
	if rm.node == "" || rm.token == "" {
		return nil, errors.New("the parameters node and token are required")
	}
	lock := api.setRemovalLocks(r.Context(), rm, r.URL.Query().Has("unasked"))
	if lock.Busy != "" {
		api.setRemovalLocks(context.WithoutCancel(r.Context()), removal{token: rm.token}, false)
	}
	return lock, nil
}

func (api *Removals) serveUnlockRemoval(r *http.Request) (any, error) {
	if !api.lock.hasSucceeded(api.View()) { // otherwise each node keeps its lock until it knows that too
		api.setRemovalLocks(r.Context(), removal{token: r.URL.Query().Get("token")}, false)
	}
	return struct{}{}, nil
}

// setRemovalLocks calls setRemovalLock on all nodes that have a lock. unasked leaves out the node that is being removed.
func (api *Removals) setRemovalLocks(ctx context.Context, rm removal, unasked bool) (lock admin.RemovalLock) {
	if lock.Busy = api.setRemovalLock(rm); lock.Busy != "" {
		return lock
	}

	query := url.Values{"node": {string(rm.node)}, "token": {rm.token}}
	if rm.urgent {
		query.Set("urgent", "1")
	}
	v := api.View()
	ask := func(ctx context.Context, p *perigee.Peer) (perigee.NodeID, error) {
		if p.ID == api.ID() || (unasked && p.ID == rm.node) || v.Desired.Revoked[p.ID] {
			return "", nil
		}
		ctx, cancel := peercall.LimitIfSuspect(ctx, p)
		defer cancel()
		return removalLockMethod.Send(ctx, api.Control(p.ID), query)
	}
	for a := range peercall.AskAll(ctx, api.Gossip.Members(), ask) {
		lock.Busy = cmp.Or(lock.Busy, a.Reply)
		if a.Err != nil && a.From.ID != api.ID() {
			lock.Silent = append(lock.Silent, a.From.ID)
		}
	}
	return lock
}
