package kv

import (
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/internal/test/viewtest"
	"github.com/perigee-edge/perigee/storage/group"
)

// simulate runs a test on fake time, in a world whose first node is the primary and has the value "one".
func simulate(t *testing.T, nodes []perigee.NodeID, test func(*world)) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, map[string]perigee.Bucket{"cart": {}})
		if dir, err := os.MkdirTemp("/dev/shm", "state"); err == nil { // syncing a real disk would take most of the time
			w.dir = dir
			t.Cleanup(func() { os.RemoveAll(dir) })
		}
		w.simulated = true
		t.Cleanup(func() { time.Sleep(time.Minute) }) // lets streams and timers end
		w.join(nodes...)
		w.must(w.service(nodes[0]).groups.Found(t.Context(), function))
		w.want(nodes[0], "PUT", key, "one", 204, "")
		test(w)
	})
}

func (w *world) join(nodes ...perigee.NodeID) {
	for _, id := range nodes {
		w.runNode(w.start(id))
		w.Change(func(_ *perigee.Desired, o *perigee.Observed) {
			o.Nodes[id] = &perigee.Peer{NodeClaims: viewtest.Claims(id), State: perigee.NodeAlive}
		})
	}
}

// isolate cuts a node off, and gives it a View of its own that has some Primary records.
func (w *world) isolate(id perigee.NodeID, claims []*perigee.Primary) {
	w.cutOff(id, true)
	d := *w.View().Desired
	d.Primaries = map[string][]*perigee.Primary{function: claims}
	alone := &perigee.Observed{Nodes: map[perigee.NodeID]*perigee.Peer{id: w.View().Observed.Nodes[id]}}
	w.ownViews.Store(id, &perigee.View{Desired: &d, Observed: alone})
}

// shareRecords ends a node's own View. A Primary record that it has written meanwhile replaces its earlier one.
func (w *world) shareRecords(id perigee.NodeID, since time.Time) {
	own, _ := w.ownViews.LoadAndDelete(id)
	for _, h := range own.(*perigee.View).Desired.Primaries[function] {
		if h.Node == id && !h.Since.Before(since) {
			w.Claim(function, h)
		}
	}
	w.Change(func(*perigee.Desired, *perigee.Observed) {})
}

// ownWrites returns the set-aside copies on a node that make the status critical.
func (w *world) ownWrites(id perigee.NodeID) []group.AsideCopy {
	origin := w.service(w.primaryClaim().Node).groups.Report(function).Functions[function].Origin
	return slices.DeleteFunc(w.service(id).groups.Report(function).SetAside, func(c group.AsideCopy) bool { return !c.Note.HasOwnWrites(origin) })
}

// revertTrial reverts the disk of fra-1, the first primary.
type revertTrial struct {
	before, after int  // the number of nodes at the snapshot and at the revert
	async         bool // the replication mode
	moved         bool // the primary changes after the snapshot
	cold          bool // the node is stopped for the snapshot
	forkWrites    int
	recordsDelay  time.Duration // from the reconnection until gossip arrives; if negative, gossip comes first
}

func (r revertTrial) guarantee(nodes int) perigee.Guarantee {
	switch {
	case nodes == 1:
		return perigee.GuaranteeSingle
	case r.async:
		return perigee.GuaranteeAsync
	case nodes == 2:
		return perigee.GuaranteeStandby
	}
	return perigee.GuaranteeMajority
}

// revertCounts are the current copy's writes that are lost, and the forks that are unreported after 30 seconds.
type revertCounts struct{ lost, unreported int }

