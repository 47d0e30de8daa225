package worker

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/runtime"
	"github.com/perigee-edge/perigee/runtime/container/process"
)

// TrySecrets starts and probes an instance of a function with secrets that are not stored yet, as a deploy would. During a
// traffic split, it tries both revisions. The caller has verified the author of the secrets.
func (r *Replicator) TrySecrets(ctx context.Context, fn *perigee.Function, changed []perigee.Secret) error {
	view := r.cfg.Gossip.View()
	revisions := []*perigee.Revision{r.cfg.Rollouts.Of(view, fn).Function(fn).Live}
	if split := r.cfg.Rollouts.SplitOf(view, fn); split.Running() {
		revisions = append(revisions, split.CandidateFunction().Live)
	}

	for _, rev := range revisions {
		isUsed := func(s perigee.Secret) bool { return slices.Contains(rev.Manifest.Secrets, s.Name) }
		if !slices.ContainsFunc(changed, isUsed) {
			continue
		}
		if err := r.tryRevision(ctx, rev, changed, r.probeTrial); err != nil {
			return err
		}
	}
	return nil
}

// SecretValues returns the values of the secrets that a manifest lists. The caller has checked that this node may run it.
func (r *Replicator) SecretValues(ctx context.Context, m *perigee.Manifest) (map[string]string, error) {
	onlySecrets := *m
	onlySecrets.Env = nil
	return r.cfg.Secrets.guestEnv(ctx, &onlySecrets)
}

// TryStart starts an instance of a revision with its stored secrets, and discards it. It sends no probe, because an outage
// of an origin must not prevent a rollback.
func (r *Replicator) TryStart(ctx context.Context, rev *perigee.Revision) error {
	return r.tryRevision(ctx, rev, nil, func(*localRevision) error { return nil })
}

// tryRevision calls check with an instance that gets no requests from clients.
func (r *Replicator) tryRevision(ctx context.Context, rev *perigee.Revision, changed []perigee.Secret, check func(*localRevision) error) error {
	defer r.UseRevision(rev)()
	if err := r.Ensure(ctx, rev, perigee.Held, ""); err != nil {
		return err
	}
	b, err := r.cfg.Store.Load(rev.Bundle)
	if err == nil {
		err = b.CheckContainer(&rev.Manifest)
	}
	if err != nil {
		return err
	}

	proposed, err := r.cfg.Secrets.asVariables(rev, changed)
	if err != nil {
		return err
	}
	guest, h := r.newSpec(rev, b), &localRevision{rev: rev}
	h.transports, err = r.bindings.addEnvAndTransports(ctx, proposed, b, guest)
	defer h.transports.close()
	if err != nil {
		return err
	}

	h.trial, err = r.executorOf(rev).Try(ctx, guest)
	if err != nil {
		return err
	}
	defer h.trial.Close()
	return check(h)
}

func (r *Replicator) probeTrial(h *localRevision) error {
	if got := r.probeWithRetries(h.rev, h); got.failed {
		return probeFailure(got.summary)
	}
	return r.lifetimeCtx.Err()
}

type probeFailure string

func (e probeFailure) Error() string { return "the probe failed: " + string(e) }

// IsContainerFault reports whether an error of TrySecrets or StartContainer is the program's, and not the node's. Despite
// its name, it covers every runtime.
func IsContainerFault(err error) bool {
	return process.FailedToStart(err) || errors.As(err, new(probeFailure)) || errors.As(err, new(*runtime.ErrRefused))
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
		if err != nil && m.Environment.IsPreview() { // the value may be meant for all previews
			shared := perigee.PreviewSecretsOwner(m.Environment.Of)
			value, err = s.self.Unseal(envelope, identity.SecretContext(s.self.Cluster(), shared, secret.Name, secret.Version))
		}
		if err != nil {
			return nil, err
		}
		m.Env[secret.Name], m.Secrets = string(value), slices.Delete(m.Secrets, i, i+1)
	}
	return &out, nil
}
