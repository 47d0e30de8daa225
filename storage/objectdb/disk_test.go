package objectdb

import (
	"errors"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ncruces/go-sqlite3"

	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
)

// failingDisks maps directories to an *atomic.Bool. While that is set, every commit of a replica in them fails with SQLITE_FULL.
var failingDisks sync.Map

func init() {
	sqlite3.AutoExtension(func(c *sqlite3.Conn) (err error) {
		for dir, full := range failingDisks.Range {
			if strings.HasPrefix(c.Filename("main").String(), dir.(string)+string(filepath.Separator)) {
				err = errors.Join(c.CreateFunction("check_disk", 0, 0, func(call sqlite3.Context, _ ...sqlite3.Value) {
					if full.(*atomic.Bool).Load() {
						call.ResultError(sqlite3.FULL)
					}
				}), c.Exec("PRAGMA temp_store = MEMORY; CREATE TEMP TRIGGER disk BEFORE INSERT ON meta BEGIN SELECT check_disk(); END"))
			}
		}
		return err
	})
}

func TestObjectsCanReadWhileTheDiskIsTooFullForAnElection(t *testing.T) {
	simulate(t, func(w *world) {
		dir, err := filepath.EvalSymlinks(w.dir)
		w.must(err)
		var full atomic.Bool
		w.stop()
		failingDisks.Store(dir, &full)
		defer failingDisks.Delete(dir)
		w.start(nil)
		runs := w.recordAlarms(func(o *object, _ Alarm) error { return o.Put(ctx, Pair{"rang", "1"}) })
		o := w.object(1)
		o.put("k", "saved")
		o.alarmIn(time.Second)
		o.save()
		synctest.Wait()

		full.Store(true)
		o.put("k", "lost")
		if err := o.settle(); !errors.Is(err, replica.ErrDiskFull) {
			t.Fatalf("the write that fills the disk: %v", err)
		}
		synctest.Wait()
		o.restart()
		time.Sleep(10 * time.Second) // the replica keeps trying to restart
		o.expect("k", "saved")
		o.save()
		o.put("k", "refused")
		if err := o.settle(); !errors.Is(err, pagedb.ErrFull) || len(runs()) > 0 {
			t.Fatalf("a later write: %v; the alarm ran after %v s", err, runs())
		}
		o.restart()
		o.expect("k", "saved")
		o.save()

		full.Store(false)
		if time.Sleep(5 * time.Second); !errors.Is(o.Put(ctx, Pair{"k", "stale"}), replica.ErrNotLeader) {
			t.Error("an instance from the read-only period did not get ErrNotLeader after the election")
		}
		w.must(w.Lead(w.group))
		time.Sleep(time.Second)
		o.restart()
		o.expect("rang", "1")
		o.put("k", "new")
		o.save()
		o.Close()
	})
}