func (r revertTrial) run(t *testing.T, sum *revertCounts) {
	const old, writes = "fra-1", 3
	nodes := []perigee.NodeID{old, "ams-1", "par-1", "mad-1"}[:r.after]
	lost, unreported := writes, true // if the trial is aborted
	defer func() {
		if sum.lost += lost; unreported {
			sum.unreported++
		}
	}()
	simulate(t, nodes[:r.before], func(w *world) {
		if r.async {
			w.changeFunction(func(fn *perigee.Function) { fn.Live.Manifest.Replication = perigee.ReplicationAsync })
		}
		w.settled(r.guarantee(r.before))
		image, claims := w.t.TempDir(), w.View().Desired.Primaries[function]
		snapshot := func(dir string) { synctest.Wait(); w.must(os.CopyFS(image, os.DirFS(dir))) }
		if r.cold {
			w.restart(old, snapshot)
		} else {
			snapshot(w.service(old).cfg.Dir)
		}
		w.join(nodes[r.before:]...)
		time.Sleep(time.Second)
		if w.settled(r.guarantee(r.after)); r.moved {
			w.awaitPrimary(old)
			w.must(w.service(old).groups.Move(w.t.Context(), group.KeyNamed(function), nodes[len(nodes)-1]))
			w.settled(r.guarantee(r.after))
		}
		for i := range writes {
			w.want(nodes[1], "PUT", fmt.Sprint(cartURL, i), "current", 204, "")
		}
		time.Sleep(time.Second) // for an asynchronous standby
		reverted := time.Now()
		w.restart(old, func(dir string) {
			w.isolate(old, claims)
			w.must(os.RemoveAll(dir))
			w.must(os.CopyFS(dir, os.DirFS(image)))
		})
		time.Sleep(3 * time.Second)
		forked := false
		for i := 0; i < r.forkWrites && (i == 0 || forked); i++ {
			status, _, _ := w.ask(old, "PUT", cartURL+"0", "forked")
			forked = forked || status == 204
		}
		if r.recordsDelay < 0 {
			w.shareRecords(old, reverted)
			time.Sleep(-r.recordsDelay)
		}
		if w.cutOff(old, false); r.recordsDelay >= 0 {
			time.Sleep(r.recordsDelay)
			w.shareRecords(old, reverted)
		}
		time.Sleep(30*time.Second - max(0, r.recordsDelay))
		unreported = forked && (len(w.ownWrites(old)) == 0 || !strings.Contains(w.export(old, KeptAside), "forked"))
		lost = 0
		for i := range writes {
			if slices.ContainsFunc(nodes, func(id perigee.NodeID) bool {
				_, body, _ := w.ask(id, "GET", fmt.Sprint(cartURL, i), "")
				return body != "current"
			}) {
				lost++
			}
		}
		if lost > 0 || unreported || (!forked && len(w.ownWrites(old)) > 0) {
			t.Errorf("%+v: %d writes are lost, and the set-aside copies with writes are %v", r, lost, w.ownWrites(old))
		}
		w.settled(r.guarantee(r.after))
	})
}

func TestNodeRestoredFromOldDiskImageNeverOverwritesCurrentData(t *testing.T) {
	for name, r := range map[string]revertTrial{
		"single, then standby":  {before: 1, after: 2, cold: true, forkWrites: 10},
		"single, then majority": {before: 1, after: 4, moved: true, forkWrites: 10, recordsDelay: -time.Second},
		"single, equal terms":   {before: 1, after: 4, forkWrites: 20, recordsDelay: 3 * time.Second},
		"single, no new entry":  {before: 1, after: 2, cold: true, recordsDelay: -2 * time.Second},
		"standby":               {before: 2, after: 2, forkWrites: 10, recordsDelay: time.Second},
		"standby, handed over":  {before: 2, after: 2, moved: true, recordsDelay: time.Second},
		"async, handed over":    {before: 3, after: 3, async: true, moved: true, forkWrites: 10},
		"majority":              {before: 3, after: 3, forkWrites: 1},
	} {
		t.Run(name, func(t *testing.T) { r.run(t, &revertCounts{}) })
	}
}

func TestMeasuresWriteLossWhenNodeRestartsFromOldDiskImage(t *testing.T) {
	need.Benchmark(t)
	seed, err := strconv.ParseUint(os.Getenv("SEED"), 10, 64)
	if err != nil {
		seed = rand.Uint64()
	}
	fmt.Fprintln(os.Stderr, "SEED", seed)
	const trials = 100
	rng, sum := rand.New(rand.NewPCG(seed, 0)), revertCounts{}
	for i := range trials {
		r := revertTrial{
			before: 1 + rng.IntN(3), async: rng.IntN(3) == 0, moved: rng.IntN(2) == 0, cold: rng.IntN(2) == 0,
			forkWrites: []int{0, 1, 20}[rng.IntN(3)], recordsDelay: time.Duration(rng.IntN(6000)-3000) * time.Millisecond,
		}
		r.after = max(2, r.before+rng.IntN(5-r.before))
		t.Run(fmt.Sprintf("%d %+v", i, r), func(t *testing.T) { r.run(t, &sum) })
	}
	fmt.Printf("FIGURE state_revert_lost %d\nFIGURE state_revert_lost_trials %d\n", sum.lost, trials)
	fmt.Printf("FIGURE state_revert_unreported %d\nFIGURE state_revert_unreported_trials %d\n", sum.unreported, trials)
}

