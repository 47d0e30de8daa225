package workflow

import (
	"testing"
	"time"

	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/storage/objectdb"
)

func TestStepsAreWaitingOnlyIfTheyCanGoOn(t *testing.T) {
	t.Parallel()
	instance := newShop(t).show(map[string]string{
		"run":                   `{"status":"running","created":1,"confirmed":1,"pausedFor":500,"begun":7,"passes":2}`,
		"step/do/1/decide":      `{"type":"do","name":"decide","position":0,"outer":-1,"started":1000,"ended":2000}`,
		"step/sleep/1/loser":    `{"type":"sleep","name":"loser","position":1,"outer":0,"started":1000,"due":9000}`,
		"step/do/1/interrupted": `{"type":"do","name":"interrupted","position":2,"outer":0,"started":1000,"pass":1}`,
		"step/sleep/1/deeper":   `{"type":"sleep","name":"deeper","position":3,"outer":2,"started":1000,"due":9000}`,
		"step/do/1/outlasting":  `{"type":"do","name":"outlasting","position":4,"outer":0,"started":1000,"pass":2}`,
		"step/sleep/1/unmarked": `{"type":"sleep","name":"unmarked","position":5,"started":2000,"due":9000}`,
		"step/do/1/held":        `{"type":"do","name":"held","position":6,"outer":-1,"started":2000}`,
	})

	want := []struct {
		status       string
		ended, wakes millis
	}{
		{"complete", 2000, 0},
		{"stopped", 2000, 0},
		{"stopped", 2000, 0},
		{"stopped", 2000, 0},
		{"running", 0, 0},
		{"waiting", 0, 9500},
		{"waiting", 0, 0},
	}
	if len(instance.Steps) != len(want) {
		t.Fatalf("got %d steps, want %d", len(instance.Steps), len(want))
	}
	for i, got := range instance.Steps {
		if w := want[i]; got.Status != w.status || !got.Ended.Equal(w.ended.time()) || !got.Wakes.Equal(w.wakes.time()) {
			t.Errorf("%s is %s, ended %s and wakes %s, want %+v", got.Name, got.Status, got.Ended.Format(time.StampMilli), got.Wakes.Format(time.StampMilli), w)
		}
	}
}

// show stores the records of an instance, and describes it.
func (s *shop) show(records map[string]string) (instance admin.WorkflowInstance) {
	ctx := s.t.Context()
	g := s.monitor.Groups.ReplicaOf(s.View(), "shop")
	ref := refOf("shop", "order", "anna", objectid.Anywhere)
	storage, err := s.monitor.Store.Open(g, ref, objectdb.Options{Name: "anna"})
	if err != nil {
		s.t.Fatal(err)
	}
	defer storage.Close()

	for key, record := range records {
		if err := storage.Put(ctx, objectdb.Pair{Key: key, Value: plainJSON + record}); err != nil {
			s.t.Fatal(err)
		}
	}
	storage.Commit()
	if err := storage.WriteTicket().Wait(ctx); err != nil {
		s.t.Fatal(err)
	}

	err = s.monitor.Store.Read(ctx, g, ref, func(r objectdb.Reader) (err error) {
		instance, err = describeInstance(r, Request{Limit: len(records)})
		return err
	})
	if err != nil {
		s.t.Fatal(err)
	}
	return instance
}
