package kv

import (
	"io"
	"net/http"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/storage/group"
)

func TestOnlyItsRevisionTouchesRestoredData(t *testing.T) {
	nodes := []perigee.NodeID{"fra-1", "ams-1", "par-1"}
	simulate(t, nodes, func(w *world) {
		ctx := w.t.Context()
		deploy := func(id perigee.RevisionID, ttl time.Duration) *perigee.Revision {
			rev := &perigee.Revision{ID: id, Manifest: perigee.Manifest{Name: function, State: map[string]perigee.Bucket{"cart": {TTL: perigee.Duration(ttl)}}}}
			w.changeFunction(func(fn *perigee.Function) {
				fn.Live, fn.Kept, fn.Rollout = rev, []*perigee.Revision{fn.Live}, placement.RolloutAll
			})
			time.Sleep(time.Minute)
			return rev
		}
		write := func(id perigee.RevisionID, want int) {
			w.t.Helper()
			for _, node := range nodes {
				r, _ := http.NewRequestWithContext(group.WithRevision(ctx, id), "PUT", "http://"+cartURL+"other", nil)
				resp, _ := w.service(node).Do(function, "cart", r)
				text, _ := io.ReadAll(resp.Body)
				resp.Body.Close()
				if resp.StatusCode != want {
					w.t.Fatalf("revision %q on %s got %d, want %d: %s", id, node, resp.StatusCode, want, text)
				}
			}
		}
		var parts [][]byte
		w.must(w.service("fra-1").Dump(ctx, function, func(part []byte) error { parts = append(parts, part); return nil }))
		bad := deploy("bad", time.Second)
		_, err := w.service("fra-1").Replace(group.WithRevision(ctx, "good"), function, func() (part []byte, _ error) {
			if len(parts) == 0 {
				return nil, io.EOF
			}
			part, parts = parts[0], parts[1:]
			return part, nil
		})
		w.must(err)
		time.Sleep(time.Minute)
		w.restart("fra-1", func(string) { time.Sleep(time.Minute) }) // another node leads meanwhile
		time.Sleep(time.Minute)
		write("bad", 503)
		write("", 503)
		write("good", 204) // as its release command may
		for _, node := range nodes {
			if s := w.service(node); len(s.groups.Led()) > 0 || s.groups.Leads(function) {
				w.t.Errorf("%s runs triggers or objects", node)
			}
		}

		deploy("good", 0)
		w.want("ams-1", "GET", key, "", 200, "one")
		write("bad", 503) // a request that has outlasted the restore
		for _, node := range nodes {
			if w.service(node).groups.CheckFence(ctx, bad) == nil {
				w.t.Errorf("the replaced revision may call objects on %s", node)
			}
		}
		deploy("bad", 0)
		write("bad", 204)
	})
}
