package kv

import (
	"bytes"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
)

// Each row of the failure tables in docs/operate/replication.md has a test:
//
//	The primary crashes       TestRequestsSucceedThroughoutFailover, TestManualFailoverKeepsSeparateCopyOfWritesThatOnlyOldPrimaryHad,
//	                          TestUnreplicatedBucketIsUnavailableUntilItsNodeRestarts
//	A replica is unreachable  TestWritesContinueWhileAnotherReplicaIsUnreachable
//	... for a minute          TestReplicaThatStaysUnreachableIsReplaced
//	Two are unreachable       TestStateIsUnavailableUntilOneOfTwoUnreachableReplicasReturns, TestPromotingSurvivorRestoresServiceAfterMajorityIsLost
//	The primary stops         TestStoppingNodeHandsOverLeadership, TestUnreplicatedBucketIsUnavailableUntilItsNodeRestarts
//	The primary is upgraded   TestOldAndNewProcessBothServeStateDuringUpgrade
//	The placement changes     TestStateMovesToAllowedNodesAfterPlacementChange, TestBucketWithOneOrTwoReplicasMovesWhenResidencyChanges
//	Free space is low         TestPrimaryWithFullDiskHandsOverAndIsReplaced, TestFullDisksOnMajorityRefuseWritesButAllowDeletes,
//	                          and TestSoleVoterWithFullDiskServesOnlyReads in package replica
//	A disk is slow or hangs   slowdisk_test.go, here and in package replica
//	A page is corrupted       TestPrimaryWithLostOrDamagedDataIsReplacedByAnotherReplica, TestDamageThatNoRequestReadsIsFoundAndRepaired
//	The log is damaged        TestDamagedLogOfPrimaryIsRecoveredFromPeers, TestStandbyThatIsBehindDoesNotReplaceDamagedPrimary,
//	                          and commits_test.go in package store
//	buckets/ is deleted       TestPrimaryWithLostOrDamagedDataIsReplacedByAnotherReplica, TestStandbyThatMayBeBehindDoesNotReplaceDeletedPrimary
//	An old copy starts        revert_test.go
//	Two machines run a copy   TestNodeThatRunsOnTwoMachinesServesNoState, TestNodeWithDuplicateIdentityStopsLeadingAndReplicating
//	The only copy is damaged  TestCorruptOnlyCopyNeverServesWrongData, TestDamagedLogOfOnlyCopyIsReported, TestBackupReplacesDamagedOnlyCopy

// smallestClusters lists the nodes that each guarantee needs. The first one is the primary.
var smallestClusters = map[perigee.Guarantee][]perigee.NodeID{
	perigee.GuaranteeSingle: {"fra-1"}, perigee.GuaranteeStandby: {"fra-1", "ams-1"}, perigee.GuaranteeMajority: {"fra-1", "ams-1", "par-1"},
}

func (w *world) awaitStatus(from perigee.NodeID, method, body string, status int) {
	w.t.Helper()
	w.until("a response to "+method, func() bool { got, _, _ := w.ask(from, method, key, body); return got == status })
}

func TestUnreplicatedBucketIsUnavailableUntilItsNodeRestarts(t *testing.T) {
	w := newCluster(t, perigee.GuaranteeSingle, "fra-1", "wdc-1")
	w.ChangePeer("wdc-1", func(p *perigee.Peer) { p.Full = true }) // it may send requests, but takes no replica
	w.changeFunction(func(fn *perigee.Function) { fn.Placement = &perigee.Policy{} })
	w.service("fra-1").groups.HandOn(t.Context())
	w.restart("fra-1", func(string) { w.want("wdc-1", "GET", key, "", 503, "") })
	w.want("wdc-1", "GET", key, "", 200, "one")
}

func TestWritesContinueWhileAnotherReplicaIsUnreachable(t *testing.T) {
	for _, guarantee := range []perigee.Guarantee{perigee.GuaranteeStandby, perigee.GuaranteeMajority} {
		t.Run(string(guarantee), func(t *testing.T) {
			w := newCluster(t, guarantee, smallestClusters[guarantee]...)
			w.cutOff("ams-1", true)
			w.want("fra-1", "PUT", key, "two", 204, "")
			w.want("fra-1", "GET", key, "", 200, "two")
			w.warns("fra-1", "on ams-1 is unreachable")
			w.cutOff("ams-1", false)
			w.copied("ams-1", "two")
		})
	}
}

