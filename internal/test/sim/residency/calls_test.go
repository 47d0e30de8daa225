package residency

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/runtime/host/egress"
	"github.com/perigee-edge/perigee/storage/group"
)

// TestHardRulesHoldThroughRandomCallGraphs runs the real planner, gateways and outbound transports on random functions
// that call each other. Slow, failing and overloaded nodes provoke probes and retries, and both clients and guests
// claim other regions. Set SEED to try other graphs.
func TestHardRulesHoldThroughRandomCallGraphs(t *testing.T) {
	seed, _ := strconv.ParseUint(os.Getenv("SEED"), 10, 64)
	t.Logf("SEED=%d", seed)
	seen := map[string]int{}
	for graph := range uint64(12) {
		synctest.Test(t, func(t *testing.T) {
			w := newCallWorld(t, rand.New(rand.NewPCG(seed, graph)), seen)
			for i := 0; i < 500 && !t.Failed(); i++ {
				w.sendClientRequest(i)
			}
			time.Sleep(time.Minute) // lets canceled calls end
		})
	}
	t.Log(seen)
	for _, event := range []string{"probe", "next-candidate", "restricted run", "nested callers rule"} {
		if seen[event] == 0 {
			t.Errorf("no %s occurred: the test tries too little", event)
		}
	}
}

// callWorld is a cluster whose nodes share one View.
type callWorld struct {
	World // for its own evaluation of the rules
	t     *testing.T
	view  *perigee.View
	hosts map[perigee.NodeID]*callNode

	mu   sync.Mutex // guards rng and seen
	seen map[string]int
}

const graphSize = 6

func newCallWorld(t *testing.T, rng *rand.Rand, seen map[string]int) *callWorld {
	w := &callWorld{World: World{rng: rng, regions: perigee.BuiltinRegions()}, t: t, hosts: map[perigee.NodeID]*callNode{}, seen: seen}
	d := perigee.Desired{Domain: "fn.test", Functions: map[string]*perigee.Function{}, Regions: w.regions}
	for i := range graphSize {
		fn := w.randomFunction(i)
		d.Functions[fn.Name] = fn
	}
	w.view = &perigee.View{Desired: perigee.NewDesired(d), Observed: &perigee.Observed{Nodes: map[perigee.NodeID]*perigee.Peer{}}}
	for i, region := range nodeRegions {
		w.addNode(perigee.NodeClaims{ID: perigee.NodeID(fmt.Sprintf("%s-%d", region, i)), Region: region})
	}
	planner := placement.NewPlanner(w.view)
	for _, fn := range w.view.Desired.ByName() {
		replicas, possible, planned := planner.Plan(fn).Replicas, false, false
		for _, p := range w.view.Observed.ByID() {
			allowed, holds := w.allowed(fn.Policy(), p.NodeClaims), slices.Contains(replicas, p.ID)
			if holds || (allowed && rng.IntN(2) == 0) { // as if left by an earlier plan
				p.Revisions[fn.Live.ID] = perigee.Warm
			}
			if allowed && w.acceptedByCallees(fn, p.NodeClaims) {
				possible, planned = true, planned || holds
			}
		}
		if possible && !planned {
			t.Errorf("%s can make its calls on none of its replicas %v", fn.Name, replicas)
		}
	}
	return w
}

// randomFunction returns a function that calls some of those with a higher number.
func (w *callWorld) randomFunction(i int) *perigee.Function {
	m := perigee.Manifest{Name: fmt.Sprint("f", i), SQL: map[string]perigee.Database{}, Objects: map[string]perigee.ObjectClass{}}
	m.Routes = []perigee.Route{{Host: fmt.Sprintf("h%d.example.com", min(i, graphSize-2)), Path: "/" + m.Name}}
	m.Cache = perigee.Cache{Enabled: w.rng.IntN(4) == 0}
	m.Placement = pickRandom(&w.World,
		perigee.Policy{},
		perigee.Policy{Prefer: []string{"syd"}},
		perigee.Policy{Warm: map[string]int{"sin": 1, "nrt": 1}},
		perigee.Policy{Residency: []string{"eu"}},
		perigee.Policy{Residency: []string{"eu", "na"}},
		perigee.Policy{Residency: []string{"na", "oc"}},
		perigee.Policy{Pin: []string{"fra", "wdc"}},
		perigee.Policy{Forbid: []string{"fra", "as"}},
	)
	if w.rng.IntN(2) == 0 {
		m.Placement.Callers = []perigee.CallerRule{{From: []string{pickRandom(&w.World, "eu", "syd", "na")}, Run: []string{pickRandom(&w.World, "eu", "wdc")}}}
	}
	for k := i + 1; k < graphSize; k++ {
		switch callee := fmt.Sprint("f", k); w.rng.IntN(10) {
		case 0, 1, 2, 3:
			m.Outbound = append(m.Outbound, "fn:"+callee)
		case 4:
			m.SQL[callee] = perigee.Database{Function: callee}
		case 5:
			m.Objects[callee] = perigee.ObjectClass{Function: callee}
		}
	}
	return &perigee.Function{Name: m.Name, Live: &perigee.Revision{ID: perigee.RevisionID(fmt.Sprintf("%012x", i)), Manifest: m}}
}

