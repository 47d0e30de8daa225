package gossip

import (
	"bytes"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/internal/sys/vfs/simdisk"
)

func TestPeersFileRoundTripsAndReadsOldFormat(t *testing.T) {
	sim := simdisk.New()
	if got, err := loadPeers(sim, "/s"); err != nil || len(got) != 0 {
		t.Errorf("no file: %v, %v", got, err)
	}
	at := time.Date(2026, 1, 31, 12, 0, 0, 0, time.UTC)
	want := knownPeers{byID: map[perigee.NodeID]knownPeer{
		"a-1": {addrOf("a-1"), at, perigee.NodeAlive},
		"b-1": {netip.MustParseAddrPort("[2001:db8::1]:7443"), at.Add(-time.Hour), perigee.NodeDead},
		"c-1": {addrOf("c-1"), at.Add(-time.Minute), perigee.NodeLeft},
	}}
	if err := sim.MkdirAll("/s"); err != nil {
		t.Fatal(err)
	}
	if err := savePeers(sim, "/s", &want, 0); err != nil {
		t.Fatal(err)
	}
	if got, err := loadPeers(sim, "/s"); err != nil || fmt.Sprint(got) != fmt.Sprint(want.byID) {
		t.Errorf("loaded %v, %v, want %v", got, err, want.byID)
	}
	sim.Put("/s/"+peersFileName, []byte(`{"version":1,"peers":{"a-1":"192.0.2.1:7443"}}`)) // as the first release wrote it
	if got, err := loadPeers(sim, "/s"); err != nil || got["a-1"].addr.String() != "192.0.2.1:7443" || got["a-1"].state != perigee.NodeAlive {
		t.Errorf("the first release's file: %v, %v", got, err)
	}
	many := knownPeers{byID: map[perigee.NodeID]knownPeer{}}
	for i := range 2 * maxSavedPeers {
		id := perigee.NodeID(fmt.Sprintf("node-with-a-name-of-average-length-%d", i))
		many.byID[id] = knownPeer{netip.MustParseAddrPort("[2001:db8:1111:2222:3333:4444:5555:6666]:65535"), at, perigee.NodeDead}
	}
	if err := savePeers(sim, "/s", &many, 0); err != nil {
		t.Fatal(err)
	}
	if got, err := loadPeers(sim, "/s"); err != nil || len(got) != maxSavedPeers {
		t.Errorf("of many peers %d are loaded, %v", len(got), err)
	}
	for _, bad := range []string{"", "{", `{"version":2}`, `{"version":1,"peers":{"a":"nowhere"}}`, strings.Repeat(" ", maxPeersFileBytes+1)} {
		sim.Put("/s/"+peersFileName, []byte(bad))
		if got, err := loadPeers(sim, "/s"); err == nil {
			t.Errorf("a file of %.20q loads as %v", bad, got)
		}
	}
	w := newWorld(t)
	n := w.node("fra-1", "fra")
	n.conf.FS.(*simdisk.Disk).Put("/state/"+peersFileName, []byte("garbage"))
	n.conf.Logger = slog.New(slog.DiscardHandler)
	if _, err := New(n.conf); err != nil {
		t.Errorf("New with a bad file of peers: %v", err)
	}
}

// logged is a log that can be read while it is written.
type logged struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *logged) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(b)
}

func (l *logged) count(text string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Count(l.b.String(), text)
}

