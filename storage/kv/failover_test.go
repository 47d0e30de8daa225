package kv

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/viewtest"
	"github.com/perigee-edge/perigee/storage/group"
)

// count adds to a counter from several nodes until the returned function is called. That function checks that every
// addition succeeded and was applied once.
func (w *world) count(from ...perigee.NodeID) (finish func()) {
	const url = cartURL + "counter"
	var sum atomic.Int64
	var stop atomic.Bool
	var all sync.WaitGroup
	for _, id := range from {
		all.Go(func() {
			for first := true; first || !stop.Load(); first = false {
				if status, body, _ := w.ask(id, "POST", url+"?add=1", ""); status != 200 {
					w.t.Errorf("add from %s: %d %s", id, status, body)
					return
				}
				sum.Add(1)
				time.Sleep(2 * time.Millisecond)
			}
		})
	}
	w.t.Cleanup(func() { stop.Store(true); all.Wait() })
	return func() {
		w.t.Helper()
		stop.Store(true)
		all.Wait()
		if _, body, _ := w.ask(from[0], "GET", url, ""); body != fmt.Sprint(sum.Load()) {
			w.t.Errorf("the counter is %s after %d additions", body, sum.Load())
		}
	}
}

func (w *world) awaitPrimary(id perigee.NodeID) {
	w.t.Helper()
	w.until("primary "+string(id), func() bool { return w.primaryClaim().Node == id })
}

// restart closes a node, lets change alter its directory, and starts it again.
func (w *world) restart(id perigee.NodeID, change func(dir string)) {
	w.service(id).stop()
	change(w.service(id).cfg.Dir)
	w.runNode(w.start(id))
}

func (w *world) warns(id perigee.NodeID, text string) {
	w.t.Helper()
	w.until("a warning with "+text, func() bool { return strings.Contains(strings.Join(w.service(id).groups.Warnings(), "\n"), text) })
}

// Requests from a member and from another node succeed throughout a failover, and the old primary serves nothing stale.
func TestRequestsSucceedThroughoutFailover(t *testing.T) {
	w := newCluster(t, perigee.GuaranteeMajority, "fra-1", "ams-1", "par-1", "mad-1")
	if nodes := w.settled(perigee.GuaranteeMajority); slices.Contains(nodes, "mad-1") {
		t.Fatalf("the members %v are not the nearest nodes", nodes)
	}
	finish := w.count("ams-1", "mad-1")
	w.cutOff("fra-1", true)
	w.until("another primary", func() bool { return w.primaryClaim().Node != "fra-1" })
	w.want("mad-1", "PUT", key, "two", 204, "")
	w.want("fra-1", "GET", key, "", 503, "")
	if h := w.want("fra-1", "GET", key, "", 200, "one", "Cache-Control", "max-stale"); h.Get("Age") == "" {
		t.Error("a stale response has no Age")
	}
	w.warns(w.primaryClaim().Node, "on fra-1 is unreachable")
	w.cutOff("fra-1", false)
	w.awaitPrimary("fra-1")
	finish()
	w.want("fra-1", "GET", key, "", 200, "two")
}

func TestUnansweredRequestIsRetriedAfterElection(t *testing.T) {
	w := newCluster(t, perigee.GuaranteeMajority, "fra-1", "ams-1", "par-1")
	var swallowed atomic.Bool
	swallow := func(r *http.Request) bool {
		if r.Header.Get(group.HeaderRequestID) == "" || swallowed.Swap(true) {
			return false
		}
		w.service("fra-1").groups.ReplicaOf(w.View(), function).Resign(t.Context())
		<-r.Context().Done()
		return true
	}
	w.loseResponse.Store(&swallow)
	w.want("ams-1", "POST", cartURL+"n?add=1", "", 200, "1")
	w.want("ams-1", "GET", cartURL+"n", "", 200, "1")
	if !swallowed.Load() {
		t.Error("the request was not forwarded")
	}
}

// A response that arrives just as the request is canceled may be incomplete, or report the cancellation itself.
func TestResponseToCancelledAttemptIsDiscardedAndWriteAppliesOnce(t *testing.T) {
	w := newCluster(t, perigee.GuaranteeMajority, "fra-1", "ams-1", "par-1")
	var attempts atomic.Int64
	delay := func(r *http.Request) bool {
		if r.Header.Get(group.HeaderRequestID) != "" && attempts.Add(1) == 1 {
			w.service("fra-1").groups.ReplicaOf(w.View(), function).Resign(t.Context())
			<-r.Context().Done()
		}
		return false
	}
	w.loseResponse.Store(&delay)
	w.want("ams-1", "POST", cartURL+"n?add=1", "", 200, "1")
	w.want("ams-1", "GET", cartURL+"n", "", 200, "1")
	if attempts.Load() == 0 {
		t.Error("the request was not forwarded")
	}
}