func (w *callWorld) addNode(claims perigee.NodeClaims) {
	n, log := &callNode{NodeClaims: claims, world: w}, slog.New(slog.DiscardHandler)
	w.hosts[n.ID] = n
	w.view.Observed.Nodes[n.ID] = &perigee.Peer{NodeClaims: claims, State: perigee.NodeAlive, Row: perigee.Row{Revisions: map[perigee.RevisionID]perigee.Warmth{}}}
	var err error
	n.gateway, err = edgeproxy.New(edgeproxy.Config{
		Self: n.ID, Region: n.Region, View: func() *perigee.View { return w.view }, Local: n, Hops: n, Logger: log, DisableCompression: true,
		Client: func(a netip.Addr, _ *perigee.Regions) (string, perigee.Region) { return "", nodeRegions[a.As4()[3]] },
	})
	if err != nil {
		w.t.Fatal(err)
	}
	if n.egress, err = egress.New(egress.Config{Functions: n, Logger: log}); err != nil {
		w.t.Fatal(err)
	}
}

func (w *callWorld) random(n int) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.rng.IntN(n)
}

func (w *callWorld) count(event string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.seen[event]++
}

// sendClientRequest puts the client's true region into the query, which only the checks read. Most requests take one way,
// so that its gateways learn enough to probe.
func (w *callWorld) sendClientRequest(i int) {
	client, entry, fn := w.random(len(nodeRegions)), w.view.Observed.ByID()[0], w.view.Desired.Functions["f0"]
	if i%3 == 0 {
		entry, fn = w.view.Observed.ByID()[w.random(len(nodeRegions))], w.view.Desired.ByName()[w.random(graphSize)]
	}
	route := fn.Live.Manifest.Routes[0]
	r := httptest.NewRequest("GET", route.Path+"?"+string(nodeRegions[client]), nil)
	r.Host, r.RemoteAddr = route.Host, fmt.Sprintf("192.0.2.%d:1", client)
	w.claimRandomRegion(r.Header)
	rec := httptest.NewRecorder()
	w.hosts[entry.ID].gateway.ServeHTTP(rec, r)
	w.countReason(rec.Header())
}

func (w *callWorld) claimRandomRegion(h http.Header) {
	for _, name := range []string{"Perigee-Client-Region", "Perigee-Entry-Region", "Perigee-Hop-Caller", "Perigee-Hop-Region"} {
		h.Set(name, string(nodeRegions[w.random(len(nodeRegions))]))
	}
}

func (w *callWorld) countReason(h http.Header) {
	if receipt, err := edgeproxy.ParseReceipt(h.Get("Perigee-Receipt")); err == nil {
		w.count(receipt.Reason)
	}
}

func (w *callWorld) allowedFor(fn *perigee.Function, client perigee.Region, n perigee.NodeClaims) bool {
	return w.allowed(fn.Policy(), n) && !slices.ContainsFunc(fn.Policy().Callers, func(rule perigee.CallerRule) bool {
		return w.matchesAnyPlace(rule.From, perigee.NodeClaims{Region: client}) && !w.matchesAnyPlace(rule.Run, n)
	})
}

// acceptedByCallees asks the check that databases and objects use. callNode.call compares the rest with the gateway.
func (w *callWorld) acceptedByCallees(fn *perigee.Function, n perigee.NodeClaims) bool {
	m := &fn.Live.Manifest
	for name, callee := range w.view.Desired.Functions {
		if (m.SQL[name].Function != "" || m.Objects[name].Function != "") && group.Allows(w.view, name, n) != nil {
			return false
		}
		if slices.Contains(m.Outbound, "fn:"+name) && !w.satisfiesResidency(w.view, callee.Live.Manifest.Routes[0].Host, n) {
			return false
		}
	}
	return true
}

