package replica

import (
	"context"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/store"
)

// start runs a replica that was just created or changed, and so is in use.
func (h *Host) start(name string, db *store.DB, state persistentState) {
	g := h.register(name, db, state)
	if g == nil {
		return
	}

	g.Hasten()
	go func() {
		g.wake()
		g.guarded(g.restart)
		g.run()
	}()
}

// startStored runs a replica that was found on the disk. It reuses the caller's connection and then frees its memory, so that
// the databases of idle groups are not all open at once.
func (h *Host) startStored(name string, db *store.DB, state persistentState) {
	g := h.register(name, db, state)
	if g == nil {
		return
	}

	g.wake()
	g.guarded(g.restart)
	db.Release()
	go g.run()
}

// register adds a replica whose goroutine the caller must start. It returns nil after Close.
func (h *Host) register(name string, db *store.DB, state persistentState) *Group {
	g := &Group{
		host:       h,
		name:       name,
		group:      state.Group,
		id:         state.ID,
		log:        h.log.With("function", name),
		state:      state,
		leaderless: time.Now(),
		signal:     make(chan struct{}, 1),
		done:       make(chan struct{}),
		changed:    make(chan struct{}),
		routes:     map[uint64]perigee.NodeID{},
		comparedAt: map[perigee.NodeID]time.Time{},
	}
	g.db.Store(db)
	g.replaced.Store(new(make(chan struct{})))
	g.verification.pending.Store(state.Config.isSoleVoter(g.id) && len(state.Config.Learners) > 0)
	g.verification.starting.Store(true)
	g.abstention.pointless.Store(state.Applied == 0 || !g.isDispensable())
	g.abstention.active.Store(h.witness.isAbstaining(g.id))
	g.publish()
	h.mu.Lock()
	h.groups[name] = g
	h.mu.Unlock()
	if !h.begin() {
		db.Close()
		close(g.done)
		return nil
	}
	g.unwatchHost = context.AfterFunc(h.ctx, func() { g.enqueue(func() { g.endWith(keepFiles) }) })
	return g
}
