package remote

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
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
	for _, h := range s.Replicas {
		if !h.Planned || h.State != perigee.NodeAlive || (w.RegionOrGroup != "" && string(h.Region) != w.RegionOrGroup && !slices.Contains(h.Groups, w.RegionOrGroup)) {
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

// AwaitRules waits until a function's new hard rules hold on all running nodes, or the timeout has passed. It sets s.Leaving.
func AwaitRules(ctx context.Context, p *admin.UserClient, s *admin.FunctionStatus, timeout time.Duration, show *display.Progress) (err error) {
	if !s.RulesChanged || timeout <= 0 {
		return nil
	}
	defer show.ClearPending()
	for deadline := time.Now().Add(timeout); ; {
		s.Leaving, err = p.Leaving(ctx, s.Name)
		if err != nil || len(s.Leaving) == 0 || time.Now().After(deadline) {
			return err
		}
		show.ShowPending("waiting for the new rules to hold on %s", display.List(s.Leaving))
		time.Sleep(100 * time.Millisecond) // the next request notices a cancellation
	}
}

// CheckRules returns an error if AwaitRules has timed out.
func CheckRules(s *admin.FunctionStatus) error {
	if len(s.Leaving) == 0 {
		return nil
	}
	return fmt.Errorf("the new hard rules do not hold on %s yet: the change continues in the background; see `perigee status` and "+
		"`perigee state ls %s`", display.List(s.Leaving), s.Name)
}
