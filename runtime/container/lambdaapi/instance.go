package lambdaapi

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"strconv"
	"sync"
	"time"

	"golang.org/x/net/netutil"

	"github.com/perigee-edge/perigee/runtime/abi"
	"github.com/perigee-edge/perigee/runtime/host/lambda"
)

const (
	apiPrefix = "/2018-06-01/runtime"

	// maxConnections bounds what an instance can make the node spend. A runtime needs one or two.
	maxConnections = 16
)

// Instance is the Runtime API of one process.
type Instance struct {
	function *Function
	server   *http.Server
	lifetime context.Context // its cause says why the instance is unusable
	fail     context.CancelCauseFunc

	// A runtime that waits for an event receives from both channels.
	events chan *invocation
	probes chan struct{}

	mu      sync.Mutex
	current *invocation // the invocation whose result the runtime owes, or nil
}

// invocation is an event on its way through the runtime.
type invocation struct {
	*Event
	id       string
	deadline time.Time
	result   chan *http.Request // receives the runtime's post, or nil if the runtime skipped the event
	consumed chan error         // receives the outcome once Invoke no longer reads that post
}

// Serve serves the API on a listener in the process's network namespace, until Close is called.
func (f *Function) Serve(l net.Listener) *Instance {
	in := &Instance{function: f, events: make(chan *invocation), probes: make(chan struct{})}
	in.lifetime, in.fail = context.WithCancelCause(context.Background())
	mux := http.NewServeMux()
	mux.HandleFunc("GET "+apiPrefix+"/invocation/next", in.serveNext)
	mux.HandleFunc("POST "+apiPrefix+"/invocation/{id}/response", in.serveResult)
	mux.HandleFunc("POST "+apiPrefix+"/invocation/{id}/error", in.serveResult)
	mux.HandleFunc("POST "+apiPrefix+"/init/error", in.serveInitError)
	mux.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) {
		writeAPIError(w, http.StatusNotFound, "NotSupported", "Perigee serves only the Runtime API, without extensions, telemetry or SnapStart")
	})
	in.server = &http.Server{Handler: mux, ErrorLog: log.New(io.Discard, "", 0)}
	go func() {
		err := in.server.Serve(netutil.LimitListener(l, maxConnections))
		in.Close(fmt.Errorf("serve the Runtime API: %w", err))
	}()
	return in
}

// Ready waits until the runtime asks for an event. After an error, the instance must be stopped.
func (in *Instance) Ready(ctx context.Context) error {
	select {
	case in.probes <- struct{}{}:
	case <-in.lifetime.Done():
	case <-ctx.Done():
		return fmt.Errorf("the program has not asked $AWS_LAMBDA_RUNTIME_API for an event: %w", context.Cause(ctx))
	}
	return context.Cause(in.lifetime)
}

// Invoke runs the handler and writes its response. As on Lambda, a handler that has started runs to its end even if the
// client leaves. A handler that exceeds the timeout makes the instance unusable.
func (in *Instance) Invoke(ctx context.Context, w http.ResponseWriter, e *Event) error {
	timeout := in.function.timeout
	if e.request.Header.Get(headerTrigger) != "" {
		timeout = in.function.triggerTimeout
	}

	call := &invocation{
		Event:    e,
		id:       cmp.Or(e.request.Header.Get(headerRequestID), rand.Text()),
		deadline: time.Now().Add(timeout),
		result:   make(chan *http.Request, 1),
		consumed: make(chan error, 1),
	}
	timer := time.AfterFunc(timeout, func() {
		in.Close(&abi.GuestError{Kind: abi.Deadline, Detail: fmt.Sprintf("the handler did not finish within %v", timeout)})
	})
	defer timer.Stop()
	select {
	case in.events <- call:
	case <-in.lifetime.Done():
		return in.failure()
	case <-ctx.Done():
		return ctx.Err()
	}
	response, err := in.awaitResult(w, call)
	timer.Stop() // a slow client is not the handler's fault
	if err != nil || response == nil {
		return err
	}
	return writeResponse(w, response)
}

