package wasihttp

import (
	"strings"

	"github.com/perigee-edge/perigee/runtime/host/hostcall"
)

// A program may do work during startup that its libraries would leave to the first request. It cannot undo that work,
// so if the work turns out to be visible, the program calls start.discard, and is started again.

const maxDiscardReasonBytes = 100

// describePreload implements start.preload(). It returns why the work was discarded in the previous start, and
// counters with which the program can tell whether the work reads the time of day or random values.
func describePreload(c *Call, _ *hostcall.Call) (any, error) {
	return struct {
		Discarded  string `json:"discarded"`
		ClockReads int    `json:"clockReads"`
		Draws      int    `json:"draws"`
	}{c.config.DiscardedPreload, c.Draws.Times, c.Draws.Others - c.Draws.Times}, nil
}

// discardPreload implements start.discard(reason). An empty reason withdraws an earlier one.
func discardPreload(c *Call, call *hostcall.Call) (any, error) {
	reason := call.String(0)
	c.startup.DiscardedPreload = strings.ToValidUTF8(reason[:min(len(reason), maxDiscardReasonBytes)], "")
	return nil, nil
}
