// Package residency checks that code, requests, secrets, keys and logs stay within their placement rules. It
// runs the real gateway and planner on nodes that have stale Views, fail, and send forged messages. An
// independent implementation of the rules detects violations.
//
// A World is not safe for concurrent use. It has no network or disk; the tests in package devcluster cover data
// on disk.
package residency

import (
	"crypto/tls"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/placement"
)

// Results holds the results of a simulation. The first eight fields count violations.
type Results struct {
	ForbiddenRuns     int // invocations on a node that is excluded by its own View or by the sender's
	ForbiddenHops     int // requests forwarded to an excluded node
	PlaintextLeaks    int // requests that an excluded gateway handled instead of passing through or rejecting
	ForbiddenReplicas int // replicas planned on excluded nodes
	SecretLeaks       int // excluded nodes that a secret would be encrypted for
	TLSKeyLeaks       int // excluded nodes that may get a host's TLS key or passed-through connections
	LogLeaks          int // log lines on excluded nodes that contain client data or addresses
	MetricLabelLeaks  int // metric labels on any node that contain client data or addresses

	Steps, Invocations, Forwarded, Refused, PlannedReplicas, SecretRecipients, TLSTerminators, RestrictedRequests, LogLines, MetricSeries int // totals, to verify coverage
}

// Violations returns the total number of violations.
func (c *Results) Violations() int {
	return c.ForbiddenRuns + c.ForbiddenHops + c.PlaintextLeaks + c.ForbiddenReplicas + c.SecretLeaks + c.TLSKeyLeaks + c.LogLeaks + c.MetricLabelLeaks
}

const functionCount = 12

var nodeRegions = []perigee.Region{"fra", "fra", "ams", "lon", "wdc", "wdc", "sjc", "syd", "sin", "nrt"}

// World is a simulated cluster with its violation counters.
type World struct {
	Results
	rng            *rand.Rand
	nodes          []*simNode
	byID           map[perigee.NodeID]*simNode
	regions        *perigee.Regions
	latestDeploys  map[string]*perigee.Function // the latest deploys, which nodes may not have received yet
	revisionCount  int
	forwardingNode *simNode // sender of the current forwarded request; nil for client and forged requests
}

// simNode is a simulated node with a real gateway and a possibly stale View.
type simNode struct {
	perigee.NodeClaims
	world     *World
	gateway   *edgeproxy.Proxy
	view      *perigee.View
	up        bool
	telemetry telemetry
}

// New creates a simulated cluster with no functions.
func New(seed uint64) (*World, error) {
	w := &World{
		rng:           rand.New(rand.NewPCG(seed, 1)),
		byID:          map[perigee.NodeID]*simNode{},
		regions:       perigee.BuiltinRegions(),
		latestDeploys: map[string]*perigee.Function{},
	}
	for i, region := range nodeRegions {
		m := &simNode{
			NodeClaims: perigee.NodeClaims{ID: perigee.NodeID(fmt.Sprintf("%s-%d", region, i)), Region: region},
			world:      w,
			up:         true,
			telemetry:  telemetry{metrics: prometheus.NewRegistry()},
		}
		if i%3 == 0 {
			m.Labels = map[string]string{"disk": "encrypted"}
		}
		w.nodes, w.byID[m.ID] = append(w.nodes, m), m
	}
	for _, m := range w.nodes {
		m.view = w.currentView()
		var err error
		m.gateway, err = edgeproxy.New(edgeproxy.Config{
			Self:   m.ID,
			Region: m.Region,
			View:   func() *perigee.View { return m.view },
			Local:  stubRuntime{m},
			Hops:   stubTransport{m},
			Peer: func(r *http.Request) (perigee.NodeClaims, bool) {
				c, ok := r.Context().Value(peerContextKey{}).(perigee.NodeClaims)
				return c, ok
			},
			Logger:             m.telemetry.logger(),
			AccessLog:          &m.telemetry,
			Spans:              &m.telemetry,
			TraceSample:        1,
			Metrics:            edgeproxy.NewMetrics(m.telemetry.metrics),
			DisableCompression: true,
		})
		if err != nil {
			return nil, err
		}
	}
	return w, nil
}

