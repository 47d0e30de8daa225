package grouptest

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/storage/group"
)

func TestPrimaryThatCannotOpenItsReplicaHasNotLostIt(t *testing.T) {
	inWorld(t, nodes{"fra-1"}, func(t *testing.T, w *world) {
		w.count("fra-1", cell0, 1)
		w.kill("fra-1")

		var file string
		w.Configure = func(c *group.Config) {
			w.configure(c)
			files, err := filepath.Glob(filepath.Join(c.Dir, "groups", chat+".*", "state.db"))
			w.must(err)
			file = files[0]
			w.must(os.Rename(file, file+".away"))
			w.must(os.Symlink(file, file))

			for i := range 20 { // too many to open at the start
				w.must(os.Mkdir(filepath.Join(c.Dir, "groups", fmt.Sprintf("idle%d.1", i)), 0o700))
			}
		}
		w.start("fra-1")
		time.Sleep(10 * time.Second)

		n := w.node("fra-1")
		if r := n.Report("").Replica(chat); n.LostHere(cell0) || !strings.Contains(r.Warning, "cannot open its replica") {
			t.Errorf("lost: %v, report: %+v", n.LostHere(cell0), r)
		}
		w.refuses(n.Promote(t.Context(), cell0, true), "cannot open its replica")

		w.must(os.Rename(file+".away", file))
		w.count("fra-1", cell0, 2)
	})
}

// stallingLog delays the opening of each damaged replica until resume is closed.
type stallingLog struct {
	resume chan struct{}
}

func (stallingLog) Enabled(context.Context, slog.Level) bool { return true }
func (l stallingLog) WithAttrs([]slog.Attr) slog.Handler     { return l }
func (l stallingLog) WithGroup(string) slog.Handler          { return l }

func (l stallingLog) Handle(_ context.Context, r slog.Record) error {
	if r.Message == "cannot open a damaged replica" {
		<-l.resume
	}
	return nil
}

func TestPrimaryResignsForAnUpgradeBeforeIdleReplicasAreOpen(t *testing.T) {
	inWorld(t, nodes{"fra-1", "syd-1", "wdc-1"}, func(t *testing.T, w *world) {
		w.awaitMembers(cell0, "fra-1", "syd-1", "wdc-1")
		w.kill("fra-1")

		log := stallingLog{make(chan struct{})}
		w.Configure = func(c *group.Config) {
			w.configure(c)
			c.Logger = slog.New(log)
			for i := range 20 { // too many to open at the start
				w.must(os.Mkdir(filepath.Join(c.Dir, "groups", fmt.Sprintf("idle%d.1", i)), 0o700))
			}
		}
		var releasing sync.WaitGroup
		defer releasing.Wait()
		defer close(log.resume)

		w.start("fra-1")
		time.Sleep(time.Minute)
		n := w.node("fra-1")
		if !n.LeadsCell(cell0) {
			t.Fatal("the leadership has not returned")
		}

		releasing.Go(n.Release)
		time.Sleep(2 * time.Second)
		if !w.node("wdc-1").LeadsCell(cell0) {
			t.Error("the leadership has not moved to the nearest voter")
		}
	})
}
