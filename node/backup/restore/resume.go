package restore

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/storage/group"
)

// Resumed is the result of Cluster.Resume.
type Resumed struct {
	Loaded  []Loaded
	Pending []string // the functions and cells that still lack data
}

// Loaded is data that a node has received.
type Loaded struct {
	admin.RestoreNeed
	From *Source
}

type resumption struct {
	*Cluster
	Resumed
	sources   []*Source
	delivered Progress
}

// Resume loads missing code and state, each from the first source that has it. It fails if anything is still pending afterwards.
// The result is nil if it could not begin.
func (c *Cluster) Resume(ctx context.Context, sources []*Source) (*Resumed, error) {
	needs, err := c.Admin.RestoreNeeds(ctx)
	if err != nil {
		return nil, err
	}
	r := &resumption{Cluster: c, Resumed: Resumed{Pending: []string{}}, sources: sources, delivered: Progress{}}
	errSend := r.send(ctx, needs)
	cells, errCells := r.needsOfCells(ctx)
	err = errors.Join(errSend, errCells, r.send(ctx, cells))
	err = errors.Join(err, r.findPending(append(needs, cells...), err != nil))
	err = errors.Join(err, r.awaitLoadedCode(ctx))
	r.warnOfUnknownCells(ctx)
	return &r.Resumed, err
}

func (r *resumption) send(ctx context.Context, needs []admin.RestoreNeed) error {
	for _, s := range r.sources {
		offers, errCells := r.sendLostCells(ctx, s, needs)
		sent, err := s.Send(ctx, offers, r.dial)
		r.noteLoaded(s, sent...)
		if err := errors.Join(errCells, err); err != nil { // do not fall back to an older backup
			return err
		}
	}
	return nil
}

func (r *resumption) dial(ctx context.Context, id perigee.NodeID) (*admin.Client, func(), error) {
	via, hangUp, err := r.Admin.Via(ctx, id)
	if err != nil {
		return nil, nil, err
	}
	return via.Client, hangUp, nil
}

func (r *resumption) noteLoaded(from *Source, sent ...admin.RestoreNeed) {
	r.delivered.Add(sent)
	for _, o := range sent {
		r.Loaded = append(r.Loaded, Loaded{o, from})
	}
}

// needsOfCells returns the further cells of the functions whose state was just sent. It asks the nodes that have received that
// state, because the others may not know the cells yet.
func (r *resumption) needsOfCells(ctx context.Context) (cells []admin.RestoreNeed, err error) {
	for _, o := range r.Loaded {
		hasCells := func(s *Source) bool { return len(s.Backup.Cells(o.Function)) > 0 }
		if !o.State || o.Lost || !slices.ContainsFunc(r.sources, hasCells) { // the cells of lost state were known before
			continue
		}
		via, hangUp, err := r.dial(ctx, o.Node)
		if err != nil {
			return cells, err
		}
		needs, err := via.RestoreNeeds(ctx)
		hangUp()
		if err != nil {
			return cells, err
		}
		for _, n := range needs {
			if key := group.KeyNamed(n.Function); key.Function == o.Function && key.Cell != 0 {
				cells = append(cells, n)
			}
		}
	}
	return cells, nil
}

func (r *resumption) findPending(needs []admin.RestoreNeed, failed bool) error {
	var errs []error
	for _, n := range r.delivered.Remaining(needs) {
		if len(n.Pending) > 0 {
			r.Pending = append(r.Pending, n.Function)
			errs = append(errs, fmt.Errorf("still pending: %s of %s: %s", strings.Join(n.Pending, " and "), n.Function, nextResumeStep(n, failed)))
		}
	}
	if earlier := r.sources[0].EarlierFingerprint(); earlier != "" && len(r.Pending) > 0 && !failed {
		errs = append(errs, fmt.Errorf("only the backup since the last restore of the cluster was read: for the one from before, use --fingerprint %s", earlier))
	}
	return errors.Join(errs...)
}

// awaitLoadedCode returns an error unless the functions whose live revision was loaded serve, by the rules of a rollback.
func (r *resumption) awaitLoadedCode(ctx context.Context) error {
	var errs []error
	done := slices.Clone(r.Pending)
	for _, o := range r.Loaded {
		if !slices.Contains(o.Pending, "code") || slices.Contains(done, o.Function) {
			continue
		}
		done = append(done, o.Function)
		s, _, err := r.Admin.Function(ctx, o.Function)
		if err == nil {
			err = r.checkSecrets(ctx, &s.Live.Manifest)
		}
		if err == nil {
			err = r.AwaitServing(r.Admin, o.Function, s.Live.ID)
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("%s is restored, but: %w", o.Function, err))
		}
	}
	return errors.Join(errs...)
}

// warnOfUnknownCells names the cells of backups that are not pending only because the cluster has never heard of them. That
// happens if it was restored from an older backup.
func (r *resumption) warnOfUnknownCells(ctx context.Context) {
	for _, s := range r.sources {
		for _, fn := range s.Backup.Desired().ByName() {
			cells := s.Backup.Cells(fn.Name)
			if len(cells) == 0 {
				continue
			}
			present, err := r.Admin.State(ctx, fn.Name)
			if err != nil {
				r.Warn("cannot compare the cells of %s with %s: %v", fn.Name, s.Path, err)
				continue
			}
			cells = slices.DeleteFunc(cells, func(name string) bool {
				_, listed := present.Cells[name]
				listed = listed || slices.Contains(present.Primaries[fn.Name].RetiredCells, group.KeyNamed(name).Cell)
				return listed || slices.Contains(r.Pending, name) || r.delivered[deliveredItem{function: name}] // the records may lag
			})
			if len(cells) > 0 && present.Primaries[fn.Name].Node != "" {
				r.Warn("%s has cells that the cluster does not know (%s), so their Durable Objects were not loaded: return the whole function to this backup with `perigee restore %[1]s --function %[3]s`",
					s.Path, strings.Join(cells, ", "), fn.Name)
			}
		}
	}
}

func nextResumeStep(n admin.RestoreNeed, failed bool) string {
	key := group.KeyNamed(n.Function)
	switch j := key.Jurisdiction(); {
	case n.Node == "" && j != objectid.Anywhere:
		return fmt.Sprintf("join a node in the jurisdiction %q, then run this command again", j)
	case n.Node == "":
		return "join a node that its placement allows, then run this command again"
	case j != objectid.Anywhere:
		return fmt.Sprintf("run this command in the jurisdiction %q, with a backup from there", j)
	case failed:
		return "run this command again"
	case key.Cell != 0:
		return fmt.Sprintf("use another backup, return all cells to this one with `perigee restore SOURCE --function %s`, or give up its objects with `perigee state reset %s`", key.Function, key)
	}
	return "use a backup that was taken on a node inside its residency, or a destination there"
}
