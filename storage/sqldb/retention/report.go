package retention

import (
	"cmp"
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

// summaries yields the readable replicas that a filter selects. The others report their own faults.
func summaries(replicas []*replica.Group, selects func(replica.Status) bool) iter.Seq2[*replica.Group, *replica.Summary] {
	return func(yield func(*replica.Group, *replica.Summary) bool) {
		for _, g := range replicas {
			if !selects(g.Status()) {
				continue
			}
			if summary, err := g.Summary(); err == nil && !yield(g, summary) {
				return
			}
		}
	}
}

func mayHaveTrims(s replica.Status) bool { return s.Settings.Uses&store.Undo != 0 }

// Size is the space that a function's replicas take on this node, in bytes.
type Size struct{ Data, History int64 }

// Sizes returns the size of each function.
func (s *Service) Sizes() map[string]Size {
	sizes := map[string]Size{}
	for g, summary := range summaries(s.replicas(), func(s replica.Status) bool { return s.HasData }) {
		var history int64
		for _, size := range historySizes(summary) {
			history += size
		}

		function := group.KeyOf(g).Function
		size := sizes[function]
		size.Data += summary.Size - history
		size.History += history
		sizes[function] = size
	}
	return sizes
}

// Loss is a store that has lost history to a short disk.
type Loss struct {
	Function string
	Store    string    // such as "the database main of shop"
	Reach    time.Time // how far back a restore reaches, rounded up to a second
}

// Losses returns the recent losses of the stores that this node leads. The shortest history comes first.
func (s *Service) Losses(now time.Time) (losses []Loss) {
	running := s.replicasOf(slices.DeleteFunc(group.Keys(s.View()), s.Groups.IsUnopened))
	for g, summary := range summaries(running, func(s replica.Status) bool { return s.IsLeader && mayHaveTrims(s) }) {
		sizes := historySizes(summary)
		for name, t := range summary.Trims.ShortDisk {
			if _, exists := sizes[name]; exists && now.Sub(t.At) < store.TrimMemory {
				losses = append(losses, Loss{Function: group.KeyOf(g).Function, Store: describe(g, name), Reach: roundReach(t.Reach)})
			}
		}
	}
	slices.SortFunc(losses, func(a, b Loss) int { return cmp.Or(b.Reach.Compare(a.Reach), cmp.Compare(b.Store, a.Store)) })
	return losses
}

// roundReach rounds up, so that the printed time can be restored.
func roundReach(t time.Time) time.Time { return t.Add(time.Second - 1).Truncate(time.Second).UTC() }

// logDeletion returns a function that logs the history that a store has lost since the call. Even a trim that fails may have
// deleted some.
func (s *Service) logDeletion(g *replica.Group, name string, disk perigee.NodeID) func() {
	before, errBefore := g.Summary()
	return func() {
		after, err := g.Summary()
		if errBefore != nil || err != nil {
			return // the replica reports its own faults
		}

		last, earlier := after.Trims.ShortDisk[name], before.Trims.ShortDisk[name]
		if !last.At.Equal(earlier.At) || !last.Reach.Equal(earlier.Reach) {
			s.Logger.Warn("deleted history, because it fills a short disk", "function", g.Name(), "store", describe(g, name),
				"reach", roundReach(last.Reach).Format(time.RFC3339), "bytes_left", historySizes(after)[name], "disk", disk)
		}
	}
}

// describe names a store.
func describe(g *replica.Group, name string) string {
	if namespace, isClass := store.ParseClassStore(name); isClass {
		return fmt.Sprintf("the class %s of %s", namespace, g.Name())
	}
	return fmt.Sprintf("the database %s of %s", name, g.Name())
}