func TestRetriedWriteAppliesOnce(t *testing.T) {
	w := newCluster(t, perigee.GuaranteeSingle, "fra-1")
	w.Change(func(_ *perigee.Desired, o *perigee.Observed) {
		o.Nodes["ams-1"] = &perigee.Peer{NodeClaims: viewtest.Claims("ams-1"), State: perigee.NodeAlive, Row: perigee.Row{Full: true}}
	})
	w.start("ams-1")
	var responses atomic.Int64
	lose := func(r *http.Request) bool {
		return r.Header.Get(group.HeaderRequestID) != "" && responses.Add(1)%2 == 1
	}
	w.loseResponse.Store(&lose)
	w.want("ams-1", "POST", cartURL+"n?add=5", "", 200, "5")
	w.want("ams-1", "PUT", cartURL+"new", "x", 204, "", "If-None-Match", "*")
	w.want("ams-1", "GET", cartURL+"n", "", 200, "5")
	if responses.Load() != 4 {
		t.Errorf("%d attempts for two writes", responses.Load())
	}
}

// With two nodes, failover is manual. Writes that only the old primary has are kept as diverged data.
func TestManualFailoverKeepsSeparateCopyOfWritesThatOnlyOldPrimaryHad(t *testing.T) {
	w := newCluster(t, perigee.GuaranteeStandby, "fra-1", "ams-1", "wdc-1")
	w.want("fra-1", "PUT", key, "acknowledged", 204, "")
	w.cutOff("fra-1", true)
	w.want("ams-1", "GET", key, "", 503, "is on fra-1")
	w.want("fra-1", "PUT", cartURL+"b", "only on the old primary", 204, "")
	w.warns("fra-1", "one node only")
	if err := w.node["wdc-1"].groups.Promote(t.Context(), group.KeyNamed(function), true); err == nil {
		t.Error("a forbidden node without a copy was promoted")
	}
	w.must(w.node["ams-1"].groups.Promote(t.Context(), group.KeyNamed(function), false))
	w.want("ams-1", "GET", key, "", 200, "acknowledged")
	if etag := w.want("ams-1", "PUT", key, "three", 204, "").Get("Etag"); !strings.HasPrefix(etag, `"2-`) {
		t.Errorf("ETag %s may have been issued by the old primary", etag)
	}
	w.cutOff("fra-1", false)
	w.want("fra-1", "GET", key, "", 200, "three")
	w.until("the old data to be set aside", func() bool { return strings.Contains(w.export("fra-1", KeptAside), "only on the old primary") })
	w.copied("fra-1", "three")
	w.changeFunction(func(fn *perigee.Function) { fn.Placement = &perigee.Policy{Pin: []string{"ams"}} })
	w.warns("fra-1", "has set-aside state of shop")
}

func TestPromotingSurvivorRestoresServiceAfterMajorityIsLost(t *testing.T) {
	w := newCluster(t, perigee.GuaranteeMajority, "fra-1", "ams-1", "par-1")
	w.copied("par-1", "one")
	id := group.IDOf(w.primaryClaim())
	w.must(w.node["par-1"].groups.Promote(t.Context(), group.KeyNamed(function), false))
	if group.IDOf(w.primaryClaim()) != id {
		t.Fatal("a working group was replaced without force")
	}
	w.cutOff("fra-1", true)
	w.cutOff("ams-1", true)
	w.warns("par-1", "perigee state promote shop --at par-1")
	w.must(w.node["par-1"].groups.Promote(t.Context(), group.KeyNamed(function), false))
	w.want("par-1", "PUT", cartURL+"b", "two", 204, "")
	w.cutOff("fra-1", false)
	w.cutOff("ams-1", false)
	w.settled(perigee.GuaranteeMajority)
	w.want("fra-1", "GET", key, "", 200, "one")
}

