package objectdb

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"math"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/objectdb/objectmove"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
	"github.com/perigee-edge/perigee/storage/store"
)

const (
	cellCount       = 3
	testForgetAfter = 3 * time.Second
)

// cellWorld is a function with three cells, on fake time. Each is a Raft group with one member and its own Service.
type cellWorld struct {
	cellHooks
	t     *testing.T
	dir   string
	cells [cellCount]*testCell
	// commits is a lock that fake time can wait for. It orders the commands of all cells, and guards their histories.
	commits chan struct{}
}

// cellHooks are all optional.
type cellHooks struct {
	// send replaces the delivery of each request.
	send func(to uint16, r *objectmove.Request, deliver delivery) (*objectmove.Response, error)
	// disk runs before and after each command.
	disk func()
	// applied runs with the lock commits, after a command has succeeded.
	applied func(c *testCell, e *event)
	alarm   func(p *process, a Alarm) error
	// continuous enables continuous backup, which has saved what testCell.save says.
	continuous bool
}

type delivery = func() (*objectmove.Response, error)

type testCell struct {
	key      group.Key
	process  atomic.Pointer[process]
	full     atomic.Bool
	backedUp atomic.Uint64

	history []*event
	forks   int
	saved   int // the events that the backup has
}

// event is a command, or a fork if that is nil.
type event struct {
	command *store.Command
	at      time.Time
	lost    bool
}

type process struct {
	*Service
	host   *replica.Host
	group  *replica.Group
	killed sync.Once
}

func simulateCells(t *testing.T, hooks cellHooks, test func(*cellWorld)) {
	dir := tempDir(t)
	synctest.Test(t, func(t *testing.T) {
		w := &cellWorld{cellHooks: hooks, t: t, dir: dir, commits: make(chan struct{}, 1)}
		for i := range w.cells {
			w.cells[i] = &testCell{key: group.Key{Function: "shop", Cell: uint16(i)}}
			w.start(w.cells[i], true)
		}
		defer func() {
			for _, c := range w.cells {
				w.kill(c)
			}
			time.Sleep(time.Hour) // for late messages
		}()
		test(w)
	})
}

func (w *cellWorld) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *cellWorld) lock() (unlock func()) {
	w.commits <- struct{}{}
	return func() { <-w.commits }
}

func (w *cellWorld) at(cell uint16) *process { return w.cells[cell].process.Load() }

// start runs a cell. With found, it first builds a new group from the cell's history.
func (w *cellWorld) start(c *testCell, found bool) {
	quiet, name := slog.New(slog.DiscardHandler), c.key.String()
	host, err := replica.Open(replica.Config{
		Dir: filepath.Join(w.dir, name, strconv.Itoa(c.forks)), Self: "a", Changed: func(string) {}, Logger: quiet,
		Plan: func(string, replica.Status) replica.Target { return replica.Target{} },
	})
	w.must(err)
	if found {
		db, err := host.Stage()
		w.must(err)
		w.must(db.Update(store.NoSync, c.replay))
		w.must(host.Found(name, 1, db))
	}
	p := &process{host: host, group: host.Group(name)}
	for !p.group.Status().IsLeader {
		time.Sleep(time.Millisecond)
	}
	p.Service = New(Config{
		Pages:       pagedb.NewSet(pagedb.Config{Write: w.write}),
		Write:       w.write,
		Logger:      quiet,
		ForgetAfter: testForgetAfter,
		Peers:       func(group.Key) objectmove.Peers { return w },
		BackedUp: func(group.Key) uint64 {
			if w.continuous {
				return c.backedUp.Load()
			}
			return math.MaxUint64
		},
	})
	if w.alarm != nil {
		p.HandleAlarms(func(_ context.Context, a Alarm) error { return w.alarm(p, a) })
	}
	c.process.Store(p)
	w.must(p.Lead(p.group))
}

func (c *testCell) replay(tx *store.Tx) error {
	tx.SetSettings(store.Settings{Number: 1 + 10*uint64(c.key.Cell), Cell: c.key.Cell, Uses: store.Cells})
	for _, e := range c.history {
		if e.command == nil {
			tx.Fork(0, e.at)
		} else {
			tx.Apply(1, e.command)
		}
	}
	return nil
}

