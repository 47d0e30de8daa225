package gossip

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/netip"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/vfs"
)

const (
	peersName  = "peers.json"
	maxPeers   = 1024             // maximum number of members in the file
	maxFile    = 256 << 10        // file size limit, enough for maxPeers
	peersEvery = 10 * time.Second // minimum interval between writes of the file
	peersOften = time.Hour        // maximum interval between writes, so that "last seen" stays recent after a crash
	lookEvery  = time.Second      // interval between checks of peer states
	aloneEvery = time.Hour        // interval between warnings that no peer responds

	// settleTime is the time that a starting node gets to find its peers before it reports missing ones as dead.
	settleTime = 30 * time.Second
)

// statusAddr is the mesh address from a node's status.
type statusAddr struct {
	addr netip.AddrPort
	left bool
}

// knownPeer is the last known address and state of a peer.
type knownPeer struct {
	addr  netip.AddrPort
	seen  time.Time         // when it was last alive
	state perigee.NodeState // alive, dead or left
}

// knownPeers tracks every peer that this node has seen and that was not removed. It is saved to a file, so that a
// restarted node can find its peers and report how long the dead ones have been down. The data is only a hint.
type knownPeers struct {
	mu    sync.Mutex // guards the fields below
	byID  map[perigee.NodeID]knownPeer
	began time.Time // when Run started; zero before that
}

func (s *knownPeers) get(id perigee.NodeID) knownPeer {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.byID[id]
}

// discoveryDone reports whether this node has run long enough to have found its peers.
func (s *knownPeers) discoveryDone(now time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return !s.began.IsZero() && now.Sub(s.began) > settleTime
}

// addrs returns the peers' last known addresses.
func (s *knownPeers) addrs() (list []netip.AddrPort) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, at := range s.byID {
		list = append(list, at.addr)
	}
	return list
}

// alive counts the peers whose last known state is alive.
func (s *knownPeers) alive() (n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, at := range s.byID {
		if at.state == perigee.NodeAlive {
			n++
		}
	}
	return n
}

// update copies peer states from a View. It returns the nodes that died, left or returned, and whether the file needs
// saving.
func (s *knownPeers) update(v *perigee.View, now time.Time) (news []perigee.NodeID, changed bool) {
	settled := s.discoveryDone(now)
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, p := range v.Observed.Nodes {
		if id == v.Observed.Self {
			continue
		}
		old, met := s.byID[id]
		at := knownPeer{p.Addr, now, p.State}
		if p.State != perigee.NodeAlive && met {
			at.seen = old.seen
		}
		if p.State == perigee.NodeSuspect {
			at.state = perigee.NodeAlive
		}
		if met && at.state != old.state {
			news = append(news, id)
		}
		changed = changed || at.state != old.state || at.addr != old.addr
		s.byID[id] = at
	}
	for id, at := range s.byID {
		switch {
		case v.Desired.Revoked[id]:
			delete(s.byID, id)
			changed = true
		case settled && at.state == perigee.NodeAlive && v.Observed.Nodes[id] == nil: // it died while this node was off
			at.state = perigee.NodeDead
			s.byID[id] = at
			news, changed = append(news, id), true
		}
	}
	slices.Sort(news)
	return news, changed
}

// peersLoop tracks peer addresses, logs state changes and saves peers.json.
func (g *Gossip) peersLoop(ctx context.Context) {
	g.seen.mu.Lock()
	g.seen.began = time.Now()
	g.seen.mu.Unlock()
	save := func() {
		if err := savePeers(g.conf.FS, g.conf.Dir, &g.seen); err != nil {
			g.logger.Warn("failed to save last known peers", "err", err)
		}
	}
	dirty, written, told := false, time.Time{}, time.Time{}
	for ctx.Err() == nil {
		wait(ctx, lookEvery)
		now := time.Now()
		news, changed := g.seen.update(g.View(), now)
		for _, id := range news {
			g.logState(id)
		}
		if known := g.seen.addrs(); len(known) > 0 && g.seen.alive() == 0 && g.seen.discoveryDone(now) && now.Sub(told) >= aloneEvery {
			g.logger.Warn("no other node answers at its last known address: start the other nodes or, if their addresses changed, add one to peers in node.toml", "addrs", known[:min(len(known), joinConcurrency)])
			told = now
		}
		dirty = dirty || changed
		if since := now.Sub(written); dirty && since >= peersEvery || since >= peersOften {
			save()
			dirty, written = false, now
		}
	}
	if dirty {
		save()
	}
}

