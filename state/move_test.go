package state

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
)

const key = "cart.state.internal/a"

// home returns who is the home.
func (w *world) home() *perigee.Home {
	h, _ := Home(w.View(), function)
	return h
}

// copied waits until the standby has what a key has.
func (w *world) copied(value string) {
	w.t.Helper()
	w.until("a copy of "+value, func() bool {
		p := w.node[w.home().Standby]
		if p == nil || p.here(function) == nil {
			return false
		}
		b := p.here(function).all()["cart"]
		if b == nil {
			return false
		}
		e, err := b.Get("a")
		return err == nil && string(e.Value) == value && !b.Info().Partial
	})
}

// TestSplit: while the home can't be reached, who allows old answers gets them with their age, and others hear who is
// home. A promotion makes the copy count, and what the old home took meanwhile is set aside.
func TestSplit(t *testing.T) {
	w := newWorld(t, map[string]perigee.Bucket{"cart": {}}, "fra-1", "ams-1", "mad-1")
	if err := w.node["fra-1"].Found(t.Context(), function); err != nil {
		t.Fatal(err)
	}
	w.run()
	w.ask("fra-1", "PUT", key, "one")
	w.copied("one")
	standby := w.home().Standby
	other := perigee.NodeID("ams-1")
	if standby == other {
		other = "mad-1"
	}
	w.until("a whole copy", func() bool {
		p := w.node[standby].here(function)
		p.mu.Lock()
		defer p.mu.Unlock()
		return !p.whole.IsZero()
	})
	w.cutOff("fra-1", true)
	for _, from := range []perigee.NodeID{standby, other} {
		if status, body, _ := w.ask(from, "GET", key, ""); status != 503 || !strings.Contains(body, "is on fra-1") {
			t.Errorf("from %s: %d %s", from, status, body)
		}
		if status, body, h := w.ask(from, "GET", key, "", "Cache-Control", "max-stale"); status != 200 || body != "one" || h.Get("Age") == "" {
			t.Errorf("from %s, old: %d %s, age %q", from, status, body, h.Get("Age"))
		}
	}
	if status, _, _ := w.ask("fra-1", "PUT", key, "two, on the home's side"); status != 204 {
		t.Errorf("at home: %d", status)
	}
	if err := w.node[other].Promote(t.Context(), function, false); err == nil {
		t.Errorf("%s has no copy and was promoted", other)
	}
	if err := w.node[standby].Promote(t.Context(), function, false); err != nil {
		t.Fatal(err)
	}
	if status, _, _ := w.ask(other, "PUT", key, "three"); status != 204 {
		t.Errorf("after the promotion: %d", status)
	}
	w.cutOff("fra-1", false)
	if _, body, _ := w.ask("fra-1", "GET", key, ""); body != "three" {
		t.Errorf("the old home reads %q", body)
	}
	w.until("set aside", func() bool {
		for _, b := range w.node["fra-1"].engine.Buckets() {
			if b.Info().Role == aside {
				e, err := b.Get("a")
				return err == nil && string(e.Value) == "two, on the home's side"
			}
		}
		return false
	})
}

func (w *world) cutOff(id perigee.NodeID, cut bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.cut[id] = cut
}

// TestMove: additions go on while the state moves from node to node; none is lost or refused.
func TestMove(t *testing.T) {
	w := newWorld(t, map[string]perigee.Bucket{"cart": {}}, "fra-1", "ams-1", "mad-1")
	if err := w.node["fra-1"].Found(t.Context(), function); err != nil {
		t.Fatal(err)
	}
	w.run()
	var sum atomic.Int64
	stop := make(chan struct{})
	var all sync.WaitGroup
	for i := range 3 {
		all.Go(func() {
			for {
				select {
				case <-stop:
					return
				default:
				}
				from := []perigee.NodeID{"fra-1", "ams-1", "mad-1"}[i]
				began := time.Now()
				if status, body, _ := w.ask(from, "POST", key+"?add=1", ""); status != 200 {
					t.Errorf("after %v from %s: %d %s", time.Since(began), from, status, body)
					return
				}
				sum.Add(1)
			}
		})
	}
	for i, to := range []perigee.NodeID{"ams-1", "fra-1", "mad-1", "ams-1"} {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		if err := w.node[w.home().Node].Move(ctx, function, to); err != nil {
			t.Fatal(err)
		}
		cancel()
		if h := w.home(); h.Node != to || h.Number != uint64(i+2) {
			t.Fatalf("home is %v, want %s", h, to)
		}
	}
	close(stop)
	all.Wait()
	if _, body, _ := w.ask("fra-1", "GET", key, ""); body != fmt.Sprint(sum.Load()) {
		t.Errorf("%s after %d additions", body, sum.Load())
	}
	t.Logf("%d additions", sum.Load())
}

