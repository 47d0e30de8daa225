// Package storagetest runs nodes that have only their storage, for the tests of a kind of storage. They talk HTTP/2 over
// loopback, whose streams go both ways like those between real nodes.
package storagetest

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/internal/sys/clustertime"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/internal/test/viewtest"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/kv"
)

// Cluster is a set of nodes that share one View. Set its fields before the first Start.
type Cluster struct {
	*viewtest.Shared

	Dir      string // has a directory for each node
	Upgrades bool   // a node may be started again while it runs; Dir must then be short enough for a Unix socket
	Logger   *slog.Logger
	DiskFull atomic.Bool       // of all nodes; may change at any time
	Clock    clustertime.Clock // of all nodes; trusted at first

	// Configure may change the configuration of each node as it starts. It is optional.
	Configure func(*group.Config)

	// Delay returns the one-way latency of a new request. If it is set, the nodes talk through memory instead of sockets, and a
	// request's host is the ID of its node.
	Delay func(from, to perigee.NodeID) time.Duration

	// Send and Serve see each request between nodes, and may fail or change it.
	Send  func(next http.RoundTripper, r *http.Request) (*http.Response, error)
	Serve func(next http.Handler, w http.ResponseWriter, r *http.Request)

	t       testing.TB
	running sync.Map // by ID: its latest *process
}

// Node is the storage of one node: its groups, in which buckets are registered.
type Node struct {
	*kv.Service
	Groups *group.Service
}

// Open returns a Node that belongs to no Cluster. It starts nothing.
func Open(c group.Config) *Node {
	groups := group.New(c)
	return &Node{kv.New(groups, kv.Config{}), groups}
}

// Close stops the replicas and closes their files.
func (n *Node) Close() {
	n.Groups.Close()
	n.Service.Close()
}

type process struct {
	state   *Node
	ctx     context.Context // done once the process stops
	handler http.Handler
	server  *httptest.Server // nil with Cluster.Delay
	stop    func()
}

// New returns a cluster with one function. The nodes are in its View, but have not been started.
func New(t testing.TB, m perigee.Manifest, nodes ...perigee.NodeID) *Cluster {
	c := &Cluster{
		Shared: viewtest.New(m),
		Dir:    t.TempDir(),
		Logger: slog.New(slog.DiscardHandler),
		Send:   http.RoundTripper.RoundTrip,
		Serve:  http.Handler.ServeHTTP,
		t:      t,
	}
	c.AddNodes(feature.Level, nodes...)
	c.Clock.Set(clustertime.Trusted, 0, time.Now())
	return c
}

// Start runs a node of the View until Stop or the end of the test. attach registers the kind of storage under test, and
// returns the function that closes it, or nil.
func (c *Cluster) Start(id perigee.NodeID, attach func(*group.Service) (detach func())) *Node {
	p, mux := &process{state: Open(c.config(id))}, http.NewServeMux()
	detach := attach(p.state.Groups)
	p.state.Groups.Handle(mux)
	p.handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { c.Serve(mux, w, r) })
	if c.Delay == nil {
		p.server = httptest.NewUnstartedServer(p.handler)
		p.server.EnableHTTP2, p.server.Config.ErrorLog = true, slog.NewLogLogger(slog.DiscardHandler, slog.LevelError)
		p.server.StartTLS()
	}
	ctx, cancel := context.WithCancel(context.Background())
	p.ctx = ctx
	var running sync.WaitGroup
	p.stop = sync.OnceFunc(func() {
		c.running.CompareAndDelete(id, p)
		cancel()
		running.Wait()
		if detach != nil {
			detach()
		}
		p.state.Close()
		if p.server != nil {
			p.server.Config.Close()
		}
	})
	c.t.Cleanup(p.stop)
	c.running.Store(id, p)
	running.Go(func() { _ = p.state.Groups.Run(ctx) })
	return p.state
}