func TestReplicaThatStaysUnreachableIsReplaced(t *testing.T) {
	for _, guarantee := range []perigee.Guarantee{perigee.GuaranteeMajority, perigee.GuaranteeAsync} {
		simulate(t, []perigee.NodeID{"fra-1", "ams-1", "par-1", "mad-1"}, func(w *world) {
			if guarantee == perigee.GuaranteeAsync {
				w.changeFunction(func(fn *perigee.Function) { fn.Live.Manifest.Replication = perigee.ReplicationAsync })
			}
			before := w.settled(guarantee)
			lost := w.primaryClaim().Standby
			w.cutOff(lost, true)
			w.ChangePeer(lost, func(p *perigee.Peer) { p.State = perigee.NodeDead })
			time.Sleep(50 * time.Second)
			w.warns("fra-1", "on "+string(lost)+" is unreachable")
			time.Sleep(30 * time.Second)
			if after := w.settled(guarantee); len(after) != len(before) || slices.Contains(after, lost) {
				w.t.Errorf("the replicas have changed from %v to %v, without %s", before, after, lost)
			}
			w.copied(w.primaryClaim().Standby, "one")
		})
	}
}

func TestStateIsUnavailableUntilOneOfTwoUnreachableReplicasReturns(t *testing.T) {
	simulate(t, smallestClusters[perigee.GuaranteeMajority], func(w *world) {
		w.settled(perigee.GuaranteeMajority)
		w.cutOff("ams-1", true)
		w.cutOff("par-1", true)
		w.want("fra-1", "GET", key, "", 503, "majority")
		w.want("fra-1", "PUT", cartURL+"b", "two", 503, "")
		w.cutOff("par-1", false)
		w.awaitStatus("fra-1", "GET", "", 200)
		w.want("par-1", "GET", key, "", 200, "one")
	})
}

func TestDamageThatNoRequestReadsIsFoundAndRepaired(t *testing.T) {
	simulate(t, smallestClusters[perigee.GuaranteeStandby], func(w *world) {
		w.settled(perigee.GuaranteeStandby)
		w.want("fra-1", "PUT", cartURL+"large", strings.Repeat("x", 10_000)+"the damaged part"+strings.Repeat("x", 10_000), 204, "")
		time.Sleep(30 * time.Second) // until the log is compacted and the files are closed
		w.flipBit("ams-1", "the damaged part")
		time.Sleep(time.Hour)
		if repairs := w.service("ams-1").groups.Report(function).Repairs; len(repairs) != 1 || w.filesWith("ams-1", "the damaged part") == nil {
			w.t.Errorf("the replica was not copied again, or its repairs are %+v", repairs)
		}
		if time.Sleep(time.Hour); len(w.service("ams-1").groups.Report(function).Repairs) > 0 {
			w.t.Error("the warning does not end")
		}
	})
}

func TestBackupReplacesDamagedOnlyCopy(t *testing.T) {
	simulate(t, smallestClusters[perigee.GuaranteeSingle], func(w *world) {
		var parts [][]byte
		w.must(w.service("fra-1").Dump(w.t.Context(), function, func(part []byte) error { parts = append(parts, bytes.Clone(part)); return nil }))
		w.want("fra-1", "PUT", key, "the second", 204, "")
		w.crashWithDamagedLog("fra-1", "the second")
		w.want("fra-1", "GET", key, "", 503, "is damaged")
		w.must(w.service("fra-1").Restore(w.t.Context(), function, func() (part []byte, err error) {
			if len(parts) == 0 {
				return nil, io.EOF
			}
			part, parts = parts[0], parts[1:]
			return part, nil
		}))
		w.want("fra-1", "GET", key, "", 200, "one")
	})
}

