package runtime_test

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/internal/reqctx/scope"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/runtime"
	"github.com/perigee-edge/perigee/runtime/abi/tcp"
)

var errLostRead = errors.New("the read was lost")

type closedGate struct{}

func (closedGate) Holds() bool                 { return true }
func (closedGate) Await(context.Context) error { return errLostRead }

type tcpPipe struct{ net.Conn }

func (tcpPipe) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1), Port: 1} }

// closingGate is a service that leaves the guest with a lost read.
var closingGate = roundTripperFunc(func(req *http.Request) (*http.Response, error) {
	if s := scope.From(req.Context()); s.Gated {
		s.SetGate(closedGate{})
	}
	return &http.Response{StatusCode: http.StatusNoContent, Header: http.Header{}, Body: http.NoBody}, nil
})

func forbiddenResolver(t *testing.T) tcp.Resolver {
	return func(_ context.Context, _, name string) ([]string, error) {
		t.Errorf("the query for %s has left", name)
		return nil, errors.New("no such name")
	}
}

// lostTicket stands for writes that never became durable.
type lostTicket chan struct{}

func (t lostTicket) Done() <-chan struct{} { return t }
func (lostTicket) Err() error              { return errors.New("the commit was lost") }

func TestDNSQueryOfAnObjectIsWithheldAfterALostCommit(t *testing.T) {
	f, lost := newResidentFixture(t, 128<<20), make(lostTicket)
	close(lost)
	f.ticket = lost
	spec := f.roomSpec(`import dns from 'node:dns/promises';
	export class Room {
		async fetch() {
			await dns.resolveTxt('unconfirmed.example').catch((e) => console.log('query failed:', e.message));
			return new Response();
		}
	}
	export default { fetch: () => new Response() };`)
	spec.Resolve = forbiddenResolver(t)
	f.loadSpec("rooms", spec)
	f.startRoom("a", nil).send("")
	f.awaitLine("query failed")
}

func TestOutputIsWithheldAfterALostRead(t *testing.T) {
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	spec := javaScriptSpec(t, `import { connect } from 'cloudflare:sockets';
	import dns from 'node:dns/promises';
	export default async (request) => {
		const socket = request.url.endsWith('socket') && connect('db.example:1');
		await socket?.opened;
		await fetch('http://main.sql.internal/run');
		if (socket) await socket.writable.getWriter().write(new Uint8Array(1));
		if (request.url.endsWith('dns')) await dns.resolveTxt('unconfirmed.example').catch(() => {});
		return new Response(request.url.endsWith('stream') ? new Blob(['x'.repeat(100000)]).stream() : 'unconfirmed');
	}`, source.Options{})
	var received atomic.Int64
	var peers sync.WaitGroup
	spec.Outbound, spec.Resolve = closingGate, forbiddenResolver(t)
	spec.Dial = func(context.Context, string) (net.Conn, error) {
		guest, peer := net.Pipe()
		peers.Go(func() {
			n, _ := io.Copy(io.Discard, peer)
			received.Add(n)
		})
		return tcpPipe{guest}, nil
	}
	if err := r.Load(t.Context(), "js", spec); err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{"/", "/stream", "/socket", "/dns"} {
		_, used, err := invoke(t, r, "js", get(path))
		peers.Wait()
		if !errors.Is(err, errLostRead) || used.Sent || received.Load() > 0 {
			t.Errorf("%s: %v, usage %+v, and %d bytes on the socket", path, err, used, received.Load())
		}
	}
}

func TestLeasedReadHoldsBackWritesOfASharedInstanceButNoResponse(t *testing.T) {
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	spec := javaScriptSpec(t, `import { connect } from 'cloudflare:sockets';
	let requests = 0;
	export default async (request) => {
		const path = new URL(request.url).pathname;
		const socket = path === '/fail' && connect('db.example:1');
		await socket?.opened;
		await fetch('http://cart.state.internal' + path);
		if (socket) await socket.writable.getWriter().write(new Uint8Array(1));
		return new Response(String(++requests));
	}`, source.Options{})
	spec.Isolation = "shared"
	proofs := make(chan func(error), 1)
	spec.Outbound = roundTripperFunc(func(req *http.Request) (*http.Response, error) {
		switch req.URL.Path {
		case "/read":
			proofs <- scope.From(req.Context()).Leases.Add("primary")
		case "/fail":
			(<-proofs)(errLostRead)
		}
		return &http.Response{StatusCode: http.StatusNoContent, Header: http.Header{}, Body: http.NoBody}, nil
	})
	spec.Dial = func(context.Context, string) (net.Conn, error) {
		guest, peer := net.Pipe()
		go func() { _, _ = io.Copy(io.Discard, peer) }()
		return tcpPipe{guest}, nil
	}
	if err := r.Load(t.Context(), "js", spec); err != nil {
		t.Fatal(err)
	}
	expect := func(path, want string) {
		t.Helper()
		if w, _, err := invoke(t, r, "js", get(path)); err != nil || w.Body.String() != want {
			t.Fatalf("%s: %q, %v; want %q", path, w.Body, err, want)
		}
	}
	expect("/read", "1")
	expect("/other", "2")
	(<-proofs)(errLostRead)
	expect("/read", "1") // in a new instance
	if _, _, err := invoke(t, r, "js", get("/fail")); err == nil || !strings.Contains(err.Error(), "outdated data") {
		t.Errorf("a write after the previous request's proof has failed: %v", err)
	}
}
