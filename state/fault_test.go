package state

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/state/engine"
)

// pair returns a world in which fra-1 is the home and ams-1 has a copy of the key a, which is "one".
func pair(t *testing.T) (w *world, stop func()) {
	t.Parallel()
	w = newWorld(t, map[string]perigee.Bucket{"cart": {}}, "fra-1", "ams-1", "wdc-1")
	w.must(w.node["fra-1"].Found(t.Context(), function))
	stop = w.run()
	w.ask("fra-1", "PUT", key, "one")
	w.copied("one")
	return w, stop
}

func (w *world) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) cart(id perigee.NodeID) *bucket { return w.node[id].here(function).all()["cart"] }

// TestMoveExpired: a move does not wait for a last write that has ended.
func TestMoveExpired(t *testing.T) {
	t.Parallel()
	w := newWorld(t, map[string]perigee.Bucket{"cart": {TTL: perigee.Duration(200 * time.Millisecond)}}, "fra-1", "ams-1")
	w.must(w.node["fra-1"].Found(t.Context(), function))
	w.ask("fra-1", "PUT", key, "one")
	w.until("the key has ended", func() bool { _, err := w.cart("fra-1").Get("a"); return err != nil })
	w.run()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	w.must(w.node["fra-1"].Move(ctx, function, "ams-1"))
}

// TestHomeLoses: a home that starts without its buckets, from an earlier clone of its folder or with a flipped bit gives
// way to the copy, and nobody has to ask for that.
func TestHomeLoses(t *testing.T) {
	for _, how := range []string{"empty", "clone", "flip"} {
		t.Run(how, func(t *testing.T) {
			w, stop := pair(t)
			dir, clone := w.node["fra-1"].cfg.Dir, t.TempDir()
			if how == "clone" {
				w.must(os.CopyFS(clone, os.DirFS(dir)))
			}
			w.ask("fra-1", "PUT", key, "the second")
			w.copied("the second")
			stop()
			w.noted()
			w.node["fra-1"].Close()
			if how == "flip" {
				w.flip("fra-1", "the second", false)
			} else {
				w.must(errors.Join(os.RemoveAll(dir), os.CopyFS(dir, os.DirFS(clone))))
			}
			w.start("fra-1")
			w.run()
			w.until("the copy counts", func() bool { return w.home().Node == "ams-1" })
			if _, got, _ := w.ask("fra-1", "GET", key, ""); got != "the second" {
				t.Errorf("has %q", got)
			}
			w.copied("the second")
		})
	}
}

// TestCopyLongAway: a copy that may have missed removals stays while its home is silent, and begins anew when it answers.
func TestCopyLongAway(t *testing.T) {
	w, stop := pair(t)
	stop()
	standby, old := w.node["ams-1"], w.cart("ams-1")
	info := old.Info()
	info.Noted = time.Now().AddDate(0, 0, -8).Unix()
	w.must(old.SetInfo(info))
	w.must(old.PutAll([]*engine.Entry{{Key: "forgotten"}}))
	w.cutOff("fra-1", true)
	if err := standby.fetch(t.Context(), standby.here(function), w.home(), &position{}); err == nil || w.cart("ams-1") != old {
		t.Fatalf("without its home the copy is gone: %v", err)
	}
	w.cutOff("fra-1", false)
	w.ask("fra-1", "PUT", key, "two")
	w.run()
	w.copied("two")
	if _, err := w.cart("ams-1").Get("forgotten"); !errors.Is(err, engine.ErrNone) {
		t.Errorf("the copy has a key that its home has forgotten: %v", err)
	}
}

// TestPartialCopy: a copy stops where its disk is full, is listed as a part, and counts only by force.
func TestPartialCopy(t *testing.T) {
	t.Parallel()
	w := newWorld(t, map[string]perigee.Bucket{"cart": {}}, "fra-1", "ams-1")
	w.claim(function, &perigee.Home{Node: "fra-1", Number: 1, Standby: "ams-1"})
	for i := range 3 {
		w.ask("fra-1", "PUT", fmt.Sprint(key, i), strings.Repeat("x", 3<<20))
	}
	standby := w.node["ams-1"]
	p, err := standby.part(function)
	w.must(err)
	standby.cfg.Full = func() error {
		if len(p.all()) > 0 {
			return errors.New("no room")
		}
		return nil
	}
	w.must(standby.fetch(t.Context(), p, w.home(), &position{}))
	if kept, err := standby.Kept(function); err != nil || kept[0].Role != KeptPartial {
		t.Errorf("%+v, %v", kept, err)
	}
	if err := standby.Promote(t.Context(), function, false); err == nil || !strings.Contains(err.Error(), "only a part of bucket cart") {
		t.Errorf("promote: %v", err)
	}
	w.must(standby.Promote(t.Context(), function, true))
}

// TestKeptAfterUpgrade: the new process never says that there is nothing, also before anybody has asked for a key.
func TestKeptAfterUpgrade(t *testing.T) {
	w, stop := pair(t)
	stop()
	old := w.node["fra-1"]
	next := w.start("fra-1")
	if _, err := next.Kept(""); err == nil || !strings.Contains(err.Error(), "the node restarts") {
		t.Errorf("beside the old process: %v", err)
	}
	time.AfterFunc(100*time.Millisecond, old.Close)
	w.must(next.Dump(t.Context(), function, func([]byte) error { return nil })) // a backup waits
	if kept, err := next.Kept(""); len(kept) != 1 {
		t.Errorf("after it: %v, %v", kept, err)
	}
}

// TestRemovedStaysInside: to remove a function does not open what it kept to all nodes.
func TestRemovedStaysInside(t *testing.T) {
	w, _ := pair(t)
	w.change(func(d *perigee.Desired, _ *perigee.Observed) { d.Functions = nil })
	for id, may := range map[perigee.NodeID]bool{"ams-1": true, "wdc-1": false} {
		if _, err := w.node[id].askPage(t.Context(), function, "fra-1", nil); (err == nil) != may {
			t.Errorf("%s: %v", id, err)
		}
	}
}
