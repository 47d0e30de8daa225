package worker

import (
	"context"
	"io"

	"github.com/perigee-edge/perigee"
)

// StoreEngine makes sure that an engine is in the bundle store, so that a backup can include it.
func (r *Replicator) StoreEngine(ctx context.Context, d perigee.Digest) error {
	if err := r.storeEngine(ctx, d); err != nil || r.cfg.Store.Has(d) {
		return err
	}
	return r.fetchEngine(ctx, d)
}

// HasFile reports whether this node can back up the bundle, the engine or an image layer of a revision.
func (r *Replicator) HasFile(rev *perigee.Revision, d perigee.Digest) bool {
	if d == rev.Bundle || d == rev.Manifest.Engine {
		return r.cfg.Store.Has(rev.Bundle)
	}
	return r.cfg.Store.Layers.Has(d)
}

// OpenFile opens a file for which HasFile is true.
func (r *Replicator) OpenFile(ctx context.Context, rev *perigee.Revision, d perigee.Digest) (io.ReadCloser, int64, error) {
	defer r.Use(d)()
	for _, layer := range rev.Manifest.Layers() {
		if layer.Digest != d {
			continue
		}
		if err := r.cfg.Store.CheckLayer(rev.Manifest.Name, layer); err != nil {
			return nil, 0, err
		}
		return r.cfg.Store.Layers.Open(d)
	}
	if d != rev.Bundle {
		if err := r.StoreEngine(ctx, d); err != nil {
			return nil, 0, err
		}
	}
	return r.cfg.Store.Open(d)
}
