package replica

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/perigee-edge/perigee/internal/reqctx/timeline"
	"github.com/perigee-edge/perigee/storage/store"
)

// ErrNotLeader means that this replica cannot complete a request now. A write may still be applied later, so it must be
// repeated with the same ID.
var ErrNotLeader = errors.New("this node is not the leader")

// ErrNotProposed is ErrNotLeader for an attempt at a write that has not entered the log.
var ErrNotProposed = fmt.Errorf("%w", ErrNotLeader)

// ErrDiskFull is ErrNotLeader for a replica that has stopped leading because it cannot write.
var ErrDiskFull error = diskFullError{}

type diskFullError struct{}

func (diskFullError) Error() string   { return "the disk of the primary is full" }
func (diskFullError) Unwrap() []error { return []error{ErrNotLeader, store.ErrDiskFull} }

// ErrInvalidCommand means that a command was not proposed, and that trying again does not help.
var ErrInvalidCommand = errors.New("invalid command")

// requests holds the reads and writes that wait for the group.
type requests struct {
	proposals []*pb.Entry // not yet given to Raft
	writers   map[store.RequestID][]chan<- reply
	held      []heldReply // applied, but not yet on the learner's disk

	newReaders []chan<- reply
	readRounds []readRound // oldest first
	lastRound  uint64
}

type reply struct {
	result store.Result
	err    error
}

type heldReply struct {
	appliedCommand
	writers []chan<- reply
	since   time.Time
}

// readRound is a set of reads that share one confirmation of leadership.
type readRound struct {
	number  uint64
	index   uint64 // the reads may start once this entry is applied; 0 until the round is confirmed
	readers []chan<- reply
}

// Now returns the time that a command would get. The ID of a command must come from the same clock.
func (g *Group) Now() time.Time { return g.host.cfg.Clock.Now() }

// Propose returns once a command is committed and applied here. It sets the command's time. After an error, the command
// may or may not be applied.
func (g *Group) Propose(ctx context.Context, c *store.Command) (store.Result, error) {
	c.SetTime(g.Now(), g.host.cfg.Clock.Trusted())
	id, term, data, answer := c.ID, c.Term, c.Encode(), make(chan reply, 1)

	// An entry that cannot be sent or applied would stop the group for good.
	if err := c.Validate(); err != nil {
		return store.Result{}, fmt.Errorf("%w: %w", ErrInvalidCommand, err)
	}
	if len(data) > store.MaxCommandBytes {
		return store.Result{}, fmt.Errorf("%w: it has %d bytes, but the limit is %d", ErrInvalidCommand, len(data), store.MaxCommandBytes)
	}

	if g.isReplaced() {
		return store.Result{}, ErrNotProposed
	}
	g.enqueue(func() {
		refusesWrites := !g.isLeader() || g.holdsWrites || g.isUnverified()
		wrongTerm := term != 0 && term != g.leaderTerm
		if refusesWrites || wrongTerm {
			answer <- reply{err: ErrNotProposed}
			return
		}

		if g.writers == nil {
			g.writers = map[store.RequestID][]chan<- reply{}
		}
		g.wake()
		g.proposals = append(g.proposals, &pb.Entry{Data: data})
		g.writers[id] = append(g.writers[id], answer)
	})

	if queued, ok := ctx.Value(queuedKey{}).(func()); ok {
		queued()
	}

	result, err := g.await(ctx, answer)
	if result.Failure == store.GroupClosed { // the command has had no effect, and the next group may take it
		return store.Result{}, ErrNotProposed
	}
	return result, err
}

type queuedKey struct{}

// WhenQueued returns a context with which Propose calls queued as soon as no later proposal can overtake the command.
func WhenQueued(ctx context.Context, queued func()) context.Context {
	return context.WithValue(ctx, queuedKey{}, queued)
}

