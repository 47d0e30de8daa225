package kv

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/group"
)

func TestOperatorCanReinstateOrDiscardCopyThatDivergedInPartition(t *testing.T) {
	simulate(t, []perigee.NodeID{"fra-1", "ams-1"}, func(w *world) {
		ctx := w.t.Context()
		w.settled(perigee.GuaranteeStandby)
		w.cutOff("fra-1", true)
		etag := w.want("fra-1", "PUT", key, "on fra-1", 204, "").Get("Etag")
		w.must(w.service("ams-1").groups.Promote(ctx, group.KeyNamed(function), false))
		w.want("ams-1", "PUT", key, "on ams-1", 204, "")
		w.cutOff("fra-1", false)
		w.copied("fra-1", "on ams-1")
		id := w.ownWrites("fra-1")[0].ID

		w.setFull("fra-1", true)
		if w.service("fra-1").groups.Reinstate(ctx, group.KeyNamed(function), id) == nil || w.service("fra-1").groups.Discard(ctx, group.KeyNamed("other"), id) == nil {
			w.t.Error("a copy was reinstated on a full disk, or discarded under another function's name")
		}
		w.setFull("fra-1", false)
		w.want("fra-1", "GET", key, "", 200, "on ams-1")
		w.must(w.service("fra-1").groups.Reinstate(ctx, group.KeyNamed(function), id))
		if w.want("ams-1", "GET", key, "", 200, "on fra-1").Get("Etag") != etag {
			w.t.Error("the ETag has changed")
		}
		w.copied("ams-1", "on fra-1")
		for _, node := range []perigee.NodeID{"fra-1", "ams-1"} {
			if aside := w.export(node, KeptAside); !strings.Contains(aside, "on ams-1") || strings.Contains(aside, "on fra-1") {
				w.t.Errorf("%s has set aside %q", node, aside)
			}
			w.must(w.service(node).groups.Discard(ctx, group.KeyNamed(function), w.ownWrites(node)[0].ID))
			if files := w.filesWith(node, "on ams-1"); files != nil || w.service(node).groups.Report(function).SetAside != nil {
				w.t.Errorf("%s still has %v", node, files)
			}
		}
	})
}

func TestCopyWithoutWritesOfItsOwnIsDiscardedAfterPromotion(t *testing.T) {
	for _, restarts := range []bool{false, true} {
		simulate(t, []perigee.NodeID{"fra-1", "ams-1"}, func(w *world) {
			w.settled(perigee.GuaranteeStandby)
			w.want("fra-1", "PUT", key, "on both", 204, "")
			w.cutOff("fra-1", true)
			w.must(w.service("ams-1").groups.Promote(w.t.Context(), group.KeyNamed(function), false))
			w.want("ams-1", "PUT", cartURL+"b", "on ams-1", 204, "")
			if restarts {
				w.restart("fra-1", func(string) {})
			}
			w.cutOff("fra-1", false)
			w.settled(perigee.GuaranteeStandby)

			groups := w.service("fra-1").groups
			if aside := groups.Report(function).SetAside; aside != nil {
				w.t.Errorf("the report has %+v", aside)
			}
			w.until("the copy to be deleted", func() bool { return len(must(must(groups.Open()).Replicas.Unused())) == 0 })
			w.want("fra-1", "GET", key, "", 200, "on both")
		})
	}
}

// A command either fails and changes nothing, or succeeds and leaves the announcement to the node.
func TestGossipFailureLeavesNoHalfCreatedOrHalfMovedState(t *testing.T) {
	simulate(t, []perigee.NodeID{"fra-1", "ams-1"}, func(w *world) {
		ctx := w.t.Context()
		w.settled(perigee.GuaranteeStandby)
		w.refuseClaims.Store(true)
		if err := w.service("fra-1").groups.Found(ctx, "other"); err == nil || must(w.service("fra-1").groups.Open()).Replicas.Group("other") != nil {
			w.t.Errorf("Found = %v; want an error and no group", err)
		}
		w.must(w.service("fra-1").groups.Move(ctx, group.KeyNamed(function), "ams-1"))
		w.warns("ams-1", "cannot announce")
		w.refuseClaims.Store(false)
		w.awaitPrimary("ams-1")
		w.settled(perigee.GuaranteeStandby)

		w.refuseClaims.Store(true)
		w.must(w.service("fra-1").groups.Promote(ctx, group.KeyNamed(function), true))
		w.warns("fra-1", "cannot announce")
		w.want("fra-1", "PUT", key, "two", 204, "")
		w.refuseClaims.Store(false)
		w.awaitPrimary("fra-1")
		w.settled(perigee.GuaranteeStandby)
		w.want("ams-1", "GET", key, "", 200, "two")
	})
}

// crashWithDamagedLog restarts a node from its files as they are now, with a bit flipped in a value in the write-ahead log.
func (w *world) crashWithDamagedLog(id perigee.NodeID, value string) {
	image := w.t.TempDir()
	synctest.Wait()
	w.must(os.CopyFS(image, os.DirFS(w.service(id).cfg.Dir)))
	w.restart(id, func(dir string) {
		w.must(os.RemoveAll(dir))
		w.must(os.CopyFS(dir, os.DirFS(image)))
		if files := w.filesWith(id, value); len(files) != 1 || filepath.Base(files[0]) != "state.db-wal" {
			w.t.Fatalf("the value is in %v", files)
		}
		w.flipBit(id, value)
	})
}

