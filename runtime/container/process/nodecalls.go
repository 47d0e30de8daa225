package process

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"strings"
	"sync"
	"time"

	"golang.org/x/net/netutil"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/origin"
	"github.com/perigee-edge/perigee/internal/reqctx/scope"
	"github.com/perigee-edge/perigee/runtime/abi"
	"github.com/perigee-edge/perigee/runtime/container/workerd"
	"github.com/perigee-edge/perigee/runtime/host/egress"
)

const (
	// NodePort is where a process with an Attribution sends its HTTP requests, as to a proxy.
	NodePort = 9002

	// maxNodeConnections limits the node's descriptors and memory that one process can occupy. Further calls wait.
	maxNodeConnections = 4096

	// maxDrainedBytes is the size of an unread request body at which net/http closes the connection instead of reading on.
	maxDrainedBytes = 256 << 10
)

// listen serves NodePort until the server is closed.
func (a *attribution) listen() error {
	listener, err := a.instance.box.Listen(NodePort)
	if err != nil {
		return err
	}

	a.server.Handler = a
	a.server.MaxHeaderBytes = 2 * maxResponseHeaderBytes
	a.server.ErrorLog = slog.NewLogLogger(a.instance.pool.executor.cfg.Logger.Handler(), slog.LevelDebug)
	a.instance.pool.executor.goroutines.Go(func() { _ = a.server.Serve(netutil.LimitListener(listener, maxNodeConnections)) })
	return nil
}

// ServeHTTP makes a call for the process.
func (a *attribution) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	token, firstHost, _ := strings.Cut(r.Header.Get(callHeader), " ")
	delete(r.Header, callHeader)
	r.RequestURI = ""

	if r.Method == http.MethodConnect && r.URL.Hostname() == workHost { // see workerd/host/tcp.js
		w.WriteHeader(http.StatusForbidden)
		return
	}
	if err := checkDestination(r, firstHost); err != nil {
		a.instance.output.report(err.Error())
		failCall(w, err)
		return
	}
	if r.URL.Host == workHost && r.Method == http.MethodPost {
		a.serveProofs(w, r, token)
		return
	}
	if r.URL.Host == workHost {
		a.serveWork(w, r.Method, token)
		return
	}

	// workerd drops the empty header with which a program asks for none, and the transport would add Go's.
	isExternal := !strings.HasSuffix(r.URL.Hostname(), ".internal")
	if isExternal && r.Header["User-Agent"] == nil {
		r.Header.Set("User-Agent", "")
	}

	q := a.hold(token)
	if q == nil { // the request has ended, or the program has lost its async context
		a.forward(w, r.WithContext(a.instance.calls.context(r.Context())), &a.instance.calls, nil, func() {})
		return
	}
	q.calls.Add(1)
	endCall := sync.OnceFunc(func() {
		q.calls.Add(-1)
		q.release()
	})
	defer endCall()

	ctx, cancel := context.WithCancel(q.ctx)
	defer cancel()
	stop := context.AfterFunc(r.Context(), cancel)
	defer stop()

	q.beforeCall()
	a.forward(w, r.WithContext(ctx), a.instance.pool.spec.Outbound, q, endCall)
}

// checkDestination covers the two cases that Spec.Outbound cannot recognize.
func checkDestination(r *http.Request, firstHost string) error {
	if r.Method == http.MethodConnect {
		o, err := origin.FromTCPAddress(r.URL.Host)
		if err != nil {
			return err
		}
		return fmt.Errorf("a connection to %s is not allowed: %s", r.URL.Host, origin.DenialAdvice(o, perigee.Environment{}))
	}

	isRedirected := firstHost != "" && !strings.EqualFold(firstHost, r.URL.Host)
	if isRedirected && strings.HasSuffix(strings.ToLower(strings.TrimRight(r.URL.Hostname(), ".")), ".internal") {
		return fmt.Errorf("%s may not redirect to the internal host %s", firstHost, r.URL.Host)
	}
	return nil
}

func failCall(w http.ResponseWriter, err error) {
	w.Header().Set(callHeader, "failed")
	http.Error(w, err.Error(), http.StatusBadGateway)
}

// serveWork answers a call to workHost.
func (a *attribution) serveWork(w http.ResponseWriter, method, token string) {
	q := a.hold(token)
	if q == nil && method != http.MethodDelete && a.hasRoom(token) { // the end of the request has overtaken the notice
		q = a.newRun(a.instance.calls.context(context.Background()), token, false)
	}
	if q != nil {
		defer q.release()
	}

	switch {
	case method == http.MethodGet:
		_ = json.NewEncoder(w).Encode(a.deadlineOf(q)) // the work may have ended meanwhile
		return
	case q == nil:
	case method == http.MethodPut:
		q.addWork(1)
	default:
		q.addWork(-1)
	}
	w.WriteHeader(http.StatusNoContent)
}

