package kv

import (
	"net/http"
	"time"

	"github.com/perigee-edge/perigee/storage/group"
)

// newKind describes buckets to package group.
func (s *Service) newKind() *group.Kind {
	return &group.Kind{
		PeerPath:    "/buckets",
		ProcessPath: "", // both are fixed by released versions
		Forward:     forwardHeaders,
		Decode:      s.decodeCall,
		Serve:       s.servePrimary,
		ServeStale:  s.serveRead,
		Upkeep:      s.startUpkeep,
		Expire:      s.expireCaches,
		CleanUp:     s.startRestoredGroups,
		Full:        fullStores,
		Removed:     s.removedStores,
	}
}

// peerRoutes returns the routes that other nodes use besides bucket requests.
func (s *Service) peerRoutes() map[string]group.PeerHandler {
	return map[string]group.PeerHandler{
		"POST /state/log/{function}":         s.groups.FromAllowedNode(s.serveDumpPart),
		"POST /state/snapshot/{function}":    s.groups.FromAllowedNode(s.serveSnapshot),
		"POST /state/objects/{function}":     s.groups.FromAllowedNode(s.serveShare),
		"GET /state/export/{function}/{id}":  s.groups.FromAllowedNode(s.serveExport),
		"POST /state/provenance/{function}":  s.serveProvenance,
		"POST /state/has-objects/{function}": s.serveHasObjects,
		"POST /state/drop/{function}":        s.groups.FromAllowedNode(s.serveDrop),
		"GET /state/kept":                    s.serveBucketList,
	}
}

// admitAndRoute is route for a request that has not been attempted yet. Deletions are always admitted, because they are cheap and
// acknowledge the messages of queues.
func (s *Service) admitAndRoute(function, bucket string, r *http.Request) (*http.Response, error) {
	if !isRead(r) && r.Method != http.MethodDelete {
		done, err := s.groups.Admit(r.Context(), group.PendingWrite{
			Function: function,
			Stores:   "buckets and queues",
			Bytes:    len(bodyOf(r)),
		})
		if err != nil {
			return nil, err
		}
		defer done()
	}
	return s.route(function, bucket, r)
}

// route sends a prepared request to the primary.
func (s *Service) route(function, bucket string, r *http.Request) (*http.Response, error) {
	return s.groups.Route(s.newCall(function, bucket, r))
}

// newCall wraps a prepared request. The request ID makes it safe to repeat a write.
func (s *Service) newCall(function, bucket string, r *http.Request) *group.Call {
	c := &group.Call{Kind: s.kind, Function: function, Name: bucket, Request: r, Repeatable: true, ReadOnly: isRead(r)}
	c.MaxAge, c.AllowStale = maxStale(r)
	c.LocalRead = mayReadLocally(r, bucket)
	return c
}

// forwardedHeaders are the request headers that have a meaning for a bucket.
var forwardedHeaders = []string{"Content-Type", "If-Match", "If-None-Match", "Cache-Control", HeaderQuiet, group.HeaderRequestID}

func forwardHeaders(to, from *http.Request) {
	setBucketSettingsHeader(to)
	for _, name := range forwardedHeaders {
		if values := from.Header.Values(name); len(values) > 0 {
			to.Header[name] = values
		}
	}
}

// decodeCall implements group.Kind.Decode.
func (s *Service) decodeCall(function, bucket string, r *http.Request) (*group.Call, error) {
	r = r.WithContext(contextWithBucketSettingsHeader(r))
	if err := bufferBody(r); err != nil {
		return nil, err
	}
	return s.newCall(function, bucket, r), nil
}

// expireCaches implements group.Kind.Expire.
func (s *Service) expireCaches(now time.Time) {
	s.listings.expire(now)

	functions := s.cfg.View().Desired.Functions
	for name := range s.appliedLimits.Range {
		if functions[name.(string)] == nil {
			s.appliedLimits.Delete(name)
		}
	}
}
