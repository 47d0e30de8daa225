package runtime_test

import (
	"context"
	"errors"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/runtime"
	"github.com/perigee-edge/perigee/runtime/host/sqlfile"
	"github.com/perigee-edge/perigee/runtime/lang/engine"
)

// TestPythonSQLiteUsesTheHostsDatabases runs the checks in testdata/database on databases that can be made to fail.
func TestPythonSQLiteUsesTheHostsDatabases(t *testing.T) {
	e := enginetest.Python(t)
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS("testdata/database")); err != nil {
		t.Fatal(err)
	}
	p, err := source.Bundle(dir, "app.py", source.Options{Warm: []string{"/warm_up"}})
	if err != nil {
		t.Fatal(err)
	}
	r, store := open(t, runtime.Config{Dir: enginetest.CodeDir(t)}), &memoryDatabases{byName: map[string]*memoryDatabase{}}
	load := func(isolation string) error {
		return r.Load(t.Context(), perigee.RevisionID(isolation), runtime.Spec{
			Function: "py", Digest: e.Digest, Limits: perigee.Limits{Memory: perigee.DefaultMemory}, Isolation: isolation,
			Program: &runtime.Program{
				Engine: e.Digest, Component: func(context.Context) ([]byte, error) { return e.Component() },
				Files: engine.WithGeneratedFiles(engine.InMemoryFS(p.Files), nil),
			},
			Databases: &sqlfile.Databases{
				Names:   map[string]string{"/app/source/instance/app.db": "main", "/app/source/counter.db": "counter"},
				Connect: func(context.Context, bool) sqlfile.Session { return &memorySession{store: store} },
				Code: func(err error) sqlfile.Code {
					if errors.Is(err, errLocked) {
						return sqlfile.Busy
					}
					return sqlfile.IOError
				},
			},
		})
	}
	call := func(t *testing.T, id perigee.RevisionID, check string) string {
		t.Helper()
		w, _, err := invoke(t, r, id, get("/"+check))
		if err != nil || w.Code != http.StatusOK {
			t.Errorf("%s: status %d, %v\n%s", check, w.Code, err, w.Body)
		}
		return w.Body.String()
	}

	store.failNext("begin")
	if err := load("request"); err == nil || errors.As(err, new(*runtime.ErrRefused)) {
		t.Fatalf("a startup without its database must fail and be repeated, got %v", err)
	}
	if err := errors.Join(load("request"), load("shared")); err != nil {
		t.Fatal(err)
	}
	if warning := r.StartWarning("request"); !strings.Contains(warning, "left a database transaction open") || strings.Contains(warning, "warm-up") {
		t.Errorf("warning %q", warning)
	}
	call(t, "request", "startup")

	t.Run("kept connections see every commit", func(t *testing.T) {
		want := 6
		for i, leftover := range []string{"read", "leave_open", "leave_reading"} {
			call(t, "shared", leftover)
			call(t, "request", leftover)
			call(t, "request", "add")
			want += 4 + i
			for _, id := range []perigee.RevisionID{"request", "shared"} {
				if got := call(t, id, "read"); got != strconv.Itoa(want) {
					t.Errorf("%s after %s: sum %s, want %d", id, leftover, got, want)
				}
			}
		}
	})
	t.Run("deferred transactions wait for each other", func(t *testing.T) {
		var group sync.WaitGroup
		got := make([]string, 8)
		for i := range got {
			group.Go(func() { got[i] = call(t, "request", "increment") })
		}
		group.Wait()
		if slices.Sort(got); strings.Join(got, "") != "01234567" {
			t.Errorf("got %q", got)
		}
	})
	t.Run("a new connection takes the write lock once", func(t *testing.T) {
		before := store.writeLocks.Load()
		connections := call(t, "request", "first_writes")
		if locks := store.writeLocks.Load() - before; strconv.FormatInt(locks, 10) != connections {
			t.Errorf("%s connections took the lock %d times", connections, locks)
		}
	})
	for _, check := range []string{"pragmas", "large", "connections", "refusals"} {
		t.Run(check, func(t *testing.T) { call(t, "request", check) })
	}
	t.Run("failures raise exceptions", func(t *testing.T) {
		for operation, check := range map[string]string{"begin": "failed_read", "read": "failed_read", "write": "failed_commit", "commit": "failed_commit"} {
			store.failNext(operation)
			call(t, "request", check)
		}
	})
	t.Run("failures that SQLite would hide end the request", func(t *testing.T) {
		for operation, check := range map[string]string{"begin": "exists", "end": "read", "outbound": "leave_open"} {
			store.failNext(operation)
			if w, _, err := invoke(t, r, "request", get("/"+check)); !errors.Is(err, errFailover) || w.Body.Len() > 0 {
				t.Errorf("%s: got %q, %v", operation, w.Body, err)
			}
		}
	})
}

