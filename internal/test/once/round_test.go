package once

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"testing"

	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/node/devcluster"
)

// round is the visits that meet one mechanism. In a cluster, their gateway, their worker and the primary are different nodes.
type round struct {
	t       *testing.T
	ctx     context.Context
	shop    *shop
	client  *http.Client
	gateway *devcluster.Member
	worker  *devcluster.Member
	primary *devcluster.Member

	released chan struct{}
	release  func() // lets the API respond to all visits, including later ones
	visits   []*visit
	running  sync.WaitGroup
	misses   []string // deviations that a starved machine can cause too
}

func newRound(t *testing.T, s *shop) *round {
	r := &round{t: t, shop: s, primary: s.settle(t), released: make(chan struct{})}
	r.release = sync.OnceFunc(func() { close(r.released) })
	r.gateway, r.worker = r.primary, r.primary
	if others := slices.DeleteFunc(s.Members(), func(m *devcluster.Member) bool { return m == r.primary }); len(others) > 0 {
		r.worker, r.gateway = others[0], others[1]
	}

	ctx, cancel := context.WithTimeout(t.Context(), patience)
	r.ctx, r.client = ctx, s.Client(r.gateway)
	t.Cleanup(func() {
		cancel()
		r.running.Wait()
		r.client.CloseIdleConnections()
	})

	// The first call creates the object, which belongs beside the primary.
	r.effectsOf("none")
	r.awaitRouteTo(r.worker)
	return r
}

func preferring(m *devcluster.Member) string { return "perigee-prefer=" + string(m.Region()) }

func forcing(m *devcluster.Member) string { return "perigee-force=" + string(m.Region()) }

// awaitRouteTo waits until the gateway uses a node, which it may have ejected in an earlier round.
func (r *round) awaitRouteTo(m *devcluster.Member) {
	poll.Within(r.t, patience, "a response from "+string(m.ID()), func() bool {
		region, _ := page.fetch(r.ctx, r.client, "/?"+preferring(m))
		return region == string(m.Region())
	})
}

// start begins a visit of each kind.
func (r *round) start(query string, a allowance) {
	for _, k := range kinds {
		v := r.newVisit(k)
		v.allowance = a
		r.visits = append(r.visits, v)
		r.running.Go(func() {
			v.err = v.send(r.ctx, r.client, query)
			v.arrived.Store(true)
		})
	}
}

// hold is like start, but returns when the visits are halfway through the function. They stay there until release.
func (r *round) hold(query string, a allowance) {
	r.start(query, a)
	for _, v := range r.visits {
		poll.Within(r.t, patience, "the start of "+v.id, v.arrived.Load)
	}
}

func (r *round) newVisit(k kind) *visit {
	r.shop.mu.Lock()
	defer r.shop.mu.Unlock()
	v := &visit{kind: k, id: fmt.Sprint(k.name, len(r.shop.visits)), released: r.released}
	r.shop.visits[v.id] = v
	return v
}

// finish lets the visits end, and judges them.
func (r *round) finish() {
	r.release()
	r.running.Wait()
	for _, v := range r.visits {
		r.judge(v)
	}
}

func (r *round) judge(v *visit) {
	written, regions := r.effectsOf(v.id), r.shop.runsOf(v)
	summary := fmt.Sprintf("%s: runs %v, effects %+v, error %v", v.id, regions, written, v.err)
	runs := len(regions)
	if v.replayed && runs > 0 {
		runs--
	}

	repeated := runs > 1
	expired := repeated && v.worksOnce
	failed := v.err != nil && !expired && (v.excuses == nil || !v.excuses(v.err))
	switch {
	case repeated && !v.isIdempotent():
		r.t.Errorf("a request that is not idempotent ran twice: %s", summary)
	case max(written.Rows, written.Calls) > runs:
		r.t.Errorf("a write was applied twice: %s", summary)
	case v.err == nil && min(written.Rows, written.Calls) == 0:
		r.t.Errorf("an acknowledged write is missing: %s", summary)
	case failed, repeated && !v.mayRepeat:
		r.misses = append(r.misses, summary)
	case repeated, v.err != nil:
		r.t.Logf("allowed: %s", summary)
	}
}

// effects counts a visit's writes to the database and to the object.
type effects struct{ Rows, Calls int }

func (r *round) effectsOf(id string) (e effects) {
	poll.NoError(r.t, patience, "the effects of "+id, func() error {
		text, err := page.fetch(r.t.Context(), r.client, "/effects/"+id+"?"+preferring(r.primary))
		if err != nil {
			return err
		}
		return json.Unmarshal([]byte(text), &e)
	})
	return e
}
