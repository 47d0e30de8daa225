// Package replica replicates databases with Raft, one group per database. It decides nothing about placement: the caller
// says which nodes a group should use, and the group's leader changes the membership step by step.
//
// A Host holds one node's replicas. Each replica has one goroutine, which owns its Raft state and is the only writer of
// its database. The Host owns those goroutines and the ones that talk to peers, and Close ends them all. All groups share
// one control stream per peer, and each has its own stream for entries while it writes. A group without work stops its
// timers and its goroutine, and relies on the Hosts' pings to notice a failed leader and to renew its lease (lease.go).
// Such groups take turns to elect a new one (turns.go). After a start, the replicas in use are opened first (unopened.go).
//
// A replica chooses a random member ID when it is created and stores it with its log. A node that loses its files
// therefore rejoins as a new member, and cannot vote twice in one term. A node that starts from an old copy of its files
// keeps its ID; witness.go, lineage.go and fork.go detect that.
//
// The Host's directory contains groups/NAME.N for each replica, aside/NAME.N for replicas of superseded groups
// and forks, damaged/NAME.N for replicas that were abandoned as corrupt, and tmp/ for databases under
// construction. Beside them are marks.json (witness.go) and repairs.json (repairs.go). The sibling directory DIR.ahead is
// described in ahead.go.
// Read replicas, which are not members of their groups, are in tmp/ too (readreplica.go).
package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/clustertime"
	"github.com/perigee-edge/perigee/internal/sys/machine"
	"github.com/perigee-edge/perigee/storage/store"
)

// Config holds the dependencies of a Host.
type Config struct {
	Dir  string // the caller ensures that no other process uses it
	Self perigee.NodeID

	// Call runs Serve on another node's Host, and streams body to it.
	Call func(ctx context.Context, to perigee.NodeID, kind CallKind, name string, body io.Reader) ([]byte, error)
	// Plan returns the membership that a group should have. The leader calls it from the group's goroutine, about once a
	// second while the group is awake, and after Replan.
	Plan func(name string, s Status) Target
	// Changed is called when a replica has been opened, or its leader, members or settings have changed. It must not block.
	Changed func(name string)
	// Allows reports whether a node may hold a replica. A replica with data ignores other nodes unless they are members.
	// Optional.
	Allows func(name string, node perigee.NodeID) bool
	// Up reports whether other means than the Hosts' pings show a node to be running. Optional.
	Up func(node perigee.NodeID) bool
	// Resists reports whether a replica refuses to give way to a group with a higher ID. Optional.
	Resists func(name string, s Status, group uint64) bool
	// Forking may edit a copy that Promote or Reinstate turns into the group with an ID. wasAside is set if the copy is
	// intact, but was out of service. Optional.
	Forking func(name string, group uint64, wasAside bool, tx *store.Tx)
	// Leaving reports that this node should not become a leader, because it is stopping or starting. Optional.
	Leaving func() bool
	// Urgent reports that a group is in use even without calls of Group.Hasten. Optional.
	Urgent func(name string) bool
	// Clock dates the commands. Optional.
	Clock *clustertime.Clock
	// Full returns an error while the disk is short of space. Optional.
	Full func() error
	// Disk returns the speed of the disk, which pings pass on to the peers. It must not block. Optional.
	Disk func() machine.DiskSpeed
	// Leases reports whether the leader of a database keeps a lease for reads. It is called like Plan, and for each leased read.
	// Optional.
	Leases func(name string) bool
	// HasTwin reports that another machine runs a copy of Dir, so that this Host cannot promise how its replicas vote. Optional.
	HasTwin func() bool

	Logger *slog.Logger // default slog.Default()

	clocks func() clockReading // replaces the system's clocks for leases, in tests
}

// CallKind is the type of a call between Hosts.
type CallKind string

// The kinds of call.
const (
	CallMessages CallKind = "messages" // a stream of messages for any groups; name is empty
	CallJoin     CallKind = "join"     // creates an empty replica
	CallSnapshot CallKind = "snapshot" // replaces the contents of a replica
	CallCompare  CallKind = "compare"  // exchanges the histories of two replicas; it carries no keys or values
)