// Barrier returns once View reflects every write that was acknowledged before the call. It works only on the leader, and
// takes a round trip to a majority of the voters.
func (g *Group) Barrier(ctx context.Context) error {
	if g.isUnverified() {
		return ErrNotLeader
	}
	if g.soleVoter.Load() {
		return nil
	}
	answer := make(chan reply, 1)
	g.enqueue(func() {
		if !g.isLeader() {
			answer <- reply{err: ErrNotLeader}
			return
		}
		g.wake()
		g.newReaders = append(g.newReaders, answer)
	})
	_, err := g.await(ctx, answer)
	return err
}

// AwaitLearner returns once the writes to a key that View has shown so far are acknowledged. A sole voter applies a write
// before its learner has it, and a value that was read must not vanish when the learner is promoted. The key "" stands for
// the whole bucket.
func (g *Group) AwaitLearner(ctx context.Context, bucket, key string) error {
	if !g.holdsReplies.Load() {
		return nil
	}
	affects := func(op store.Op) bool { return op.Bucket == bucket && (key == "" || op.Key == key) }
	answer := make(chan reply, 1)
	g.enqueue(func() {
		for i, h := range slices.Backward(g.held) {
			if slices.ContainsFunc(h.ops, affects) {
				g.held[i].writers = append(h.writers, answer)
				return
			}
		}
		answer <- reply{}
	})
	_, err := g.await(ctx, answer)
	return err
}

// View reads this node's copy, which may be stale without a Barrier.
func (g *Group) View(f func(*store.Tx) error) error {
	db := g.db.Load()
	err := db.View(f)
	if errors.Is(err, store.ErrClosed) && g.db.Load() != db { // a snapshot has just replaced the database
		return g.View(f)
	}
	if errors.Is(err, store.ErrDamaged) {
		g.reportDamage(db, err)
	}
	return err
}

// Begin is View for a caller that cannot use a callback. See store.DB.Begin.
func (g *Group) Begin() (tx *store.Tx, end func(), err error) {
	db := g.db.Load()
	if tx, end, err = begin(db, g.reportDamage); errors.Is(err, store.ErrClosed) && g.db.Load() != db {
		return g.Begin()
	}
	return tx, end, err
}

// begin starts a read transaction that reports the damage that it finds.
func begin(db *store.DB, reportDamage func(*store.DB, error)) (*store.Tx, func(), error) {
	check := func(err error) {
		if errors.Is(err, store.ErrDamaged) {
			reportDamage(db, err)
		}
	}
	tx, end, err := db.Begin()
	if err != nil {
		check(err)
		return nil, nil, err
	}
	return tx, func() { end(); check(tx.Err()) }, nil
}

// WALBytes returns the size of the write-ahead log of this node's copy.
func (g *Group) WALBytes() int64 { return g.db.Load().WALBytes() }

// InGap is store.DB.InGap for this node's copy.
func (g *Group) InGap() bool { return g.db.Load().InGap() }

// GapTime is store.DB.GapTime for this node's copy. It returns to zero if the copy is replaced.
func (g *Group) GapTime() time.Duration { return g.db.Load().GapTime() }

// Verify checks the whole database for corruption. A damaged replica is replaced if the group has another member.
func (g *Group) Verify() error {
	db := g.db.Load()
	err := db.Verify()
	if errors.Is(err, store.ErrDamaged) {
		g.reportDamage(db, err)
	}
	return err
}

func (g *Group) reportDamage(db *store.DB, err error) {
	g.enqueue(func() {
		switch {
		case g.db.Load() != db:
		case g.isDispensable():
			g.fail(err)
		case !errors.Is(g.fault, store.ErrDamaged): // the undamaged part stays in service until a member can take over
			g.log.Error("this copy of the state is damaged, and the group cannot continue without it", "err", err)
			g.fault = err
			g.publish()
			g.replan()
		}
	})
}

func (g *Group) await(ctx context.Context, answer <-chan reply) (store.Result, error) {
	defer timeline.From(ctx).Begin(timeline.Replicas, "").End()
	select {
	case r := <-answer:
		return r.result, r.err
	case <-*g.replaced.Load():
		return store.Result{}, ErrNotLeader
	case <-g.done:
		return store.Result{}, ErrNotLeader
	case <-ctx.Done():
		return store.Result{}, context.Cause(ctx)
	}
}

