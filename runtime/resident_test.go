package runtime_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/runtime"
	"github.com/perigee-edge/perigee/runtime/host/mailbox"
	"github.com/perigee-edge/perigee/runtime/host/websocket"
)

const residentScript = `
let requests = 0, open = Promise.withResolvers();
const commands = {
  work() { let n = 0; for (let i = 0; i < 20000; i++) n += i; return 'done' },
  spin() { for (;;); },
  async calls() { for (let i = 0; i < 400; i++) await (await fetch('http://origin/')).text(); return 'done' },
  block() { for (const end = Date.now() + 80; Date.now() < end;); return 'done' },
  log() { console.log('a line'); return 'done' },
  count: () => ++requests,
  wait: () => open.promise,
  open: () => (open.resolve('opened'), 'done'),
  never: () => new Promise(() => {}),
};
export default { async fetch(request) {
  if (request.headers.get('upgrade') !== 'websocket') return new Response(request.body ?? String(await commands[new URL(request.url).pathname.slice(1)]()));
  const [client, server] = Object.values(new WebSocketPair());
  server.accept();
  server.onmessage = async (e) => server.send(await commands[e.data]());
  return new Response(null, { status: 101, webSocket: client });
} }`

// residentFixture plays the node's part for the instances of residentScript.
type residentFixture struct {
	*testing.T
	runtime     *runtime.Runtime
	instances   atomic.Int32
	fuel, bytes atomic.Int64
	budgetSpent atomic.Bool
	failures    atomic.Int32
	objects     mailbox.Objects
	lines       chan runtime.Line
	ticket      mailbox.Ticket // what the outputs of objects wait for
	logStall    chan struct{}  // unless it is nil, a guest that logs waits until it is closed
}

func newResidentFixture(t *testing.T, memory perigee.Bytes) *residentFixture {
	f := &residentFixture{T: t, lines: make(chan runtime.Line, 100)}
	f.runtime = open(t, runtime.Config{Dir: enginetest.CodeDir(t), MemoryBudget: memory, Logger: slog.New(slog.DiscardHandler), Lines: func(l runtime.Line) {
		select {
		case f.lines <- l:
		default:
		}
		if f.logStall != nil {
			<-f.logStall
		}
	}})
	return f
}

func (f *residentFixture) load(id perigee.RevisionID, isolation string, limits perigee.Limits) {
	spec := programSpec(f, "index.js", residentScript, source.Options{Single: isolation == "single"}, nil)
	spec.Isolation, spec.Limits, spec.Objects = isolation, limits, f.objects
	spec.Outbound = roundTripperFunc(func(*http.Request) (*http.Response, error) {
		return &http.Response{StatusCode: http.StatusNoContent, Header: http.Header{}, Body: http.NoBody}, nil
	})
	if err := f.runtime.Reload(f.Context(), id, spec); err != nil {
		f.Fatal(err)
	}
}

func (f *residentFixture) invoke(ctx context.Context, id perigee.RevisionID, key string, req *http.Request) (*httptest.ResponseRecorder, *mailbox.Binding, error) {
	b := &mailbox.Binding{Key: key, Lease: func() (mailbox.Lease, error) {
		f.instances.Add(1)
		return mailbox.Lease{Context: context.Background(), Release: func() { f.instances.Add(-1) }, Failed: func(error) { f.failures.Add(1) }, Record: func(u mailbox.Usage) error {
			f.fuel.Add(int64(u.Fuel))
			if f.bytes.Add(u.BytesIn + u.BytesOut); f.budgetSpent.Load() {
				return errors.New("spent")
			}
			return nil
		}}, nil
	}}
	w := httptest.NewRecorder()
	_, err := f.runtime.Invoke(mailbox.WithBinding(ctx, b), id, w, req, nil)
	return w, b, err
}

func (f *residentFixture) expect(id perigee.RevisionID, key, path, want string) {
	f.Helper()
	if w, _, err := f.invoke(f.Context(), id, key, get(path)); err != nil || w.Body.String() != want {
		f.Errorf("%s: got %q, %v; want %q", path, w.Body, err, want)
	}
}

// testSocket is the client's end of an accepted socket.
type testSocket struct {
	t       *testing.T
	conn    net.Conn
	replies chan string
}

type connResponse struct{ net.Conn }

func (connResponse) Header() http.Header { return http.Header{} }
func (connResponse) WriteHeader(int)     {}

