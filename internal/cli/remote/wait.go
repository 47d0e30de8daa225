package remote

import (
	"fmt"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
)

// WaitCondition selects the replicas that a deploy waits for: all, those in one place, or a number of them.
type WaitCondition struct {
	RegionOrGroup string // a region or group; "" = anywhere
	MinReplicas   int    // 0 means all planned replicas in RegionOrGroup
	Timeout       time.Duration
}

// Satisfied reports whether the selected replicas are ready.
func (w WaitCondition) Satisfied(s *admin.FunctionStatus) bool {
	planned, warm := w.countReplicas(s)
	if w.MinReplicas > 0 {
		return warm >= w.MinReplicas
	}
	return planned > 0 && warm == planned
}

// countReplicas counts the live planned replicas in the place, and how many of them are ready.
func (w WaitCondition) countReplicas(s *admin.FunctionStatus) (planned, warm int) {
	for _, h := range s.Holders {
		if !h.Planned || h.State != perigee.NodeAlive || w.RegionOrGroup != "" && string(h.Region) != w.RegionOrGroup && !slices.Contains(h.Groups, w.RegionOrGroup) {
			continue
		}
		planned++
		if h.Warmth >= h.Wanted {
			warm++
		}
	}
	return planned, warm
}

// String describes the selected replicas for an error message.
func (w WaitCondition) String() string {
	switch {
	case w.RegionOrGroup != "":
		return "in " + w.RegionOrGroup
	case w.MinReplicas > 0:
		return "on " + fmt.Sprint(w.MinReplicas)
	}
	return "everywhere"
}
