package main

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/placement/routestats"
)

const (
	// Below heavyComputeMillis, V8 saves too little to be worth a process and the loss of isolation between requests.
	heavyComputeMillis = 10
	minComputeSamples  = 5

	computeSampleSize    = 500
	computeSampleTimeout = 3 * time.Second
)

// computeHint suggests V8 if the recent requests of a route have spent much time in JavaScript. Otherwise it returns "".
func computeHint(ctx context.Context, p *admin.UserClient, rev *perigee.Revision) string {
	advice := bundle.V8Advice(&rev.Manifest)
	if advice == "" {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, computeSampleTimeout)
	defer cancel()

	// The hint is optional, so a key that may not see requests gets none.
	var requests []*admin.Request
	_ = p.Tail(ctx, admin.TailQuery{Function: rev.Manifest.Name, Last: computeSampleSize}, func(e admin.TailEvent) error {
		if e.Request != nil && e.Request.Revision == rev.ID {
			requests = append(requests, e.Request)
		}
		return nil
	})

	route, millis := heaviestRoute(requests)
	if millis < heavyComputeMillis {
		return ""
	}
	return fmt.Sprintf("%s computes for %.0f ms per request. On V8, JavaScript such as page rendering runs about ten times faster: "+
		"%s; see docs/write/v8.md", route, millis, advice)
}

// heaviestRoute returns the route with the longest median time of computing. Durable Objects do not count, because they stay
// in WebAssembly.
func heaviestRoute(requests []*admin.Request) (route string, millis float64) {
	samples := map[string][]float64{}
	for _, r := range requests {
		if r.ColdStart || r.Exception || r.IsObjectEvent() {
			continue
		}

		var computing float64
		for _, part := range r.Parts {
			if part.Kind == "compute" {
				computing += part.Millis
			}
		}
		name := routestats.RouteOf(r.Method, r.Path)
		samples[name] = append(samples[name], computing)
	}

	for _, name := range slices.Sorted(maps.Keys(samples)) {
		times := slices.Sorted(slices.Values(samples[name]))
		if median := times[len(times)/2]; len(times) >= minComputeSamples && median > millis {
			route, millis = name, median
		}
	}
	return route, millis
}