func (f *residentFixture) dial(id perigee.RevisionID, key string) (*testSocket, error) {
	req := get("/")
	req.Header.Set("Upgrade", "websocket")
	req.Header.Set("Perigee-Request-Id", "the-socket")
	_, b, err := f.invoke(f.Context(), id, key, req)
	if err != nil {
		return nil, err
	}
	client, server := net.Pipe()
	s := &testSocket{f.T, client, make(chan string, 10)}
	var running sync.WaitGroup
	f.Cleanup(running.Wait)
	running.Go(func() {
		defer server.Close()
		b.Socket.Serve(f.Context(), server, connResponse{server})
	})
	running.Go(func() {
		defer close(s.replies)
		var d websocket.Decoder
		buf := make([]byte, 1<<10)
		for n, err := client.Read(buf); err == nil; n, err = client.Read(buf) {
			_ = d.Decode(buf[:n], func(op websocket.Opcode, payload []byte) { // an error shows as a missing reply
				if code, _ := websocket.ParseClose(payload); op == websocket.OpClose {
					s.replies <- fmt.Sprint("closed ", code)
					client.Close()
				} else if op == websocket.OpText {
					s.replies <- string(payload)
				}
			})
		}
	})
	return s, nil
}

func (f *residentFixture) mustDial(id perigee.RevisionID, key string) *testSocket {
	f.Helper()
	s, err := f.dial(id, key)
	if err != nil {
		f.Fatal(err)
	}
	return s
}

// expect sends a command unless it is empty, and checks the next reply.
func (s *testSocket) expect(command, want string) {
	s.t.Helper()
	if command != "" {
		_, _ = s.conn.Write(websocket.Frame(websocket.OpText, []byte(command))) // the reply shows a failure
	}
	if got := <-s.replies; got != want {
		s.t.Fatalf("%s: got %q, want %q", command, got, want)
	}
}

func TestSocketGetsTheLimitsOfARequestForEachMessage(t *testing.T) {
	const fuel = 40_000_000
	f := newResidentFixture(t, 0)
	f.load("a", "", perigee.Limits{Fuel: fuel, Concurrency: 1})
	s := f.mustDial("a", "")
	f.expect("a", "", "/count", "1") // The socket does not hold the only slot.
	for range 20 {
		s.expect("work", "done")
	}
	poll.Until(t, "the usage of the open socket", func() bool { return f.fuel.Load() > fuel && f.bytes.Load() == 20*8 })
	s.expect("log", "done")
	if l := <-f.lines; l.Text != "a line" || l.Request != "the-socket" {
		t.Errorf("logged %+v", l)
	}
	s.expect("spin", "closed 1011")
	if l := <-f.lines; l.Text != "Uncaught (in a WebSocket handler):" {
		t.Errorf("logged %+v", l)
	}
	if l := <-f.lines; !strings.Contains(l.Text, "limits.fuel") {
		t.Errorf("logged %+v", l)
	}

	f.load("b", "shared", perigee.Limits{})
	f.expect("b", "", "/count", "1")
	s = f.mustDial("b", "")
	for range 3 { // A request may make 1,000 calls.
		s.expect("calls", "done")
	}
	s.conn.Close()
	poll.Until(t, "the instances to end with their sockets", func() bool { return f.instances.Load() == 0 })
	if len(f.lines) > 0 {
		t.Errorf("logged %+v", <-f.lines)
	}
}

func TestSingleInstanceServesRequestsConcurrently(t *testing.T) {
	f := newResidentFixture(t, 0)
	f.load("a", "single", perigee.Limits{})
	s := f.mustDial("a", "key")
	var waiting sync.WaitGroup
	for range 5 {
		waiting.Go(func() { f.expect("a", "key", "/wait", "opened") })
	}
	poll.Until(t, "five requests to wait", func() bool { load, _ := f.runtime.Stats("a"); return load.InFlight == 5 })
	f.expect("a", "key", "/count", "1")
	s.expect("count", "2")
	s.expect("open", "done")
	waiting.Wait()

	body := strings.Repeat("0123456789", 30_000)
	if w, _, err := f.invoke(t.Context(), "a", "key", httptest.NewRequest(http.MethodPost, "/", struct{ io.Reader }{strings.NewReader(body)})); err != nil || w.Body.String() != body {
		t.Errorf("echoed %d of %d bytes: %v", w.Body.Len(), len(body), err)
	}
	if w, _, err := invoke(t, f.runtime, "a", get("/count")); err != nil || w.Body.String() != "1" {
		t.Errorf("a health check must have its own instance: %q, %v", w.Body, err)
	}
	err := runtime.ErrOverloaded
	for errors.Is(err, runtime.ErrOverloaded) { // a busy machine may not start the request in time
		ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		_, _, err = f.invoke(ctx, "a", "key", get("/never"))
		cancel()
	}
	if guest, ok := errors.AsType[*runtime.GuestError](err); !ok || guest.Kind != runtime.GuestDeadline {
		t.Errorf("a request without a response: %v", err)
	}
	s.expect("count", "3")

	f.load("a", "single", perigee.Limits{}) // as when a secret changes
	s.expect("", "closed 1012")
	s = f.mustDial("a", "key")
	s.expect("count", "1")
	f.budgetSpent.Store(true)
	s.expect("", "closed 1013")
}