// Host holds the replicas of one node. Its methods are safe for concurrent use.
type Host struct {
	cfg  Config
	log  *slog.Logger
	ctx  context.Context // canceled by Close
	stop context.CancelFunc
	work sync.WaitGroup

	// incarnation changes when this node restarts, or stops a replica without telling the other members.
	incarnation atomic.Uint64

	leaseClock  *leaseClock
	leasesEnded atomic.Bool // see EndLeases

	witness witness // its lock is taken before mu
	repairs repairs
	turns   turns

	lifecycle     chan struct{} // has a value while a replica is created or replaced; taken before mu
	opensForPeers chan struct{} // has a value for each replica that is being opened for a message

	mu       sync.Mutex // guards the fields below
	groups   map[string]*Group
	unopened map[string]*unopened // only shrinks after Open
	peers    map[perigee.NodeID]*peer
	closed   bool
}

// ErrClosed means that the Host or the replica has stopped.
var ErrClosed = errors.New("the replica has stopped")

// Open starts the replicas in a directory, which it creates if necessary.
func Open(c Config) (*Host, error) {
	h := &Host{
		cfg:      c,
		log:      cmp.Or(c.Logger, slog.Default()),
		groups:   map[string]*Group{},
		unopened: map[string]*unopened{},
		peers:    map[perigee.NodeID]*peer{},
		turns:    turns{holders: map[*Group]bool{}, waiting: map[*Group]bool{}},
	}
	if c.Forking == nil {
		h.cfg.Forking = func(string, uint64, bool, *store.Tx) {}
	}
	h.lifecycle, h.opensForPeers = make(chan struct{}, 1), make(chan struct{}, concurrentOpens)
	h.ctx, h.stop = context.WithCancel(context.Background())
	h.incarnation.Store(rand.Uint64())
	h.leaseClock = newLeaseClock(c.clocks)
	h.loadMarks()
	h.loadRepairs()
	if err := h.load(); err != nil {
		h.Close()
		return nil, fmt.Errorf("open replicas in %s: %w", c.Dir, err)
	}
	h.spawn(h.watchPeers)
	h.spawn(h.keepMarks)
	h.spawn(h.openInBackground)
	return h, nil
}

// Close stops all replicas and closes their files.
func (h *Host) Close() {
	h.mu.Lock()
	h.closed = true
	h.mu.Unlock()
	h.stop()
	h.work.Wait()
}

// begin registers work that Close must wait for. It returns false after Close.
func (h *Host) begin() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.closed {
		h.work.Add(1)
	}
	return !h.closed
}

func (h *Host) spawn(f func()) bool {
	if !h.begin() {
		return false
	}
	go func() {
		defer h.work.Done()
		f()
	}()
	return true
}

// Group returns this node's replica of a database, and opens it if necessary. The result is nil if there is none, or if it
// cannot be opened. A caller that acts on the absence of a replica must therefore call EnsureOpen first.
func (h *Host) Group(name string) *Group {
	if h.EnsureOpen(name) != nil {
		return nil
	}
	return h.runningGroup(name)
}

func (h *Host) runningGroup(name string) *Group {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.groups[name]
}

// Groups returns all replicas on this node that can be opened.
func (h *Host) Groups() []*Group {
	_ = h.EnsureAllOpen(func(string) bool { return true }) // the failures are logged
	return h.Running()
}

// Running is like Groups, but omits the unopened replicas. Config.Changed reports each of those when it starts.
func (h *Host) Running() []*Group {
	h.mu.Lock()
	defer h.mu.Unlock()

	// A replica is registered before it has read its settings, so its Status is incomplete while it is being opened.
	isOpening := func(g *Group) bool { return h.unopened[g.name] != nil }
	return slices.DeleteFunc(slices.Collect(maps.Values(h.groups)), isOpening)
}

// Replan makes the groups that this node leads call Config.Plan again, even if they are asleep.
func (h *Host) Replan() {
	for _, g := range h.Running() {
		if g.Status().IsLeader {
			g.enqueue(g.replan)
		}
	}
}

// Replan is Host.Replan for one group. The new target applies to all later proposals.
func (g *Group) Replan() { g.enqueue(g.replan) }

func (h *Host) leaving() bool { return h.cfg.Leaving != nil && h.cfg.Leaving() }

// Serve handles a call from another node. The caller has authenticated the node and, unless kind is CallMessages, checked
// that this node may store the database. Close does not interrupt a Serve that is blocked on reading body.
func (h *Host) Serve(ctx context.Context, from perigee.NodeID, kind CallKind, name string, body io.Reader) ([]byte, error) {
	switch kind {
	case CallMessages:
		return nil, h.receiveMessages(from, body)
	case CallJoin:
		return h.serveJoin(from, name, body)
	case CallSnapshot:
		return nil, h.receiveSnapshot(ctx, from, name, body)
	case CallCompare:
		return h.serveCompare(ctx, from, name, body)
	}
	return nil, fmt.Errorf("unknown replication call %.20q", kind)
}
