package replica

import (
	"bufio"
	"context"
	"encoding/json"
	"io"
	"time"

	"github.com/perigee-edge/perigee/internal/storage/store"
)

// A feed sends a leader's applied entries to a ReadReplica. It is a sequence of frames. Each frame is a line of JSON
// (feedFrame), followed by a snapshot or by the data of its commands.

const (
	maxFrameBytes   = 1 << 20 // unless a single entry is larger
	maxFrameEntries = 256     // keeps the line of JSON short

	// anyEntry is the bucket whose watchers are woken by every applied entry. No real bucket has this name.
	anyEntry = "*"
)

// Position identifies the contents of a copy. The zero value stands for no copy.
type Position struct {
	Group uint64 `json:"group"`
	position
}

type feedFrame struct {
	Position Position      `json:"position"` // of the copy after this frame
	Snapshot bool          `json:"snapshot,omitempty"`
	Commands []feedCommand `json:"commands,omitempty"`
}

type feedCommand struct {
	Index uint64 `json:"index"`
	Size  int    `json:"size"`
}

// Position returns the position of this node's copy.
func (g *Group) Position(ctx context.Context) (Position, error) {
	h, err := g.appliedHistory(ctx)
	if err != nil {
		return Position{}, err
	}
	return Position{g.group, h.Lineage.at(h.Applied)}, nil
}

func (g *Group) appliedHistory(ctx context.Context) (*history, error) {
	result := make(chan *history, 1)
	if err := g.call(ctx, func() error { result <- g.history(); return nil }); err != nil {
		return nil, err
	}
	return <-result, nil
}

// Progress returns the ID of the group and the last applied index.
func (g *Group) Progress() (group, applied uint64) { return g.group, g.applied.Load() }

// Advanced returns a channel that is closed once another entry is applied.
func (g *Group) Advanced() <-chan struct{} { return g.Written(anyEntry) }

// Confirm returns an index such that the copy at p has every write that was acknowledged before the call, once it has
// applied that index. It works only on the leader. It returns ErrForked if the copy has another history.
func (g *Group) Confirm(ctx context.Context, p Position) (index uint64, err error) {
	if err := g.Barrier(ctx); err != nil {
		return 0, err
	}
	h, err := g.appliedHistory(ctx)
	if err != nil {
		return 0, err
	}
	if p.Group != 0 && (p.Group != g.group || !h.Lineage.has(p.position, h.Applied)) {
		return 0, ErrForked
	}
	return h.Applied, nil
}

// Feed writes the entries after a position as they are applied, or first a snapshot if the log cannot continue that copy.
// It returns nil after lifetime, and an error if this replica stops leading. It does not keep the group awake.
func (g *Group) Feed(ctx context.Context, from Position, w io.Writer, lifetime time.Duration) error {
	out, expired := bufio.NewWriterSize(w, 32<<10), time.NewTimer(lifetime)
	defer expired.Stop()
	for {
		advanced, deposed := g.Advanced(), g.LeaderChanged()
		h, err := g.appliedHistory(ctx)
		if err != nil {
			return err
		}
		if !g.Reads() {
			return ErrNotLeader
		}
		if from.Group != g.group || !h.Lineage.has(from.position, h.Applied) {
			from, err = g.feedSnapshot(out)
		}
		for err == nil && from.Index < h.Applied {
			from, err = g.feedEntries(out, from, h)
		}
		if err == nil {
			err = out.Flush()
		}
		if err != nil {
			return err
		}
		select {
		case <-advanced:
		case <-deposed:
		case <-expired.C:
			return nil
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// feedEntries writes one frame. It reads the log outside the group's goroutine, so that writes do not wait for it.
func (g *Group) feedEntries(out *bufio.Writer, from Position, h *history) (Position, error) {
	var entries []store.LogEntry
	if err := g.View(func(tx *store.Tx) error {
		entries = tx.ReadLog(from.Index+1, min(h.Applied, from.Index+maxFrameEntries)+1, maxFrameBytes)
		return nil
	}); err != nil {
		return from, err
	}
	if len(entries) == 0 || entries[len(entries)-1].Index != from.Index+uint64(len(entries)) { // the log was compacted
		return g.feedSnapshot(out)
	}
	frame := feedFrame{Position: Position{g.group, h.Lineage.at(entries[len(entries)-1].Index)}}
	var commands [][]byte
	for _, e := range entries {
		if isCommand(e.Type, e.Data) {
			frame.Commands, commands = append(frame.Commands, feedCommand{e.Index, len(e.Data)}), append(commands, e.Data)
		}
	}
	err := json.NewEncoder(out).Encode(frame)
	for _, data := range commands {
		if err == nil {
			_, err = out.Write(data)
		}
	}
	return frame.Position, err
}

func (g *Group) feedSnapshot(out *bufio.Writer) (Position, error) {
	frame := feedFrame{Snapshot: true}
	db := g.db.Load() // unlike Group.View, never repeat a part of the stream
	err := db.View(func(tx *store.Tx) error {
		var state persistentState
		if !tx.Meta(stateRecord, &state) || state.Applied == 0 {
			return ErrNotLeader
		}
		lineage := loadLineage(tx, &state, nil)
		frame.Position = Position{g.group, lineage.at(state.Applied)}
		frame.Position.Term = state.AppliedTerm // the lineage lacks it if an earlier release wrote the state last
		if err := json.NewEncoder(out).Encode(frame); err != nil {
			return err
		}
		return tx.WriteSnapshot(out)
	})
	return frame.Position, err
}
