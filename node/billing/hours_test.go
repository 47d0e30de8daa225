package billing

import (
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/sys/vfs/simdisk"
	"github.com/perigee-edge/perigee/node/billing/usage"
	"github.com/perigee-edge/perigee/node/peercall"
)

// cluster is a set of nodes whose control connections are function calls.
type cluster struct {
	t       *testing.T
	nodes   map[perigee.NodeID]*member
	latency time.Duration // the round-trip time of a call
	silent  atomic.Value  // the perigee.NodeID of a node that does not respond but is not known to be down
}

type member struct {
	*Hours
	table *usage.Table
	mux   atomic.Pointer[http.ServeMux]
	down  atomic.Bool
}

func newCluster(t *testing.T, now time.Time, ids ...perigee.NodeID) *cluster {
	c := &cluster{t: t, nodes: map[perigee.NodeID]*member{}}
	for _, id := range ids {
		c.start(id, now)
	}
	return c
}

// start starts a node without any data.
func (c *cluster) start(id perigee.NodeID, now time.Time) {
	c.t.Helper()
	dir := c.t.TempDir()
	table, _, err := usage.Open(filepath.Join(dir, "usage"), usage.Config{Rows: 20, Now: now})
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() { table.Close() })
	kept, err := usage.OpenHistory(simdisk.New(), "/hours", id, table, now)
	if err != nil {
		c.t.Fatal(err)
	}
	m := &member{table: table, Hours: &Hours{Self: id, Kept: kept, Members: c.members, To: c.to, Log: slog.New(slog.DiscardHandler)}}
	m.serve()
	c.nodes[id] = m
}

// serve replaces the handler with which a node responds to its peers.
func (m *member) serve() {
	mux := http.NewServeMux()
	defer m.mux.Store(mux)
	m.Control(mux, func(h http.Handler) http.Handler { return h })
}

func (c *cluster) members() (out []gossip.Member) {
	for id, m := range c.nodes {
		p := &perigee.Peer{NodeClaims: perigee.NodeClaims{ID: id}, State: perigee.NodeAlive}
		if m.down.Load() {
			p.State = perigee.NodeDead
		}
		out = append(out, gossip.Member{Peer: p})
	}
	return out
}

type roundTrip func(*http.Request) (*http.Response, error)

func (f roundTrip) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

func (c *cluster) to(id perigee.NodeID) http.RoundTripper { return c.from("", id) }

// from is the control connection of one node to another.
func (c *cluster) from(self, id perigee.NodeID) http.RoundTripper {
	return roundTrip(func(r *http.Request) (*http.Response, error) {
		time.Sleep(c.latency)
		m := c.nodes[id]
		if m == nil || m.down.Load() || id == c.silent.Load() {
			return nil, errors.New("no answer")
		}
		w := httptest.NewRecorder()
		m.mux.Load().ServeHTTP(w, peercall.WithPeer(r, perigee.NodeClaims{ID: self}))
		return w.Result(), nil
	})
}

// handOver runs each node's periodic replication of usage.
func (c *cluster) handOver(now time.Time) {
	c.t.Helper()
	for _, m := range c.nodes {
		if m.down.Load() {
			continue
		}
		if err := m.Kept.Save(now); err != nil {
			c.t.Fatal(err)
		}
		m.HandOver(c.t.Context(), now)
	}
}

// One node dies permanently after its hours were closed, and then another.
func TestUsageOfDeadNodeIsKeptAndCountedOnce(t *testing.T) {
	now := time.Now().UTC().Truncate(time.Hour).Add(-30 * 24 * time.Hour)
	from := now
	c := newCluster(t, now, "fra-1", "fra-2", "wdc-1", "syd-1", "sao-1")
	total := uint64(0)
	for hour := range 4 {
		for id, m := range c.nodes {
			for i := range 3 {
				total++
				m.table.Add(usage.Key{Function: fmt.Sprint("f", i), Region: perigee.Region(id)}, &usage.Counts{Requests: 1, Fuel: uint64(hour)}, now)
			}
		}
		now = now.Add(time.Hour)
		c.handOver(now)
	}
	check := func(what string, missing int) {
		t.Helper()
		for id, m := range c.nodes {
			if m.down.Load() {
				continue
			}
			report := m.Report(t.Context(), from, now, false)
			var sum usage.Counts
			for i := range report.Rows {
				sum.Plus(&report.Rows[i].Counts)
			}
			if sum.Requests != total || len(report.Missing) != missing {
				t.Errorf("%s, asked %s: %d requests, want %d; missing: %v", what, id, sum.Requests, total, report.Missing)
			}
		}
	}
	check("all are there", 0)
	c.nodes["fra-1"].down.Store(true)
	check("one is dead", 1)
	delete(c.nodes, "fra-1")
	check("one was removed", 0)
	c.nodes["syd-1"].table.Add(usage.Key{Function: "f"}, &usage.Counts{Requests: 1}, now)
	total++
	c.nodes["syd-1"].Leave(t.Context(), now)
	c.nodes["syd-1"].down.Store(true)
	now = now.Add(time.Hour)
	check("one has stopped amid an hour", 1)
	c.nodes["syd-1"].down.Store(false)
	c.handOver(now) // its hours get two copies again
	for _, id := range usageReplicaNodes("fra-1", []perigee.NodeID{"fra-2", "wdc-1", "syd-1", "sao-1"})[:1] {
		c.start(id, now) // one node loses its disk
	}
	check("a copy was lost", 0)
	c.handOver(now)
	check("a node got its own hours back", 0)
	names, err := c.nodes["wdc-1"].Kept.Names("wdc-1", time.Time{}, time.Time{})
	if err != nil || len(names) != 4 {
		t.Errorf("wdc-1 has its hours %q, %v", names, err)
	}
}

func TestMostUsageDataStaysOnSameNodesWhenOneNodeLeaves(t *testing.T) {
	var all []perigee.NodeID
	for i := range 50 {
		all = append(all, perigee.NodeID(fmt.Sprint("node-", i)))
	}
	moved := 0
	for _, node := range all {
		before, after := usageReplicaNodes(node, all), usageReplicaNodes(node, all[1:])
		if len(before) != usageReplicaCount+1 || !slices.Contains(before, node) {
			t.Fatalf("the hours of %s are on %v", node, before)
		}
		if !slices.Equal(before, after) {
			moved++
		}
	}
	if moved > 10 {
		t.Errorf("the hours of %d of 50 nodes move when one leaves", moved)
	}
}
