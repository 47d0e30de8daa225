package main

import (
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
)

// replicaWaitCondition selects the replicas that a deploy waits for: all, those in one place, or a number of them.
type replicaWaitCondition struct {
	regionOrGroup string // a region or group; "" = anywhere
	minReplicas   int    // 0 means all planned replicas in regionOrGroup
	timeout       time.Duration
}

// parseWaitFlag reads the value of --wait.
func parseWaitFlag(s string, limit time.Duration) (replicaWaitCondition, error) {
	if s == "all" {
		return replicaWaitCondition{timeout: limit}, nil
	}
	if n, err := strconv.Atoi(s); err == nil && n >= 0 {
		if n == 0 {
			limit = 0
		}
		return replicaWaitCondition{minReplicas: n, timeout: limit}, nil
	}
	if d, err := time.ParseDuration(s); err == nil && d >= 0 {
		return replicaWaitCondition{timeout: d}, nil
	}
	if err := perigee.CheckLabel(s); err != nil {
		return replicaWaitCondition{}, usageErrorf("--wait %q: use all, a region or group, a number of nodes, or a duration like 5m", s)
	}
	return replicaWaitCondition{regionOrGroup: s, timeout: limit}, nil
}

// satisfied reports whether the selected replicas are ready.
func (w replicaWaitCondition) satisfied(s *admin.FunctionStatus) bool {
	planned, warm := w.countReplicas(s)
	if w.minReplicas > 0 {
		return warm >= w.minReplicas
	}
	return planned > 0 && warm == planned
}

// countReplicas counts the live planned replicas in the place, and how many of them are ready.
func (w replicaWaitCondition) countReplicas(s *admin.FunctionStatus) (planned, warm int) {
	for _, h := range s.Holders {
		if !h.Planned || h.State != perigee.NodeAlive || w.regionOrGroup != "" && string(h.Region) != w.regionOrGroup && !slices.Contains(h.Groups, w.regionOrGroup) {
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
func (w replicaWaitCondition) String() string {
	switch {
	case w.regionOrGroup != "":
		return "in " + w.regionOrGroup
	case w.minReplicas > 0:
		return "on " + fmt.Sprint(w.minReplicas)
	}
	return "everywhere"
}
