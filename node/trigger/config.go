package trigger

import (
	"context"
	"log/slog"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
)

// Config holds the dependencies that the runners of schedules, queues and events have in common.
type Config struct {
	Self    perigee.NodeID
	View    func() *perigee.View
	Watch   func(context.Context) <-chan struct{} // signals changes of the View, and is closed when the context is canceled
	Resting func() bool                           // reports that a new process has taken over during an upgrade
	Logger  *slog.Logger                          // default slog.Default()

	// Led is group.Service.Led, whose changes Watch must signal too. If it is nil, the View's records name the primary.
	Led func() map[string]uint64

	// Rollout returns the progress of a function's rollout, which decides whose triggers apply. If it is
	// nil, those of the live revision do.
	Rollout func(*perigee.View, *perigee.Function) *placement.Rollout
}

// Triggers returns the current triggers of a function.
func (c *Config) Triggers(function string) FunctionTriggers {
	v := c.View()
	return ForFunction(v, v.Desired.Functions[function], c.Rollout)
}
