package admin

import (
	"context"
	"net/url"
	"time"

	"github.com/perigee-edge/perigee"
)

// DebugReport returns the profiles of any running node, after it has profiled its CPU for the given time. It requires an
// operator key or the admin socket.
func (c *Client) DebugReport(ctx context.Context, node perigee.NodeID, cpuTime time.Duration) (DebugReport, error) {
	return c.get[DebugReport](ctx, "/v1/debug/"+url.PathEscape(string(node))+"?"+url.Values{"cpu": {cpuTime.String()}}.Encode())
}

// DebugReport is the state of one node's process.
type DebugReport struct {
	Process DebugProcess `json:"process"`
	Metrics string       `json:"metrics"` // a line with the name and the total of each metric
	Stacks  string       `json:"stacks"`  // the goroutines as text

	// These are in the format of `go tool pprof`, and contain the names of functions.
	Goroutines []byte `json:"goroutines"`
	Heap       []byte `json:"heap"`
	CPU        []byte `json:"cpu,omitempty"` // nil if the duration was 0, or another profile was in progress
}

// DebugProcess describes the program and its settings.
type DebugProcess struct {
	Build    string         `json:"build"`
	Go       string         `json:"go"`
	System   string         `json:"system"`
	CPUs     int            `json:"cpus"`
	Settings map[string]any `json:"settings"`
}