// submitRequests hands all new requests to Raft at once, so that they share a disk sync and a round trip.
func (g *Group) submitRequests() {
	if proposals := g.proposals; len(proposals) > 0 {
		g.proposals = nil
		g.busy, g.proposedAt = time.Since(g.proposedAt) < busyInterval, time.Now()
		g.holdsReplies.Store(g.waitsForLearner())
		if g.node.Step(&pb.Message{Type: pb.MsgProp.Enum(), From: &g.id, Entries: proposals}) != nil {
			for _, e := range proposals { // dropped during a transfer of leadership, or because too much is pending
				if c, err := store.DecodeCommand(e.Data); err == nil {
					answerAll(g.writers[c.ID], reply{err: ErrNotProposed})
					delete(g.writers, c.ID)
				}
			}
		}
	}
	if len(g.newReaders) > 0 {
		g.lastRound++
		g.readRounds, g.newReaders = append(g.readRounds, readRound{number: g.lastRound, readers: g.newReaders}), nil
		g.node.ReadIndex(binary.BigEndian.AppendUint64(nil, g.lastRound))
	}
}

func (g *Group) recordOutcome(results []appliedCommand, reads []raft.ReadState) {
	for _, r := range results {
		if writers := g.writers[r.id]; writers != nil {
			g.held = append(g.held, heldReply{r, writers, time.Now()})
			delete(g.writers, r.id)
		}
	}
	for _, read := range reads {
		for i := range g.readRounds {
			if g.readRounds[i].number == binary.BigEndian.Uint64(read.RequestCtx) {
				g.readRounds[i].index = read.Index
			}
		}
	}
	g.releaseRequests()
}

// releaseRequests answers the requests that have nothing left to wait for.
func (g *Group) releaseRequests() {
	if len(g.held) > 0 {
		safe := g.acknowledgeUpTo()
		if !g.waitsForLearner() {
			g.noteAhead(g.held[len(g.held)-1].index)
		}
		g.held = slices.DeleteFunc(g.held, func(h heldReply) bool {
			if h.index <= safe {
				answerAll(h.writers, reply{result: h.result})
			}
			return h.index <= safe
		})
	}
	g.holdsReplies.Store(g.waitsForLearner() && len(g.writers)+len(g.held) > 0)
	g.readRounds = slices.DeleteFunc(g.readRounds, func(r readRound) bool {
		// Raft confirms a round when a member responds, which may never happen after the other voters were removed.
		ready := (r.index != 0 && r.index <= g.state.Applied) || g.soleVoter.Load()
		if ready {
			answerAll(r.readers, reply{})
		}
		return ready
	})
}

func (g *Group) failRequests() {
	failure := reply{err: ErrNotLeader}
	if errors.Is(g.fault, store.ErrDiskFull) {
		failure.err = ErrDiskFull
	}
	for _, writers := range g.writers {
		answerAll(writers, failure)
	}
	for _, h := range g.held {
		answerAll(h.writers, failure)
	}
	for _, r := range g.readRounds {
		answerAll(r.readers, failure)
	}
	answerAll(g.newReaders, failure)
	g.requests = requests{lastRound: g.lastRound}
}

func (r *requests) pending() bool {
	return len(r.writers)+len(r.held)+len(r.newReaders)+len(r.readRounds) > 0
}

func answerAll(waiters []chan<- reply, r reply) {
	for _, w := range waiters {
		w <- r // buffered
	}
}

// Written returns a channel that is closed after the next command for a bucket is applied here.
func (g *Group) Written(bucket string) <-chan struct{} {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.watches == nil {
		g.watches = map[string]chan struct{}{}
	}
	if g.watches[bucket] == nil {
		g.watches[bucket] = make(chan struct{})
	}
	return g.watches[bucket]
}

// notifyWatches wakes the watchers of some buckets, or of all if buckets is nil.
func (g *Group) notifyWatches(buckets []string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for bucket, watch := range g.watches {
		if buckets == nil || slices.Contains(buckets, bucket) {
			close(watch)
			delete(g.watches, bucket)
		}
	}
}
