package replica

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"sync"

	"github.com/perigee-edge/perigee/storage/store"
)

// ReadReplica is a copy of a database that follows a feed. It is not a member of the Raft group, so it cannot vote, delay
// a write, be the standby or be promoted. It never syncs its files, and they do not survive a restart.
//
// Follow and Erase must not run concurrently. The other methods are safe for concurrent use.
type ReadReplica struct {
	host *Host

	mu       sync.Mutex // guards the fields below
	db       *store.DB  // nil without a copy
	position Position
	advanced chan struct{}
	damaged  bool
}

// errDataDeleted ends a feed. A new copy is the simplest way to erase every trace of the data.
var errDataDeleted = errors.New("data was deleted for good, so the state is copied again")

// NewReadReplica returns a ReadReplica without a copy. The caller must erase it before it closes the Host.
func (h *Host) NewReadReplica() *ReadReplica {
	return &ReadReplica{host: h, advanced: make(chan struct{})}
}

// Follow applies the output of Group.Feed for this copy's Position. It returns nil at the end of the feed. If the copy
// cannot continue, Follow erases it.
func (r *ReadReplica) Follow(feed io.Reader) error {
	in := bufio.NewReaderSize(feed, 64<<10)
	for {
		line, err := in.ReadSlice('\n')
		if err == io.EOF && len(line) == 0 {
			return nil
		} else if err != nil {
			return err
		}
		var frame feedFrame
		if err := json.Unmarshal(line, &frame); err != nil {
			return fmt.Errorf("invalid frame in the feed: %w", err)
		}
		if frame.Snapshot {
			err = r.load(frame, in)
		} else {
			err = r.apply(frame, in)
		}
		if err != nil {
			return err
		}
	}
}

func (r *ReadReplica) load(frame feedFrame, in *bufio.Reader) error {
	r.Erase() // the old copy is outdated, and two might not fit on the disk
	db, err := r.host.Stage()
	if err != nil {
		return err
	}
	if err := db.ReadSnapshot(in); err != nil {
		r.host.Discard(db)
		return err
	}
	r.advance(db, frame.Position)
	return nil
}

func (r *ReadReplica) apply(frame feedFrame, in *bufio.Reader) error {
	r.mu.Lock()
	db, last := r.db, r.position
	r.mu.Unlock()
	if db == nil || frame.Position.Group != last.Group || frame.Position.Index <= last.Index {
		return errors.New("the feed does not continue this copy")
	}
	commands := make([]*store.Command, len(frame.Commands))
	for i, c := range frame.Commands {
		if c.Size < 0 || c.Size > store.MaxCommandBytes {
			return fmt.Errorf("invalid frame in the feed: a command has %d bytes", c.Size)
		}
		data := make([]byte, c.Size)
		_, err := io.ReadFull(in, data)
		if err == nil {
			commands[i], err = store.DecodeCommand(data)
		}
		if err != nil {
			return err
		}
	}
	var erase bool
	err := db.Update(store.NoSync, func(tx *store.Tx) error {
		for i, c := range commands {
			tx.Apply(frame.Commands[i].Index, c)
		}
		erase = tx.DeletedData()
		if erase && !tx.MayHaveTenants() { // tenants are erased too often for a new copy each time
			return errDataDeleted
		}
		return nil
	})
	if err == nil && erase {
		err = eraseInPlace(db)
	}
	if err != nil {
		r.Erase()
		return err
	}
	r.advance(db, frame.Position)
	return nil
}

// eraseInPlace gives up if readers are in the way.
func eraseInPlace(db *store.DB) error {
	const attempts = 10
	for range attempts {
		if done, err := db.Erase(); done || err != nil {
			return err
		}
	}
	return errDataDeleted
}

func (r *ReadReplica) advance(db *store.DB, p Position) (previous *store.DB) {
	r.mu.Lock()
	defer r.mu.Unlock()
	previous, r.db, r.position, r.damaged = r.db, db, p, r.damaged && db == r.db
	close(r.advanced)
	r.advanced = make(chan struct{})
	return previous
}

// Erase deletes the copy's files.
func (r *ReadReplica) Erase() {
	if db := r.advance(nil, Position{}); db != nil {
		r.host.Discard(db)
	}
}

// Position is like Group.Position. It fails if a read has found the copy damaged.
func (r *ReadReplica) Position(context.Context) (Position, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.damaged {
		return Position{}, store.ErrDamaged
	}
	return r.position, nil
}

// Progress is like Group.Progress. Both results are 0 without a copy.
func (r *ReadReplica) Progress() (group, applied uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.position.Group, r.position.Index
}

// Advanced is like Group.Advanced.
func (r *ReadReplica) Advanced() <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.advanced
}

// Begin is like Group.Begin. It returns store.ErrClosed if there is no copy.
func (r *ReadReplica) Begin() (tx *store.Tx, end func(), err error) {
	r.mu.Lock()
	db := r.db
	r.mu.Unlock()
	if db == nil {
		return nil, nil, store.ErrClosed
	}
	return begin(db, r.noteDamage)
}

func (r *ReadReplica) noteDamage(db *store.DB, _ error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.damaged = r.damaged || r.db == db
}

// View reads the copy. It returns store.ErrClosed if there is none.
func (r *ReadReplica) View(f func(*store.Tx) error) error {
	r.mu.Lock()
	db := r.db
	r.mu.Unlock()
	if db == nil {
		return store.ErrClosed
	}
	err := db.View(f)
	if errors.Is(err, store.ErrDamaged) {
		r.noteDamage(db, err)
	}
	return err
}