func TestPrimaryMovesWithoutLosingWrites(t *testing.T) {
	for _, guarantee := range []perigee.Guarantee{perigee.GuaranteeMajority, perigee.GuaranteeAsync} {
		t.Run(string(guarantee), func(t *testing.T) {
			w := newCluster(t, guarantee, "fra-1", "ams-1", "par-1", "mad-1", "wdc-1")
			finish := w.count("fra-1", "ams-1", "mad-1")
			for _, to := range []perigee.NodeID{"ams-1", "mad-1", "fra-1"} {
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				w.must(w.service(w.primaryClaim().Node).groups.Move(ctx, group.KeyNamed(function), to))
				cancel()
				w.settled(guarantee)
				w.awaitPrimary(to)
			}
			finish()
			if err := w.node["fra-1"].groups.Move(t.Context(), group.KeyNamed(function), "wdc-1"); err == nil || !strings.Contains(err.Error(), "may not store this state") {
				t.Errorf("move to a forbidden node: %v", err)
			}
		})
	}
}

// The manifest changes the guarantee of existing state in both directions.
func TestExistingBucketsCanSwitchBetweenSyncAndAsyncReplication(t *testing.T) {
	w := newCluster(t, perigee.GuaranteeAsync, "fra-1", "ams-1", "par-1")
	finish := w.count("fra-1", "par-1")
	w.changeFunction(func(fn *perigee.Function) { fn.Live.Manifest.Replication = perigee.ReplicationSync })
	w.settled(perigee.GuaranteeMajority)
	w.changeFunction(func(fn *perigee.Function) { fn.Live.Manifest.Replication = perigee.ReplicationAsync })
	if nodes := w.settled(perigee.GuaranteeAsync); len(nodes) != 2 {
		t.Errorf("replicas on %v", nodes)
	}
	finish()
}

func TestStateMovesToAllowedNodesAfterPlacementChange(t *testing.T) {
	w := newCluster(t, perigee.GuaranteeMajority, "fra-1", "ams-1", "par-1", "wdc-1", "wdc-2")
	w.want("fra-1", "PUT", key, "written in Europe", 204, "")
	for _, id := range []perigee.NodeID{"wdc-1", "wdc-2"} {
		if files := w.filesWith(id, "written in Europe"); files != nil {
			t.Errorf("a forbidden node has the value in %v", files)
		}
	}
	w.changeFunction(func(fn *perigee.Function) { fn.Placement = &perigee.Policy{Residency: []string{"na"}} })
	w.until("a write", func() bool {
		status, _, _ := w.ask("wdc-1", "PUT", cartURL+"b", "written in America")
		return status == 204
	})
	w.want("wdc-2", "GET", key, "", 200, "written in Europe")
	for _, id := range []perigee.NodeID{"fra-1", "ams-1", "par-1"} {
		if files := w.filesWith(id, "written in America"); files != nil {
			t.Errorf("a forbidden node got a new value in %v", files)
		}
		w.until("the files to be deleted", func() bool { return w.filesWith(id, "written in") == nil })
	}
	w.settled(perigee.GuaranteeStandby)
}

func TestBucketsOfRemovedNodeGetNewReplicaOnAnotherNode(t *testing.T) {
	w := newCluster(t, perigee.GuaranteeMajority, "fra-1", "ams-1", "par-1", "mad-1")
	finish := w.count("ams-1")
	w.cutOff("fra-1", true)
	w.Change(func(d *perigee.Desired, _ *perigee.Observed) { d.Revoked["fra-1"] = true })
	w.until("another primary", func() bool { return w.primaryClaim().Node != "fra-1" })
	w.copied("mad-1", "one")
	if nodes := w.settled(perigee.GuaranteeMajority); !slices.Equal(nodes, []perigee.NodeID{"ams-1", "mad-1", "par-1"}) {
		t.Errorf("replicas on %v", nodes)
	}
	finish()
}

// A node that stops gracefully hands its leadership on, and gets it back.
func TestStoppingNodeHandsOverLeadership(t *testing.T) {
	for _, guarantee := range []perigee.Guarantee{perigee.GuaranteeMajority, perigee.GuaranteeStandby, perigee.GuaranteeAsync} {
		t.Run(string(guarantee), func(t *testing.T) {
			nodes := smallestClusters[perigee.GuaranteeMajority]
			if guarantee == perigee.GuaranteeStandby {
				nodes = smallestClusters[guarantee]
			}
			w := newCluster(t, guarantee, nodes...)
			finish := w.count(nodes[1:]...)
			w.ChangePeer("fra-1", func(p *perigee.Peer) { p.Draining = true })
			w.service("fra-1").groups.HandOn(t.Context())
			w.restart("fra-1", func(string) { w.want("ams-1", "PUT", key, "two", 204, "") })
			w.ChangePeer("fra-1", func(p *perigee.Peer) { p.Draining = false })
			w.awaitPrimary("fra-1")
			finish()
			w.want("fra-1", "GET", key, "", 200, "two")
		})
	}
}

