package group

import (
	"context"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
)

// instance stands for code that has no Session, because it serves many requests.
type instance struct {
	function string
	origin   perigee.Region
	onCall   func()
}

type instanceKey struct{}

// WithInstance makes Route report each call to a function's primary to onCall. Unless origin is "", the call also counts as
// traffic from there, which the primary follows.
func WithInstance(ctx context.Context, function string, origin perigee.Region, onCall func()) context.Context {
	return context.WithValue(ctx, instanceKey{}, instance{function, origin, onCall})
}

// AsTraffic makes this node's own calls to a function's primary count as traffic from its region.
func (s *Service) AsTraffic(ctx context.Context, function string) context.Context {
	return WithInstance(ctx, function, s.cfg.Self.Region, func() {})
}

func countForInstance(c *Call) {
	i, ok := c.Request.Context().Value(instanceKey{}).(instance)
	if !ok || c.Key() != Main(i.function) {
		return
	}
	i.onCall()
	if i.origin != "" {
		c.operation = &placement.StateOperation{Region: i.origin, Trip: true}
	}
}
