package adminapi

import (
	"context"
	"io"
	"net/http"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/node/access"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/join"
	"github.com/perigee-edge/perigee/node/monitor/history"
	"github.com/perigee-edge/perigee/node/peercall"
	"github.com/perigee-edge/perigee/node/worker"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/storage/backupfile"
	"github.com/perigee-edge/perigee/storage/kv"
)

// Backups writes backups of the cluster.
type Backups struct {
	*Member

	Membership *join.Membership
	Changes    *history.Recorder
	Journal    *history.Journal
	State      *kv.Service
	Replicator *worker.Replicator
	Bundles    *bundle.Store
	Rollouts   *worker.Rollouts

	// SecretKeys returns the encrypted keys of the secrets that this node may hold.
	SecretKeys func(context.Context, *perigee.Desired) (backupfile.Contents, error)
}

// BackupOptions adjust one backup.
type BackupOptions struct {
	AllowStale bool // this node's replica stands in for a primary that is unreachable
	Partial    bool // see backupfile.Contents
}

// serveBackup streams a backup. On failure it aborts the response, and the client detects the truncation.
func (api *Backups) serveBackup(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "application/octet-stream")
	o := BackupOptions{AllowStale: r.URL.Query().Has("stale"), Partial: r.URL.Query().Has("partial")}
	if err := api.Write(r.Context(), peercall.PacedWriter(w), o); err != nil {
		api.Log.Warn("backup failed", "err", err)
		panic(http.ErrAbortHandler)
	}
	api.Changes.RecordStateCommand(access.CallerKey(r), admin.Change{Action: admin.ActionBackupCreate, Target: string(api.ID())})
}

// Write writes all records, then the secrets, the bundles and the state that this node is allowed to hold.
func (api *Backups) Write(ctx context.Context, to io.Writer, o BackupOptions) error {
	journal := api.Journal.Export() // before the records, so that it lists no change that the backup lacks
	records := api.Gossip.Records()
	contents, err := api.SecretKeys(ctx, api.View().Desired) // at once, so that the keys belong to those records
	if err != nil {
		return err
	}
	contents.Partial = o.Partial
	contents.WithSecrets = true

	b, err := backupfile.NewWriter(to, &backupfile.Head{
		Genesis:   api.Membership.GenesisRecord,
		Node:      api.ID(),
		Chain:     api.Membership.Identity.Chain(),
		CreatedAt: api.Gossip.Now(),
	})
	if err != nil {
		return err
	}
	for _, raw := range records {
		if err := b.Record(raw); err != nil {
			return err
		}
	}
	if err := b.Fallbacks(api.FailedRolloutFallbacks()); err != nil {
		return err
	}
	if err := b.History(journal); err != nil {
		return err
	}
	if err := b.Addresses(api.Addresses()); err != nil {
		return err
	}
	if err := b.Contents(contents); err != nil {
		return err
	}
	written := map[perigee.Digest]bool{}
	for _, fn := range api.View().Desired.ByName() {
		for _, rev := range append([]*perigee.Revision{fn.Live}, fn.Kept...) {
			if err := api.backupRevision(ctx, b, rev, written); err != nil {
				return err
			}
		}
	}
	if err := api.backupState(ctx, b, o.AllowStale); err != nil {
		return err
	}
	return b.Close(api.Membership.Identity.Key())
}

// backupState adds the state of all functions. It omits state that it cannot read, which the reader of the backup detects.
func (api *Backups) backupState(ctx context.Context, b *backupfile.Writer, allowStale bool) error {
	var stale []backupfile.StaleState
	for _, fn := range api.View().Desired.ByName() {
		if len(api.View().Desired.Primaries[fn.Name]) == 0 {
			continue
		}
		dumped, err := api.State.DumpAll(ctx, fn.Name, allowStale, b.State)
		if err == nil && dumped.UsesCells {
			err = b.RequireCells()
		}
		if err != nil {
			return err // a partial dump must not look complete
		}
		for name, err := range dumped.Omitted {
			api.Log.Warn("state omitted from the backup", "function", name, "err", err)
		}
		stale = append(stale, dumped.Stale...)
	}
	return b.Stale(stale)
}

// backupRevision adds a revision's bundle, engine and layers, fetching them from other nodes if residency allows it.
func (api *Backups) backupRevision(ctx context.Context, b *backupfile.Writer, rev *perigee.Revision, written map[perigee.Digest]bool) error {
	defer api.Replicator.UseRevision(rev)()
	if err := api.Replicator.Fetch(ctx, rev, ""); err != nil {
		api.Log.Warn("bundle omitted from the backup", "function", rev.Manifest.Name, "revision", rev.ID, "err", err)
		return nil // the client reports the omission
	}
	if engine := rev.Manifest.Engine; !engine.IsZero() {
		defer api.Replicator.Use(engine)()
		if err := api.Replicator.StoreEngine(ctx, engine); err != nil {
			api.Log.Warn("engine omitted from the backup", "function", rev.Manifest.Name, "revision", rev.ID, "err", err)
		} else if err := backupBlob(b, api.Bundles, engine, written); err != nil {
			return err
		}
	}
	for _, l := range rev.Manifest.Layers() {
		if err := backupBlob(b, api.Bundles.Layers, l.Digest, written); err != nil {
			return err
		}
	}
	return backupBlob(b, api.Bundles, rev.Bundle, written)
}

// backupBlob adds a file from the bundle store, unless the backup already has it.
func backupBlob(b *backupfile.Writer, store *bundle.Store, d perigee.Digest, written map[perigee.Digest]bool) error {
	if written[d] {
		return nil
	}
	written[d] = true
	r, size, err := store.Open(d)
	if err != nil {
		return err
	}
	defer r.Close()
	return b.Bundle(d, size, r)
}

// Addresses returns the last known address of each member.
func (api *Backups) Addresses() backupfile.Addresses {
	list := backupfile.Addresses{}
	for _, m := range api.Gossip.Members() {
		if m.Addr.IsValid() {
			list[m.ID] = m.Addr
		}
	}
	return list
}

// FailedRolloutFallbacks lists the functions that serve an earlier revision because their rollout failed, or
// has no result yet. A restored cluster has little traffic at first, so its canary could not judge the revision.
func (api *Backups) FailedRolloutFallbacks() (list []backupfile.Fallback) {
	v := api.View()
	for _, fn := range v.Desired.ByName() {
		r := api.Rollouts.Of(v, fn)
		if r == nil || r.Before == "" {
			continue
		}
		if canary := v.Observed.Nodes[r.Canary]; r.Stage == placement.StageStopped || (canary != nil && canary.Canaries[r.Live] == perigee.Trying) {
			list = append(list, backupfile.Fallback{Function: fn.Name, Failed: fn.Live.ID, Serving: r.Before})
		}
	}
	return list
}
