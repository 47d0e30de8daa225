package events

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/trigger"
	"github.com/perigee-edge/perigee/node/trigger/queue"
)

// The primary fails after it has enqueued a start, and the problem is over before the next primary looks.
func TestProblemEventsSurviveAFailover(t *testing.T) {
	w := newWorld(t, perigee.Trigger{Event: "problem"})
	j := eventSubscription{"digest", trigger.FromManifest(&w.View().Desired.Functions["digest"].Live.Manifest)[0]}
	o := ProblemObservation{Problems: []admin.Problem{{Kind: admin.ProblemNoSigner, Severity: admin.SeverityWarning}}}
	var ids []string
	r := New(Config{
		Self:   "a",
		View:   w.View,
		Bucket: w.state.Bucket,
		Problems: func(context.Context, *perigee.Revision) (ProblemObservation, bool) {
			o.At = o.At.Add(time.Minute)
			return o, true
		},
		Send: func(_ context.Context, _, _ string, list ...queue.Message) error {
			ids = append(ids, list[0].ID)
			if len(ids) == 1 {
				return context.Canceled
			}
			return nil
		},
	})
	runPrimary := func() (err error) {
		source := r.eventSourceFor(&j.trigger.Trigger)
		for i := 0; i < 5 && err == nil; i++ {
			_, _, err = r.enqueueNewEvents(t.Context(), j, source)
		}
		return err
	}

	if err := runPrimary(); err != context.Canceled {
		t.Fatalf("the first primary returned %v", err)
	}
	o.Problems = nil
	if err := runPrimary(); err != nil {
		t.Fatal(err)
	}
	if len(ids) != 3 || ids[1] != ids[0] || ids[2] != strings.TrimSuffix(ids[0], "started")+"ended" {
		t.Errorf("got the messages %q, want a start, its duplicate and its end", ids)
	}
}
