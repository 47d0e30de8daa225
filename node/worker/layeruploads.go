package worker

import (
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
)

// This file receives layers from outside the cluster: from a deploy, or from a backup. The caller checks the hard rules.

// GatherLayers copies those layers of an upcoming deploy that the cluster has already. For each of the others, it returns
// the slice with which the upload must begin.
func (r *Replicator) GatherLayers(ctx context.Context, rev *perigee.Revision) (map[perigee.Digest]int, error) {
	defer r.useAndLease(rev)()
	missing := map[perigee.Digest]int{}
	for _, l := range rev.Manifest.Layers() {
		if r.cfg.Store.CheckLayer(rev.Manifest.Name, l) != nil { // this also removes a corrupt copy
			r.borrowLayer(ctx, l.Digest)
		}
		err := r.withPartialLayer(ctx, l, func(p *bundle.Partial) error {
			missing[l.Digest] = p.FirstMissing()
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	return missing, nil
}

// borrowLayer tries to download a layer in the name of a recorded revision that this node may hold, such as production's
// for a preview. Whether the new revision may use it is checked when it is loaded.
func (r *Replicator) borrowLayer(ctx context.Context, d perigee.Digest) {
	view := r.cfg.Gossip.View()
	for _, fn := range view.Desired.Functions {
		for _, rev := range append([]*perigee.Revision{fn.Live}, fn.Kept...) {
			l, ok := findLayer(rev, d)
			if !ok || len(r.Replicas(rev.ID)) == 0 || !r.placementAllows(view, rev) {
				continue
			}
			if err := r.fetchLayer(ctx, rev, l, ""); err != nil {
				r.log.Info("failed to copy a layer from a peer, so the deploy uploads it", "digest", d, "err", err)
			}
			return
		}
	}
}

// TakeLayer stores a layer of an upcoming deploy. in has the output of bundle.NewSliceStream.
func (r *Replicator) TakeLayer(ctx context.Context, rev *perigee.Revision, d perigee.Digest, in io.Reader) error {
	l, ok := findLayer(rev, d)
	if !ok {
		return fmt.Errorf("the revision has no layer %s", d.Short())
	}
	defer r.useAndLease(rev)()
	return r.withPartialLayer(ctx, l, func(p *bundle.Partial) error {
		if err := p.AddStream(ctx, in); err != nil {
			return err
		}
		return p.Commit(ctx)
	})
}

// RestoreLayer stores a layer of a recorded revision from a backup.
func (r *Replicator) RestoreLayer(ctx context.Context, rev *perigee.Revision, l perigee.Layer, in io.Reader) error {
	if err := r.roomForLayers(&rev.Manifest); err != nil {
		return err
	}
	defer r.useAndLease(rev)()
	return r.cfg.Store.Layers.Put(ctx, l.Digest, int64(l.Size), in)
}

// useAndLease is UseRevision with a lease that begins at the release.
func (r *Replicator) useAndLease(rev *perigee.Revision) (release func()) {
	unuse := r.UseRevision(rev)
	return func() {
		defer unuse()
		r.mu.Lock()
		defer r.mu.Unlock()
		r.leaseLayersLocked(&rev.Manifest)
	}
}

// withPartialLayer calls use with the slices of a layer that have arrived so far, unless the layer is complete.
func (r *Replicator) withPartialLayer(ctx context.Context, l perigee.Layer, use func(*bundle.Partial) error) error {
	unlock, err := r.layerLocks.lock(ctx, l.Digest)
	if err != nil {
		return err
	}
	defer unlock()
	if r.cfg.Store.Layers.Has(l.Digest) {
		return nil
	}
	p, err := r.cfg.Store.Layers.Partial(l.Digest, int64(l.Size))
	if err != nil {
		return err
	}
	defer p.Close()
	return use(p)
}

func findLayer(rev *perigee.Revision, d perigee.Digest) (perigee.Layer, bool) {
	layers := rev.Manifest.Layers()
	i := slices.IndexFunc(layers, func(l perigee.Layer) bool { return l.Digest == d })
	if i < 0 {
		return perigee.Layer{}, false
	}
	return layers[i], true
}