// Both processes of an upgrade serve requests, before and after the successor has opened the directory.
func TestOldAndNewProcessBothServeStateDuringUpgrade(t *testing.T) {
	for guarantee, nodes := range map[perigee.Guarantee][]perigee.NodeID{
		perigee.GuaranteeSingle: {"fra-1"}, perigee.GuaranteeStandby: {"fra-1", "ams-1"}, perigee.GuaranteeMajority: {"fra-1", "ams-1", "par-1"},
	} {
		t.Run(string(guarantee), func(t *testing.T) {
			w := newCluster(t, guarantee, nodes...)
			finish, old := w.count(nodes...), w.service("fra-1")
			old.groups.Release()
			next := w.start("fra-1")
			w.mu.Lock()
			w.node["fra-1"] = old // peers stay connected to the old process for a while
			w.mu.Unlock()
			w.runNode(next)
			w.want("fra-1", "PUT", key, "through the old process", 204, "")
			w.until("the new process to lead", func() bool {
				g := next.groups.ReplicaOf(w.View(), function)
				return g != nil && g.Status().IsLeader
			})
			w.mu.Lock()
			w.node["fra-1"] = next
			w.mu.Unlock()
			w.want("fra-1", "GET", key, "", 200, "through the old process")
			finish()
		})
	}
}

func TestReleasedProcessFindsTheNewPrimaryWithAFrozenView(t *testing.T) {
	simulate(t, []perigee.NodeID{"fra-1", "fra-2", "fra-3"}, func(w *world) {
		w.settled(perigee.GuaranteeMajority)
		w.awaitPrimary("fra-1")
		w.ownViews.Store(perigee.NodeID("fra-1"), w.View())
		w.service("fra-1").groups.Release()
		w.want("fra-1", "PUT", key, "before the next process serves", 204, "")
	})
}

// flipBit damages every copy of a value in a node's files.
func (w *world) flipBit(id perigee.NodeID, value string) {
	paths := w.filesWith(id, value)
	if paths == nil {
		w.t.Fatalf("%s has no file with %q", id, value)
	}
	for _, path := range paths {
		w.must(os.WriteFile(path, []byte(strings.ReplaceAll(string(must(os.ReadFile(path))), value, string(value[0]^1)+value[1:])), 0o600))
	}
}

// A primary that starts without its files, from an old copy of them or with a flipped bit gives way to another replica.
func TestPrimaryWithLostOrDamagedDataIsReplacedByAnotherReplica(t *testing.T) {
	for guarantee, nodes := range map[perigee.Guarantee][]perigee.NodeID{perigee.GuaranteeStandby: {"fra-1", "ams-1"}, perigee.GuaranteeMajority: {"fra-1", "ams-1", "par-1"}} {
		for _, how := range []string{"empty", "clone", "flip"} {
			t.Run(string(guarantee)+" "+how, func(t *testing.T) {
				w, clone := newCluster(t, guarantee, nodes...), t.TempDir()
				if how == "clone" {
					w.restart("fra-1", func(dir string) { w.must(os.CopyFS(clone, os.DirFS(dir))) })
					w.want("fra-1", "GET", key, "", 200, "one")
					w.settled(guarantee)
					w.awaitPrimary("fra-1")
				}
				w.want("fra-1", "PUT", key, "the second", 204, "")
				for _, id := range nodes[1:] {
					w.copied(id, "the second")
				}
				w.restart("fra-1", func(dir string) {
					if how == "flip" {
						w.flipBit("fra-1", "the second")
					} else {
						w.must(errors.Join(os.RemoveAll(dir), os.CopyFS(dir, os.DirFS(clone))))
					}
				})
				w.until("the acknowledged value", func() bool {
					status, body, _ := w.ask("fra-1", "GET", key, "")
					if status != 503 && body != "the second" {
						t.Fatalf("wrong answer: %d %s", status, body)
					}
					return status == 200
				})
				w.until("a new copy", func() bool {
					return strings.Contains(w.export("fra-1", KeptPrimary)+w.export("fra-1", KeptCopy), "the second")
				})
			})
		}
	}
}