func TestBucketWithOneOrTwoReplicasMovesWhenResidencyChanges(t *testing.T) {
	for _, guarantee := range []perigee.Guarantee{perigee.GuaranteeSingle, perigee.GuaranteeStandby} {
		t.Run(string(guarantee), func(t *testing.T) {
			old := smallestClusters[guarantee]
			w := newCluster(t, guarantee, append(slices.Clone(old), "wdc-1")...)
			w.want("fra-1", "PUT", key, "written in Europe", 204, "")
			w.changeFunction(func(fn *perigee.Function) { fn.Placement = &perigee.Policy{Residency: []string{"na"}} })
			w.want("fra-1", "PUT", key, "late", 503, "")
			w.awaitStatus("wdc-1", "GET", "", 200)
			w.want("wdc-1", "GET", key, "", 200, "written in Europe")
			for _, id := range old {
				w.until("the files to be deleted", func() bool { return w.filesWith(id, "written in Europe") == nil })
			}
		})
	}
}

func TestPrimaryWithFullDiskHandsOverAndIsReplaced(t *testing.T) {
	w := newCluster(t, perigee.GuaranteeMajority, "fra-1", "ams-1", "par-1", "mad-1")
	w.setFull("fra-1", true)
	w.ChangePeer("fra-1", func(p *perigee.Peer) { p.Full = true })
	w.awaitStatus("fra-1", "PUT", "two", 204)
	w.copied("mad-1", "two")
	if nodes := w.settled(perigee.GuaranteeMajority); slices.Contains(nodes, "fra-1") {
		t.Errorf("replicas on %v", nodes)
	}
}

func TestNodeThatRunsOnTwoMachinesServesNoState(t *testing.T) {
	w := newCluster(t, perigee.GuaranteeSingle, "fra-1")
	w.ChangePeer("fra-1", func(p *perigee.Peer) { p.Twin = "192.0.2.7:7443" })
	w.want("fra-1", "PUT", key, "two", 503, "192.0.2.7:7443 runs a copy of its data directory")
	w.ChangePeer("fra-1", func(p *perigee.Peer) { p.Twin = "" })
	w.want("fra-1", "GET", key, "", 200, "one")
}

func TestStandbyCanDumpStateWhilePrimaryIsDown(t *testing.T) {
	began := time.Now().Truncate(time.Millisecond)
	w := newCluster(t, perigee.GuaranteeStandby, "fra-1", "ams-1", "wdc-1")
	standby := w.service("ams-1")
	w.copied("ams-1", "one")
	w.until("the standby to know that it is current", func() bool { return !standby.groups.Report(function).Functions[function].Confirmed.IsZero() })
	w.cutOff("fra-1", true)
	w.want("fra-1", "PUT", key, "two", 204, "")
	missed := time.Now()
	var parts [][]byte
	keep := func(part []byte) error { parts = append(parts, bytes.Clone(part)); return nil }
	if err := standby.Dump(t.Context(), function, keep); err == nil {
		t.Error("a dump succeeded without the primary")
	}
	if _, _, err := w.service("wdc-1").DumpCopy(function, keep); err == nil {
		t.Error("a node without a copy dumped one")
	}
	confirmed, lastWrite, err := standby.DumpCopy(function, keep)
	if err != nil || confirmed.Before(began) || confirmed.After(missed) || lastWrite.Before(began) || lastWrite.After(missed) {
		t.Fatalf("current at %v, last write at %v, %v; want both between %v and %v", confirmed, lastWrite, err, began, missed)
	}
	restored := newWorld(t, map[string]perigee.Bucket{"cart": {}}, "par-1")
	w.must(restored.service("par-1").Restore(t.Context(), function, func() (part []byte, err error) {
		if len(parts) == 0 {
			return nil, io.EOF
		}
		part, parts = parts[0], parts[1:]
		return part, nil
	}))
	restored.want("par-1", "GET", key, "", 200, "one")
}

func TestDataOfExpiredPreviewIsErased(t *testing.T) {
	w := newCluster(t, perigee.GuaranteeStandby, "fra-1", "ams-1")
	w.want("fra-1", "PUT", key, "of the preview", 204, "")
	for _, id := range []perigee.NodeID{"fra-1", "ams-1"} {
		w.until("the value to be on disk", func() bool { return w.filesWith(id, "of the preview") != nil })
	}
	w.Change(func(d *perigee.Desired, _ *perigee.Observed) {
		d.Functions, d.EndedPreviews = nil, map[string]time.Time{function: time.Now().Add(time.Second)}
	})
	for _, id := range []perigee.NodeID{"fra-1", "ams-1"} {
		w.until("the value to be erased", func() bool { return w.filesWith(id, "of the preview") == nil })
	}
}
