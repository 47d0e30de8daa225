package node

import (
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
)

const (
	metricsScrapeTimeout = 10 * time.Second // the default scrape timeout of Prometheus
	maxConcurrentScrapes = 4

	// startupSyncTimeout is how long a restarted node waits to compare its cluster metadata with a peer. After that it serves
	// from its own copy, because all peers may be down.
	startupSyncTimeout = 5 * time.Second
)

// healthHandler serves the monitoring endpoints on the admin listener:
//
//	/livez    200 while the process is running
//	/readyz   200 if the node should receive traffic, otherwise 503 and the reason; also mentions a full disk and isolation
//	/meshz    like /readyz, but also 503 while the node is cut off from most of its peers
//	/metrics  Prometheus metrics, listed in docs/reference/metrics.md
func (n *Node) healthHandler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /livez", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "ok") })
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, _ *http.Request) {
		if err := n.checkReady(); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		fmt.Fprintln(w, "ok")
		if trouble := n.disk.Trouble(); trouble != "" { // a node with a full disk is still ready
			fmt.Fprintln(w, "disk", trouble)
		}
		if err := checkMesh(n.ID(), n.gossip.Members()); err != nil { // this node may be the last survivor
			fmt.Fprintln(w, err)
		}
	})
	mux.HandleFunc("GET /meshz", func(w http.ResponseWriter, _ *http.Request) {
		if err := errors.Join(n.checkReady(), checkMesh(n.ID(), n.gossip.Members())); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		fmt.Fprintln(w, "ok")
	})
	mux.Handle("GET /metrics", promhttp.HandlerFor(n.metricsRegistry, promhttp.HandlerOpts{
		ErrorLog:            slog.NewLogLogger(n.log.Handler(), slog.LevelWarn),
		Timeout:             metricsScrapeTimeout,
		MaxRequestsInFlight: maxConcurrentScrapes,
	}))
	return mux
}

// checkMesh returns an error if a node reaches no peer, or is in a minority. Members that were stopped on purpose do not count.
func checkMesh(self perigee.NodeID, members []gossip.Member) error {
	peers, reached := 0, 0
	for _, m := range members {
		if m.ID == self || m.State == perigee.NodeLeft {
			continue
		}
		peers++
		if m.State == perigee.NodeAlive {
			reached++
		}
	}
	if (peers > 0 && reached == 0) || 2*(reached+1) < peers+1 {
		return fmt.Errorf("isolated: this node reaches %d of %d peers", reached, peers)
	}
	return nil
}

// readiness holds the readiness state that cannot be derived from the View.
type readiness struct {
	mu              sync.Mutex // guards the fields below
	startedAt       time.Time  // when Run was called; zero before that
	startupComplete bool       // startup is complete
	drainingSince   time.Time  // zero while the node is in service
}

func (r *readiness) markStarted(now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.startedAt = now
}

// markDraining returns the time of its first call.
func (r *readiness) markDraining() time.Time {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.drainingSince.IsZero() {
		r.drainingSince = time.Now()
	}
	return r.drainingSince
}

// checkReady returns an error if the node should not receive traffic.
//
// The node must load all its planned functions once, at startup. Later deploys do not affect readiness, because a new
// revision is warm on some node before it goes live and requests are routed there. A revision that fails to load, or
// that no node has, does not affect readiness either, since that would take the node's other functions out of service.
func (n *Node) checkReady() error {
	v := n.View()
	n.readiness.mu.Lock()
	defer n.readiness.mu.Unlock()
	switch r := &n.readiness; {
	case r.startedAt.IsZero():
		return errors.New("starting")
	case !r.drainingSince.IsZero():
		return errors.New("draining")
	case v.Desired.Revoked[n.ID()]:
		return ErrRemoved
	case time.Now().After(n.membership.Identity.Expires()):
		return errors.New("this node's certificate has expired and no signer has renewed it yet")
	case r.startupComplete:
		return nil
	}
	if err := n.checkStartup(v); err != nil {
		return err
	}
	n.readiness.startupComplete = true
	return nil
}

// checkStartup returns an error that describes the unfinished startup step, if there is one.
func (n *Node) checkStartup(v *perigee.View) error {
	if n.seedFile.Joined() && !n.hasMembershipRecord() {
		return errors.New("cluster metadata has not arrived yet")
	}
	if time.Since(n.readiness.startedAt) < startupSyncTimeout {
		switch {
		case n.cfg.Predecessor == nil && !metadataInSync(v):
			return errors.New("cluster metadata is not in sync with any other node yet")
		case n.cfg.Predecessor != nil && !n.gossip.Found(): // metadata is current, but forwarding needs the peers
			return errors.New("this node has not discovered all other nodes yet")
		}
	}
	if done, of, missing := n.countLoadedFunctions(v); missing != nil {
		return fmt.Errorf("%d of %d functions are loaded: %w", done, of, missing)
	}
	return nil
}

// countLoadedFunctions counts the planned functions that are ready on this node. The error names one that is not.
func (n *Node) countLoadedFunctions(v *perigee.View) (loaded, total int, missing error) {
	plans := n.plans.At(v)
	var shown map[perigee.RevisionID]perigee.Warmth // taken from the View, which routing uses
	if self := v.Observed.Nodes[n.ID()]; self != nil {
		shown = self.Revisions
	}
	for name, fn := range v.Desired.Functions {
		if fn = n.rollouts.On(v, fn, n.ID()); fn == nil {
			continue
		}
		id, want := fn.Live.ID, n.replicator.Wanted(v, fn, plans.Plan(fn))
		if want == perigee.Absent {
			continue
		}
		total++
		if shown[id] < want && n.replicator.LastError(id) == nil && !n.isCodeMissing(v, fn.Live) {
			missing = fmt.Errorf("function %s is not %s here yet", name, want)
		} else {
			loaded++
		}
	}
	return loaded, total, missing
}

// isCodeMissing reports whether no running node has a revision's bundle. It may be lost, or take days to come from a backup.
// Except after a restore, the peers first get time to say what they have.
func (n *Node) isCodeMissing(v *perigee.View, rev *perigee.Revision) bool {
	peersAreKnown := n.membership.Epoch > 1 || time.Since(n.readiness.startedAt) >= startupSyncTimeout
	return peersAreKnown && !n.restores.BundleAvailable(v, rev)
}

// hasMembershipRecord reports whether this node has received its own membership record.
func (n *Node) hasMembershipRecord() bool { return n.gossip.NameKey(n.ID()) != nil }

// metadataInSync reports whether some peer has the same cluster metadata, or there are no peers.
func metadataInSync(v *perigee.View) bool {
	alone := true
	for id, p := range v.Observed.Nodes {
		if id == v.Observed.Self {
			continue
		}
		alone = false
		if p.State == perigee.NodeAlive && p.Digest == v.Desired.Digest {
			return true
		}
	}
	return alone
}
