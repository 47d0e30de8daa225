package gossip

import (
	"crypto/ed25519"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/sys/vfs/simdisk"
)

func TestRestoreKeepsOnlyThePausesThatWereInEffect(t *testing.T) {
	w := newWorld(t)
	revision, pointer := w.deploy("operator", manifest("jobs"))
	n := w.node("fra-1", "fra")
	n.submit(t, revision, pointer)
	for _, p := range []record.Pause{
		{Kind: perigee.TriggerQueue, Target: "mail"},
		{Kind: perigee.TriggerCron},
		{Kind: perigee.TriggerCron, Resumed: true},
	} {
		n.submit(t, w.sign("operator", nil, p.Payload("jobs")))
	}
	backup, err := OpenPast(w.genesis, n.Records(), checkTestManifest)
	w.must(err)

	w.hlc = backup.Until()
	w.restore()
	desired, err := backup.Continue(w.genesis, simdisk.New(), "/state", ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)))
	w.must(err)
	if got := desired.Functions["jobs"].ActivePauses(); len(got) != 1 || got[0].Target != "mail" {
		t.Errorf("the pauses are %+v, want only that of the queue", got)
	}
}
