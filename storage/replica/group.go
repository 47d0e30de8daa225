package replica

import (
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/store"
)

const (
	tickInterval   = 100 * time.Millisecond
	heartbeatTicks = 2
	// A follower campaigns after one to two times electionTicks without a leader. The timeout is five times the longest
	// round trip on Earth, and short enough for a failover within five seconds.
	electionTicks = 15
	replanTicks   = 10
	reclaimTicks  = 10
	restartDelay  = time.Second // after a storage error
	maxTermJump   = 1 << 16
)

// Group is one node's replica of a database. Its exported methods are safe for concurrent use.
type Group struct {
	host      *Host
	name      string
	group, id uint64
	log       *slog.Logger
	db        atomic.Pointer[store.DB] // replaced by a snapshot
	status    atomic.Pointer[Status]
	applied   atomic.Uint64
	erased    atomic.Uint64 // see Erased
	confirmed atomic.Int64  // when the replica last knew that it was up to date, in Unix nanoseconds
	// undelivered counts the messages that wait for the goroutine. One of them may be about a write.
	undelivered atomic.Int64
	// holdsReplies is set while a write may be applied here without being on the learner that it waits for.
	holdsReplies atomic.Bool
	// soleVoter is set while no other replica can commit anything, so that reads need no round trip.
	soleVoter    atomic.Bool
	verification verification
	abstention   abstention
	holds        holds
	candidacy    candidacy

	signal      chan struct{} // has a value when there are tasks
	done        chan struct{} // closed when the replica has stopped
	unwatchHost func() bool   // cancels the task that stops the replica with its Host
	// replaced is closed when another leader is elected while the goroutine is stalled, and renewed when that runs again.
	replaced atomic.Pointer[chan struct{}]

	mu      sync.Mutex // guards the fields below
	tasks   []func()
	parked  bool                     // there is no goroutine, and the next task starts one
	watches map[string]chan struct{} // by bucket; closed at the next write
	changed chan struct{}            // closed when the leader changes
	summary *Summary

	// Only the group's goroutine uses the remaining fields, until done is closed.
	state         persistentState
	settings      store.Settings
	raftLog       *raftLog
	node          *raft.RawNode // nil after a fault, until the restart
	fault         error
	restartAt     time.Time
	disposition   disposition
	routes        map[uint64]perigee.NodeID // nodes of senders that are not in the configuration
	ticker        *time.Ticker              // nil while asleep
	ticks         int
	leaderHeardAt int // the value of ticks at the leader's last message
	idleTicks     int
	sleepsBehind  bool      // the replica lacked entries when it last went to sleep
	leaderless    time.Time // since when; zero if a leader is known
	appended      int       // cost of the entries since the last compaction
	erasureDue    bool      // a call of erase is scheduled
	reclaiming    bool      // a call of reclaim is scheduled
	incoming      *stagedSnapshot
	lineage       lineage
	logHolds      []*LogHold
	erasureWaits  int // the attempts to erase that a LogHold or a member has postponed
	comparedAt    map[perigee.NodeID]time.Time
	orphaned      bool     // see Status.Orphaned
	winner        *history // the copy to which this one has given way
	aheadUpTo     uint64   // the last write that the file of ahead.go stands for; 0 if there is no such file
	promise       promise
	requests
	leadership
}

// disposition is what happens to a replica's files when it stops.
type disposition int

const (
	running disposition = iota
	keepFiles
	deleteFiles
	dissolve // like deleteFiles, when all members do the same
	moveAside
	moveToDamaged
)

// Name returns the name of the database.
func (g *Group) Name() string { return g.name }

// enqueue runs a task in the group's goroutine. The task may find the Raft node stopped by a fault.
func (g *Group) enqueue(task func()) {
	g.mu.Lock()
	g.tasks = append(g.tasks, task)
	if g.parked {
		g.parked = false
		go g.run()
	}
	g.mu.Unlock()
	select {
	case g.signal <- struct{}{}:
	default:
	}
}

// SetAside stops the replica and keeps its data for export, because another group has taken its place.
func (g *Group) SetAside() {
	switch s := g.Status(); {
	case errors.Is(s.Fault, store.ErrDamaged):
		g.end(moveToDamaged)
	case s.HasData:
		g.end(moveAside)
	default:
		g.end(deleteFiles)
	}
}

// Delete stops the replica and deletes its data.
func (g *Group) Delete() { g.end(deleteFiles) }

// Dissolve is Delete for a group that all members delete. It does not wake the other groups on their nodes.
func (g *Group) Dissolve() { g.end(dissolve) }

