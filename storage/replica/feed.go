package replica

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"io"
	"slices"
	"time"

	"github.com/perigee-edge/perigee/storage/store"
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

// feedEntries writes one frame.
func (g *Group) feedEntries(out *bufio.Writer, from Position, h *history) (Position, error) {
	commands, to, err := g.readCommands(from, h, maxFrameEntries, maxFrameBytes)
	if errors.Is(err, ErrCompacted) {
		return g.feedSnapshot(out)
	} else if err != nil {
		return from, err
	}
	frame := feedFrame{Position: to}
	for _, e := range commands {
		frame.Commands = append(frame.Commands, feedCommand{e.Index, len(e.Data)})
	}
	err = json.NewEncoder(out).Encode(frame)
	for _, e := range commands {
		if err == nil {
			_, err = out.Write(e.Data)
		}
	}
	return to, err
}

func (g *Group) feedSnapshot(out *bufio.Writer) (at Position, err error) {
	err = g.ViewAt(func(tx *store.Tx, p Position) error {
		at = p
		if err := json.NewEncoder(out).Encode(feedFrame{Position: p, Snapshot: true}); err != nil {
			return err
		}
		return tx.WriteSnapshot(out)
	})
	return at, err
}

// ErrCompacted means that the log no longer has the entries after a position.
var ErrCompacted = errors.New("the log was compacted")

// CommandsAfter returns about maxBytes of the applied commands that follow a position, and the position after them. The
// error is ErrForked or ErrCompacted if the log cannot continue that copy.
func (g *Group) CommandsAfter(ctx context.Context, from Position, maxBytes uint64) ([]store.LogEntry, Position, error) {
	h, err := g.appliedHistory(ctx)
	switch {
	case err != nil:
		return nil, from, err
	case from.Group != g.group || !h.Lineage.has(from.position, h.Applied):
		return nil, from, ErrForked
	case from.Index == h.Applied:
		return nil, from, nil
	}
	return g.readCommands(from, h, h.Applied-from.Index, maxBytes)
}

// readCommands reads the log outside the group's goroutine, so that writes do not wait for it.
func (g *Group) readCommands(from Position, h *history, maxEntries, maxBytes uint64) ([]store.LogEntry, Position, error) {
	var entries []store.LogEntry
	if err := g.View(func(tx *store.Tx) error {
		entries = tx.ReadLog(from.Index+1, min(h.Applied, from.Index+maxEntries)+1, maxBytes)
		return nil
	}); err != nil {
		return nil, from, err
	}
	last := from.Index + uint64(len(entries))
	if len(entries) == 0 || entries[len(entries)-1].Index != last {
		return nil, from, ErrCompacted
	}
	commands := slices.DeleteFunc(entries, func(e store.LogEntry) bool { return !isCommand(e.Type, e.Data) })
	return commands, Position{g.group, h.Lineage.at(last)}, nil
}

// ViewAt is like View, but also passes the position of the contents. It calls f at most once, so f may write to a stream.
func (g *Group) ViewAt(f func(*store.Tx, Position) error) error {
	return g.db.Load().View(func(tx *store.Tx) error {
		var state persistentState
		if !tx.Meta(stateRecord, &state) || state.Applied == 0 {
			return ErrNotLeader
		}
		lineage := loadLineage(tx, &state, nil)
		p := Position{g.group, lineage.at(state.Applied)}
		p.Term = state.AppliedTerm // the lineage lacks it if an earlier release wrote the state last
		return f(tx, p)
	})
}