// The operator chooses between salvage and restore.
func TestCorruptOnlyCopyNeverServesWrongData(t *testing.T) {
	w := newCluster(t, perigee.GuaranteeSingle, "fra-1")
	w.want("fra-1", "PUT", cartURL+"large", strings.Repeat("x", 20_000)+"the damaged part", 204, "")
	g := w.service("fra-1").groups.ReplicaOf(w.View(), function)
	w.until("the log to be compacted", func() bool { return g.Status().Asleep })
	w.restart("fra-1", func(string) { w.flipBit("fra-1", "the damaged part") })
	w.want("fra-1", "GET", cartURL+"large", "", 503, "--force")
	w.want("fra-1", "GET", key, "", 200, "one")
	w.warns("fra-1", "is damaged")
	if s := w.service("fra-1"); !s.groups.LostHere(group.KeyNamed(function)) || s.groups.Promote(t.Context(), group.KeyNamed(function), false) == nil {
		t.Error("the state cannot be restored, or was salvaged without force")
	}
	w.must(w.service("fra-1").groups.Promote(t.Context(), group.KeyNamed(function), true))
	w.want("fra-1", "GET", key, "", 200, "one")
	w.want("fra-1", "GET", cartURL+"large", "", 404, "")

	w.restart("fra-1", func(dir string) { w.must(os.RemoveAll(filepath.Join(dir, "groups"))) })
	w.warns("fra-1", "perigee restore --resume")
}

func TestFullDisksOnMajorityRefuseWritesButAllowDeletes(t *testing.T) {
	w := newCluster(t, perigee.GuaranteeMajority, "fra-1", "ams-1", "par-1")
	w.ChangePeer("ams-1", func(p *perigee.Peer) { p.Full = true })
	w.warns("fra-1", "on ams-1 is out of disk space")
	w.want("fra-1", "PUT", key, "two", 204, "")
	w.ChangePeer("par-1", func(p *perigee.Peer) { p.Full = true })
	w.until("writes to be refused", func() bool { status, _, _ := w.ask("fra-1", "PUT", key, "two"); return status == 507 })
	w.want("fra-1", "DELETE", key, "", 204, "")
}

// Removing a function does not open its remaining state to all nodes.
func TestBucketsOfRemovedFunctionStayInaccessibleOutsideResidency(t *testing.T) {
	w := newCluster(t, perigee.GuaranteeStandby, "fra-1", "ams-1", "wdc-1")
	w.Change(func(d *perigee.Desired, _ *perigee.Observed) { d.Functions = nil })
	for id, allowed := range map[perigee.NodeID]bool{"ams-1": true, "wdc-1": false} {
		_, err := group.RequestFromPeer(t.Context(), link{w, id, "fra-1"}, "POST", "/state/log/"+function, strings.NewReader(`{"once":true}`))
		if (err == nil) != allowed {
			t.Errorf("%s: %v", id, err)
		}
	}
}

// Both sides of a partition may create the state. One group wins, and the other one's writes are kept as diverged data.
func TestBucketCreatedOnBothSidesOfPartitionConvergesOnOneCopy(t *testing.T) {
	t.Parallel()
	w := newWorld(t, map[string]perigee.Bucket{"cart": {}}, "fra-1", "ams-1")
	w.cutOff("fra-1", true)
	var claims []*perigee.Primary
	for _, id := range []perigee.NodeID{"fra-1", "ams-1"} {
		w.Change(func(d *perigee.Desired, _ *perigee.Observed) { delete(d.Primaries, function) })
		w.must(w.node[id].groups.Found(t.Context(), function))
		w.want(id, "PUT", key, "from "+string(id), 204, "")
		claims = append(claims, w.primaryClaim())
	}
	w.Claim(function, claims[0])
	winner, loser := w.primaryClaim().Node, w.View().Desired.Primaries[function][1].Node
	w.cutOff("fra-1", false)
	w.run()
	w.want(loser, "GET", key, "", 200, "from "+string(winner))
	w.copied(loser, "from "+string(winner))
	if aside := w.export(loser, KeptAside); !strings.Contains(aside, "from "+string(loser)) {
		t.Errorf("set aside: %q", aside)
	}
}
