package worker

import (
	"cmp"
	"context"
	"net/http"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/internal/cluster/routestats"
	"github.com/perigee-edge/perigee/internal/host/roundtrip"
	"github.com/perigee-edge/perigee/internal/ops/affinity"
	"github.com/perigee-edge/perigee/internal/storage/blob"
	"github.com/perigee-edge/perigee/internal/storage/group"
	"github.com/perigee-edge/perigee/internal/storage/s3api"
	"github.com/perigee-edge/perigee/placement"
)

// traceRoundTrips starts to count the round trips of a request. The trace is nil if they are not measured.
func (r *Replicator) traceRoundTrips(ctx context.Context, fn *perigee.Function, rev perigee.RevisionID, req *http.Request) (context.Context, *roundtrip.Trace) {
	if r.routes == nil || !affinity.HasProfile(fn) {
		return ctx, nil
	}
	var onCallee func(string)
	if affinity.LogsCalls(fn) {
		page := routestats.PageOf(rev, req)
		onCallee = func(name string) { r.routes.RecordCalls(fn.Name, page, routestats.PageCalls{Callees: []string{name}}) }
	}
	trace := roundtrip.NewTrace(onCallee)
	return roundtrip.With(ctx, trace), trace
}

// recordRoundTrips reports a request's trace, however the request ended.
func (r *Replicator) recordRoundTrips(ctx context.Context, fn *perigee.Function, rev perigee.RevisionID, req *http.Request, trace *roundtrip.Trace, status int, err error) {
	if trace == nil {
		return
	}
	steps, handshakes := trace.Finish()
	if steps != nil && trace.WriteLocked() {
		steps[routestats.WriteLock] = 1
	}
	partial := err != nil || status >= http.StatusBadRequest || req.Context().Err() != nil
	if !partial && affinity.LogsCalls(fn) {
		r.routes.RecordCalls(fn.Name, routestats.PageOf(rev, req), routestats.PageCalls{Requests: 1})
	}
	if !affinity.Measures(fn) {
		return
	}
	if rounds := group.SessionOf(ctx, fn.Name).QuorumRounds(); rounds > 0 && steps != nil {
		// An earlier release would take these rounds for a reason to move the route.
		if peer := r.state.Groups().QuorumPeer(fn.Name); peer != "" && !feature.AnyPredates(r.gossip.View(), feature.QuorumRounds) {
			steps[placement.QuorumPrefix+string(peer)] = rounds
		}
	}
	r.routes.Record(fn.Name, routestats.Request{
		Method:  req.Method,
		Path:    req.URL.Path,
		Class:   routestats.ClassOf(req, perigee.Region(req.Header.Get(edgeproxy.HeaderEntryRegion))),
		Steps:   steps,
		Partial: partial,
	}, handshakes)
}

// countSQL returns the function that counts a SQL call of self. The database of another function counts as a call to that
// function.
func countSQL(self string) func(ctx context.Context, owner string) (done func()) {
	return func(ctx context.Context, owner string) func() {
		destination := placement.OwnState
		if owner != self {
			destination = roundtrip.Function(owner)
		}
		call := roundtrip.From(ctx).Begin(destination)
		return func() { call.End(1) }
	}
}

// noteWriteLock returns the function that reports a write transaction of self on the database of owner.
func noteWriteLock(self string) func(ctx context.Context, owner string) {
	return func(ctx context.Context, owner string) {
		if owner == self {
			roundtrip.From(ctx).NoteWriteLock()
		}
	}
}

// countedBuckets counts the bucket requests that need the primary.
type countedBuckets struct {
	manifest *perigee.Manifest
	buckets  http.RoundTripper
}

// RoundTrip implements http.RoundTripper.
func (c countedBuckets) RoundTrip(r *http.Request) (*http.Response, error) {
	if trace := roundtrip.From(r.Context()); trace != nil && c.needsPrimary(r) {
		defer trace.Begin(placement.OwnState).End(1)
	}
	return c.buckets.RoundTrip(r)
}

func (c countedBuckets) needsPrimary(r *http.Request) bool {
	bucket, declared := c.manifest.State[strings.TrimSuffix(strings.ToLower(r.URL.Host), ".state.internal")]
	switch {
	case !declared, bucket.Store == perigee.StoreNATS, r.Method == http.MethodOptions, r.URL.RawQuery == "bookmark":
		return false
	case r.Method != "" && r.Method != http.MethodGet && r.Method != http.MethodHead:
		return true
	}
	// A read that may be local never counts, even while this node waits for its read replica. Otherwise the route would
	// move to the primary, and the node would never get one.
	noCache := strings.Contains(strings.ToLower(strings.Join(r.Header.Values("Cache-Control"), ",")), "no-cache")
	return cmp.Or(bucket.Reads, c.manifest.Reads) != "local" || noCache
}

// countedBlobs counts the blob requests that need the primary. The store of another function counts as a call to that function.
type countedBlobs struct {
	manifest *perigee.Manifest
	blobs    http.RoundTripper
}

// RoundTrip implements http.RoundTripper.
func (c countedBlobs) RoundTrip(r *http.Request) (*http.Response, error) {
	name, isBinding := strings.CutSuffix(strings.ToLower(r.URL.Host), blob.HostSuffix)
	if !isBinding {
		name, _ = s3api.Target(r.URL)
	}
	store, declared := c.manifest.Blobs[name]
	switch trace := roundtrip.From(r.Context()); {
	case trace == nil || !declared:
	case r.Method == http.MethodPost && r.URL.Query().Has("sign"): // the node keeps the key
	case store.Function != "":
		defer trace.Begin(roundtrip.Function(store.Function)).End(1)
	case store.Store == "" && !(isBinding && blob.MayReadLocally(c.manifest, store, r)):
		defer trace.Begin(placement.OwnState).End(1)
	}
	return c.blobs.RoundTrip(r)
}