// kill ends a cell between two commands. Their proposers may not have learned the outcomes.
func (w *cellWorld) kill(c *testCell) {
	p := c.process.Load()
	p.killed.Do(func() {
		unlock := w.lock()
		p.host.Close()
		unlock()
		p.Close()
	})
}

// fork makes a killed cell lose all but its first events, like a forced promotion or a restore. Its next start must found it.
func (c *testCell) fork(kept int) {
	for _, e := range c.history[kept:] {
		e.lost = true
	}
	c.history = append(slices.Clone(c.history[:kept]), &event{at: time.Now()})
	c.forks++
	c.backedUp.Store(0)
}

// save lets the continuous backup of a cell catch up.
func (w *cellWorld) save(c *testCell) {
	defer w.lock()()
	c.saved = len(c.history)
	c.backedUp.Store(c.process.Load().group.Status().Applied)
}

func (w *cellWorld) write(_ context.Context, g *replica.Group, command *store.Command, needsSpace bool) (store.Result, error) {
	c := w.cells[group.KeyOf(g).Cell]
	if needsSpace && c.full.Load() {
		return store.Result{}, errors.New("the disk is full")
	}
	if w.disk != nil {
		w.disk()
		defer w.disk()
	}
	defer w.lock()()
	result, err := g.Propose(context.Background(), command)
	if err != nil || result.Failure != store.Succeeded {
		return result, err
	}
	e := &event{command: command, at: time.Now()}
	c.history = append(c.history, e)
	if w.applied != nil {
		w.applied(c, e)
	}
	if t, err := c.process.Load().termOf(g); err == nil { // like startUpkeep
		t.cell.NoteChange()
	}
	return result, nil
}

func (w *cellWorld) Members(context.Context) ([]uint16, error) { return []uint16{0, 1, 2}, nil }

func (w *cellWorld) Send(ctx context.Context, to uint16, r *objectmove.Request) (*objectmove.Response, error) {
	body := objectmove.Encode(r)
	deliver := func() (*objectmove.Response, error) {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		p := w.at(to)
		response, err := p.answer(ctx, p.group, bytes.NewReader(body))
		if err != nil {
			return nil, errors.New(err.Error())
		}
		return objectmove.Decode[objectmove.Response](bytes.NewReader(response))
	}
	if !backoff.Sleep(ctx, time.Microsecond) {
		return nil, context.Cause(ctx)
	}
	if w.send != nil {
		return w.send(to, r, deliver)
	}
	return deliver()
}

func named(name string) Ref {
	return Ref{"shop", "Cart", objectid.FromName("Cart", name, objectid.Anywhere)}
}

func (w *cellWorld) view(cell uint16, read func(*store.Tx)) {
	w.t.Helper()
	w.must(w.at(cell).group.View(func(tx *store.Tx) error { read(tx); return nil }))
}

func (w *cellWorld) propose(cell uint16, op store.Op) {
	w.t.Helper()
	_, err := w.write(w.t.Context(), w.at(cell).group, &store.Command{ID: store.NewRequestID(time.Now()), Ops: []store.Op{op}}, false)
	w.must(err)
}

// awaitNoRows sweeps and saves the cells until nothing remains of any object.
func (w *cellWorld) awaitNoRows() {
	w.t.Helper()
	var rows [cellCount]int64
	for began := time.Now(); time.Since(began) < time.Hour; time.Sleep(5 * time.Second) {
		for cell := range uint16(cellCount) {
			var due time.Time
			w.view(cell, func(tx *store.Tx) { rows[cell], due = tx.ObjectRows()+tx.Size(), tx.NextSweep() })
			if !due.IsZero() && due.Before(time.Now()) {
				w.propose(cell, store.Op{Kind: store.OpSweep})
			}
			w.save(w.cells[cell])
		}
		if rows == [cellCount]int64{} {
			return
		}
	}
	w.t.Fatalf("rows and bytes left by cell: %v", rows)
}
