package kv

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/store"
)

// simulateTwoContinents runs a test with a primary and two more nodes in Europe, and three nodes in Sydney.
func simulateTwoContinents(t *testing.T, policy perigee.Policy, test func(*world)) {
	simulate(t, []perigee.NodeID{"fra-1", "ams-1", "par-1", "syd-1", "syd-2", "syd-3"}, func(w *world) {
		w.changeFunction(func(fn *perigee.Function) { fn.Placement = &policy })
		w.settled(perigee.GuaranteeMajority)
		test(w)
	})
}

// sendFromSydney runs a request on fra-1 for a client in Sydney every 10 seconds, until the primary moves or the time is up.
func (w *world) sendFromSydney(length time.Duration) (moved bool) {
	for began, primary := time.Now(), w.primaryClaim().Node; time.Since(began) < length; time.Sleep(10 * time.Second) {
		if w.primaryClaim().Node != primary {
			return true
		}
		w.visit("fra-1", "syd").send("GET", key, "")
	}
	return false
}

func (w *world) replication() perigee.Replication {
	w.t.Helper()
	r, err := w.service("fra-1").groups.Replication(w.t.Context(), group.KeyNamed(function))
	w.must(err)
	return r
}

func TestPrimaryFollowsItsClientsWithoutLosingAWrite(t *testing.T) {
	simulateTwoContinents(t, perigee.Policy{}, func(w *world) {
		var acknowledged atomic.Int64
		var writers sync.WaitGroup
		began := time.Now()
		for _, node := range []perigee.NodeID{"fra-1", "ams-1", "syd-1", "syd-2"} {
			writers.Go(func() {
				for sinceMove := 0; sinceMove < 60 && time.Since(began) < 5*time.Minute; {
					if status, text, _ := w.visit(node, "syd").send("POST", cartURL+"counter?add=1", ""); status != 200 {
						w.t.Errorf("add on %s: %d %s", node, status, text)
					}
					acknowledged.Add(1)
					if w.primaryClaim().Node != "fra-1" {
						sinceMove++
					}
					// Write rarely until the first copy is made, and then throughout the move.
					for range 500 {
						time.Sleep(20 * time.Millisecond)
						if w.service("syd-1").groups.ReplicaOf(w.View(), function) != nil {
							break
						}
					}
				}
			})
		}
		writers.Wait()
		if members := w.settled(perigee.GuaranteeMajority); !slices.Equal(members, []perigee.NodeID{"syd-1", "syd-2", "syd-3"}) {
			w.t.Fatalf("the members are %v", members)
		}
		if _, sum, _ := w.ask("fra-1", "GET", cartURL+"counter", ""); sum != fmt.Sprint(acknowledged.Load()) {
			w.t.Errorf("the counter is %s after %d additions", sum, acknowledged.Load())
		}
		var reasons []string
		for _, reason := range w.moves.Range {
			reasons = append(reasons, reason.(string))
		}
		if len(reasons) != 1 || !strings.HasPrefix(reasons[0], "100% of its traffic comes from syd") || w.replication().Chooser != store.ChosenAutomatically {
			w.t.Errorf("the reported moves are %q", reasons)
		}
	})
}

func TestChosenPrimaryStaysUntilItMayFollowItsTraffic(t *testing.T) {
	for chooser, choose := range map[string]func(*world) error{
		store.ChosenByOperator: func(w *world) error {
			return w.service("ams-1").groups.Move(w.t.Context(), group.KeyNamed(function), "fra-1")
		},
		group.ChosenByEarlierRelease: func(w *world) error { // the command that those releases logged
			return group.Propose(w.t.Context(), w.service("fra-1").groups.ReplicaOf(w.View(), function), store.Op{Kind: store.OpSetPrimary, Key: "fra-1"})
		},
	} {
		t.Run(chooser, func(t *testing.T) {
			simulateTwoContinents(t, perigee.Policy{}, func(w *world) {
				w.must(choose(w))
				if moved, r := w.sendFromSydney(4*time.Minute), w.replication(); moved || r.Chooser != chooser || !strings.Contains(r.Advice, "comes from syd") {
					w.t.Fatalf("moved %t: %#v", moved, r)
				}

				w.must(w.service("syd-1").groups.Automate(w.t.Context(), group.KeyNamed(function)))
				if !w.sendFromSydney(time.Minute) {
					w.t.Error("the primary has not moved")
				}
			})
		})
	}
}