func (g *Group) end(d disposition) {
	g.enqueue(func() { g.endWith(d) })
	<-g.done
}

func (g *Group) endWith(d disposition) {
	if g.disposition == running {
		g.disposition = d
	}
}

// run is the group's goroutine. It returns when the replica has stopped, or sleeps and has no tasks.
func (g *Group) run() {
	for g.disposition == running {
		if g.node != nil {
			g.guarded(g.advance)
		}
		var tick <-chan time.Time
		if g.ticker != nil {
			tick = g.ticker.C
		}
		if g.disposition != running {
			break
		}
		if tick == nil && g.park() {
			return
		}
		select {
		case <-g.host.ctx.Done():
			g.endWith(keepFiles)
		case <-tick:
			g.guarded(g.tick)
		case <-g.signal:
			g.mu.Lock()
			tasks := g.tasks
			g.tasks = nil
			g.mu.Unlock()
			for _, task := range tasks {
				g.guarded(func() error { task(); return nil })
			}
		}
	}
	g.unwatchHost()
	g.finish()
	g.host.work.Done()
}

// park reports whether there are no tasks. The calling goroutine then no longer owns the group.
func (g *Group) park() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.parked = len(g.tasks) == 0
	return g.parked
}

// guarded runs f and treats an error or a panic as a fault of this group alone. The Raft library panics when its
// invariants or its storage fail.
func (g *Group) guarded(f func() error) {
	defer func() {
		if cause := recover(); cause != nil && g.raftLog != nil && g.raftLog.err != nil {
			g.fail(g.raftLog.err)
		} else if cause != nil {
			g.log.Error("replica panicked", "err", fmt.Sprint(cause), "stack", string(debug.Stack()))
			g.fail(fmt.Errorf("internal error: %v", cause))
		}
	}()
	if err := f(); err != nil {
		g.fail(err)
	}
}

// fail discards the Raft node, whose memory may be ahead of the disk. It restarts from the disk a moment later, as after
// a crash. A damaged replica is abandoned instead if the group can continue without it.
func (g *Group) fail(err error) {
	if g.fault == nil || g.fault.Error() != err.Error() {
		g.log.Error("replica failed", "err", err)
	}
	if errors.Is(g.fault, store.ErrDamaged) { // a passing error must not hide the damage
		err = g.fault
	}
	g.node, g.fault, g.restartAt = nil, err, time.Now().Add(restartDelay)
	if errors.Is(err, store.ErrDamaged) && g.isDispensable() {
		g.endWith(moveToDamaged)
	}
	g.leaveTurns()
	g.stepDown()
	g.wake()
	g.publish()
}

// isDispensable reports whether the other voters form a majority without this replica.
func (g *Group) isDispensable() bool {
	config := g.state.Config
	if !config.isVoter(g.id) {
		return true
	}

	other := func(id uint64) bool { return id != g.id }
	return hasMajority(config.Voters, other) && (!config.isJoint() || hasMajority(config.Outgoing, other))
}

// restart builds the Raft node from the disk.
func (g *Group) restart() error {
	if err := g.db.Load().View(func(tx *store.Tx) error {
		var state persistentState
		if tx.Meta(stateRecord, &state) {
			g.state = state
		}
		g.raftLog, g.settings = loadLog(g, tx), tx.Settings()

		// The lineage summarizes the applied entries. It outlives their compaction, and shows whether two copies have
		// forked.
		g.lineage = loadLineage(tx, &g.state, g.raftLog.terms)
		return nil
	}); err != nil {
		return err
	}

	if g.state.Config.isSoleVoter(g.id) && len(g.state.Config.Learners) > 0 {
		// A sole voter that was restored from an old copy would reuse a term. Its learner could not tell the new entries
		// from the ones that it already has.
		g.state.Term, g.state.Vote = g.state.Term+1+rand.Uint64N(maxTermJump), raft.None
	}

	node, err := raft.NewRawNode(g.raftConfig())
	if err != nil {
		return err
	}
	g.node = node

	// A marker file records that this replica has acknowledged writes that its standby lacks, but not which ones.
	if IsAhead(g.host.cfg.Dir, g.name, g.group) {
		// The standby was behind before the restart, so assume that it lacks even the last entry.
		g.aheadUpTo = g.raftLog.last
	}
	g.scheduleErasure() // the files may still contain data that was deleted before the restart
	g.applied.Store(g.state.Applied)

	// A sole voter needs no other vote, so it does not wait for an election timeout.
	if g.state.Config.isSoleVoter(g.id) {
		if g.state.Applied == g.raftLog.last { // reads work even if the disk is too full for an election
			g.soleVoter.Store(true)
		}
		if g.mayCampaign() {
			err = node.Campaign()
		}
	}
	g.publish()
	return err
}