func TestBusySingleInstanceRejectsRequestsThatItHasNotStarted(t *testing.T) {
	f := newResidentFixture(t, 0)
	f.load("a", "single", perigee.Limits{})
	f.expect("a", "key", "/count", "1")
	f.logStall = make(chan struct{})
	var blocked sync.WaitGroup
	blocked.Go(func() { f.expect("a", "key", "/log", "done") })
	<-f.lines
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if _, _, err := f.invoke(ctx, "a", "key", get("/count")); !errors.Is(err, runtime.ErrOverloaded) {
		t.Errorf("a request behind a busy guest: %v", err)
	}
	close(f.logStall)
	blocked.Wait()
	f.expect("a", "key", "/count", "2")
}

func TestTimeoutEndsOnlyAnInstanceThatIsStuck(t *testing.T) {
	f := newResidentFixture(t, 0)
	f.load("a", "single", perigee.Limits{Timeout: perigee.Duration(4 * time.Second)})
	idle, stuck := f.mustDial("a", "idle"), f.mustDial("a", "stuck")
	stuck.expect("count", "1")
	stuck.expect("spin", "closed 1011")
	idle.expect("count", "1")
	f.expect("a", "stuck", "/count", "1")

	var sockets []*testSocket
	for range 60 { // The last message waits for longer than the timeout.
		sockets = append(sockets, f.mustDial("a", "idle"))
	}
	var waiting sync.WaitGroup
	for _, s := range sockets {
		waiting.Go(func() { _, _ = s.conn.Write(websocket.Frame(websocket.OpText, []byte("block"))) }) // the reply shows a failure
	}
	waiting.Wait()
	for _, s := range sockets {
		s.expect("", "done")
	}
	if n := f.failures.Load(); n != 1 {
		t.Errorf("%d failures were reported", n)
	}
}

func TestResidentInstancesLeaveMemoryForOrdinaryRequests(t *testing.T) {
	f := newResidentFixture(t, 512*perigee.MiB)
	f.load("single", "single", perigee.Limits{})
	f.load("plain", "", perigee.Limits{})
	f.load("other", "", perigee.Limits{})
	f.expect("single", "idle", "/count", "1")
	connected := f.mustDial("single", "connected")
	connected.expect("count", "1")
	var sockets []*testSocket
	fill := func(id perigee.RevisionID) {
		for {
			s, err := f.dial(id, "")
			if full, ok := errors.AsType[*runtime.Overload](err); ok && full.Limit == runtime.LimitNodeMemory && len(sockets) > 0 {
				return
			} else if err != nil || len(sockets) > 500 {
				t.Fatalf("after %d sockets: %v", len(sockets), err)
			}
			sockets = append(sockets, s)
		}
	}
	fill("plain")
	t.Logf("%d sockets fit", len(sockets))
	f.expect("single", "idle", "/count", "2") // One function's sockets leave room for others.
	fill("other")
	sockets = append(sockets, f.mustDial("single", "")) // A function below its share still gets an instance.
	f.expect("plain", "", "/count", "1")
	connected.expect("count", "2")
	for _, s := range sockets {
		s.expect("count", "1")
		s.conn.Close()
	}
	poll.Until(t, "only the connected instance to be left", func() bool { return f.instances.Load() == 1 })
	f.expect("single", "idle", "/count", "1") // It was dropped to make room.
}

func TestHandshakeOfFunctionWithObjectsWaitsForMemory(t *testing.T) {
	f := newResidentFixture(t, 512*perigee.MiB)
	f.objects = struct{ mailbox.Objects }{}
	f.load("a", "single", perigee.Limits{})
	var sockets []*testSocket
	for {
		var s *testSocket
		var err error
		dialed := make(chan struct{})
		go func() {
			defer close(dialed)
			s, err = f.dial("a", "")
		}()
		full := false
		poll.Until(t, "the handshake to succeed or to wait", func() bool {
			select {
			case <-dialed:
				return true
			default:
				full = f.runtime.HandshakeWaits("a")
				return full
			}
		})
		if full {
			f.expect("a", "key", "/count", "1") // The handshakes have left room for an instance that serves many clients.
			for _, s := range sockets {
				s.conn.Close()
			}
		}
		if <-dialed; err != nil {
			t.Fatalf("after %d sockets: %v", len(sockets), err)
		}
		if sockets = append(sockets, s); full {
			s.expect("count", "1")
			return
		}
	}
}