// callNode is a node whose guests make every call that their manifest allows.
type callNode struct {
	perigee.NodeClaims
	world   *callWorld
	gateway *edgeproxy.Proxy
	egress  *egress.Egress
}

func (n *callNode) Invoke(ctx context.Context, fn *perigee.Function, _ perigee.RevisionID, rw http.ResponseWriter, r *http.Request) (edgeproxy.Result, error) {
	w, result, delay := n.world, edgeproxy.Result{Start: edgeproxy.StartWarm}, 300*time.Millisecond
	n.checkRun(fn, perigee.Region(r.URL.RawQuery), perigee.DepthFrom(ctx))
	switch w.random(40) {
	case 0:
		return result, &perigee.HopError{Node: n.ID, Code: perigee.RefusedOverloaded}
	case 1:
		delay = 10 * time.Second
	}
	select {
	case <-time.After(delay):
	case <-ctx.Done():
	}
	for _, origin := range fn.Live.Manifest.Outbound {
		n.call(ctx, fn, strings.TrimPrefix(origin, "fn:"), r.URL.RawQuery)
	}
	if n.Region == "lon" {
		rw.WriteHeader(http.StatusInternalServerError)
	}
	return result, nil
}

func (n *callNode) checkRun(fn *perigee.Function, client perigee.Region, depth int) {
	w := n.world
	if !w.allowedFor(fn, client, n.NodeClaims) {
		w.t.Errorf("%s with %+v ran on %s for a client in %s, at depth %d", fn.Name, *fn.Policy(), n.ID, client, depth)
	}
	if depth > 1 && len(fn.Policy().Callers) > 0 {
		w.count("nested callers rule")
	}
	here := w.acceptedByCallees(fn, n.NodeClaims)
	for _, other := range w.hosts {
		if !w.allowedFor(fn, client, other.NodeClaims) || w.acceptedByCallees(fn, other.NodeClaims) == here {
			continue
		}
		if !here {
			w.t.Errorf("%s ran on %s, where a callee refuses it, instead of on %s", fn.Name, n.ID, other.ID)
		}
		w.count("restricted run")
		return
	}
}

func (n *callNode) call(ctx context.Context, fn *perigee.Function, callee, query string) {
	w := n.world
	transport, err := n.egress.Transport(fn.Name, fn.Live.Manifest.Outbound)
	if err != nil {
		w.t.Error(err)
		return
	}
	defer transport.Close()
	r, _ := http.NewRequestWithContext(ctx, "GET", "http://"+callee+".internal/?"+query, nil)
	w.claimRandomRegion(r.Header)
	resp, err := transport.RoundTrip(r)
	if err != nil {
		return // the caller was canceled
	}
	defer resp.Body.Close()
	_, _ = io.Copy(io.Discard, resp.Body)
	w.countReason(resp.Header)
	if resp.StatusCode/100 != 2 && resp.StatusCode/100 != 5 && ctx.Err() == nil && w.acceptedByCallees(fn, n.NodeClaims) {
		w.t.Errorf("%s answered the call of %s on %s with %s", callee, fn.Name, n.ID, resp.Status)
	}
}

func (n *callNode) ServeFunction(name string, w http.ResponseWriter, r *http.Request) {
	r.Host = n.world.view.Desired.Functions[name].Live.Manifest.Routes[0].Host
	n.gateway.ServeFunction(w, r, edgeproxy.Target{Function: name})
}

// RoundTrip passes on the cancellation of ctx but not its values, as a network does.
func (n *callNode) RoundTrip(ctx context.Context, to perigee.NodeID, r *http.Request) (*http.Response, perigee.Load, error) {
	remote, cancel := context.WithCancel(context.Background())
	defer cancel()
	defer context.AfterFunc(ctx, cancel)()
	res := &hopResponse{ResponseRecorder: httptest.NewRecorder()}
	n.world.hosts[to].gateway.HopHandler().ServeHTTP(res, r.Clone(remote))
	if res.refused != "" {
		return nil, perigee.Load{}, &perigee.HopError{Node: to, Code: res.refused}
	}
	return res.Result(), n.Load(""), ctx.Err()
}

func (n *callNode) Load(perigee.RevisionID) perigee.Load     { return perigee.Load{Slots: 8} }
func (n *callNode) RTT(perigee.NodeID) (time.Duration, bool) { return 0, false }
