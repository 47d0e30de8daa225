package blob_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/storagetest"
)

func TestFailingUploadsAreReportedButFailedConditionsAreNot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(2 * time.Minute) }) // goroutines may still wait for timers
		m := perigee.Manifest{Name: "shop", Blobs: map[string]perigee.BlobStore{"files": {Size: chunk}}}
		w := &world{Cluster: storagetest.New(t, m, "fra"), t: t, function: m.Name}
		w.Delay = func(_, _ perigee.NodeID) time.Duration { return 0 } // no sockets
		w.start("fra")
		w.must(w.node("fra").state.Groups.Found(t.Context(), m.Name))

		g := guest{t, w, "fra"}
		g.want("PUT", "/a", "x", 200, "")
		for range 4 {
			g.want("PUT", "/a", "y", 412, "", "If-None-Match", "*")
			g.want("PUT", "/b", noise(1, 2*chunk), 507, "")
			time.Sleep(5 * time.Second)
		}

		got := w.node("fra").state.Groups.WriteOutcomes().Failing(time.Now())
		if len(got) != 1 || got[0].Failed != 4 || !strings.Contains(got[0].Cause, "blob.files.size") {
			t.Errorf("%+v", got)
		}
	})
}
