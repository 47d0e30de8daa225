package backup

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/perigee-edge/perigee/storage/store"
)

// The full copy of a group is a snapshot of its store. A segment has commands from its Raft log, each preceded by its index
// as a big-endian uint64 and its length as a uint32. Every kind of state is in that store, so none needs code here.

const commandHeaderBytes = 8 + 4

// EncodeCommands returns the contents of a group's segment.
func EncodeCommands(commands []store.LogEntry) []byte {
	size := 0
	for _, e := range commands {
		size += commandHeaderBytes + len(e.Data)
	}
	out := make([]byte, 0, size)
	for _, e := range commands {
		out = binary.BigEndian.AppendUint64(out, e.Index)
		out = binary.BigEndian.AppendUint32(out, uint32(len(e.Data)))
		out = append(out, e.Data...)
	}
	return out
}

func cutCommand(changes []byte) (index uint64, c *store.Command, rest []byte, err error) {
	if len(changes) < commandHeaderBytes {
		return 0, nil, nil, io.ErrUnexpectedEOF
	}
	size, rest := uint64(binary.BigEndian.Uint32(changes[8:])), changes[commandHeaderBytes:]
	if size > uint64(len(rest)) {
		return 0, nil, nil, io.ErrUnexpectedEOF
	}
	c, err = store.DecodeCommand(rest[:size])
	return binary.BigEndian.Uint64(changes), c, rest[size:], err
}

// GroupInfo describes the state that Reader.Group has rebuilt.
type GroupInfo struct {
	Time    time.Time      // the time of the newest change or full copy in it
	Group   uint64         // the ID of the Raft group that wrote it
	Damaged []*DamageError // the damaged objects that it could do without
}

// Groups returns the names of the groups at the destination. A group may have no copy as of the Reader's time.
func (r *Reader) Groups(ctx context.Context) ([]string, error) { return r.site.Groups(ctx) }

// GroupEnd returns the time of a group's newest segment, whatever the Reader's time. It is zero if there is none.
func (r *Reader) GroupEnd(ctx context.Context, name string) (time.Time, error) {
	return r.follow(r.site.Group(name)).end(ctx)
}

// Pin returns a Reader that ignores what is added to some groups from now on. The streams of a running cluster would otherwise
// be read up to different times, and an object that moves in between could be in none of them.
func (r *Reader) Pin(ctx context.Context, groups []string) (*Reader, error) {
	if !r.at.IsZero() || len(groups) < 2 {
		return r, nil
	}
	pinned := *r
	for _, name := range groups {
		end, err := r.GroupEnd(ctx, name)
		if err != nil {
			return nil, fmt.Errorf("state of %s: %w", name, err)
		}
		if !end.IsZero() && !end.Before(pinned.at) {
			pinned.at = end.Add(time.Millisecond) // a damaged segment after the end must still be noticed
		}
	}
	return &pinned, nil
}

// Group rebuilds the store of a group in a new directory. The caller closes it and deletes the directory. After an error,
// which may be ErrNoCopy or a DamageError, nothing is left.
func (r *Reader) Group(ctx context.Context, name, dir string) (*store.DB, GroupInfo, error) {
	g := &groupContents{dir: dir}
	sp, err := r.locate(ctx, r.follow(r.site.Group(name)))
	if err == nil {
		g.info.Group = sp.last.Position.Group
		g.info.Damaged, err = r.replay(ctx, sp, g)
	}
	if err != nil {
		return nil, GroupInfo{}, errors.Join(fmt.Errorf("state of %s: %w", name, err), g.discard())
	}
	return g.db, g.info, nil
}

type groupContents struct {
	dir     string
	db      *store.DB
	applied uint64
	info    GroupInfo
}

func (g *groupContents) load(c Copy, r io.Reader) (err error) {
	if err := g.discard(); err != nil {
		return err
	}
	if g.db, err = store.Create(g.dir); err != nil {
		return err
	}
	g.applied, g.info.Time = c.Index, c.Time
	return g.db.ReadSnapshot(bufio.NewReaderSize(r, 64<<10))
}

func (g *groupContents) apply(changes []byte, until time.Time) error {
	return g.db.Update(store.NoSync, func(tx *store.Tx) error {
		for len(changes) > 0 {
			index, c, rest, err := cutCommand(changes)
			if err != nil {
				return err
			}
			at := c.ProposedAt().UTC()
			if !until.IsZero() && at.After(until) {
				break
			}
			if index > g.applied { // a copy overlaps the segments that were written during its upload
				tx.Apply(index, c)
				g.applied, g.info.Time = index, at
			}
			changes = rest
		}
		return nil
	})
}

func (g *groupContents) discard() error {
	if g.db == nil {
		return nil
	}
	g.db.Close()
	g.db = nil
	return os.RemoveAll(g.dir)
}
