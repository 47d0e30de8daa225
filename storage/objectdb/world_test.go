package objectdb

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
	"github.com/perigee-edge/perigee/storage/store"
)

// world is a group with one member, on fake time.
type world struct {
	*Service
	t     testing.TB
	dir   string
	host  *replica.Host
	group *replica.Group

	intercept atomic.Pointer[func(*store.Command) error] // runs before each proposal, which an error replaces
	handler   atomic.Pointer[func(Alarm) error]
	dropped   atomic.Pointer[string] // the retries and the error of the last dropped alarm
	ahead     atomic.Int64           // how far the clock is known to be ahead, in nanoseconds
	diskFull  atomic.Bool
}

func tempDir(t testing.TB) string {
	dir, err := os.MkdirTemp("/dev/shm", "objectdb") // syncing a real disk would take most of the time
	if err != nil {
		return t.TempDir()
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}

func simulate(t *testing.T, test func(*world)) {
	dir := tempDir(t)
	synctest.Test(t, func(t *testing.T) { test(newWorld(t, dir)) })
}

func newWorld(t testing.TB, dir string) *world {
	w := &world{t: t, dir: dir}
	w.start(nil)
	t.Cleanup(w.stop)
	return w
}

// start opens the directory. If that has no group, it founds one with what fill writes.
func (w *world) start(fill func(*store.DB) error) {
	var err error
	w.host, err = replica.Open(replica.Config{
		Dir: w.dir, Self: "a", Changed: func(string) {}, Logger: slog.New(slog.DiscardHandler),
		Plan: func(string, replica.Status) replica.Target { return replica.Target{} },
	})
	w.must(err)
	if w.host.Group("shop") == nil {
		db, err := w.host.Stage()
		if w.must(err); fill != nil {
			w.must(fill(db))
		}
		w.must(w.host.Found("shop", 1, db))
	}
	for w.group = w.host.Group("shop"); !w.group.Status().IsLeader; {
		time.Sleep(time.Millisecond)
	}
	write := func(ctx context.Context, g *replica.Group, c *store.Command, _ bool) (store.Result, error) {
		if intercept := w.intercept.Load(); intercept != nil {
			if err := (*intercept)(c); err != nil {
				return store.Result{}, err
			}
		}
		return g.Propose(ctx, c)
	}
	checkSpace := func(replica.Status) error {
		if w.diskFull.Load() {
			return errors.New("the disk is full")
		}
		return nil
	}
	w.Service = New(Config{
		Pages: pagedb.NewSet(pagedb.Config{Write: write, CheckSpace: checkSpace}), Write: write, Logger: slog.New(slog.DiscardHandler),
		Now: func() time.Time { return time.Now().Add(-time.Duration(w.ahead.Load())) },
	})
	w.HandleAlarms(func(_ context.Context, a Alarm) error {
		if handler := w.handler.Load(); handler != nil {
			return (*handler)(a)
		}
		return ErrNotRun
	})
	w.ObserveDroppedAlarms(func(a Alarm, cause error) { w.dropped.Store(new(fmt.Sprint(a.Retries, " ", cause))) })
	w.must(w.Lead(w.group))
}

func (w *world) stop() {
	w.Close()
	w.host.Close()
}

func (w *world) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) expectError(err error, text string) {
	w.t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		w.t.Fatalf("error = %v, want %q", err, text)
	}
}

func (w *world) beforeProposals(f func(*store.Command) error) { w.intercept.Store(&f) }

// holdProposals delays all commands until release is called.
func (w *world) holdProposals() (release func()) {
	released := make(chan struct{})
	w.beforeProposals(func(*store.Command) error { <-released; return nil })
	return func() { close(released) }
}

// onAlarm runs a handler in a new instance, as a node does.
func (w *world) onAlarm(handler func(*object, Alarm) error) {
	run := func(a Alarm) error {
		o := w.open(a.ID, Options{Name: a.Name})
		defer o.Close()
		if due, err := o.BeginAlarm(a.Token); !due {
			return err
		}
		err := handler(o, a)
		return errors.Join(err, o.EndAlarm(a.Token, err == nil), o.settle())
	}
	w.handler.Store(&run)
}

func (w *world) namespace() (n store.Namespace) {
	w.t.Helper()
	summary, err := w.group.Summary()
	if w.must(err); len(summary.Namespaces) > 0 {
		n = *summary.Namespaces[0]
	}
	return n
}

type object struct {
	*Storage
	w *world
}

func (w *world) object(number int) *object {
	return w.open(ID{byte(number >> 8), byte(number)}, Options{})
}

func (w *world) open(id ID, o Options) *object {
	st, err := w.Open(w.group, Ref{"shop", "Cart", id}, o)
	w.must(err)
	return &object{st, w}
}

// settle ends the turn, and waits like a response.
func (o *object) settle() error {
	ticket := o.Ticket()
	o.Commit()
	return ticket.Wait(context.Background())
}

func (o *object) save() {
	o.w.t.Helper()
	o.w.must(o.settle())
}

func (o *object) put(key, value string) {
	o.w.t.Helper()
	o.w.must(o.Put(context.Background(), Pair{key, value}))
}

func (o *object) expect(key, want string) {
	o.w.t.Helper()
	if got, err := o.Get(context.Background(), key); err != nil || got != want {
		o.w.t.Fatalf("%s = %.100q, %v; want %.100q", key, got, err, want)
	}
}

func (o *object) try(sql string) error {
	_, err := o.Exec(context.Background(), sqlapi.Statement{SQL: sql})
	return err
}

func (o *object) expectRows(sql, want string) {
	o.w.t.Helper()
	r, err := o.Exec(context.Background(), sqlapi.Statement{SQL: sql})
	if o.w.must(err); string(r.Rows) != want {
		o.w.t.Fatalf("%s = %.200s, want %s", sql, r.Rows, want)
	}
}

// restart replaces the instance without ending its turn.
func (o *object) restart() {
	o.Close()
	*o = *o.w.open(o.ref.ID, o.options)
}
