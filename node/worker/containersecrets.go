package worker

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/defaults"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/internal/container/process"
)

// TrySecrets starts and probes an instance of a container with secrets that are not stored yet, as a deploy would. The
// caller has verified their author.
func (r *Replicator) TrySecrets(ctx context.Context, fn *perigee.Function, changed []perigee.Secret) error {
	rev := r.rollouts.Of(r.gossip.View(), fn).Function(fn).Live
	if !defaults.ChecksSecrets(&rev.Manifest) {
		return nil
	}
	defer r.UseRevision(rev)()
	if err := r.Ensure(ctx, rev, perigee.Held, ""); err != nil {
		return err
	}
	b, err := r.store.Load(rev.Bundle)
	if err == nil {
		err = b.CheckContainer(&rev.Manifest)
	}
	if err != nil {
		return err
	}
	proposed, err := r.bindings.secrets.asVariables(rev, changed)
	if err != nil {
		return err
	}
	guest, h := r.newSpec(rev, b), &localRevision{rev: rev}
	h.transports, err = r.bindings.connectGuest(ctx, proposed, b, guest)
	defer h.transports.close()
	if err != nil {
		return err
	}
	spec, err := r.containers.newSpec(ctx, guest)
	if err != nil {
		return err
	}
	if h.trial, err = r.containers.Try(ctx, spec); err != nil {
		return err
	}
	defer h.trial.Close()
	if got := r.probeWithRetries(rev, h); got.failed {
		return probeFailure(got.summary)
	}
	return r.lifetimeCtx.Err()
}

type probeFailure string

func (e probeFailure) Error() string { return "the probe failed: " + string(e) }

// IsContainerFault reports whether an error of TrySecrets or StartContainer is the program's, and not the node's.
func IsContainerFault(err error) bool {
	return process.FailedToStart(err) || errors.As(err, new(probeFailure))
}

// asVariables returns a copy of a revision that has the given secrets as plain variables. Their values are not cached.
func (s *Secrets) asVariables(rev *perigee.Revision, secrets []perigee.Secret) (*perigee.Revision, error) {
	out := *rev
	m := &out.Manifest
	m.Env, m.Secrets = map[string]string{}, slices.Clone(m.Secrets)
	maps.Copy(m.Env, rev.Manifest.Env)
	for _, secret := range secrets {
		i := slices.Index(m.Secrets, secret.Name)
		if i < 0 {
			continue
		}
		envelope, err := identity.ParseEnvelope(secret.Sealed)
		if err != nil {
			return nil, err
		}
		value, err := s.self.Unseal(envelope, identity.SecretContext(s.self.Cluster(), m.Name, secret.Name, secret.Version))
		if err != nil {
			return nil, err
		}
		m.Env[secret.Name], m.Secrets = string(value), slices.Delete(m.Secrets, i, i+1)
	}
	return &out, nil
}

// followContainerSecrets stops a container whose secret was removed, which would otherwise get the value in every start. It
// also ends the backoff of a failed load when a secret changes, because that may be the fix.
func (r *Replicator) followContainerSecrets(view *perigee.View, rev *perigee.Revision) {
	m := &rev.Manifest
	if !defaults.ChecksSecrets(m) {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	removed := slices.ContainsFunc(view.Desired.Unset(m), func(name string) bool { return slices.Contains(m.Secrets, name) })
	if h := r.lookup(rev.ID); removed && h != nil && h.replicaState == perigee.Warm {
		r.unloadLocked(rev.ID, h)
	}
	versions := secretVersions(view.Desired, m)
	if b, failed := r.backoffs[rev.ID]; failed && b.secrets != versions {
		b.secrets, b.retryAt = versions, time.Time{}
		r.backoffs[rev.ID] = b
	}
}