func TestWarmAdviceDoesNotRepeatWritesToADatabase(t *testing.T) {
	e, dir := enginetest.Python(t), t.TempDir()
	const app = `import sqlite3
db = sqlite3.connect('app.db', isolation_level=None)
db.execute('create table if not exists visits(a)')

def app(environ, start_response):
    db.execute('insert into visits values (?)', [sum(i * i for i in range(50000))])
    start_response('200 OK', [])
    return [b'%d' % db.execute('select count(*) from visits').fetchone()]
`
	if err := os.WriteFile(filepath.Join(dir, "app.py"), []byte(app), 0o600); err != nil {
		t.Fatal(err)
	}
	p, err := source.Bundle(dir, "app.py", source.Options{})
	if err != nil {
		t.Fatal(err)
	}
	r, store := open(t, runtime.Config{Dir: enginetest.CodeDir(t)}), &memoryDatabases{byName: map[string]*memoryDatabase{}}
	if err := r.Load(t.Context(), "py", runtime.Spec{
		Function: "py", Digest: e.Digest,
		Program: &runtime.Program{
			Engine: e.Digest, Component: func(context.Context) ([]byte, error) { return e.Component() },
			Files: engine.WithGeneratedFiles(engine.InMemoryFS(p.Files), nil),
		},
		Databases: &sqlfile.Databases{
			Names:   map[string]string{"/app/source/app.db": "main"},
			Connect: func(context.Context, bool) sqlfile.Session { return &memorySession{store: store} },
			Code:    func(error) sqlfile.Code { return sqlfile.IOError },
		},
	}); err != nil {
		t.Fatal(err)
	}
	visit := func(path, want string) {
		t.Helper()
		if w, _, err := invoke(t, r, "py", get(path)); err != nil || w.Body.String() != want {
			t.Fatalf("GET %s: %q visits, %v; want %s", path, w.Body, err, want)
		}
	}
	measure := func(want string) {
		t.Helper()
		if advice, err := r.WarmAdvice(t.Context(), "py", true); err != nil || !strings.Contains(advice, want) {
			t.Errorf("got %q, %v; want %q", advice, err, want)
		}
	}
	visit("/first", "1")
	measure("warm cannot speed up GET /first")
	visit("/second", "2")

	store = &memoryDatabases{byName: map[string]*memoryDatabase{}} // The startup now has to create its table.
	measure("cannot be measured")
}

func TestEventsOfASingleInstanceConfirmWhatTheyRead(t *testing.T) {
	enginetest.Python(t)
	const app = `import sqlite3
db = sqlite3.connect('app.db', isolation_level=None)

async def app(scope, receive, send):
    assert scope['type'] == 'http'
    db.execute('begin immediate')
    await send({'type': 'http.response.start', 'status': 200})
    await send({'type': 'http.response.body', 'body': b'read'})
    db.commit()
`
	f, store := newResidentFixture(t, 0), &memoryDatabases{byName: map[string]*memoryDatabase{}}
	spec := programSpec(t, "app.py", app, source.Options{Single: true}, nil)
	spec.Isolation, spec.Databases = "single", &sqlfile.Databases{
		Names:   map[string]string{"/app/source/app.db": "main"},
		Connect: func(context.Context, bool) sqlfile.Session { return &memorySession{store: store} },
		Code:    func(error) sqlfile.Code { return sqlfile.IOError },
	}
	if err := f.runtime.Load(t.Context(), "py", spec); err != nil {
		t.Fatal(err)
	}
	f.expect("py", "py", "/", "read")
	f.expect("py", "py", "/", "read")
	if store.invalidations.Load() == 0 {
		t.Error("the second request relied on the first one's proof of leadership")
	}
	store.failNext("outbound")
	if w, _, err := f.invoke(t.Context(), "py", "py", get("/")); err == nil || !strings.Contains(err.Error(), errFailover.Error()) {
		t.Errorf("a response with lost data: %q, %v", w.Body, err)
	}
	f.expect("py", "py", "/", "read")
}

