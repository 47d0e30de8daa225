package worker

import (
	"context"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/sys/ratelimit"
	"github.com/perigee-edge/perigee/runtime/host/guestcache"
	"github.com/perigee-edge/perigee/runtime/lang/engine"
)

// bindings connects guests to their secrets, their storage and the network, whichever executor runs them.
type bindings struct {
	cfg         Config
	view        func() *perigee.View
	guestCache  guestcache.Cache   // for the Cache API of source programs
	rateLimiter *ratelimit.Limiter // separate from the gateway's, whose keys a guest must not displace
}

func newBindings(cfg Config) *bindings {
	return &bindings{
		cfg:         cfg,
		view:        cfg.Gossip.View,
		rateLimiter: ratelimit.New(),
	}
}

// addEnvAndTransports adds a revision's variables, secrets and transports to spec. The secrets' keys may come from peers.
func (bs *bindings) addEnvAndTransports(ctx context.Context, rev *perigee.Revision, b *bundle.Bundle, spec *guestSpec) (t guestTransports, err error) {
	if t, err = bs.newGuestTransports(rev, b); err != nil {
		return t, err
	}
	ctx, cancel := context.WithTimeout(ctx, baseDownloadTimeout) // secret keys may have to be fetched from peers
	defer cancel()
	if spec.Env, err = bs.cfg.Secrets.guestEnv(ctx, &rev.Manifest); err != nil {
		return t, err
	}
	spec.Secrets = newRedactor(spec.rev.Manifest.Secrets, spec.Env) // in a trial, rev has some of them as variables
	spec.Env = withNodeVariables(spec.Env, rev, b, bs.view())
	spec.Outbound, spec.Dial, spec.egress = t.guestRoundTripper, t.dialer(), t.outbound
	if b.Source != nil {
		owner := cacheOwner(rev)
		spec.isCacheEmpty = func() bool { return bs.guestCache.IsEmpty(owner) }
		spec.Program.Files, spec.Databases = engine.WithGeneratedFiles(b.Source, spec.Env), bs.databaseFiles(rev)
		if bs.cfg.Objects != nil {
			spec.Objects = withObjectWrites(&rev.Manifest, bs.objectsOf(rev))
		}
		if spec.Dial != nil {
			spec.Resolve = t.outbound.Resolve
		}
	}
	return t, nil
}