// logState logs that a peer died, left or returned.
func (g *Gossip) logState(id perigee.NodeID) {
	at := g.seen.get(id)
	switch at.state {
	case perigee.NodeDead:
		g.logger.Warn("node died", "peer", id, "addr", at.addr, "seen", at.seen)
	case perigee.NodeLeft:
		g.logger.Info("node left", "peer", id, "addr", at.addr)
	default:
		g.logger.Info("node came back", "peer", id, "addr", at.addr)
	}
}

// savedPeers is the format of peers.json.
type savedPeers struct {
	Version int                               `json:"version"`
	At      time.Time                         `json:"at,omitzero"` // when the live peers were last seen
	Peers   map[perigee.NodeID]netip.AddrPort `json:"peers"`
	Gone    map[perigee.NodeID]savedDownPeer  `json:"gone,omitempty"`
}

// savedDownPeer is a node that died or left.
type savedDownPeer struct {
	Seen time.Time `json:"seen"`
	Left bool      `json:"left,omitempty"`
}

// loadPeers reads peers.json. A missing file is not an error.
func loadPeers(fsys vfs.FS, dir string) (map[perigee.NodeID]knownPeer, error) {
	byID := map[perigee.NodeID]knownPeer{}
	name := filepath.Join(dir, peersName)
	b, err := vfs.ReadFile(fsys, name, maxFile)
	if vfs.NotExist(err) {
		return byID, nil
	}
	if err != nil {
		return byID, fmt.Errorf("read last known peers: %w", err)
	}
	var s savedPeers
	if err := json.Unmarshal(b, &s); err != nil {
		return byID, fmt.Errorf("read last known peers: %s: %w", name, err)
	}
	if s.Version != 1 || len(s.Peers) > maxPeers {
		return byID, fmt.Errorf("read last known peers: %s has version %d and %d peers", name, s.Version, len(s.Peers))
	}
	for id, addr := range s.Peers {
		at := knownPeer{addr, s.At, perigee.NodeAlive}
		if gone, ok := s.Gone[id]; ok {
			at.seen, at.state = gone.Seen, perigee.NodeDead
			if gone.Left {
				at.state = perigee.NodeLeft
			}
		}
		if addr.IsValid() {
			byID[id] = at
		}
	}
	return byID, nil
}

// savePeers replaces peers.json, keeping the maxPeers most recently seen nodes.
func savePeers(fsys vfs.FS, dir string, seen *knownPeers) error {
	seen.mu.Lock()
	byID := maps.Clone(seen.byID)
	seen.mu.Unlock()
	ids := slices.SortedFunc(maps.Keys(byID), func(a, b perigee.NodeID) int {
		return cmp.Or(byID[b].seen.Compare(byID[a].seen), cmp.Compare(a, b))
	})
	s := savedPeers{Version: 1, Peers: map[perigee.NodeID]netip.AddrPort{}, Gone: map[perigee.NodeID]savedDownPeer{}}
	for _, id := range ids[:min(len(ids), maxPeers)] {
		at := byID[id]
		s.Peers[id] = at.addr
		if at.state == perigee.NodeAlive {
			s.At = at.seen
		} else {
			s.Gone[id] = savedDownPeer{at.seen, at.state == perigee.NodeLeft}
		}
	}
	b, err := json.MarshalIndent(s, "", "  ")
	if err != nil {
		return fmt.Errorf("write last known peers: %w", err)
	}
	if err := vfs.Replace(fsys, filepath.Join(dir, peersName), b); err != nil {
		return fmt.Errorf("write last known peers: %w", err)
	}
	return nil
}
