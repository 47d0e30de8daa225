package worker

import (
	"context"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/bundle"
	"github.com/perigee-edge/perigee/internal/lang/engine"
	"github.com/perigee-edge/perigee/runtime"
)

// connectGuest adds a revision's variables, secrets and transports to spec.
func (r *Replicator) connectGuest(ctx context.Context, rev *perigee.Revision, b *bundle.Bundle, spec *runtime.Spec) (t guestTransports, err error) {
	if t, err = r.newGuestTransports(rev, b); err != nil {
		return t, err
	}
	ctx, cancel := context.WithTimeout(ctx, baseDownloadTimeout) // secret keys may have to be fetched from peers
	defer cancel()
	if spec.Env, err = r.secrets.guestEnv(ctx, &rev.Manifest); err != nil {
		return t, err
	}
	if spec.Outbound, spec.Dial = t.guestRoundTripper, t.dialer(); b.Source != nil {
		spec.Program.Files, spec.Databases = engine.WithGeneratedFiles(b.Source, spec.Env), r.databaseFiles(&rev.Manifest)
		if r.objectsFor != nil {
			spec.Objects = r.objectsFor(&rev.Manifest)
		}
		if spec.Dial != nil {
			spec.Resolve = t.outbound.Resolve
		}
	}
	return t, nil
}