func TestDamagedLogOfPrimaryIsRecoveredFromPeers(t *testing.T) {
	for guarantee, nodes := range map[perigee.Guarantee][]perigee.NodeID{perigee.GuaranteeStandby: {"fra-1", "ams-1"}, perigee.GuaranteeMajority: {"fra-1", "ams-1", "par-1"}} {
		simulate(t, nodes, func(w *world) {
			w.settled(guarantee)
			w.want("fra-1", "PUT", key, "the second", 204, "")
			w.crashWithDamagedLog("fra-1", "the second")
			w.want("fra-1", "GET", key, "", 200, "the second")
			w.settled(guarantee)
			w.restart("fra-1", func(string) {})
			if repairs := w.service("fra-1").groups.Report("").Repairs; len(repairs) != 1 || !strings.Contains(repairs[0].Damage, "write-ahead log") {
				w.t.Errorf("the repairs are %+v", repairs)
			}
		})
	}
}

func TestStandbyThatIsBehindDoesNotReplaceDamagedPrimary(t *testing.T) {
	for name, c := range map[string]struct{ async, restarted, caughtUp bool }{
		"standby": {}, "async": {async: true}, "restarted": {restarted: true},
		"caught up": {caughtUp: true}, "caught up after a restart": {restarted: true, caughtUp: true},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, []perigee.NodeID{"fra-1", "ams-1"}, func(w *world) {
				if w.settled(perigee.GuaranteeStandby); c.async {
					w.changeFunction(func(fn *perigee.Function) { fn.Live.Manifest.Replication = perigee.ReplicationAsync })
					w.settled(perigee.GuaranteeAsync)
				}
				w.cutOff("ams-1", true)
				time.Sleep(10 * time.Second)
				w.want("fra-1", "PUT", key, "stored once", 204, "")
				if c.restarted {
					w.restart("fra-1", func(string) {})
				}
				if c.caughtUp {
					w.cutOff("ams-1", false)
					time.Sleep(30 * time.Second)
				}
				w.want("fra-1", "PUT", cartURL+"b", "the last", 204, "")
				w.crashWithDamagedLog("fra-1", "the last")
				w.cutOff("ams-1", false)
				if time.Sleep(30 * time.Second); !c.caughtUp {
					w.want("ams-1", "GET", key, "", 503, "may lack some of its writes")
					w.warns("fra-1", "may lack some of its writes")
					w.must(w.service("fra-1").groups.Promote(w.t.Context(), group.KeyNamed(function), true))
				}
				w.want("ams-1", "GET", key, "", 200, "stored once")
			})
		})
	}
}

func TestStandbyThatMayBeBehindDoesNotReplaceDeletedPrimary(t *testing.T) {
	for _, async := range []bool{false, true} {
		simulate(t, smallestClusters[perigee.GuaranteeStandby], func(w *world) {
			if w.settled(perigee.GuaranteeStandby); async {
				w.changeFunction(func(fn *perigee.Function) { fn.Live.Manifest.Replication = perigee.ReplicationAsync })
				w.settled(perigee.GuaranteeAsync)
			}
			w.cutOff("ams-1", true)
			w.want("fra-1", "PUT", key, "stored once", 204, "")
			w.restart("fra-1", func(dir string) { w.must(os.RemoveAll(dir)) })
			w.cutOff("ams-1", false)
			time.Sleep(30 * time.Second)
			w.want("ams-1", "GET", key, "", 503, "may lack some of its writes")
			w.warns("fra-1", "`perigee state promote shop --at ams-1`")
			w.must(w.service("ams-1").groups.Promote(w.t.Context(), group.KeyNamed(function), false))
			w.want("fra-1", "GET", key, "", 200, "one")
		})
	}
}

func TestDamagedLogOfOnlyCopyIsReported(t *testing.T) {
	simulate(t, []perigee.NodeID{"fra-1"}, func(w *world) {
		w.want("fra-1", "PUT", cartURL+"b", "the second", 204, "")
		w.crashWithDamagedLog("fra-1", "the second")
		for range 2 {
			w.want("fra-1", "GET", cartURL+"b", "", 503, "is damaged")
			w.warns("fra-1", "is damaged")
			w.restart("fra-1", func(string) {})
		}
		if repairs := w.service("fra-1").groups.Report("").Repairs; len(repairs) > 0 {
			w.t.Errorf("the only copy is reported as repaired: %+v", repairs)
		}
		if s := w.service("fra-1"); !s.groups.LostHere(group.KeyNamed(function)) || s.groups.Promote(w.t.Context(), group.KeyNamed(function), false) == nil {
			w.t.Error("the state cannot be restored, or was salvaged without force")
		}
		w.must(w.service("fra-1").groups.Promote(w.t.Context(), group.KeyNamed(function), true))
		w.want("fra-1", "GET", key, "", 200, "one")
	})
}

func TestNodeWithDuplicateIdentityStopsLeadingAndReplicating(t *testing.T) {
	simulate(t, []perigee.NodeID{"fra-1", "ams-1", "par-1"}, func(w *world) {
		w.settled(perigee.GuaranteeMajority)
		w.ChangePeer("fra-1", func(p *perigee.Peer) { p.Twin = "192.0.2.1:7443" })
		w.until("another primary", func() bool { return w.primaryClaim().Node != "fra-1" })
		w.want("ams-1", "PUT", key, "two", 204, "")
		if time.Sleep(5 * time.Second); strings.Contains(w.export("fra-1", KeptCopy), "two") {
			w.t.Error("the duplicate still replicates")
		}
	})
}