// The old copy cannot reach its successor, but the cluster's records name that node.
func TestReplacedPrimaryStopsServing(t *testing.T) {
	simulate(t, []perigee.NodeID{"fra-1", "ams-1"}, func(w *world) {
		w.settled(perigee.GuaranteeStandby)
		image := w.t.TempDir()
		w.restart("fra-1", func(dir string) { w.must(os.CopyFS(image, os.DirFS(dir))) })
		w.must(w.service("fra-1").groups.Move(w.t.Context(), group.KeyNamed(function), "ams-1"))
		w.want("ams-1", "PUT", key, "two", 204, "")
		w.cutOff("ams-1", true)
		w.restart("fra-1", func(dir string) { w.must(os.RemoveAll(dir)); w.must(os.CopyFS(dir, os.DirFS(image))) })
		w.warns("fra-1", "may be outdated because ams-1 was the primary later")
		time.Sleep(10 * time.Second)
		w.want("fra-1", "GET", key, "", 503, "", "Cache-Control", "max-stale")
		w.want("fra-1", "PUT", key, "forked", 503, "")
		if err := w.service("fra-1").groups.Promote(w.t.Context(), group.KeyNamed(function), false); err == nil || w.primaryClaim().Node != "ams-1" {
			w.t.Errorf("the old copy has taken over without force: %v, %+v", err, w.primaryClaim())
		}
		w.must(w.service("fra-1").groups.Promote(w.t.Context(), group.KeyNamed(function), true))
		w.want("fra-1", "GET", key, "", 200, "one")
	})
}

func TestBucketCreatedByIsolatedNodeDoesNotReplaceDataOfMajority(t *testing.T) {
	for _, recordsFirst := range []bool{true, false} {
		simulate(t, []perigee.NodeID{"fra-1", "ams-1", "par-1"}, func(w *world) {
			w.settled(perigee.GuaranteeMajority)
			began := time.Now()
			w.Change(func(_ *perigee.Desired, o *perigee.Observed) {
				o.Nodes["mad-1"] = &perigee.Peer{NodeClaims: viewtest.Claims("mad-1"), State: perigee.NodeAlive}
			})
			w.isolate("mad-1", nil)
			lone := w.start("mad-1")
			st := must(lone.groups.Open())
			w.must(st.Replicas.Found(function, group.IDOf(w.primaryClaim())+1, must(st.Replicas.Stage()))) // the lone node is lucky
			w.runNode(lone)
			time.Sleep(time.Second)
			w.want("mad-1", "PUT", key, "alone", 204, "")
			if w.cutOff("mad-1", false); !recordsFirst { // it knows the others, and invites them
				own, _ := w.ownViews.Load(perigee.NodeID("mad-1"))
				w.ownViews.Store(perigee.NodeID("mad-1"), &perigee.View{Desired: own.(*perigee.View).Desired, Observed: w.View().Observed})
				time.Sleep(20 * time.Second)
			}
			w.shareRecords("mad-1", began)
			time.Sleep(30 * time.Second)
			w.settled(perigee.GuaranteeMajority)
			if w.want("mad-1", "GET", key, "", 200, "one"); len(w.ownWrites("mad-1")) != 1 {
				w.t.Error("the lone node's write is not reported")
			}
			for _, id := range []perigee.NodeID{"fra-1", "ams-1", "par-1"} {
				if warnings := w.service(id).groups.Warnings(); len(warnings) > 0 {
					w.t.Errorf("%s: %v", id, warnings)
				}
			}
		})
	}
}

func TestRevertedReplicaAndLaggingReplicaDoNotServeWithoutPrimary(t *testing.T) {
	simulate(t, smallestClusters[perigee.GuaranteeMajority], func(w *world) {
		w.settled(perigee.GuaranteeMajority)
		image := w.t.TempDir()
		w.restart("ams-1", func(dir string) { w.must(os.CopyFS(image, os.DirFS(dir))) })
		time.Sleep(3 * time.Second)
		w.cutOff("par-1", true)
		w.want("fra-1", "PUT", cartURL+"b", "acknowledged", 204, "")
		w.cutOff("fra-1", true)
		w.restart("ams-1", func(dir string) { w.must(os.RemoveAll(dir)); w.must(os.CopyFS(dir, os.DirFS(image))) })
		w.cutOff("par-1", false)
		time.Sleep(30 * time.Second)
		w.want("par-1", "GET", cartURL+"b", "", 503, "")
		w.warns("ams-1", "is from an old copy of its disk")
		w.cutOff("fra-1", false)
		w.settled(perigee.GuaranteeMajority)
		w.want("par-1", "GET", cartURL+"b", "", 200, "acknowledged")
	})
}
