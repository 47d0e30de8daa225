package gossip

import (
	"bytes"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
)

// Another process takes over the directory. The old one refuses further writes, and the new one finds everything that
// the old one acknowledged.
func TestUpgradeStopsWritesOfOldProcessAndKeepsAcknowledgedRecords(t *testing.T) {
	w := newWorld(t)
	n := w.node("fra-1", "fra")
	rev, ptr := w.deploy("operator", manifest("before"))
	n.submit(t, rev, ptr)
	n.Freeze()
	next := n.again(w)
	rev, ptr = w.deploy("operator", manifest("next"))
	next.submit(t, rev, ptr)
	was := stateLog(t, n)

	rev, ptr = w.deploy("operator", manifest("late"))
	for range 2 {
		if _, err := n.Submit(t.Context(), rev, ptr); RuleOf(err) != RuleRestart || err.Error() != "the node is restarting: try again" {
			t.Errorf("Submit to the process before: %v", err)
		}
	}
	if damaged, err := n.Scrub(); damaged || err != nil {
		t.Errorf("Scrub by the process before: %v, %v", damaged, err)
	}
	if !bytes.Equal(stateLog(t, n), was) || n.View().Desired.Functions["late"] != nil {
		t.Error("the process before went on writing")
	}
	next.submit(t, rev, ptr)
	if got := next.again(w).View().Desired.Functions; got["before"] == nil || got["next"] == nil || got["late"] == nil {
		t.Errorf("functions after a restart: %v", got)
	}
}

func stateLog(t *testing.T, n *testNode) []byte {
	t.Helper()
	b, err := readSkippingBadBlocks(n.conf.FS, n.log.path())
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// The new process has loaded nothing yet. Peers keep using the status of the old process, which still serves, until the
// new one publishes its own.
func TestUpgradedProcessPublishesNodeStatusOnlyWhenReady(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		nodes := w.fleet(2)
		there := func(id perigee.RevisionID) func() bool {
			return func() bool {
				p := nodes[0].View().Observed.Nodes[nodes[1].self]
				return p != nil && p.State == perigee.NodeAlive && p.Revisions[id] == perigee.Warm
			}
		}
		nodes[1].SetRow(func(r *perigee.Row) { r.Revisions = map[perigee.RevisionID]perigee.Warmth{"old": perigee.Warm} })
		within(t, 20*time.Second, "the other hears what is here", there("old"))
		nodes[1].stop(t)
		nodes[1].conf.Hushed = true
		nodes[1] = nodes[1].again(w)
		nodes[1].start()
		nodes[1].SetRow(func(r *perigee.Row) { r.Revisions = map[perigee.RevisionID]perigee.Warmth{"new": perigee.Warm} })
		within(t, time.Minute, "it is a member again", there("old"))
		backoff.Sleep(t.Context(), time.Minute)
		if !there("old")() {
			t.Error("it spoke before its turn")
		}
		nodes[1].Speak()
		within(t, 5*time.Second, "the other hears of the new process", there("new"))
		stopAll(t, nodes...)
	})
}

func TestCleanShutdownLetsNextStartSkipRecordVerification(t *testing.T) {
	w := newWorld(t)
	for name, end := range map[string]func(n *testNode){
		"Run":    func(n *testNode) { n.start(); n.stop(t) },
		"Freeze": func(n *testNode) { n.Freeze() },
	} {
		n := w.node("fra-1", "fra")
		var raws [][]byte
		for i := range 50 {
			rev, ptr := w.deploy("operator", manifest(fmt.Sprint("f", i)))
			raws = append(raws, rev, ptr)
		}
		n.submit(t, raws...)
		end(n)
		_, f, err := openLog(n.conf.FS, n.conf.Dir, snapshotMACKey(n.conf.Identity.Key()), nil)
		if want := 1 + len(raws); err != nil || len(f.verifiedRecords) != want || len(f.unverifiedRecords) > 0 {
			t.Errorf("%s left %d records sealed and %d to verify, %v; want %d and 0", name, len(f.verifiedRecords), len(f.unverifiedRecords), err, want)
		}
	}
}
