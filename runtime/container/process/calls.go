package process

import (
	"context"
	"net/http"
	"sync/atomic"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/reqctx/roundtrip"
	"github.com/perigee-edge/perigee/internal/reqctx/scope"
	"github.com/perigee-edge/perigee/internal/reqctx/timeline"
	"github.com/perigee-edge/perigee/internal/reqctx/tracing"
	"github.com/perigee-edge/perigee/placement/clientregion"
)

// calls relates the outbound calls of an instance to its requests. The node sees only connections, so it cannot know for
// which of several requests a call is made.
type calls struct {
	pool        *pool
	attribution *attribution // may be nil
	clients     clientregion.Clients
	roundTrips  roundtrip.Shared
	timelines   timeline.Shared
	traces      tracing.Shared
	latest      atomic.Pointer[context.Context] // the context of the latest request
	fuel        atomic.Uint64                   // the fuel of SQL statements that is not recorded yet
}

// enter registers a request until leave is called.
func (c *calls) enter(ctx context.Context) {
	c.latest.Store(&ctx)
	c.clients.Enter(clientregion.Of(ctx))
	c.roundTrips.Enter(roundtrip.From(ctx))
	c.timelines.Join(timeline.From(ctx))
	c.traces.Enter(tracing.From(ctx))
}

func (c *calls) leave(ctx context.Context) {
	c.traces.Leave(tracing.From(ctx))
	c.timelines.Leave(timeline.From(ctx))
	c.roundTrips.Leave(roundtrip.From(ctx))
	c.clients.Leave(clientregion.Of(ctx))
}

func (c *calls) hadRequest() bool { return c.latest.Load() != nil }

// context returns the context of an outbound request or connection.
func (c *calls) context(ctx context.Context) context.Context {
	request := context.Background()
	if latest := c.latest.Load(); latest != nil {
		request = *latest
	}
	// The calls of a Lambda runtime belong to its only request, so they can continue the count that detects loops.
	if depth := perigee.DepthFrom(request); depth > 0 && c.pool.lambda != nil {
		ctx = perigee.WithCall(ctx, depth, perigee.CallerFrom(request))
	}
	ctx = c.timelines.Context(ctx)
	ctx = tracing.With(ctx, c.traces.Current())
	return c.pool.spec.CallContext(clientregion.WithClients(c.roundTrips.Context(ctx), &c.clients), request)
}

// RoundTrip sends a plain HTTP request of the instance. What a binding holds for it is released when its context ends.
func (c *calls) RoundTrip(r *http.Request) (*http.Response, error) {
	s := &scope.Scope{OneCall: true}
	if c.attribution != nil { // another call may have read under a lease
		s.Leases = &c.attribution.leases
	}
	resp, err := c.pool.spec.Outbound.RoundTrip(r.WithContext(scope.With(r.Context(), s)))
	context.AfterFunc(r.Context(), func() {
		s.Close()
		c.fuel.Add(uint64(s.Settle(0, 0)))
	})
	return resp, err
}