func TestPrimaryStaysIfARuleRemovesTheGain(t *testing.T) {
	for name, policy := range map[string]perigee.Policy{
		"a hard rule": {Residency: []string{"eu"}},
		"survive":     {Survive: perigee.SurviveRegion}, // the nearest voter of a primary in Sydney would be in Europe
	} {
		t.Run(name, func(t *testing.T) {
			simulateTwoContinents(t, policy, func(w *world) {
				if w.sendFromSydney(4*time.Minute) || w.replication().Advice != "" || w.service("syd-1").groups.Report("").Functions[function].HasCopy() {
					w.t.Errorf("%#v", w.replication())
				}
			})
		})
	}
}

func TestObjectsStayIfTheirVotersWouldBeAsFarAwayAsTheirClients(t *testing.T) {
	simulate(t, []perigee.NodeID{"fra-1", "ams-1", "syd-1"}, func(w *world) {
		w.changeFunction(func(fn *perigee.Function) { fn.Placement = &perigee.Policy{} })
		w.settled(perigee.GuaranteeMajority)
		groups, began := w.service("fra-1").groups, time.Now()
		defer groups.TrackSocket(function, "syd", func() (all, held int64) { // each message is stored and echoed
			echoes := int64(time.Since(began) / (10 * time.Second))
			return 2 * echoes, echoes
		})()
		for ; time.Since(began) < 4*time.Minute; time.Sleep(10 * time.Second) {
			groups.CountObjectCall(function, "syd")
		}
		if r := w.replication(); w.primaryClaim().Node != "fra-1" || r.Advice != "" {
			w.t.Errorf("%#v", r)
		}
	})
}

// chatFrom keeps a socket open on the primary, for a client that sends a message every second.
func (w *world) chatFrom(region perigee.Region) (closed func()) {
	began := time.Now()
	return w.service(w.primaryClaim().Node).groups.TrackSocket(function, region, func() (all, held int64) { return int64(time.Since(began) / time.Second), 0 })
}

func TestPrimaryFollowsMessagesOnceTheDestinationHasLoadedTheCode(t *testing.T) {
	simulateTwoContinents(t, perigee.Policy{}, func(w *world) {
		load := func(nodes ...perigee.NodeID) {
			live := w.View().Desired.Functions[function].Live.ID
			for _, node := range nodes {
				w.ChangePeer(node, func(p *perigee.Peer) { p.Revisions = map[perigee.RevisionID]perigee.Warmth{live: perigee.Warm} })
			}
		}
		w.changeFunction(func(fn *perigee.Function) { fn.Live.Manifest.Isolation = "single" })
		load("fra-1")
		defer w.chatFrom("syd")()
		for began := time.Now(); !w.service("syd-1").groups.MayBecomePrimary(w.View(), function); time.Sleep(5 * time.Second) {
			if time.Since(began) > 5*time.Minute {
				w.t.Fatal("no move has begun")
			}
		}
		time.Sleep(20 * time.Second)
		if w.primaryClaim().Node != "fra-1" {
			w.t.Fatalf("%s has taken over without the code", w.primaryClaim().Node)
		}
		load("syd-1", "syd-2", "syd-3")
		w.until("the move", func() bool { return strings.HasPrefix(string(w.primaryClaim().Node), "syd") })
	})
}

func TestLeadershipReturnsAfterAFailoverOnlyWhenNoSocketIsOpen(t *testing.T) {
	simulate(t, []perigee.NodeID{"fra-1", "fra-2", "fra-3"}, func(w *world) {
		w.settled(perigee.GuaranteeMajority)
		w.cutOff("fra-1", true)
		w.want("fra-2", "PUT", key, "1", 204, "")
		w.until("the failover", func() bool { return w.primaryClaim().Node != "fra-1" })
		time.Sleep(5 * time.Second) // the winner of the election may hand over to a member that ranks higher
		closed := w.chatFrom("fra")
		w.cutOff("fra-1", false)
		time.Sleep(40 * time.Second)
		if w.primaryClaim().Node == "fra-1" {
			w.t.Error("the leadership has returned although a socket is open")
		}
		closed()
		w.awaitPrimary("fra-1")
	})
}

func TestReleasedProcessKnowsTheNewPrimaryOfASingleInstance(t *testing.T) {
	simulate(t, []perigee.NodeID{"fra-1", "fra-2", "fra-3"}, func(w *world) {
		w.changeFunction(func(fn *perigee.Function) { fn.Live.Manifest.Isolation = "single" })
		w.settled(perigee.GuaranteeMajority)
		old := w.service("fra-1")
		old.groups.Release()
		if w.primaryClaim().Node == "fra-1" || old.groups.Leads(function) {
			w.t.Errorf("the View names %s", w.primaryClaim().Node)
		}
	})
}
