package group

import (
	"context"
	"net/http"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/reqctx/scope"
	"github.com/perigee-edge/perigee/storage/replica"
)

// A guest on the primary may read under the lease of package replica, and no write of that guest depends on the lease. A write
// at the same primary is restricted to the term of the reads (replica.FenceWrite). Any other waits for their proofs.

// AllowLeases lets the request read under its primary's lease. It must be called before the Session is used, and only if the
// request's response cannot cause a write in the cluster.
func (s *Session) AllowLeases() { s.allowsLeases = true }

// leasesOf returns the leased reads of the guest that runs with ctx, or nil if it may make none. The Session may be nil.
func (s *Session) leasesOf(ctx context.Context) *scope.Leases {
	guest := scope.From(ctx)
	if s == nil || guest == nil || !s.allowsLeases {
		return nil
	}
	if s.depth != perigee.DepthFrom(ctx) { // a callee without state inherits the Session
		return nil
	}

	s.guest.Store(guest)
	return guest.Leases
}

// usesLeases implements replica.Config.Leases.
func (s *Service) usesLeases(name string) bool {
	fn := s.cfg.View().Desired.Functions[KeyNamed(name).Function]
	return fn != nil && manifest.ReadsUnderLease(&fn.Live.Manifest)
}

// hasTwin reports whether another machine runs a copy of this node's data directory, which may vote differently.
func (s *Service) hasTwin() bool {
	self := s.cfg.View().Observed.Nodes[s.cfg.Self.ID]
	return self != nil && self.Twin != ""
}

// awaitLeases precedes each attempt to send a call out of this process. Calls to Durable Objects have waited in the guest's mailbox.
func (c *Call) awaitLeases() error {
	isForObjects := c.Kind.InCells && !c.Kind.CarriesProofs
	if c.ReadOnly || isForObjects {
		return nil
	}
	if _, err := replica.FenceWrite(c.Request.Context(), nil); err != nil {
		return UnavailableError(c, err)
	}
	return nil
}

// FenceWrite is replica.FenceWrite for Kind.Serve. An earlier attempt may have applied the write.
func FenceWrite(ctx context.Context, g *replica.Group) (term uint64, err error) {
	term, err = replica.FenceWrite(ctx, g)
	if err != nil {
		return 0, Errorf(http.StatusServiceUnavailable, "%v; the write may or may not have been applied", err)
	}
	return term, nil
}
