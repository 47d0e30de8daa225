package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/monitor/diagnosis"
)

const (
	// codeCopyPatience is how long a removal waits without a further bundle having arrived. It allows for a new node that
	// first compiles a language engine.
	codeCopyPatience = 3 * time.Minute
	codeCopyPoll     = time.Second
)

// awaitCodeCopies waits until the bundles that only a node has are on their other replicas. That takes a while after a
// join, and a drain does not wait for it.
func awaitCodeCopies(ctx context.Context, p *admin.UserClient, id perigee.NodeID, show *display.Progress) error {
	defer show.ClearPending()

	fewest, progressedAt := -1, time.Now()
	for ; ; time.Sleep(codeCopyPoll) {
		nodes, err := p.Nodes(ctx)
		if err != nil {
			return err
		}
		functions, err := p.BriefFunctions(ctx)
		if err != nil {
			return err
		}

		live, kept := codeOnlyOn(id, nodes, functions)
		missing := len(live) + len(kept)
		if fewest < 0 || missing < fewest {
			fewest, progressedAt = missing, time.Now()
		}

		stalled := time.Since(progressedAt) > codeCopyPatience
		switch {
		case missing == 0:
			return nil
		case stalled && len(live) > 0:
			return fmt.Errorf("%s has the only copy of the code of %s: try again when `perigee show %s` lists it on another node; "+
				"with --lose-state, the node is removed anyway, and you must deploy again", id, diagnosis.Abbreviate(live), live[0])
		case stalled:
			show.PrintStep("warning: only %s has the code for some rollbacks of %s", id, diagnosis.Abbreviate(slices.Compact(kept)))
			return nil
		}
		show.ShowPending("waiting until other nodes have copied %s from %s", display.Plural(missing, "revision"), id)
	}
}

// codeOnlyOn returns a function's name for each of its live and kept revisions that only a running node has. It omits the
// functions that no other running node is going to copy.
func codeOnlyOn(id perigee.NodeID, nodes []admin.NodeStatus, functions []admin.FunctionStatus) (live, kept []string) {
	running := map[perigee.NodeID]bool{}
	here, elsewhere := map[perigee.RevisionID]bool{}, map[perigee.RevisionID]bool{}
	for _, n := range nodes {
		if n.State != perigee.NodeAlive && n.State != perigee.NodeSuspect {
			continue
		}
		running[n.ID] = true

		stored := elsewhere
		if n.ID == id {
			stored = here
		}
		for revision, warmth := range n.Revisions {
			stored[revision] = stored[revision] || warmth >= perigee.Held
		}
	}

	for _, fn := range functions {
		if !slices.ContainsFunc(fn.Plan.Replicas, func(replica perigee.NodeID) bool { return replica != id && running[replica] }) {
			continue
		}
		if here[fn.Live.ID] && !elsewhere[fn.Live.ID] {
			live = append(live, fn.Name)
		}
		for _, revision := range fn.Kept {
			if here[revision.ID] && !elsewhere[revision.ID] {
				kept = append(kept, fn.Name)
			}
		}
	}
	return live, kept
}