// workDeadline tells a process how long background work may go on. Unless it is final, the process then asks again.
type workDeadline struct {
	Milliseconds int64 `json:"ms"`
	Final        bool  `json:"final"`
}

// deadlineOf also starts to count work that no response has announced, because the client had left. q may be nil.
func (a *attribution) deadlineOf(q *run) workDeadline {
	whole := workDeadline{Milliseconds: a.workTimeout().Milliseconds(), Final: true}
	if q == nil {
		return whole
	}

	a.mu.Lock()
	hasClient, isAnnounced, endsAt := q.responding || q.hasSocket, q.work > 0, q.workEndsAt
	a.mu.Unlock()

	if hasClient {
		whole.Final = false
		return whole
	}
	if !isAnnounced {
		q.addWork(1)
	}
	return workDeadline{Milliseconds: max(0, time.Until(endsAt).Milliseconds()), Final: true}
}

func (a *attribution) workTimeout() time.Duration {
	return workerd.WorkTimeout(a.instance.pool.manifest)
}

// hasRoom limits the memory of the runs that the process itself asks for.
func (a *attribution) hasRoom(token string) bool {
	const maxTokenBytes = 64
	a.mu.Lock()
	defer a.mu.Unlock()
	return len(a.runs) < maxInFlight && len(token) <= maxTokenBytes
}

// forward sends a call and copies its response. caller may be nil. upgraded is called if the call has become a WebSocket,
// which may outlive its request.
func (a *attribution) forward(w http.ResponseWriter, r *http.Request, transport http.RoundTripper, caller *run, upgraded func()) {
	control := http.NewResponseController(w)
	_ = control.EnableFullDuplex() // otherwise the server discards the rest of the body when the response begins
	if r.ContentLength < 0 || r.ContentLength >= maxDrainedBytes {
		w.Header().Set("Connection", "close") // the body may outlast this handler, as in an RPC session
	} else {
		defer r.Body.Close() // otherwise the server would race with its own next read
	}

	resp, socket, err := sendCall(transport, r)
	a.noteAnswer(caller)
	if err != nil {
		if r.Context().Err() == nil {
			a.logFailedCall(caller, err)
		}
		failCall(w, err)
		return
	}
	defer resp.Body.Close()

	h := w.Header()
	h["Content-Type"], h["Date"] = nil, nil // the server would add its own
	maps.Copy(h, resp.Header)
	delete(h, callHeader)
	if socket != nil {
		upgraded()
		a.relaySocket(w, r, socket, a.leasesOfSocket(caller))
		return
	}
	w.WriteHeader(resp.StatusCode)

	// A binding's response of known length is at hand, so it can leave in one write.
	mayPause := resp.ContentLength < 0 || !strings.HasSuffix(r.URL.Host, ".internal")
	buf := copyBuffers.Get().(*copyBuffer)
	defer copyBuffers.Put(buf)
	for {
		if mayPause {
			_ = control.Flush() // the next write reports any error
		}
		n, readErr := resp.Body.Read(buf[:])
		a.noteAnswer(caller)
		if _, err := w.Write(buf[:n]); err != nil || readErr == io.EOF {
			return
		}
		if readErr != nil {
			_ = control.Flush()
			panic(http.ErrAbortHandler) // the process must not take the body for complete
		}
	}
}

// connectionHeader has the program's own Connection header, which workerd does not send.
const connectionHeader = "Perigee-Connection"

// sendCall also returns the connection of a WebSocket that the other side has accepted.
func sendCall(transport http.RoundTripper, r *http.Request) (*http.Response, io.ReadWriteCloser, error) {
	if strings.EqualFold(r.Header.Get("Upgrade"), "websocket") {
		return egress.OpenWebSocket(transport, r)
	}
	r.Close = abi.AsksToClose("Connection", r.Header.Get(connectionHeader))
	resp, err := transport.RoundTrip(r)
	return resp, nil, err
}

// relaySocket completes the handshake, and copies in both directions until one has ended.
func (a *attribution) relaySocket(w http.ResponseWriter, r *http.Request, remote io.ReadWriteCloser, reads *scope.Leases) {
	defer remote.Close()
	w.Header().Set("Connection", "Upgrade")
	w.Header().Set("Upgrade", "websocket")
	w.Header().Set("Sec-Websocket-Accept", egress.WebSocketAccept(r.Header.Get("Sec-Websocket-Key")))
	w.WriteHeader(http.StatusSwitchingProtocols)

	local, buffered, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return
	}
	defer local.Close()

	sent, received := a.asOutput(r.Context(), buffered, reads), a.asInput(remote)
	go func() { // ends when local is closed
		_, _ = io.Copy(remote, sent)
		remote.Close()
	}()
	_, _ = io.Copy(local, received)
}
