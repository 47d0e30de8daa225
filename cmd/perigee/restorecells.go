package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cli/display"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/internal/ops/restore"
	"github.com/perigee-edge/perigee/internal/storage/group"
	"github.com/perigee-edge/perigee/internal/storage/objectid"
	"github.com/perigee-edge/perigee/node/admin"
)

// stateRestore replaces all groups of a function. Replacing cell 0 sets the other cells aside at once, and each is unavailable
// until it has been replaced too, so restored and present objects never mix.
type stateRestore struct {
	*restore.Replacement
	function    string
	resumeFlags string                                  // the flags that select the same time at another destination
	nodes       map[objectid.Jurisdiction]*admin.Person // the node that receives the cells of each jurisdiction
}

// prepareState reads the state of a function and connects to the nodes for it. It changes nothing. The caller closes the result.
func (r *restoreCommand) prepareState(ctx context.Context, p *admin.Person, source *restore.Source, m *perigee.Manifest) (*stateRestore, error) {
	primary, err := r.target.futurePrimary(ctx, p, m, objectid.Anywhere)
	if err != nil {
		return nil, err
	}
	replacement, err := source.Prepare(ctx, r.function)
	if err != nil {
		return nil, err
	}
	s := &stateRestore{Replacement: replacement, function: r.function, nodes: map[objectid.Jurisdiction]*admin.Person{objectid.Anywhere: primary}}
	if source.Offsite != nil {
		s.resumeFlags = " --at " + cmp.Or(r.at, time.Now().UTC().Format(time.RFC3339))
	}
	if len(s.Cells)+len(s.LeftOut) > 0 {
		err = requireCells(ctx, p)
	}
	for _, name := range s.Cells {
		if j := group.KeyNamed(name).Jurisdiction(); s.nodes[j] == nil && err == nil {
			s.nodes[j], err = r.target.futurePrimary(ctx, primary, m, j)
		}
	}
	if err != nil {
		s.Close()
		return nil, err
	}
	return s, nil
}

func requireCells(ctx context.Context, p *admin.Person) error {
	nodes, err := p.Nodes(ctx)
	for _, n := range nodes {
		if n.State == perigee.NodeAlive && !feature.Cells.InLevel(n.Manifests) {
			return fmt.Errorf("%s runs a release without cells: upgrade it first", n.ID)
		}
	}
	return err
}

func (s *stateRestore) primary() *admin.Person { return s.nodes[objectid.Anywhere] }

// sendCells follows the replacement of cell 0.
func (s *stateRestore) sendCells(ctx context.Context, show *display.Progress) error {
	defer show.ClearPending()
	for _, name := range s.Cells {
		show.ShowPending("restoring the objects of %s", name)
		if _, err := s.Send(ctx, s.nodes[group.KeyNamed(name).Jurisdiction()].Client, name); err != nil {
			return fmt.Errorf("restore %s: %w\nthe Durable Objects of %s are unavailable until you run this command again", name, err, s.function)
		}
	}
	return nil
}

// errLeftOut names the cells that still lack their data, if there are any.
func (s *stateRestore) errLeftOut() error {
	if len(s.LeftOut) == 0 {
		return nil
	}
	return fmt.Errorf("still pending: %s, whose objects are unavailable: run `perigee restore --resume SOURCE%s` in their jurisdiction, with a backup from there", display.List(s.LeftOut), s.resumeFlags)
}

// warnOfUnknownCells names the cells of backups that are not pending only because the cluster has never heard of them. That
// happens if it was restored from an older backup. The groups in known are left out, because the records may not show them yet.
func warnOfUnknownCells(cmd *cobra.Command, p *admin.Person, files []*restore.Source, known []string) {
	for _, f := range files {
		for _, fn := range f.Backup.Desired().ByName() {
			cells := f.Backup.Cells(fn.Name)
			if len(cells) == 0 {
				continue
			}
			present, err := p.State(cmd.Context(), fn.Name)
			if err != nil {
				fmt.Fprintf(cmd.ErrOrStderr(), "warning: cannot compare the cells of %s with %s: %v\n", fn.Name, f.Path, err)
				continue
			}
			cells = slices.DeleteFunc(cells, func(name string) bool {
				_, listed := present.Cells[name]
				return listed || slices.Contains(known, name)
			})
			if len(cells) > 0 && present.Homes[fn.Name].Node != "" {
				fmt.Fprintf(cmd.ErrOrStderr(), "warning: %s has cells that the cluster does not know (%s), so their Durable Objects were not loaded: return the whole function to this backup with `perigee restore %[1]s --function %[3]s`\n",
					f.Path, display.List(cells), fn.Name)
			}
		}
	}
}
