package worker

import (
	"errors"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/reqctx/timeline"
	"github.com/perigee-edge/perigee/runtime"
)

// withV8Advice names V8 in the error of a request that has timed out after it spent most of its time computing.
func withV8Advice(err error, m *perigee.Manifest, spent *timeline.Timeline) error {
	guest, ok := errors.AsType[*runtime.GuestError](err)
	if !ok || guest.Kind != runtime.GuestDeadline {
		return err
	}

	advice := bundle.V8Advice(m)
	if advice == "" || !mostlyComputed(spent, time.Duration(m.Limits.Timeout)) {
		return err
	}

	advised := *guest // several requests may share the error
	advised.Detail += "; JavaScript computes about ten times faster on V8: " + advice
	return &advised
}

// mostlyComputed also compares with the timeout, because a wait for a CPU or for an upload may not have counted toward it.
func mostlyComputed(spent *timeline.Timeline, timeout time.Duration) bool {
	var computed, total time.Duration
	for _, part := range spent.AppendParts(nil) {
		total += part.Duration
		if part.Kind == timeline.Compute {
			computed += part.Duration
		}
	}
	return computed > total/2 || (timeout > 0 && computed > timeout/2)
}