// awaitResult returns the handler's response, or nil if the response was a stream and has been written to w.
func (in *Instance) awaitResult(w http.ResponseWriter, call *invocation) (response *lambda.Response, err error) {
	defer func() { call.consumed <- err }()
	select {
	case post := <-call.result:
		if post == nil {
			return nil, &abi.GuestError{Kind: abi.NoResponse, Detail: "the runtime asked for the next event without posting a result"}
		}
		response, err = call.readResult(w, post)
		if err != nil && in.lifetime.Err() != nil {
			err = in.failure()
		}
		return response, err
	case <-in.lifetime.Done():
		return nil, in.failure()
	}
}

// failure returns the reason why the instance is unusable as the error of a request.
func (in *Instance) failure() error {
	cause := context.Cause(in.lifetime)
	if guest, ok := errors.AsType[*abi.GuestError](cause); ok {
		return guest
	}
	return &abi.GuestError{Kind: abi.Trap, Detail: cause.Error()}
}

// Close ends the API. Ready and Invoke fail with the first cause.
func (in *Instance) Close(cause error) {
	in.fail(cause)
	in.server.Close()
}

func (in *Instance) serveNext(w http.ResponseWriter, r *http.Request) {
	in.setCurrent(nil)
	for {
		select {
		case <-in.probes:
		case <-r.Context().Done():
			return
		case <-in.lifetime.Done():
			writeAPIError(w, http.StatusInternalServerError, "InvalidStateTransition", "the instance is stopping")
			return
		case call := <-in.events:
			in.setCurrent(call)
			call.writeEvent(w)
			return
		}
	}
}

// setCurrent replaces the current invocation, which fails if it has no result yet.
func (in *Instance) setCurrent(call *invocation) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.current != nil {
		in.current.result <- nil
	}
	in.current = call
}

func (call *invocation) writeEvent(w http.ResponseWriter) {
	var trace [20]byte
	rand.Read(trace[:])
	h := w.Header()
	h.Set("Content-Type", "application/json")
	h.Set("Content-Length", strconv.Itoa(len(call.payload)))
	h.Set("Lambda-Runtime-Aws-Request-Id", call.id)
	h.Set("Lambda-Runtime-Deadline-Ms", strconv.FormatInt(call.deadline.UnixMilli(), 10))
	h.Set("Lambda-Runtime-Invoked-Function-Arn", lambda.FunctionARN(call.request, call.options))
	h.Set("Lambda-Runtime-Trace-Id", fmt.Sprintf("Root=1-%08x-%x;Parent=%x;Sampled=0", time.Now().Unix(), trace[:12], trace[12:]))
	w.Write(call.payload)
}

// serveResult lends the request to Invoke, whose goroutine owns the client's response.
func (in *Instance) serveResult(w http.ResponseWriter, r *http.Request) {
	call := in.takeCurrent(r.PathValue("id"))
	if call == nil {
		writeAPIError(w, http.StatusBadRequest, "InvalidRequestID", "no invocation with this ID is waiting for a result")
		return
	}
	call.result <- r
	err := <-call.consumed
	// Runtimes exit if they cannot finish a post, and the next request would have to wait for a new instance.
	io.CopyN(io.Discard, r.Body, maxStreamBytes)
	if guest, ok := errors.AsType[*abi.GuestError](err); ok && guest.Kind == abi.ResponseTooLarge {
		writeAPIError(w, http.StatusRequestEntityTooLarge, "RequestEntityTooLarge", guest.Detail)
		return
	}
	writeAccepted(w)
}

func (in *Instance) takeCurrent(id string) *invocation {
	in.mu.Lock()
	defer in.mu.Unlock()
	call := in.current
	if call == nil || call.id != id {
		return nil
	}
	in.current = nil
	return call
}

func (in *Instance) serveInitError(w http.ResponseWriter, r *http.Request) {
	in.fail(errors.New("the Lambda runtime failed to initialize: " + readError(r)))
	writeAccepted(w)
}

func writeAccepted(w http.ResponseWriter) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(http.StatusAccepted)
	io.WriteString(w, `{"status":"OK"}`)
}

func writeAPIError(w http.ResponseWriter, status int, kind, message string) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	json.NewEncoder(w).Encode(errorReport{Type: kind, Message: message})
}
