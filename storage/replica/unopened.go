package replica

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
)

// Opening a database takes milliseconds, so a Host with many replicas starts without them. It opens one as soon as a caller or
// a peer names it, and the others in the background. An unopened replica must never pass for an absent one: its leader would
// replace it, or a new group would take its place.

const (
	// concurrentOpens is the number of databases that are opened together. Most of them wait for the disk to sync a checkpoint.
	concurrentOpens = 16
	// openDelay is the head start of the groups in use, which covers their election timeout.
	openDelay = 2 * electionTicks * tickInterval
	// openPause follows each database that is opened in the background, and leaves the CPU to the groups in use.
	openPause = 10 * time.Millisecond
	// maxHeldMessages limits the messages that wait for one replica. Raft repeats those that are dropped.
	maxHeldMessages = 16
)

// unopened is a replica on the disk that does not run yet.
type unopened struct {
	copies []Stored      // oldest first
	held   []heldMessage // guarded by Host.mu

	opening  chan struct{} // has a value during an attempt, which owns the fields below
	err      error         // the result of the last attempt
	failedAt time.Time
}

type heldMessage struct {
	from perigee.NodeID
	envelope
}

// IsUnopened reports whether a replica is on the disk, but does not run yet. Loops over all groups use it to skip such a
// replica, which Group would open.
func (h *Host) IsUnopened(name string) bool { return h.findUnopened(name) != nil }

func (h *Host) findUnopened(name string) *unopened {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.unopened[name]
}

func (h *Host) unopenedNames() []string {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Collect(maps.Keys(h.unopened))
}

// EnsureOpen starts a replica if it is unopened. Once it has succeeded, a nil result of Group proves that there is no replica.
func (h *Host) EnsureOpen(name string) error {
	u := h.findUnopened(name)
	if u == nil {
		return nil
	}
	if !h.begin() {
		return ErrClosed
	}
	defer h.work.Done()

	u.opening <- struct{}{}
	defer func() { <-u.opening }()
	if !h.IsUnopened(name) {
		return nil
	}
	if time.Since(u.failedAt) < restartDelay {
		return u.err
	}

	if err := h.loadNewest(u.copies); err != nil {
		if u.err == nil {
			h.log.Error("cannot open a replica; retrying", "function", name, "err", err)
		}
		u.err, u.failedAt = fmt.Errorf("%s cannot open its replica of %s: %w", h.cfg.Self, name, err), time.Now()
		return u.err
	}

	for _, m := range h.markOpened(name) {
		h.deliver(m.from, m.envelope)
	}
	h.cfg.Changed(name)
	return nil
}

// markOpened lets messages reach a replica, and returns those that have waited. It holds the witness's lock throughout, so that
// a replica from an old copy of the disk abstains before its first message.
func (h *Host) markOpened(name string) []heldMessage {
	h.witness.mu.Lock()
	defer h.witness.mu.Unlock()
	h.witness.applyExposure(name, h.runningGroup(name))

	h.mu.Lock()
	defer h.mu.Unlock()
	held := h.unopened[name].held
	delete(h.unopened, name)
	return held
}

// EnsureAllOpen calls EnsureOpen for the replicas that a function selects, and returns the first error.
func (h *Host) EnsureAllOpen(selects func(name string) bool) error {
	var opens errgroup.Group
	opens.SetLimit(concurrentOpens)
	for _, name := range h.unopenedNames() {
		if selects(name) {
			opens.Go(func() error { return h.EnsureOpen(name) })
		}
	}
	return opens.Wait()
}

// holdIfUnopened keeps a message until its replica runs. The stream must not wait for the disk, because it also carries the pings
// and the messages of other groups.
func (h *Host) holdIfUnopened(from perigee.NodeID, e envelope) bool {
	h.mu.Lock()
	u := h.unopened[e.name]
	isFirst := u != nil && len(u.held) == 0
	if u != nil && len(u.held) < maxHeldMessages {
		u.held = append(u.held, heldMessage{from, e})
	}
	h.mu.Unlock()

	if isFirst {
		h.spawn(func() {
			h.opensForPeers <- struct{}{}
			defer func() { <-h.opensForPeers }()
			_ = h.EnsureOpen(e.name) // openInBackground tries again
		})
	}
	return u != nil
}

// openInBackground returns when all replicas run. It repeats failed attempts, which EnsureOpen logs.
func (h *Host) openInBackground() {
	if h.cfg.Urgent != nil {
		_ = h.EnsureAllOpen(h.cfg.Urgent)
	}
	backoff.Sleep(h.ctx, openDelay)

	for names := h.unopenedNames(); len(names) > 0; names = h.unopenedNames() {
		for _, name := range names {
			if h.IsUnopened(name) && !backoff.Sleep(h.ctx, openPause) {
				return
			}
			_ = h.EnsureOpen(name)
		}
		backoff.Sleep(h.ctx, restartDelay)
	}
}
