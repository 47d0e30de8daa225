package kv

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/group"
)

func TestFailedStateMoveDoesNotTakeEffectLater(t *testing.T) {
	for name, interrupt := range map[string]func(w *world, to perigee.NodeID, cancel func()){
		"the destination dies": func(w *world, to perigee.NodeID, _ func()) {
			w.ChangePeer(to, func(p *perigee.Peer) { p.State = perigee.NodeDead })
		},
		"the command is interrupted": func(_ *world, _ perigee.NodeID, cancel func()) { cancel() },
		"the primary crashes":        func(w *world, _ perigee.NodeID, cancel func()) { w.restart("fra-1", func(string) { cancel() }) },
		"the majority is lost":       func(w *world, _ perigee.NodeID, _ func()) { w.cutOff("fra-1", true) },
	} {
		for _, to := range []perigee.NodeID{"ams-1", "mad-1"} { // a member, and a node without a copy
			t.Run(name+"/"+string(to), func(t *testing.T) {
				simulate(t, []perigee.NodeID{"fra-1", "ams-1", "par-1", "mad-1"}, func(w *world) {
					members := w.settled(perigee.GuaranteeMajority)
					w.cutOff(to, true)
					time.Sleep(3 * time.Second)
					ctx, cancel := context.WithCancel(w.t.Context())
					defer cancel()
					primary, result := w.service("fra-1"), make(chan error)
					go func() { result <- primary.groups.Move(ctx, group.KeyNamed(function), to) }()
					time.Sleep(time.Second)
					interrupt(w, to, cancel)
					if <-result == nil {
						w.t.Fatal("the state has moved to an unreachable node")
					}
					w.cutOff("fra-1", false)
					w.cutOff(to, false)
					w.ChangePeer(to, func(p *perigee.Peer) { p.State = perigee.NodeAlive })
					time.Sleep(30 * time.Second)
					if now := w.settled(perigee.GuaranteeMajority); w.primaryClaim().Node != "fra-1" || !slices.Equal(now, members) {
						w.t.Errorf("after the command failed, the state has moved to %s and %v", w.primaryClaim().Node, now)
					}
				})
			})
		}
	}
}

// The destination has taken over, but the command still waits for its announcement.
func TestStateMoveThatIsInterruptedDuringHandoverIsUndone(t *testing.T) {
	simulate(t, smallestClusters[perigee.GuaranteeMajority], func(w *world) {
		w.settled(perigee.GuaranteeMajority)
		w.refuseClaims.Store(true)
		ctx, cancel := context.WithTimeout(w.t.Context(), 2*time.Second)
		defer cancel()
		if w.service("fra-1").groups.Move(ctx, group.KeyNamed(function), "ams-1") == nil {
			w.t.Fatal("the move was not interrupted")
		}
		w.refuseClaims.Store(false)
		time.Sleep(30 * time.Second)
		if w.primaryClaim().Node != "fra-1" {
			w.t.Error("the state has moved after the command failed")
		}
	})
}

// The leadership returns to a restarted node by itself, and the records lag behind.
func TestStateMoveFollowsChangeOfPrimary(t *testing.T) {
	for _, to := range []perigee.NodeID{"fra-1", "par-1"} {
		simulate(t, smallestClusters[perigee.GuaranteeMajority], func(w *world) {
			w.settled(perigee.GuaranteeMajority)
			w.restart("fra-1", func(string) {
				w.until("another primary", func() bool { return w.primaryClaim().Node != "fra-1" })
				w.refuseClaims.Store(true)
			})
			w.warns("fra-1", "cannot announce")
			time.AfterFunc(time.Second, func() { w.refuseClaims.Store(false) })
			w.must(w.service(w.primaryClaim().Node).groups.Move(w.t.Context(), group.KeyNamed(function), to))
			time.Sleep(15 * time.Second)
			if w.primaryClaim().Node != to {
				w.t.Errorf("the primary is %s, want %s", w.primaryClaim().Node, to)
			}
		})
	}
}
