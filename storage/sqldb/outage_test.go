package sqldb

import (
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/storagetest"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

// simulate runs a test in fake time, with the primary fra and the standby ams.
func simulate(t *testing.T, test func(*world)) {
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(2 * time.Minute) }) // goroutines may still wait for timers
		cluster := storagetest.New(t, shop, "fra", "ams")
		cluster.Delay = func(_, _ perigee.NodeID) time.Duration { return time.Millisecond }
		test(startWorld(t, cluster, "fra", "ams"))
	})
}

func TestTransactionOutlastsShortOutageWhileAnotherWriterWaits(t *testing.T) {
	simulate(t, func(w *world) {
		r := w.request("ams")
		r.expect("BEGIN; INSERT INTO t VALUES (1)", "[]")
		time.Sleep(950 * time.Millisecond)

		back := time.Now().Add(3500 * time.Millisecond)
		w.drop.Store(new(func(*http.Request) bool { return time.Now().Before(back) }))
		written := make(chan struct{})
		go func() {
			defer close(written)
			w.request("fra").expect("INSERT INTO t VALUES (3)", "[]")
		}()

		r.expect("INSERT INTO t VALUES (2)", "[]")
		r.expect("COMMIT", "[]")
		<-written
		r.expect("SELECT n FROM t", "[[1],[2],[3]]")
	})
}

func TestTransactionOutlastsPauseOnlyUnderDebugger(t *testing.T) {
	for maxPause, want := range map[time.Duration]string{0: sqlapi.TransactionLost, time.Hour: "[]"} {
		simulate(t, func(w *world) {
			w.nodes["fra"].cfg.MaxPause = maxPause
			r := w.request("fra")
			r.expect("BEGIN; INSERT INTO t VALUES (1)", "[]")
			w.request("fra").run("INSERT INTO t VALUES (2)") // a waiting writer usually ends an idle transaction
			time.Sleep(3 * guestTimeout)
			r.expect("COMMIT", want)
		})
	}
}

func TestFailingWritesAreReportedButViolatedConstraintsAreNot(t *testing.T) {
	simulate(t, func(w *world) {
		outcomes := w.nodes["ams"].cfg.Groups.WriteOutcomes()
		for range 4 {
			w.request("ams").expect("INSERT INTO t VALUES (1), (1)", "SQLITE_CONSTRAINT")
			time.Sleep(5 * time.Second)
		}
		if got := outcomes.Failing(time.Now()); got != nil {
			w.t.Errorf("after violated constraints: %+v", got)
		}

		w.DiskFull.Store(true)
		for range 4 {
			w.request("ams").run("INSERT INTO t VALUES (randomblob(100000))")
			time.Sleep(5 * time.Second)
		}
		if got := outcomes.Failing(time.Now()); len(got) != 1 || !strings.Contains(got[0].Cause, "no room") {
			w.t.Errorf("with a full disk: %+v", got)
		}
	})
}
