package events

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/trigger/queue"
)

// deploy makes a new revision of a function live.
func (w *world) deploy(name string, on ...perigee.Trigger) {
	time.Sleep(2 * time.Millisecond) // writes have timestamps in milliseconds
	w.change(func(d *perigee.Desired, _ *perigee.Observed) {
		fn := perigee.Function{Name: name}
		if old := d.Functions[name]; old != nil {
			fn = *old
		}
		fn.Head[0]++
		fn.Live = &perigee.Revision{Manifest: perigee.Manifest{Name: name, On: on, State: map[string]perigee.Bucket{"cart": {}}}}
		fn.Timeline = append([]perigee.Deployment{{Revision: fn.Live, At: time.Now()}}, fn.Timeline...)
		d.Functions[name] = &fn
	})
}

// poll runs every event source once, and compares the subjects of the new events.
func (w *world) poll(want ...string) {
	w.t.Helper()
	var got []string
	r := New(Config{
		Self: "a", View: w.View, Resting: func() bool { return false }, Bucket: w.state.Bucket,
		Send: func(_ context.Context, _, _ string, list ...queue.Message) error {
			for _, m := range list {
				got = append(got, m.Header.Get("Ce-Subject"))
			}
			return nil
		},
	})
	for j, find := range r.assignedSubscriptions() {
		if j.trigger.State != "" {
			if err := r.migrateCursor(w.t.Context(), j); err != nil {
				w.t.Fatal(err)
			}
		}
		if _, _, err := r.enqueueNewEvents(w.t.Context(), j, find); err != nil {
			w.t.Fatal(err)
		}
	}
	if slices.Sort(got); !slices.Equal(got, want) {
		w.t.Errorf("events about %q, want %q", got, want)
	}
}

func TestReaddedTriggersDoNotReplayMissedEvents(t *testing.T) {
	on := []perigee.Trigger{{State: "cart"}, {Event: perigee.EventDeploy}, {Event: perigee.EventNodeDied}}
	w := newWorld(t)
	w.deploy("digest", on...)
	w.put("first", "")
	w.poll("digest", "first")

	w.deploy("digest")
	w.put("missed", "")
	w.deploy("missed")
	w.died("missed", perigee.NodeDead, 1)
	w.deploy("digest", on...)
	w.put("second", "")
	w.poll("digest", "second")

	w.put("third", "")
	w.died("node", perigee.NodeDead, 1)
	w.deploy("digest", on...) // a deploy that keeps the triggers loses nothing
	w.poll("digest", "node", "third")
}

// Adding or removing a similar prefix changes the queue name, but no event is lost or repeated.
func TestEditingTriggersWithSimilarKeyPrefixesLosesOrRepeatsNoEvent(t *testing.T) {
	dot, colon := perigee.Trigger{State: "cart", Prefix: "a."}, perigee.Trigger{State: "cart", Prefix: "a:"}
	w := newWorld(t)
	w.deploy("digest", dot)
	w.put("a.1", "")
	w.poll("a.1")
	w.put("a.2", "")
	w.put("a:1", "")
	w.deploy("digest", colon, dot)
	w.put("a:2", "")
	w.poll("a.2", "a:2")
	w.put("a.3", "")
	w.deploy("digest", dot)
	w.poll("a.3")
	w.poll()
}
