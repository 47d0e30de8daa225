package group

import (
	"context"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
)

// Led returns the functions whose state this node serves as the primary, each with the ID of its group. The ID changes when
// the database is replaced. The result follows the Raft leadership, which the Primary record can lag.
func (s *Service) Led() map[string]uint64 {
	v, led := s.cfg.View(), map[string]uint64{}
	for function := range v.Desired.Primaries {
		if s.IsUnopened(Main(function)) {
			continue
		}
		if id, ok := s.ledGroup(v, Main(function)); ok && !s.isOnHold(v, Main(function)) {
			led[function] = id
		}
	}
	return led
}

// LedCells is like Led for all cells, including cell 0. It also has those that a restore keeps on hold.
func (s *Service) LedCells() map[Key]uint64 {
	v, led := s.cfg.View(), map[Key]uint64{}
	for _, key := range Keys(v) {
		if s.IsUnopened(key) {
			continue
		}
		if id, ok := s.ledGroup(v, key); ok {
			led[key] = id
		}
	}
	return led
}

// CellPrimary returns the node that most likely leads a group.
func (s *Service) CellPrimary(key Key) perigee.NodeID { return s.primaryOf(s.cfg.View(), key) }

// LeadsCell reports whether LedCells includes a group, unless that is on hold, or this process has resigned and its View is
// out of date.
func (s *Service) LeadsCell(key Key) bool {
	_, ok := s.ledGroup(s.cfg.View(), key)
	_, resigned := s.resigned.Load(key)
	return ok && !resigned && !s.isOnHold(s.cfg.View(), key)
}

func (s *Service) isOnHold(v *perigee.View, key Key) bool {
	g := s.CellReplica(v, key)
	return g != nil && s.OnHold(v, g)
}

// ledGroup returns the ID of a group if this node serves it as the primary. It runs for all groups at every change of the
// View, so it checks the costly placement rules last.
func (s *Service) ledGroup(v *perigee.View, key Key) (id uint64, ok bool) {
	self, st := s.cfg.Self, s.storage.Load()
	if g := s.CellReplica(v, key); g != nil && key.isReady(v) {
		isPrimary := g.Reads() && s.primaryOf(v, key) == self.ID
		if !isPrimary || v.Desired.Revoked[self.ID] {
			return 0, false
		}
		if _, allowed := key.mayKeep(v, self); !allowed {
			return 0, false
		}
		return g.Status().Group, true
	}

	// Without a replica, the cluster's record counts if the data is not converted yet, or the other process of an upgrade has it.
	h := key.LatestPrimary(v)
	if h == nil || h.Node != self.ID {
		return 0, false
	}
	inOtherProcess := st == nil && (s.Upgrading() || s.dirReleased.Load())
	if !IsLegacyPrimary(h) && !inOtherProcess {
		return 0, false
	}
	if _, err := key.Primary(v); err != nil {
		return 0, false
	}
	return IDOf(h), true
}

// ConfirmLead returns an error unless a majority of a function's voters still follows this node. Without a replica in this
// process, there is nobody to ask, and Leads decides.
func (s *Service) ConfirmLead(ctx context.Context, function string) error {
	if g := s.ReplicaOf(s.cfg.View(), function); g != nil {
		return g.Barrier(ctx)
	}
	return nil
}

// WatchLed is like Config.Watch, but also signals when the result of Led may have changed.
func (s *Service) WatchLed(ctx context.Context) <-chan struct{} {
	out, view := make(chan struct{}, 1), s.cfg.Watch(ctx)
	replicas := s.changedFunctions.next()
	go func() {
		defer close(out)
		for ctx.Err() == nil {
			select {
			case <-view:
			case <-replicas:
				replicas = s.changedFunctions.next()
			case <-ctx.Done():
			}
			select {
			case out <- struct{}{}:
			default:
			}
		}
	}()
	return out
}

// LedTracker tells the runner of a kind of trigger which functions to work for. It is not safe for concurrent use.
type LedTracker struct {
	Self perigee.NodeID
	Led  func() map[string]uint64 // Service.Led; if it is nil, the Primary records decide

	last map[string]uint64
}

// Functions returns the functions whose primary is this node. It omits a function once after its database was replaced, so
// that the caller restarts its work and forgets its positions in the old database. It also omits those that need a later
// release, whose queues could otherwise be taken for removed ones.
func (t *LedTracker) Functions(v *perigee.View) (functions []string) {
	led := map[string]uint64{}
	if t.Led != nil {
		led = t.Led()
	} else {
		for function := range v.Desired.Primaries {
			if h, err := Primary(v, function); err == nil && h.Node == t.Self {
				led[function] = IDOf(h)
			}
		}
	}
	for function, id := range led {
		if feature.TooNew(v.Desired.Functions[function]) {
			continue
		}
		if before, ok := t.last[function]; !ok || before == id {
			functions = append(functions, function)
		}
	}
	t.last = led
	return functions
}