func (g *Group) raftConfig() *raft.Config {
	return &raft.Config{
		ID:                        g.id,
		ElectionTick:              electionTicks,
		HeartbeatTick:             heartbeatTicks,
		Storage:                   g.raftLog,
		Applied:                   g.state.Applied,
		MaxSizePerMsg:             1 << 20,
		MaxCommittedSizePerReady:  8 << 20,
		MaxUncommittedEntriesSize: 64 << 20,
		MaxInflightMsgs:           256,
		MaxInflightBytes:          16 << 20,
		CheckQuorum:               true,
		PreVote:                   true,
		DisableProposalForwarding: true,
		StepDownOnRemoval:         true,
		Logger:                    raftLogger{g.log},
	}
}

func (g *Group) tick() error {
	g.ticks++
	g.tickVerification()
	if g.ticks%reclaimTicks == 0 && !g.reclaiming {
		g.reclaim()
	}
	if g.node == nil {
		if time.Now().Before(g.restartAt) {
			return nil
		}
		return g.restart()
	}
	g.sendHeldVotes()
	if !g.tickCandidacy() {
		return nil
	}
	if s := g.node.BasicStatus().RaftState; s == raft.StatePreCandidate || s == raft.StateCandidate {
		g.node.Tick() // an election takes only two round trips, so a failed one is repeated after half the timeout
	}
	g.node.Tick()
	switch s := g.node.BasicStatus(); {
	case s.RaftState == raft.StateLeader:
		g.tickLeader()
	case s.Lead != raft.None && s.RaftState == raft.StateFollower && !g.state.Config.isVoter(g.id):
		g.tickLearner()
	case s.Lead == raft.None && g.ticks%electionTicks == 0:
		g.askMembers()
	}
	return nil
}

// finish disposes of the replica's files and releases everybody who waits.
func (g *Group) finish() {
	if g.ticker != nil {
		g.ticker.Stop()
	}
	g.soleVoter.Store(false)
	g.node = nil
	g.leaveTurns()
	g.stepDown()
	g.withdrawPromise()
	g.discardIncoming()
	db := g.db.Load()
	db.Close()
	var err error
	switch g.disposition {
	case deleteFiles, dissolve:
		g.removeAhead()
		err = g.host.Delete(db.Dir())
	case moveAside:
		g.log.Warn("replica set aside because another copy has taken over; see `perigee state ls`")
		g.writeNote(db.Dir())
		_, err = g.host.move(db.Dir(), dirAside, g.name)
	case moveToDamaged:
		g.host.noteRepair(g.name, g.fault)
		_, err = g.host.move(db.Dir(), dirDamaged, g.name)
	}
	if err != nil {
		g.log.Error("cannot remove a replica's files", "dir", db.Dir(), "err", err)
	}
	g.publish()
	g.host.mu.Lock()
	if g.host.groups[g.name] == g && g.host.ctx.Err() == nil {
		delete(g.host.groups, g.name)
	}
	g.host.mu.Unlock()
	if g.disposition != dissolve {
		g.host.incarnation.Add(1) // wakes the other members, so that they notice
	}
	g.notifyWatches(nil)
	close(g.done)
	g.host.cfg.Changed(g.name)
}

// raftLogger drops the library's routine messages. publish logs the changes that matter to an operator.
type raftLogger struct{ log *slog.Logger }

func (raftLogger) Debug(...any)            {}
func (raftLogger) Debugf(string, ...any)   {}
func (raftLogger) Info(...any)             {}
func (raftLogger) Infof(string, ...any)    {}
func (raftLogger) Warning(...any)          {}
func (raftLogger) Warningf(string, ...any) {}
func (l raftLogger) Error(v ...any)        { l.log.Error("Raft error", "err", fmt.Sprint(v...)) }
func (l raftLogger) Fatal(v ...any)        { l.Panic(v...) }
func (raftLogger) Panic(v ...any)          { panic(fmt.Sprint(v...)) }

func (l raftLogger) Errorf(format string, v ...any) { l.Error(fmt.Sprintf(format, v...)) }
func (l raftLogger) Fatalf(format string, v ...any) { l.Panicf(format, v...) }
func (l raftLogger) Panicf(format string, v ...any) { l.Panic(fmt.Sprintf(format, v...)) }