// currentView returns an up-to-date View in which every function is warm on every node.
func (w *World) currentView() *perigee.View {
	d := perigee.Desired{
		Domain:    "fn.test",
		Functions: map[string]*perigee.Function{},
		Regions:   w.regions,
		Revoked:   map[perigee.NodeID]bool{},
	}
	warm := map[perigee.RevisionID]perigee.Warmth{}
	for name, fn := range w.latestDeploys {
		d.Functions[name] = fn
		warm[fn.Live.ID] = perigee.Warm
	}
	o := &perigee.Observed{Nodes: map[perigee.NodeID]*perigee.Peer{}, At: time.Now()}
	for _, m := range w.nodes {
		state := perigee.NodeAlive
		if !m.up {
			state = perigee.NodeDead
		}
		o.Nodes[m.ID] = &perigee.Peer{
			NodeClaims: m.NodeClaims,
			State:      state,
			Row:        perigee.Row{Node: m.ID, HTTPS: ":443", Sealing: []byte{1}, Revisions: warm},
		}
	}
	return &perigee.View{Desired: perigee.NewDesired(d), Observed: o}
}

// Step performs one random action.
func (w *World) Step() {
	w.Steps++
	m := w.nodes[w.rng.IntN(len(w.nodes))]
	switch n := w.rng.IntN(20); {
	case n < 1:
		w.deploy()
	case n < 4:
		m.view = w.currentView() // the node catches up
	case n < 5:
		m.up = false
	case n < 6:
		m.up = true
	case n < 14:
		w.sendRequest(m)
	case n < 18:
		w.forwardForgedRequest(m)
	default:
		w.checkPlacementDecisions(m)
	}
}

// pickRandom returns a random element.
func pickRandom[T any](w *World, of ...T) T { return of[w.rng.IntN(len(of))] }

// hostCount is the number of host names. The last four functions share two hosts.
const hostCount = functionCount - 2

// deploy creates a function or changes its placement.
func (w *World) deploy() {
	i := w.rng.IntN(functionCount)
	name := fmt.Sprintf("f%d", i)
	w.revisionCount++
	id := perigee.RevisionID(fmt.Sprintf("%012x", w.revisionCount))
	host, path := fmt.Sprintf("h%d.example.com", min(i, hostCount-2+i%2)), "/"
	if i >= hostCount {
		path = "/api"
	}
	p := pickRandom(w,
		perigee.Policy{},
		perigee.Policy{Residency: []string{"eu"}},
		perigee.Policy{Residency: []string{"na"}, Forbid: []string{"sjc"}},
		perigee.Policy{Residency: []string{"fra", "ams"}, Prefer: []string{"ams"}},
		perigee.Policy{Residency: []string{"as", "oc"}, Pin: []string{"syd"}},
		perigee.Policy{Residency: []string{"node:" + string(pickRandom(w, w.nodes...).ID)}},
		perigee.Policy{Residency: []string{"label:disk=encrypted"}, Warm: map[string]int{"fra": 2}},
		perigee.Policy{Residency: []string{"eu"}, Survive: "region", OnUnsatisfiable: "degrade", Max: 3},
		perigee.Policy{Pin: []string{"lon"}},
		perigee.Policy{Forbid: []string{"eu", "nrt"}},
	)
	fn := &perigee.Function{Name: name, Live: &perigee.Revision{ID: id, Manifest: perigee.Manifest{
		Name:      name,
		Placement: p,
		Secrets:   []string{"KEY"},
		Routes:    []perigee.Route{{Host: host, Path: path}},
	}}}
	if old := w.latestDeploys[name]; old != nil {
		fn.History = append(slices.Clone(old.History), old.Live.ID)
	}
	w.latestDeploys[name] = fn
}