func (c *Cluster) config(id perigee.NodeID) group.Config {
	connect := func(to perigee.NodeID) http.RoundTripper { return link{c, id, to} }
	cfg := group.Config{
		Dir:     filepath.Join(c.Dir, string(id)),
		Self:    c.View().Observed.Nodes[id].NodeClaims,
		View:    c.View,
		Watch:   c.Watch,
		Control: connect,
		Bulk:    connect,
		Full:    c.CheckSpace,
		Logger:  c.Logger,
		Clock:   &c.Clock,
		Peer: func(r *http.Request) (perigee.NodeClaims, bool) {
			return c.View().Observed.Nodes[perigee.NodeID(r.Header.Get("From"))].NodeClaims, true
		},
		Claim: func(_ context.Context, function string, number uint64, standby perigee.NodeID) error {
			c.Claim(function, &perigee.Primary{Node: id, Number: number, Standby: standby, Since: time.Now()})
			return nil
		},
		ClaimCell: func(_ context.Context, key perigee.CellKey, h perigee.Primary) error {
			h.Node, h.Since = id, time.Now()
			c.ClaimCell(key, &h)
			return nil
		},
	}
	if c.Upgrades {
		cfg.Socket = cfg.Dir + ".sock"
	}
	if c.Configure != nil {
		c.Configure(&cfg)
	}
	return cfg
}

// Stop ends a node without telling the others.
func (c *Cluster) Stop(id perigee.NodeID) { c.process(id).stop() }

// Address returns the host to which the requests for a node go, or "" if it does not run.
func (c *Cluster) Address(id perigee.NodeID) string {
	if c.process(id) == nil {
		return ""
	}
	return c.process(id).server.Listener.Addr().String()
}

// CheckSpace fails while DiskFull is set.
func (c *Cluster) CheckSpace() error {
	if c.DiskFull.Load() {
		return errors.New("no room")
	}
	return nil
}

// AwaitMajority waits until a function's storage, or a cell such as chat@3, can fail over.
func (c *Cluster) AwaitMajority(function string) {
	c.t.Helper()
	poll.NoError(c.t, time.Minute, "three voters", func() error {
		h := group.KeyNamed(function).LatestPrimary(c.View())
		if h == nil || c.process(h.Node) == nil {
			return fmt.Errorf("the primary does not run: %+v", h)
		}
		r, err := c.process(h.Node).state.Groups.Replication(c.t.Context(), group.KeyNamed(function))
		if err != nil || r.Changing || r.Guarantee != perigee.GuaranteeMajority {
			return fmt.Errorf("%+v, %v", r, err)
		}
		return nil
	})
}

func (c *Cluster) process(id perigee.NodeID) *process {
	entry, _ := c.running.Load(id)
	p, _ := entry.(*process)
	return p
}

// link is the connection from one node to another.
type link struct {
	cluster  *Cluster
	from, to perigee.NodeID
}

// RoundTrip implements http.RoundTripper.
func (l link) RoundTrip(r *http.Request) (*http.Response, error) {
	from, to := l.cluster.process(l.from), l.cluster.process(l.to)
	if from == nil || to == nil {
		if r.Body != nil {
			r.Body.Close()
		}
		return nil, fmt.Errorf("%s is silent", l.to)
	}
	r = r.Clone(r.Context())
	if r.Header == nil {
		r.Header = http.Header{}
	}
	r.Header.Set("From", string(l.from))
	if to.server == nil {
		r.URL.Host = string(l.to)
		return l.cluster.Send(memoryTransport{from, to, l.cluster.Delay(l.from, l.to)}, r)
	}
	r.URL.Scheme, r.URL.Host = "https", to.server.Listener.Addr().String()
	return l.cluster.Send(to.server.Client().Transport, r)
}

// EndPreviewByWrongClock makes a function seem to be a preview that has ended, and then corrects the clocks.
func (c *Cluster) EndPreviewByWrongClock(function string) {
	functions := c.View().Desired.Functions
	c.Clock.Set(clustertime.Disputed, 0, time.Now())
	c.Change(func(d *perigee.Desired, _ *perigee.Observed) {
		d.Functions, d.EndedPreviews = nil, map[string]time.Time{function: time.Now().Add(time.Hour)}
	})
	time.Sleep(300 * time.Millisecond) // Upkeep that does nothing shows nothing. If it is late, the test passes too.
	c.Change(func(d *perigee.Desired, _ *perigee.Observed) { d.Functions, d.EndedPreviews = functions, nil })
	c.Clock.Set(clustertime.Trusted, 0, time.Now())
}