// TestMoveChoosesStandby: a standby that was to be found before a move began does not take the place of the move's, and a
// move ends when another one begins.
func TestMoveChoosesStandby(t *testing.T) {
	w := newWorld(t, map[string]perigee.Bucket{"cart": {}}, "fra-1", "ams-1", "mad-1")
	s := w.node["fra-1"]
	if err := s.Found(t.Context(), function); err != nil {
		t.Fatal(err)
	}
	w.ask("fra-1", "PUT", key, "one")
	before, p := w.home(), s.here(function)
	moved := make(chan error, 1)
	go func() { moved <- s.Move(t.Context(), function, "mad-1") }()
	w.until("the move's standby", func() bool { return w.home().Standby == "mad-1" })
	if err := s.appoint(t.Context(), p, before, "ams-1", false); err != nil || w.home().Standby != "mad-1" {
		t.Errorf("%v, %v", err, w.home())
	}
	if err := s.appoint(t.Context(), p, before, "ams-1", true); err != nil || w.home().Standby != "ams-1" {
		t.Errorf("%v, %v", err, w.home())
	}
	if err := <-moved; err == nil || !strings.Contains(err.Error(), "meanwhile") {
		t.Errorf("the first move: %v", err)
	}
}

// deaf loses the first answer to what a home hands on, and does something before the next one.
type deaf struct {
	http.RoundTripper
	once   *sync.Once
	before func()
}

func (d deaf) RoundTrip(r *http.Request) (*http.Response, error) {
	resp, err := d.RoundTripper.RoundTrip(r)
	if strings.HasPrefix(r.URL.Path, "/state/take/") {
		d.once.Do(func() {
			d.before()
			resp, err = nil, errors.New("the answer is lost")
		})
	}
	return resp, err
}

// TestHandedTwice: a home that hands on again, as it heard no answer, lacks nothing that the new one wrote in between.
func TestHandedTwice(t *testing.T) {
	w := newWorld(t, map[string]perigee.Bucket{"cart": {}}, "fra-1", "ams-1")
	s := w.node["fra-1"]
	if err := s.Found(t.Context(), function); err != nil {
		t.Fatal(err)
	}
	var old atomic.Pointer[perigee.View] // what Frankfurt sees until it has an answer
	s.cfg.View = func() *perigee.View {
		if v := old.Load(); v != nil {
			return v
		}
		return w.View()
	}
	control, once := s.cfg.Control, new(sync.Once)
	s.cfg.Control = func(to perigee.NodeID) http.RoundTripper {
		return deaf{control(to), once, func() { w.ask("ams-1", "PUT", "cart.state.internal/between", "two") }}
	}
	w.run()
	w.ask("fra-1", "PUT", key, "one")
	w.copied("one")
	old.Store(w.View())
	if err := s.Move(t.Context(), function, "ams-1"); err != nil {
		t.Fatal(err)
	}
	old.Store(nil)
	w.ask("ams-1", "PUT", key, "three")
	w.copied("three")
	if e, err := s.here(function).all()["cart"].Get("between"); err != nil || string(e.Value) != "two" {
		t.Errorf("the copy has %v, %v", e, err)
	}
}

// TestPolicyMoves: state leaves a node where it may not be any more, and nothing stays there.
func TestPolicyMoves(t *testing.T) {
	w := newWorld(t, map[string]perigee.Bucket{"cart": {}}, "fra-1", "wdc-1")
	if err := w.node["fra-1"].Found(t.Context(), function); err != nil {
		t.Fatal(err)
	}
	w.run()
	w.ask("fra-1", "PUT", key, "one")
	w.change(func(d *perigee.Desired, _ *perigee.Observed) {
		fn := *d.Functions[function]
		fn.Placement = &perigee.Policy{Residency: []string{"na"}}
		d.Functions = map[string]*perigee.Function{function: &fn}
	})
	w.until("in Washington", func() bool { return w.home().Node == "wdc-1" })
	if status, body, _ := w.ask("wdc-1", "GET", key, ""); status != 200 || body != "one" {
		t.Errorf("%d %s", status, body)
	}
	w.until("gone from Frankfurt", func() bool { return len(w.node["fra-1"].engine.Buckets()) == 0 })
}

// TestUpgrade: two processes of one node serve at once, and then the new one alone. No addition is lost or refused.
func TestUpgrade(t *testing.T) {
	w := newWorld(t, map[string]perigee.Bucket{"cart": {}}, "fra-1")
	old := w.node["fra-1"]
	if err := old.Found(t.Context(), function); err != nil {
		t.Fatal(err)
	}
	w.ask("fra-1", "POST", key+"?add=1", "")
	w.start("fra-1")
	const clients, each = 4, 25
	var all sync.WaitGroup
	half := make(chan struct{}, clients)
	for range clients {
		all.Go(func() {
			for i := range each {
				if i == each/2 {
					half <- struct{}{}
				}
				if status, body, _ := w.ask("fra-1", "POST", key+"?add=1", ""); status != 200 {
					t.Errorf("%d %s", status, body)
				}
			}
		})
	}
	for range clients {
		<-half
	}
	old.Close()
	all.Wait()
	if _, body, _ := w.ask("fra-1", "GET", key, ""); body != fmt.Sprint(clients*each+1) {
		t.Errorf("%s after %d additions", body, clients*each+1)
	}
}
