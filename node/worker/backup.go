package worker

import (
	"context"

	"github.com/perigee-edge/perigee"
)

// StoreEngine makes sure that an engine is in the bundle store, so that a backup can include it.
func (r *Replicator) StoreEngine(ctx context.Context, d perigee.Digest) error {
	if err := r.storeEngine(ctx, d); err != nil || r.store.Has(d) {
		return err
	}
	return r.fetchEngine(ctx, d)
}
