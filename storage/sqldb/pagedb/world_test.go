package pagedb_test

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee/internal/test/pagesql"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
	"github.com/perigee-edge/perigee/storage/store"
)

const name = "main"

// world is a group with one member.
type world struct {
	t     *testing.T
	dir   string
	group *replica.Group
	set   *pagedb.Set

	full      atomic.Bool
	room      atomic.Int64                               // 0 = no limit
	roundTrip atomic.Int64                               // the time.Duration by which each confirmation is delayed
	lostReply atomic.Bool                                // commands are applied, but fail as if the term had ended
	intercept atomic.Pointer[func(*store.Command) error] // runs before each proposal, which an error replaces
}

func simulate(t *testing.T, test func(*world)) {
	dir, err := os.MkdirTemp("/dev/shm", "pagedb") // syncing a real disk would take most of the time
	if err != nil {
		dir = t.TempDir()
	}
	defer os.RemoveAll(dir)
	synctest.Test(t, func(t *testing.T) { test(newWorld(t, dir)) })
}

func newWorld(t *testing.T, dir string) *world {
	w := &world{t: t, dir: dir}
	host, err := replica.Open(replica.Config{
		Dir: dir, Self: "a", Changed: func(string) {}, Logger: slog.New(slog.DiscardHandler),
		Plan: func(string, replica.Status) replica.Target { return replica.Target{} },
	})
	w.must(err)
	t.Cleanup(host.Close)
	db, err := host.Stage()
	w.must(err)
	w.must(host.Found("shop", 1, db))
	for w.group = host.Group("shop"); !w.group.Status().IsLeader; {
		time.Sleep(time.Millisecond)
	}
	w.set = pagedb.NewSet(pagedb.Config{
		Write: func(ctx context.Context, g *replica.Group, c *store.Command, _ bool) (store.Result, error) {
			if intercept := w.intercept.Load(); intercept != nil {
				if err := (*intercept)(c); err != nil {
					return store.Result{}, err
				}
			}
			result, err := g.Propose(ctx, c)
			time.Sleep(time.Duration(w.roundTrip.Load()))
			if w.lostReply.Load() {
				return store.Result{}, replica.ErrNotLeader
			}
			return result, err
		},
		CheckRoom: func(_ replica.Status, size int64) error {
			if room := w.room.Load(); room != 0 && size > room {
				return errors.New("no room")
			}
			return nil
		},
		CheckSpace: func(replica.Status) error {
			if w.full.Load() {
				return errors.New("no space left")
			}
			return nil
		},
	})
	return w
}

func (w *world) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) expectError(err, want error) {
	w.t.Helper()
	if !errors.Is(err, want) {
		w.t.Fatalf("error = %v, want %v", err, want)
	}
}

func (w *world) beforeProposals(f func(*store.Command) error) { w.intercept.Store(&f) }

func (w *world) file() *pagedb.File { return w.set.Open(w.group, name, pagedb.Options{}) }

func (w *world) stored() (d *store.Database) {
	w.must(w.group.View(func(tx *store.Tx) error { d = tx.Database(name); return nil }))
	return d
}

type conn struct {
	*pagesql.Conn
	w    *world
	file *pagedb.File
}

func (w *world) connect() *conn { return w.connectTo(w.file()) }

func (w *world) connectTo(f *pagedb.File) *conn {
	c, err := pagesql.Open(pagesql.Direct{File: f})
	w.must(err)
	w.t.Cleanup(func() { c.Close() })
	return &conn{c, w, f}
}

// try runs statements and waits for their commit.
func (c *conn) try(sql string) (string, error) {
	rows, err := c.Run(sql)
	return rows, errors.Join(err, c.file.Wait(context.Background()))
}

func (c *conn) expect(sql, want string) {
	c.w.t.Helper()
	if got, err := c.try(sql); err != nil || got != want {
		c.w.t.Fatalf("%s = %.200q, %v; want %q", sql, got, err, want)
	}
}

func (c *conn) expectError(sql string, want error) {
	c.w.t.Helper()
	_, err := c.try(sql)
	c.w.expectError(err, want)
}

func (c *conn) expectStarted(sql, want string) {
	c.w.t.Helper()
	if got, err := c.Run(sql); err != nil || got != want {
		c.w.t.Fatalf("%s = %.200q, %v; want %q", sql, got, err, want)
	}
}