// A node dies, the others restart, and an operator removes it. The test checks what Members reports at each step.
func TestMemberListStillShowsDeadAndRemovedNodesAfterRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		var log logged
		nodes := w.fleet(2)
		first := nodes[0]
		victim := w.node("syd-1", "syd", seeds(addrOf("fra-1")))
		victim.start()
		first.submit(t, append(w.joined("token 1", "wdc-1", "wdc-1"), w.joined("token 2", "syd-1", "syd-1")...)...)
		within(t, 20*time.Second, "all see all", func() bool { return allAlive(append(nodes, victim)...) })
		find := func(n *testNode, id perigee.NodeID) Member {
			for _, m := range n.Members() {
				if m.ID == id {
					return m
				}
			}
			return Member{Peer: &perigee.Peer{}}
		}
		backoff.Sleep(t.Context(), time.Minute)
		victim.stop(t)
		died := time.Now()
		within(t, 10*time.Second, "all notice", func() bool { return stateOf(first, "syd-1") == perigee.NodeDead })
		backoff.Sleep(t.Context(), minPeersSaveInterval+time.Second)
		for i, n := range nodes {
			n.stop(t)
			n.conf.Logger = slog.New(slog.NewTextHandler(&log, nil))
			nodes[i] = n.again(w)
			nodes[i].start()
		}
		first = nodes[0]
		within(t, 20*time.Second, "the two that are left find each other", func() bool { return allAlive(nodes...) })
		m := find(first, "syd-1")
		if m.State != perigee.NodeDead || m.Region != "fra" || m.Addr != addrOf("syd-1") || m.Seen.Sub(died).Abs() > 5*time.Second {
			t.Errorf("the dead node is %+v, seen %v; it died at %v", m.Peer, m.Seen, died)
		}
		if len(first.Members()) != 3 {
			t.Errorf("%d members, want 3", len(first.Members()))
		}
		backoff.Sleep(t.Context(), time.Minute)

		victim = victim.again(w)
		victim.start()
		within(t, 20*time.Second, "it is back", func() bool { return allAlive(append(nodes, victim)...) })
		backoff.Sleep(t.Context(), 5*time.Second)
		if err := victim.Leave(t.Context()); err != nil {
			t.Error(err)
		}
		victim.stop(t)
		backoff.Sleep(t.Context(), deadNodeRetention+time.Minute) // longer than the View lists a dead node
		if m := find(first, "syd-1"); m.State != perigee.NodeLeft {
			t.Errorf("a node that left is %q", m.State)
		}
		if back, left := log.count("node is reachable again"), log.count("node left"); back != 2 || left != 2 || log.count("node died") != 0 || log.count("peer=syd-1") != 4 {
			t.Errorf("two nodes logged that it came back %d times and that it left %d times:\n%s", back, left, log.b.String())
		}
		first.submit(t, w.sign("operator", nil, &record.Revoke{Node: "syd-1"}))
		backoff.Sleep(t.Context(), 5*time.Second)
		if m := find(nodes[1], "syd-1"); m.ID != "" || slices.Contains(nodes[1].unconnectedAddrs(), addrOf("syd-1")) {
			t.Errorf("a removed node is a member: %+v, or called: %v", m, nodes[1].unconnectedAddrs())
		}
		stopAll(t, nodes...)
	})
}

// TestSecondMachineWithCopyOfNodeDirectoryIsDetected starts a second machine with a copy of a node's directory.
func TestSecondMachineWithCopyOfNodeDirectoryIsDetected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		nodes := w.fleet(4)
		within(t, 20*time.Second, "all see all", func() bool { return allAlive(nodes...) })
		twin := func() string { return nodes[2].View().Observed.Nodes["wdc-1"].Twin }

		nodes[1].stop(t) // a quick restart must not look like a clone
		nodes[1] = nodes[1].again(w)
		nodes[1].start()
		within(t, 20*time.Second, "it is back", func() bool { return allAlive(nodes...) })
		backoff.Sleep(t.Context(), time.Minute)
		if twin() != "" {
			t.Errorf("a node that started again has a twin at %s", twin())
		}

		before := nodes[1].port
		second := nodes[1].moved(w, netip.MustParseAddrPort("10.77.7.7:7443"))
		second.start()
		took := within(t, time.Minute, "others know that it runs twice", func() bool { return twin() != "" })
		t.Logf("known after %s", took)
		from := nodes[2].View().Observed.Nodes["wdc-1"].Incarnation
		backoff.Sleep(t.Context(), time.Minute)
		if n := nodes[2].View().Observed.Nodes["wdc-1"].Incarnation - from; n > 120 {
			t.Errorf("the two outrun each other %d times a minute", n)
		} else {
			t.Logf("they outrun each other %d times a minute", n)
		}
		if got := twin(); got != before.addr.String() && got != second.port.addr.String() {
			t.Errorf("its twin is at %s", got)
		}
		second.stop(t)
		within(t, clonedNodeTimeout+time.Minute, "one is left", func() bool { return twin() == "" && allAlive(nodes...) })
		stopAll(t, nodes...)
	})
}
