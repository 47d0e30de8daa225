package group_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/state"
)

func TestPrimaryThatCannotOpenItsReplicaHasNotLostIt(t *testing.T) {
	inWorld(t, nodes{"fra-1"}, func(t *testing.T, w *world) {
		w.count("fra-1", cell0, 1)
		w.kill("fra-1")

		var file string
		w.Configure = func(c *state.Config) {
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