// The host name can carry what the transaction has read, and is resolved when the socket connects.
func TestPythonDoesNotConnectAfterItsTransactionIsLost(t *testing.T) {
	enginetest.Python(t)
	const app = `import socket, sqlite3

def app(environ, start_response):
    db = sqlite3.connect('app.db', isolation_level=None)
    db.execute('begin immediate')
    try:
        socket.create_connection(('db.test', 5432))
    except OSError:
        pass
    db.commit()
    start_response('200 OK', [])
    return [b'done']
`
	r, store := open(t, runtime.Config{Dir: enginetest.CodeDir(t)}), &memoryDatabases{byName: map[string]*memoryDatabase{}}
	var dials atomic.Int64
	spec := programSpec(t, "app.py", app, source.Options{}, nil)
	spec.Dial = func(context.Context, string) (net.Conn, error) {
		dials.Add(1)
		return nil, errors.New("refused")
	}
	spec.Databases = &sqlfile.Databases{
		Names:   map[string]string{"/app/source/app.db": "main"},
		Connect: func(context.Context, bool) sqlfile.Session { return &memorySession{store: store} },
		Code:    func(error) sqlfile.Code { return sqlfile.IOError },
	}
	if err := r.Load(t.Context(), "py", spec); err != nil {
		t.Fatal(err)
	}
	if w, _, err := invoke(t, r, "py", get("/")); err != nil || w.Body.String() != "done" || dials.Load() != 1 {
		t.Fatalf("got %q, %v after %d dials; want done after one", w.Body, err, dials.Load())
	}

	store.failNext("outbound")
	if _, _, err := invoke(t, r, "py", get("/")); err == nil || !strings.Contains(err.Error(), errFailover.Error()) {
		t.Errorf("got %v, want %v", err, errFailover)
	}
	if dials.Load() != 1 {
		t.Error("the function connected from a lost transaction")
	}
}

var (
	errLocked   = errors.New("locked")
	errFailover = errors.New("the primary changed")
)

// memoryDatabases has the semantics of package pagefile: readers keep their snapshot, and there is one writer.
type memoryDatabases struct {
	mu      sync.Mutex // guards all fields, and those of the databases
	byName  map[string]*memoryDatabase
	failing string

	invalidations atomic.Int64
	writeLocks    atomic.Int64 // each would cost a quorum round
}

type memoryDatabase struct {
	pages   [][]byte
	version int
	lock    chan struct{}
}

func (s *memoryDatabases) failNext(operation string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.failing = operation
}

// do runs an operation unless it has to fail.
func (s *memoryDatabases) do(operation string, run func()) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.failing == operation {
		s.failing = ""
		return errFailover
	}
	run()
	return nil
}

type memorySession struct {
	store *memoryDatabases
	files []*memoryFile
}

func (s *memorySession) Open(name string) (sqlfile.File, error) {
	f := &memoryFile{store: s.store}
	s.files = append(s.files, f)
	return f, s.store.do("open", func() {
		if s.store.byName[name] == nil {
			s.store.byName[name] = &memoryDatabase{lock: make(chan struct{}, 1)}
		}
		f.db = s.store.byName[name]
	})
}

func (s *memorySession) Outbound() error { return s.store.do("outbound", func() {}) }
func (s *memorySession) Invalidate()     { s.store.invalidations.Add(1) }

func (s *memorySession) Close() error {
	for _, f := range s.files {
		f.unlock()
	}
	return nil
}

type memoryFile struct {
	store   *memoryDatabases
	db      *memoryDatabase
	pages   [][]byte
	version int
	writer  bool
}

func (f *memoryFile) Begin(write bool) (uint32, error) {
	if write {
		select {
		case f.db.lock <- struct{}{}:
			f.writer = true
			f.store.writeLocks.Add(1)
		case <-time.After(time.Second):
			return 0, errLocked
		}
	}
	err := f.store.do("begin", func() { f.pages, f.version = slices.Clone(f.db.pages), f.db.version })
	if err != nil {
		f.unlock()
	}
	return f.Pages(), err
}

func (f *memoryFile) Reserve() error {
	if err := f.store.do("reserve", func() {
		if f.version == f.db.version {
			select {
			case f.db.lock <- struct{}{}:
				f.writer = true
			default:
			}
		}
	}); err != nil || f.writer {
		return err
	}
	return errLocked
}

func (f *memoryFile) Pages() uint32 { return uint32(len(f.pages)) }

func (f *memoryFile) Read(number uint32, page []byte) error {
	return f.store.do("read", func() { clear(page[copy(page, f.pages[number]):]) })
}

func (f *memoryFile) Write(number uint32, page []byte) error {
	return f.store.do("write", func() {
		f.pages = append(f.pages, make([][]byte, max(0, int(number)+1-len(f.pages)))...)
		f.pages[number] = slices.Clone(page)
	})
}

func (f *memoryFile) Truncate(pages uint32) error {
	return f.store.do("truncate", func() { f.pages = f.pages[:pages] })
}

func (f *memoryFile) Commit() error {
	defer f.unlock()
	return f.store.do("commit", func() {
		f.version++
		f.db.pages, f.db.version = slices.Clone(f.pages), f.version
	})
}

func (f *memoryFile) End() error {
	f.unlock()
	return f.store.do("end", func() {})
}

func (f *memoryFile) unlock() {
	if f.writer {
		f.writer = false
		<-f.db.lock
	}
}
