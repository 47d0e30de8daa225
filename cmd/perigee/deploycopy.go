package main

import (
	"context"
	"fmt"
	"io"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/cmd/perigee/remote"
	"github.com/perigee-edge/perigee/cmd/perigee/storechange"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/backup/restore"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/kv"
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
func (d *deployCommand) copyDataToPreview(ctx context.Context, p *admin.UserClient, m *perigee.Manifest, stderr io.Writer) (*admin.UserClient, error) {
	functions, err := p.Functions(ctx)
	if err != nil {
		return nil, err
	}

	var from *perigee.Function
	wanted := perigee.Environment{Of: m.Environment.Of, Name: d.copyData}
	for _, f := range functions {
		switch {
		case f.Name == m.Name:
			fmt.Fprintln(stderr, "note: the preview exists and keeps its data: for a new copy, run `perigee preview rm` first")
			return p, nil
		case f.Live.Manifest.Environment == wanted, from == nil && d.copyData == productionArg && f.Name == wanted.Of:
			from = f.Function
		}
	}
	if from == nil {
		return nil, fmt.Errorf("--copy-data: %s is not deployed: `perigee ls` lists all functions", wanted)
	}

	if err := storechange.KeepRenamed(from, m); err != nil {
		return nil, err
	}

	source := from.Name
	if len(m.Workflows) > 0 {
		fmt.Fprintf(stderr, "note: the instances of Workflows are not copied, because they would repeat the effects of those in %s\n", source)
	}
	if m.HasTenants() {
		fmt.Fprintf(stderr, "note: the preview starts without tenants, because an erasure in %s would not reach their copies\n", source)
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
		show.PrintStep("copied %s", kv.Describe(k))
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
func (t *clusterTarget) nodeForCopy(ctx context.Context, p *admin.UserClient, source string, m *perigee.Manifest) (*admin.UserClient, error) {
	s, _ := p.State(ctx, source) // the copy fails for the same reason, or names what it leaves out
	for _, j := range remote.CellJurisdictions(s, source) {
		if within, err := t.futurePrimary(ctx, p, m, j); err == nil {
			return within, nil
		}
	}
	return t.futurePrimary(ctx, p, m, objectid.Anywhere)
}

// futurePrimary connects to the node that restore.FuturePrimary chooses.
func (t *clusterTarget) futurePrimary(ctx context.Context, p *admin.UserClient, m *perigee.Manifest, j objectid.Jurisdiction) (*admin.UserClient, error) {
	id, err := restore.FuturePrimary(ctx, p, m, j)
	if err != nil {
		return nil, err
	}
	return t.via(ctx, p, id)
}
