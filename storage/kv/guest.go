package kv

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/http"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/group"
)

// guestTransport intercepts the bucket requests of one revision.
type guestTransport struct {
	service  *Service
	manifest *perigee.Manifest
	next     http.RoundTripper
}

// TransportFor returns a RoundTripper for a function's outbound requests. It serves requests to the manifest's buckets
// and passes all others to next. A batch can send to the manifest's queues before the revision is live.
func (s *Service) TransportFor(m *perigee.Manifest, next http.RoundTripper) http.RoundTripper {
	return &guestTransport{s, m, next}
}

// RoundTrip implements http.RoundTripper. An invalid bucket request gets an error response, not an error.
func (g *guestTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	bucket, ok := bucketOf(r.URL)
	if !ok {
		return g.next.RoundTrip(r)
	}
	declared, ok := g.manifest.State[bucket]
	if !ok {
		closeBody(r)
		return group.ErrorResponse(r, errUndeclaredBucket(g.manifest.Name, bucket)), nil
	}
	if r.Method == http.MethodOptions { // asks whether the bucket exists, which the manifest answers
		closeBody(r)
		return group.Respond(r, http.StatusNoContent, http.Header{"Allow": {"GET, HEAD, PUT, DELETE, POST"}}, nil), nil
	}

	// A shared bucket has the manifest and the settings of the function that owns it.
	m, ctx := g.manifest, r.Context()
	if declared.Function != "" {
		var err error
		if m, err = g.service.sharedManifest(g.manifest, bucket); err != nil {
			closeBody(r)
			return group.ErrorResponse(r, err), nil
		}
		declared, ctx = m.State[bucket], context.WithValue(ctx, guestKey{}, g.manifest)
	}
	if isBookmarkRequest(r) {
		return serveBookmark(m.Name, r), nil
	}

	r = r.WithContext(context.WithValue(withBucketSettings(ctx, declared), manifestKey{}, m))
	r.Method = cmp.Or(r.Method, http.MethodGet)
	r.Header = guestHeader(r)

	began := time.Now()
	resp, err := g.service.Do(m.Name, bucket, r)
	if err != nil && r.Context().Err() != nil {
		return nil, err
	}
	if resp.StatusCode == http.StatusForbidden { // the guest runs here, so the placement has only just excluded this node
		resp.Body.Close()
		cause := fmt.Errorf("%s may not handle the state of %s, whose placement is changing", g.service.cfg.Self.ID, m.Name)
		resp = group.ErrorResponse(r, group.UnavailableError(&group.Call{Kind: &group.Kind{}, ReadOnly: isRead(r)}, cause)) // an earlier attempt may have been applied
	}

	if !isRead(r) {
		g.service.recordWrite(m.Name, bucket, r, resp)
	}
	if observe := g.service.observe; observe != nil {
		observe(!isRead(r), resp.StatusCode, time.Since(began))
	}
	return resp, nil
}

// guestHeader returns a copy of a guest's header in which only the host decides about HeaderQuiet.
func guestHeader(r *http.Request) http.Header {
	h := http.Header{}
	maps.Copy(h, r.Header)
	delete(h, HeaderQuiet)
	if perigee.TriggerFrom(r.Context()) == perigee.TriggerState { // otherwise the function would trigger itself forever
		h[HeaderQuiet] = []string{"1"}
	}
	return h
}

// manifestKey is the context key for the manifest of the revision that sent a request.
type manifestKey struct{}

func closeBody(r *http.Request) {
	if r.Body != nil {
		r.Body.Close()
	}
}
