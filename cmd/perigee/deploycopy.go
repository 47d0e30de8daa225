package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cli/display"
	"github.com/perigee-edge/perigee/internal/cli/remote"
	"github.com/perigee-edge/perigee/internal/cluster/bundle"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/internal/storage/group"
	"github.com/perigee-edge/perigee/internal/storage/objectid"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/placement"
)

// productionArg is the value of --copy-data that selects the function without an environment.
const productionArg = "production"

func (d *deployCommand) checkCopyFlag() error {
	if !d.target.environment.IsPreview() {
		return usageErrorf("--copy-data needs --preview")
	}
	if err := bundle.CheckEnvironmentName(d.copyData); err != nil && d.copyData != productionArg {
		return usageErrorf("--copy-data: %v", err)
	}
	return nil
}

// copyDataToPreview runs before the deploy, so that its migrations apply to the copy. It returns the connection to use for the
// deploy, whose node already knows the preview's primary.
func (d *deployCommand) copyDataToPreview(ctx context.Context, p *admin.Person, m *perigee.Manifest, stderr io.Writer) (*admin.Person, error) {
	functions, err := p.Functions(ctx)
	if err != nil {
		return nil, err
	}
	source, wanted := "", perigee.Environment{Of: m.Environment.Of, Name: d.copyData}
	for _, f := range functions {
		switch {
		case f.Name == m.Name:
			fmt.Fprintln(stderr, "note: the preview exists and keeps its data: for a new copy, run `perigee preview rm` first")
			return p, nil
		case f.Live.Manifest.Environment == wanted, source == "" && d.copyData == productionArg && f.Name == wanted.Of:
			source = f.Name
		}
	}
	if source == "" {
		return nil, fmt.Errorf("--copy-data: %s is not deployed: `perigee ls` lists all functions", wanted)
	}
	if p, err = d.target.nodeForCopy(ctx, p, source, m); err != nil {
		return nil, err
	}
	show := display.NewProgress(stderr)
	defer show.ClearPending()
	show.ShowPending("copying the data of %s", source)
	copied, err := p.CopyState(ctx, source, m)
	if err != nil {
		return nil, fmt.Errorf("copy the data of %s: %w", source, err)
	}
	for _, k := range copied.Stores {
		show.PrintStep("copied %s", k.Describe())
	}
	for _, name := range copied.Empty {
		show.PrintStep("warning: %s was not copied, because it is in S3 or NATS, or %s has none of that name", name, source)
	}
	for _, cell := range copied.LeftOut {
		key := group.Key{Function: m.Name, Cell: cell}
		show.PrintStep("warning: cell %d was not copied, because its objects must stay in the jurisdiction %q: calls to them fail in the preview", cell, key.Jurisdiction())
	}
	return p, nil
}

// nodeForCopy connects to the node that makes a copy of a function's data. If possible, that node is in the jurisdiction of the
// function's objects, because it leaves them out otherwise.
func (t *clusterTarget) nodeForCopy(ctx context.Context, p *admin.Person, source string, m *perigee.Manifest) (*admin.Person, error) {
	s, _ := p.State(ctx, source) // the copy fails for the same reason, or names what it leaves out
	for _, j := range remote.CellJurisdictions(s, source) {
		if within, err := t.futurePrimary(ctx, p, m, j); err == nil {
			return within, nil
		}
	}
	return t.futurePrimary(ctx, p, m, objectid.Anywhere)
}

// futurePrimary connects to a node that may store the state of a manifest's function within a jurisdiction. It prefers the
// present primary, and then the connected node.
func (t *clusterTarget) futurePrimary(ctx context.Context, p *admin.Person, m *perigee.Manifest, j objectid.Jurisdiction) (*admin.Person, error) {
	s, err := p.State(ctx, m.Name)
	if err != nil && !errors.Is(err, admin.ErrNotFound) {
		return nil, err
	}
	nodes, errNodes := p.Nodes(ctx)
	catalogue, errRegions := p.Regions(ctx)
	plan, errPlan := p.Plan(ctx, m)
	if err := errors.Join(errNodes, errRegions, errPlan); err != nil {
		return nil, err
	}
	allowed, regions := placement.Allowed, perigee.NewRegions(catalogue)
	if m.RunsAtPrimary() {
		allowed = placement.AllowedForAllCallers
	}
	nodes = slices.DeleteFunc(nodes, func(n admin.NodeStatus) bool {
		_, ok := allowed(&m.Placement, n.NodeClaims, regions)
		return !ok || n.State != perigee.NodeAlive || j != objectid.Anywhere && !slices.Contains(regions.Groups(n.Region), j.Group())
	})
	if len(nodes) == 0 && j != objectid.Anywhere {
		return nil, fmt.Errorf("no running node may store the objects of %s with the jurisdiction %q: see `perigee node ls`", m.Name, j)
	}
	if len(nodes) == 0 {
		return nil, fmt.Errorf("no running node may store the state of %s: see `perigee node ls`", m.Name)
	}
	rank := func(n admin.NodeStatus) int {
		planned := slices.Contains(plan.Holders, n.ID)
		return slices.Index([]bool{n.ID == s.Homes[m.Name].Node, planned && n.Self, planned, true}, true)
	}
	best := slices.MinFunc(nodes, func(a, b admin.NodeStatus) int { return rank(a) - rank(b) })
	if !feature.ReplacedState.InLevel(best.Manifests) {
		return nil, fmt.Errorf("%s runs an earlier release: upgrade it first", best.ID)
	}
	return t.via(ctx, p, best.ID)
}
