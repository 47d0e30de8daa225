package object

import (
	"context"
	"iter"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/objectdb"
	"github.com/perigee-edge/perigee/storage/objectdb/locality"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

// follower connects package locality to the cells on this node. It implements locality.Objects.
type follower struct{ *Service }

func (f follower) newLocality() *locality.Service {
	return locality.New(locality.Config{
		Self:    f.cfg.Self,
		View:    f.cfg.View,
		Groups:  f.cfg.Groups,
		Cells:   f.cfg.Groups.Cells(),
		Objects: f,
		Flags:   f.flags,
		Publish: f.cfg.Publish,
		Logger:  f.cfg.Logger,
	})
}

// Locality returns the service that places this node's objects, for other data that is stored as objects are.
func (s *Service) Locality() *locality.Service { return s.locality }

// FollowUsers moves the objects on this node towards their users until ctx is canceled.
func (s *Service) FollowUsers(ctx context.Context) error { return s.locality.Run(ctx) }

// flags implements locality.Config.Flags. Every replica of cell 0 reports an operator's choice, so a failover leaves no gap.
func (f follower) flags(v *perigee.View, fn *perigee.Function) (flags perigee.ObjectFlags) {
	if g := f.cfg.Groups.ReplicaOf(v, fn.Name); g != nil && isPinned(g) {
		flags |= perigee.ObjectsPinned
	}
	if f.cfg.Crowded(fn.Live.ID) {
		flags |= perigee.ObjectsCrowded
	}
	return flags
}

func isPinned(g *replica.Group) bool { return g.Status().Settings.Chooser == store.ChosenByOperator }

// noticePin publishes a change of the operator's choice at once. It implements group.Kind.Upkeep.
func (f follower) noticePin(v *perigee.View, g *replica.Group, _ time.Time) (next time.Time) {
	fn, self := v.Desired.Functions[g.Name()], v.Observed.Nodes[f.cfg.Self.ID] // only cell 0 has the name of a function
	if fn == nil || self == nil || !fn.Live.Manifest.PlacesObjects() {
		return next
	}

	publishedAsPinned := self.Objects[fn.Name]&perigee.ObjectsPinned != 0
	if isPinned(g) != publishedAsPinned {
		f.locality.Republish()
	}
	return next
}

func (f follower) Owns(cell group.Key, ref objectdb.Ref) (objectdb.Ownership, error) {
	t, err := f.ledTerm(cell)
	if err != nil {
		return objectdb.Ownership{}, err
	}
	return f.cfg.Store.Owns(t.group, ref)
}

func (f follower) Move(ctx context.Context, from group.Key, ref objectdb.Ref, to uint16, p objectdb.Placement, ifBusy locality.IfBusy) error {
	return f.move(ctx, from, ref, to, p, ifBusy)
}

// Stored leaves the objects of deleted classes out. It ends early if the replica fails, which reports that itself.
func (f follower) Stored(cell group.Key) iter.Seq[objectdb.Ref] {
	return func(yield func(objectdb.Ref) bool) {
		g := f.cfg.Groups.CellReplica(f.cfg.View(), cell)
		if g == nil {
			return
		}
		summary, err := g.Summary() // does not wake an idle group
		if err != nil {
			return
		}
		for _, n := range summary.Namespaces {
			if n.Objects == 0 || !n.Removed.IsZero() {
				continue
			}
			for page := storedIDs(g, n.Name, nil); len(page) > 0; page = storedIDs(g, n.Name, &page[len(page)-1]) {
				for _, id := range page {
					if !yield(objectdb.Ref{Function: cell.Function, Namespace: n.Name, ID: id}) {
						return
					}
				}
			}
		}
	}
}

func storedIDs(g *replica.Group, namespace string, after *objectdb.ID) (page []objectdb.ID) {
	const pageSize = 200
	_ = g.View(func(tx *store.Tx) error { // see Stored
		n := tx.Namespace(namespace)
		if n == nil {
			return nil
		}
		for d := range tx.Objects(n, after) {
			if len(page) == pageSize {
				break
			}
			page = append(page, tx.ObjectDetails(d).ID)
		}
		return nil
	})
	return page
}

// lastCellOf returns the cell that last answered this node's calls to an object, or else cell 0, which a lookup usually asks.
func (r *router) lastCellOf(o objectKey) group.Key {
	r.mu.Lock()
	defer r.mu.Unlock()
	cell, _ := r.locations.get(o)
	return r.key(cell)
}
