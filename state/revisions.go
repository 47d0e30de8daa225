package state

import (
	"context"
	"fmt"
	"net/http"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/state/engine"
)

// fallback returns the manifest of the previous revision while that revision still serves, which is during a rollout
// and after a failed one. Otherwise it returns nil.
func (s *Service) fallback(v *perigee.View, fn *perigee.Function) *perigee.Manifest {
	if fn == nil || s.cfg.Rollout == nil || len(fn.Kept) == 0 {
		return nil
	}
	if r := s.cfg.Rollout(v, fn); r != nil && r.Stage != placement.StageAll {
		for _, rev := range fn.Kept {
			if rev.ID == r.Before {
				return &rev.Manifest
			}
		}
	}
	return nil
}

// manifestFor returns the manifest that governs a bucket, or nil if the function does not exist. If frozen is true,
// the manifest is the fallback's, and an existing bucket must keep its limits: lowering a limit deletes data, which a
// failed rollout could not undo.
func (s *Service) manifestFor(v *perigee.View, function, name string) (m *perigee.Manifest, frozen bool) {
	fn := v.Desired.Functions[function]
	if fn == nil {
		return nil, false
	}
	if m := s.fallback(v, fn); m != nil {
		if _, ok := s.declared(m, name); ok || s.inNATS(m, name) {
			return m, true
		}
	}
	return &fn.Live.Manifest, false
}

// limits returns the limits of a bucket on the nodes, if a serving revision declares it.
func (s *Service) limits(v *perigee.View, function, name string) (engine.Limits, bool) {
	if m, _ := s.manifestFor(v, function, name); m != nil {
		return s.declared(m, name)
	}
	return engine.Limits{}, false
}

// A guest's request carries the bucket's declaration from the guest's own manifest, because a new revision runs its
// health check before the cluster has any record of it. Between processes, the declaration travels in a header.
const (
	headerDeclaration = "Perigee-Bucket"
	declarationFormat = "ttl=%d size=%d history=%d"
)

type declarationKey struct{}

func withDeclaration(ctx context.Context, b perigee.Bucket) context.Context {
	return context.WithValue(ctx, declarationKey{}, &b)
}

// declarationFrom returns nil for requests that do not come from a guest.
func declarationFrom(ctx context.Context) *perigee.Bucket {
	b, _ := ctx.Value(declarationKey{}).(*perigee.Bucket)
	return b
}

func sendDeclaration(r *http.Request) {
	if b := declarationFrom(r.Context()); b != nil {
		r.Header.Set(headerDeclaration, fmt.Sprintf(declarationFormat, b.TTL, b.Size, b.History))
	}
}

func receiveDeclaration(r *http.Request) context.Context {
	var b perigee.Bucket
	if _, err := fmt.Sscanf(r.Header.Get(headerDeclaration), declarationFormat, &b.TTL, &b.Size, &b.History); err != nil {
		return r.Context()
	}
	return withDeclaration(r.Context(), b)
}