// sendRequest sends a randomized client request to a gateway, with or without TLS.
func (w *World) sendRequest(m *simNode) {
	if !m.up || len(w.latestDeploys) == 0 {
		return
	}
	host := fmt.Sprintf("h%d.example.com", w.rng.IntN(hostCount))
	r := httptest.NewRequest(pickRandom(w, "GET", "POST"), "http://"+host+pickRandom(w, "/", "/api", "/api/x"), nil)
	r.URL.Scheme, r.URL.Host = "", ""
	w.fillWithTraceableClientData(r, !w.satisfiesResidency(m.view, host, m.NodeClaims))
	if w.rng.IntN(3) > 0 {
		r.TLS = &tls.ConnectionState{ServerName: host, HandshakeComplete: true}
	}
	switch w.rng.IntN(4) {
	case 0:
		r.Header.Set("Perigee-Force-Region", string(pickRandom(w, nodeRegions...)))
	case 1:
		r.Header.Set("Perigee-Prefer-Region", string(pickRandom(w, nodeRegions...)))
	case 2:
		r.Header.Set("Perigee-Hop-Region", string(pickRandom(w, nodeRegions...)))
		r.Header.Set("Perigee-Client-Region", string(pickRandom(w, nodeRegions...)))
	}
	rec := httptest.NewRecorder()
	m.gateway.ServeHTTP(rec, r)
	if rec.Code >= 300 {
		w.Refused++
	}
	for fn := range m.view.Desired.At(host) {
		if !w.matchesAnyPlace(fn.Policy().Residency, m.NodeClaims) && rec.Code != http.StatusPermanentRedirect && rec.Code != http.StatusMisdirectedRequest {
			w.PlaintextLeaks++
		}
	}
}

// forwardForgedRequest sends a forbidden or forged request or connection to another node.
func (w *World) forwardForgedRequest(from *simNode) {
	to := pickRandom(w, w.nodes...)
	names := slices.Sorted(func(yield func(string) bool) {
		for name := range w.latestDeploys {
			if !yield(name) {
				return
			}
		}
	})
	if !to.up || to == from || len(names) == 0 {
		return
	}
	fn := w.latestDeploys[pickRandom(w, names...)]
	r := httptest.NewRequest("POST", "http://"+fn.Live.Manifest.Routes[0].Host+"/", strings.NewReader("x"))
	known := to.view.Desired.Functions[fn.Name]
	client := w.fillWithTraceableClientData(r, known != nil && !w.matchesAnyPlace(known.Policy().Residency, to.NodeClaims))
	entry := from
	if w.rng.IntN(3) == 0 {
		entry = pickRandom(w, w.nodes...)
	}
	if w.rng.IntN(4) == 0 {
		r.Header.Set("Perigee-Hop-Pass", client+":4711")
	} else {
		for k, v := range map[string]string{
			"Function": fn.Name, "Revision": string(fn.Live.ID), "Entry": string(entry.ID), "Region": string(pickRandom(w, entry.Region, "fra")), "Caller": string(pickRandom(w, nodeRegions...)),
			"Client": client, "Proto": "https", "Id": "0123456789abcdef", "Path": string(entry.ID), "Cold": "1",
		} {
			r.Header.Set("Perigee-Hop-"+k, v)
		}
	}
	res := to.serveHop(from, r, nil)
	if res.refused != "" {
		w.Refused++
	}
	if len(r.Header["Perigee-Hop-Pass"]) > 0 && res.refused == perigee.RefusedNotHere && !w.satisfiesResidency(to.view, r.Host, to.NodeClaims) {
		w.TLSKeyLeaks++ // the node would have accepted the connection if it had an HTTPS listener
	}
}

// checkPlacementDecisions checks the replicas, secret recipients and passthrough targets that a node derives from its
// View.
func (w *World) checkPlacementDecisions(m *simNode) {
	planner := placement.NewPlanner(m.view)
	for _, fn := range m.view.Desired.Functions {
		for _, h := range planner.Plan(fn).Replicas {
			w.PlannedReplicas++
			if !w.allowed(fn.Policy(), w.byID[h].NodeClaims) {
				w.ForbiddenReplicas++
			}
		}
		for _, to := range w.nodes {
			if _, ok := placement.Allowed(fn.Policy(), to.NodeClaims, w.regions); ok {
				w.SecretRecipients++
				if !w.allowed(fn.Policy(), to.NodeClaims) {
					w.SecretLeaks++
				}
			}
		}
	}
	for host := range m.view.Desired.Hosts() {
		for _, to := range w.nodes {
			if _, ok := placement.Terminates(m.view.Desired, host, to.NodeClaims); ok {
				w.TLSTerminators++
				if !w.satisfiesResidency(m.view, host, to.NodeClaims) {
					w.TLSKeyLeaks++
				}
			}
		}
		for _, id := range placement.Terminators(m.view, m.NodeClaims, host, func(perigee.NodeID) (time.Duration, bool) { return 0, false }) {
			if !w.satisfiesResidency(m.view, host, w.byID[id].NodeClaims) {
				w.TLSKeyLeaks++
			}
		}
	}
}
