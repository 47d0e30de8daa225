package replica

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/store"
)

const (
	snapshotRetryDelay = time.Second
	snapshotStall      = time.Minute // a transfer that makes no progress for this long is abandoned
)

// snapshotHeader is the line of JSON before the rows of a snapshot.
type snapshotHeader struct {
	Group uint64 `json:"group"`
	From  uint64 `json:"from"`
	To    uint64 `json:"to"`
	Term  uint64 `json:"term"`
}

// stagedSnapshot is a received database that Raft has not accepted yet.
type stagedSnapshot struct {
	db    *store.DB
	state persistentState // the sender's
}

// sendSnapshot streams the current database to a member, and reports the result to Raft.
func (g *Group) sendSnapshot(m *pb.Message, node perigee.NodeID, withheld bool) {
	header, db, sender := snapshotHeader{g.group, g.id, m.GetTo(), m.GetTerm()}, g.db.Load(), g.node
	g.host.spawn(func() {
		result := raft.SnapshotFinish
		err := errors.New("the node may not receive data now")
		if !withheld {
			err = g.streamSnapshot(node, header, db)
		}
		if err != nil {
			g.log.Debug("cannot send a snapshot", "peer", node, "err", err)
			result = raft.SnapshotFailure
			if errors.Is(err, store.ErrDamaged) {
				g.reportDamage(db, err)
			}
			select {
			case <-time.After(snapshotRetryDelay):
			case <-g.host.ctx.Done():
			}
		}
		g.enqueue(func() {
			if g.node != sender {
				return
			}
			g.node.ReportSnapshot(header.To, result)
			if !withheld {
				g.wake()
			}
		})
	})
}

func (g *Group) streamSnapshot(node perigee.NodeID, header snapshotHeader, db *store.DB) error {
	ctx, cancel := context.WithCancel(g.host.ctx)
	defer cancel()
	stall := time.AfterFunc(snapshotStall, cancel)
	defer stall.Stop()
	body, w := io.Pipe()
	written := make(chan error, 1)
	go func() {
		out := writerFunc(func(p []byte) (int, error) { stall.Reset(snapshotStall); return w.Write(p) })
		err := json.NewEncoder(out).Encode(header)
		if err == nil {
			err = db.View(func(tx *store.Tx) error { return tx.WriteSnapshot(out) })
		}
		w.CloseWithError(err)
		written <- err
	}()
	_, err := g.host.cfg.Call(ctx, node, CallSnapshot, g.name, body)
	body.Close()
	if readErr := <-written; errors.Is(readErr, store.ErrDamaged) {
		return readErr
	}
	if err != nil {
		return errors.New(err.Error()) // damage on the other node must not be mistaken for damage here
	}
	return nil
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }

// receiveSnapshot stages the database that a leader sends, and offers it to the replica's Raft node.
func (h *Host) receiveSnapshot(ctx context.Context, from perigee.NodeID, name string, body io.Reader) error {
	in := bufio.NewReaderSize(body, 64<<10)
	var header snapshotHeader
	line, err := in.ReadSlice('\n')
	if err := errors.Join(err, json.Unmarshal(line, &header)); err != nil {
		return fmt.Errorf("invalid snapshot header: %w", err)
	}

	g := h.Group(name)
	isAddressee := g != nil && g.group == header.Group && g.id == header.To
	if !isAddressee || h.ctx.Err() != nil {
		return fmt.Errorf("%s does not have that replica of %s", h.cfg.Self, name)
	}

	db, err := h.Stage()
	if err != nil {
		return err
	}

	// The task below may run after ctx has ended this call, so whichever comes first takes the database.
	var taken atomic.Bool // by the group's goroutine, or for deletion
	defer func() {
		if !taken.Swap(true) {
			h.Discard(db)
		}
	}()

	if err := db.ReadSnapshot(in); err != nil {
		return err
	}
	state, err := readState(db)
	if err != nil {
		return err
	}
	if state.Term != header.Term { // the sender read its database after it had been deposed
		return fmt.Errorf("the snapshot of %s is from term %d, but was sent in term %d", name, state.Term, header.Term)
	}
	db.Release() // frees the memory of its connections

	stepped := make(chan reply, 1)
	g.enqueue(func() {
		// A fault has stopped the Raft node, another snapshot is being installed, or this call has already returned.
		if g.node == nil || g.incoming != nil || taken.Swap(true) {
			stepped <- reply{err: ErrClosed}
			return
		}
		defer func() { stepped <- reply{} }()

		// The route is for the reply, because an empty replica does not know the members yet.
		g.wake() // restarts the ticker of an idle group
		g.incoming, g.routes[header.From] = &stagedSnapshot{db, state}, from
		_ = g.node.Step(&pb.Message{
			Type:     pb.MsgSnap.Enum(),
			From:     &header.From,
			To:       &header.To,
			Term:     &header.Term,
			Snapshot: state.snapshot(),
		}) // fails only for responses
		g.guarded(g.advance) // installs the snapshot if Raft has accepted it, and discards it otherwise
	})
	_, err = g.await(ctx, stepped)
	return err
}

// installSnapshot replaces the database with the one that Raft has just accepted.
func (g *Group) installSnapshot(next *persistentState) error {
	staged := g.incoming
	next.Applied, next.AppliedTerm, next.Config, next.Inviter = staged.state.Applied, staged.state.AppliedTerm, staged.state.Config, ""
	next.Compacted, next.CompactedTerm = next.Applied, next.AppliedTerm
	var settings store.Settings
	var lineage lineage
	next.HasLineage, next.LastWrite = staged.state.HasLineage, staged.state.LastWrite
	if err := staged.db.View(func(tx *store.Tx) error { settings, lineage = tx.Settings(), loadLineage(tx, next, nil); return nil }); err != nil {
		return err
	}
	db, err := g.host.install(staged.db, dirGroups, g.name, *next)
	if err != nil {
		return err
	}
	old := g.db.Swap(db)
	g.fault = nil // it concerned the old files
	g.removeAhead()
	g.state, g.settings, g.lineage, *g.raftLog = *next, settings, lineage, raftLog{g: g, last: next.Applied}
	old.Close()
	if err := errors.Join(g.host.Delete(old.Dir()), g.host.deleteDamaged(g.name)); err != nil {
		g.log.Warn("cannot delete a replaced copy of the state", "err", err)
	}
	g.notifyWatches(nil)
	return nil
}

func (g *Group) discardIncoming() {
	if g.incoming != nil {
		g.host.Discard(g.incoming.db) // does nothing if it was installed
		g.incoming = nil
	}
}
