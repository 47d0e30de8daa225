package worker

import (
	"net/http"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/reqctx/roundtrip"
	"github.com/perigee-edge/perigee/internal/reqctx/scope"
	"github.com/perigee-edge/perigee/internal/reqctx/timeline"
	"github.com/perigee-edge/perigee/internal/sys/buffers"
	"github.com/perigee-edge/perigee/node/certs/domains"
	"github.com/perigee-edge/perigee/node/worker/purge"
	"github.com/perigee-edge/perigee/runtime/host/egress"
	"github.com/perigee-edge/perigee/runtime/host/guestlimit"
	"github.com/perigee-edge/perigee/storage/blob/s3api"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/sqldb"
)

// guestService is a service that guests reach with HTTP requests to a host under .internal. The bindings of every
// language are clients of these services. Other functions, at NAME.internal, are reached through package egress.
type guestService struct {
	host string // a host name, or a suffix that starts with a dot
	// destination returns where a request makes a round trip to, as in placement.RoundTrips, or "" if it makes none.
	destination func(*bindings, *perigee.Manifest, *http.Request) string
	// open returns the service for a revision, or nil if the revision does not have it.
	open func(*bindings, *perigee.Revision, *guestTransports) http.RoundTripper
}

// guestServices lists all services. docs/internals/bindings.md explains how to add one.
var guestServices = []guestService{
	{".state.internal", bucketDestination, func(bs *bindings, rev *perigee.Revision, t *guestTransports) http.RoundTripper {
		return bs.cfg.State.TransportFor(&rev.Manifest, t.outbound)
	}},
	{sqldb.HostSuffix, notCounted, func(bs *bindings, rev *perigee.Revision, _ *guestTransports) http.RoundTripper {
		t := bs.cfg.SQL.Transport(rev)
		t.Trace, t.Locked = countSQL(rev.Manifest.Name), noteWriteLock(rev.Manifest.Name) // the destination depends on the statements
		return t
	}},
	{".blob.internal", blobDestination, func(bs *bindings, rev *perigee.Revision, _ *guestTransports) http.RoundTripper {
		if bs.cfg.Blobs == nil {
			return nil
		}
		return bs.cfg.Blobs.Transport(&rev.Manifest)
	}},
	{s3api.HostSuffix, blobDestination, func(bs *bindings, rev *perigee.Revision, _ *guestTransports) http.RoundTripper {
		if bs.cfg.Blobs == nil || len(rev.Manifest.Blobs) == 0 {
			return nil
		}
		return s3api.ForGuest(bs.cfg.Blobs, &rev.Manifest)
	}},
	{".queue.internal", queueDestination, func(bs *bindings, rev *perigee.Revision, t *guestTransports) http.RoundTripper {
		return bs.cfg.Messages(rev, t.outbound)
	}},
	{"local.cache.internal", notCounted, func(bs *bindings, rev *perigee.Revision, _ *guestTransports) http.RoundTripper {
		if rev.Manifest.Source == "" {
			return nil
		}
		return inProcess{bs.guestCache.Handler(cacheOwner(rev))}
	}},
	{purge.Host, notCounted, func(bs *bindings, rev *perigee.Revision, _ *guestTransports) http.RoundTripper {
		if bs.cfg.Purges == nil {
			return nil
		}
		return inProcess{bs.cfg.Purges.ForGuest(rev.Manifest.Name)}
	}},
	{domains.GuestHost, notCounted, func(bs *bindings, rev *perigee.Revision, _ *guestTransports) http.RoundTripper {
		if bs.cfg.Domains == nil {
			return nil
		}
		return inProcess{bs.cfg.Domains.ForGuest(&rev.Manifest)}
	}},
	{guestlimit.Host, notCounted, func(bs *bindings, rev *perigee.Revision, _ *guestTransports) http.RoundTripper {
		return inProcess{guestlimit.Handler(bs.rateLimiter, rev.Manifest.Name)}
	}},
	{"files.assets.internal", notCounted, func(_ *bindings, rev *perigee.Revision, t *guestTransports) http.RoundTripper {
		if rev.Manifest.Source == "" || t.staticFiles == nil {
			return nil
		}
		return inProcess{t.staticFiles}
	}},
}

func cacheOwner(rev *perigee.Revision) string { return rev.Manifest.Name + "/" + string(rev.ID) }

// serviceRouter passes each request of a guest to a service, or else to the outbound transport.
type serviceRouter struct {
	bindings *bindings
	manifest *perigee.Manifest
	revision perigee.RevisionID  // see group.WithRevision
	services []http.RoundTripper // in the order of guestServices
	outbound http.RoundTripper
	buffers  *buffers.Budget
}

func (bs *bindings) newServiceRouter(rev *perigee.Revision, t *guestTransports) *serviceRouter {
	router := &serviceRouter{bindings: bs, manifest: &rev.Manifest, revision: rev.OriginalID(), outbound: t.outbound}
	if bs.cfg.Groups != nil {
		router.buffers = bs.cfg.Groups.Buffers()
	}
	for _, s := range guestServices {
		router.services = append(router.services, s.open(bs, rev, t))
	}
	return router
}

// RoundTrip implements http.RoundTripper.
func (s *serviceRouter) RoundTrip(r *http.Request) (*http.Response, error) {
	resp, err := s.send(r)
	if isInput(s.manifest, r) {
		noteResponse(scope.From(r.Context()), resp)
	}
	return resp, err
}

func (s *serviceRouter) send(r *http.Request) (*http.Response, error) {
	if r.URL != nil && !strings.HasSuffix(r.URL.Host, sqldb.HostSuffix) {
		var err error
		if r, err = gateRequest(r, isUnfencedWrite(s.manifest, r)); err != nil {
			return nil, err
		}
	}
	for i, service := range s.services {
		if service != nil && r.URL != nil && guestServices[i].serves(r.URL.Host) {
			defer timeline.From(r.Context()).Begin(partOf(r.URL)).End()
			defer s.beginTrip(guestServices[i], r).End(1)
			return s.buffers.Serve(group.WithRevision(r.Context(), s.revision), s.callerOf(r), r, service.RoundTrip)
		}
	}
	return s.outbound.RoundTrip(r)
}

// callerOf returns who pays for the buffers of a request. The node cannot tell a container's requests apart, so they count as one.
func (s *serviceRouter) callerOf(r *http.Request) buffers.Caller {
	caller := buffers.Caller{Function: s.manifest.Name, Request: s}
	if run := scope.From(r.Context()); run != nil && !run.OneCall {
		caller.Request = run
	}
	return caller
}

func (s *serviceRouter) beginTrip(service guestService, r *http.Request) roundtrip.Call {
	if trace := roundtrip.From(r.Context()); trace != nil {
		if to := service.destination(s.bindings, s.manifest, r); to != "" {
			return trace.Begin(to)
		}
	}
	return roundtrip.Call{}
}

func (s guestService) serves(host string) bool {
	if s.host[0] == '.' {
		return strings.HasSuffix(strings.ToLower(host), s.host)
	}
	return host == s.host
}

// inProcess is a service whose requests never leave the node.
type inProcess struct{ handler http.Handler }

// RoundTrip implements http.RoundTripper.
func (p inProcess) RoundTrip(r *http.Request) (*http.Response, error) {
	return egress.CallHandler(p.handler, r)
}
