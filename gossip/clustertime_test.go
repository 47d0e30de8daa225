package gossip

import (
	"testing"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/clustertime"
)

func TestClockIsTrustedOnlyAfterComparison(t *testing.T) {
	var c hybridClock
	now := time.Now()
	expect := func(when string, onlyMember bool, want clustertime.Verdict) {
		t.Helper()
		c.judge(now, onlyMember)
		if c.verdict != want {
			t.Errorf("%s: verdict %d, want %d", when, c.verdict, want)
		}
	}
	expect("at the start", false, clustertime.Uncompared)
	c.sampleOffset("a", now.Add(time.Hour), now, now)
	expect("with a peer that disagrees", false, clustertime.Disputed)
	c.removePeerSample("a")
	expect("when that peer is down", false, clustertime.Disputed)
	c.sampleOffset("b", now, now, now)
	expect("with a peer that agrees", false, clustertime.Trusted)
	c.removePeerSample("b")
	expect("when that peer is down too", false, clustertime.Trusted)
	c = hybridClock{}
	expect("without other members", true, clustertime.Trusted)
}

func TestPreviewsExpireByTheTimeOfTheMajority(t *testing.T) {
	w := newWorld(t)
	n := w.node("fra-1", "fra")
	n.submit(t, w.redeploy(n, previewManifest(time.Hour))...)
	right, wrong := time.Now(), time.Now().Add(48*time.Hour)
	n.core.Step(wrong, Tick{})
	n.core.clock.sampleOffset("a", right, wrong, wrong)
	n.core.clock.sampleOffset("b", right, wrong, wrong)
	n.core.clock.judge(wrong, false)
	n.core.Step(wrong, Tick{})
	if d := n.core.Desired(); d.Functions["pr"] == nil || len(d.EndedPreviews) > 0 {
		t.Errorf("the preview has ended: %v", d.EndedPreviews)
	}
}
