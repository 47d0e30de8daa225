package node

import (
	"context"
	"io"
	"net/http"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/backup"
	"github.com/perigee-edge/perigee/node/control"
	"github.com/perigee-edge/perigee/placement"
)

// serveBackup streams a backup. On failure it aborts the response, and the client detects the truncation.
func (n *Node) serveBackup(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "application/octet-stream")
	if err := n.writeBackup(r.Context(), control.PacedWriter(w), r.URL.Query().Has("stale")); err != nil {
		n.log.Warn("backup failed", "err", err)
		panic(http.ErrAbortHandler)
	}
}

// writeBackup writes all records, then the bundles and the state that this node is allowed to hold. With
// allowStale, this node's replica stands in for a primary that is unreachable.
func (n *Node) writeBackup(ctx context.Context, to io.Writer, allowStale bool) error {
	journal := n.history.Export() // before the records, so that it lists no change that the backup lacks
	records := n.gossip.Records()
	b, err := backup.NewWriter(to, &backup.Head{Genesis: n.membership.GenesisRecord, Node: n.ID(), Chain: n.membership.Identity.Chain(), CreatedAt: n.gossip.Now()})
	if err != nil {
		return err
	}
	for _, raw := range records {
		if err := b.Record(raw); err != nil {
			return err
		}
	}
	if err := b.Fallbacks(n.failedRolloutFallbacks()); err != nil {
		return err
	}
	if err := b.History(journal); err != nil {
		return err
	}
	written := map[perigee.Digest]bool{}
	for _, fn := range n.View().Desired.ByName() {
		for _, rev := range append([]*perigee.Revision{fn.Live}, fn.Kept...) {
			if err := n.backupRevision(ctx, b, rev, written); err != nil {
				return err
			}
		}
	}
	if err := n.backupState(ctx, b, allowStale); err != nil {
		return err
	}
	return b.Close(n.membership.Identity.Key())
}

// backupState adds the state of all functions. It omits state that it cannot read, which the reader of the backup detects.
func (n *Node) backupState(ctx context.Context, b *backup.Writer, allowStale bool) error {
	var stale []backup.StaleState
	for _, fn := range n.View().Desired.ByName() {
		if len(n.View().Desired.Homes[fn.Name]) == 0 {
			continue
		}
		begun := false
		write := func(part []byte) error { begun = true; return b.State(fn.Name, part) }
		err := n.state.Dump(ctx, fn.Name, write)
		if err != nil && !begun && allowStale {
			mark := backup.StaleState{Function: fn.Name}
			if mark.Confirmed, mark.LastWrite, err = n.state.DumpCopy(fn.Name, write); err == nil {
				stale = append(stale, mark)
			}
		}
		if err != nil && begun {
			return err // a partial dump must not look complete
		}
		if err != nil {
			n.log.Warn("state omitted from the backup", "function", fn.Name, "err", err)
		}
	}
	return b.Stale(stale)
}

// backupRevision adds a revision's bundle and engine, fetching them from other nodes if residency allows it.
func (n *Node) backupRevision(ctx context.Context, b *backup.Writer, rev *perigee.Revision, written map[perigee.Digest]bool) error {
	defer n.replicator.Use(rev.Bundle)()
	if err := n.replicator.Fetch(ctx, rev, ""); err != nil {
		n.log.Warn("bundle omitted from the backup", "function", rev.Manifest.Name, "revision", rev.ID, "err", err)
		return nil // the client reports the omission
	}
	if engine := rev.Manifest.Engine; !engine.IsZero() {
		defer n.replicator.Use(engine)()
		if err := n.replicator.StoreEngine(ctx, engine); err != nil {
			n.log.Warn("engine omitted from the backup", "function", rev.Manifest.Name, "revision", rev.ID, "err", err)
		} else if err := n.backupBlob(b, engine, written); err != nil {
			return err
		}
	}
	return n.backupBlob(b, rev.Bundle, written)
}

// backupBlob adds a file from the bundle store, unless the backup already has it.
func (n *Node) backupBlob(b *backup.Writer, d perigee.Digest, written map[perigee.Digest]bool) error {
	if written[d] {
		return nil
	}
	written[d] = true
	r, size, err := n.bundleStore.Open(d)
	if err != nil {
		return err
	}
	defer r.Close()
	return b.Bundle(d, size, r)
}

// failedRolloutFallbacks lists the functions that serve an earlier revision because their rollout failed, or
// has no result yet. A restored cluster has little traffic at first, so its canary could not judge the revision.
func (n *Node) failedRolloutFallbacks() (list []backup.Fallback) {
	v := n.View()
	for _, fn := range v.Desired.ByName() {
		r := n.rollouts.Of(v, fn)
		if r == nil || r.Before == "" {
			continue
		}
		if canary := v.Observed.Nodes[r.Canary]; r.Stage == placement.StageStopped || canary != nil && canary.Trials[r.Live] == perigee.Trying {
			list = append(list, backup.Fallback{Function: fn.Name, Failed: fn.Live.ID, Serving: r.Before})
		}
	}
	return list
}
