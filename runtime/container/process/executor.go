// Package process runs the revisions of container functions as native processes, through the sandbox service.
//
// A loaded revision has a pool of instances. An HTTP server has at most one, which takes concurrent requests. A Lambda
// runtime takes one request at a time, so its pool grows with the load. An idle instance stops, and the next request
// starts another. The revision stays loaded meanwhile, and Executor.Stopped says what that start will cost.
// A function on V8 is an HTTP server too. v8watch.go and v8memory.go enforce its limits, and v8idle.go keeps it while it is idle.
//
// Each instance has one goroutine, which starts, meters and stops it. Others watch its files and its server. Close waits for
// them. One lock guards all pools, because a start may stop the idle instance of another function to get its memory.
package process

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/runtime"
	"github.com/perigee-edge/perigee/runtime/container/sandbox"
	"github.com/perigee-edge/perigee/runtime/container/spool"
	"github.com/perigee-edge/perigee/runtime/container/workerd"
	"github.com/perigee-edge/perigee/runtime/host/egress"
)

// Executor runs the containers of one node. Its methods are safe for concurrent use.
type Executor struct {
	cfg        Config
	bodies     *spool.Pool
	v8Group    *sandbox.Group // holds all processes on V8
	goroutines sync.WaitGroup
	closing    chan struct{} // Close closes this channel

	mu        sync.Mutex // guards the fields below, and the marked fields of pools and instances
	pools     map[perigee.RevisionID]*pool
	instances map[*instance]bool // the instances whose memory is reserved
	closed    bool
}

// Config holds the dependencies of an Executor. All fields are required.
type Config struct {
	Sandbox *sandbox.Client
	Memory  perigee.Bytes      // the limit for the sum of the instances' reservations; see v8memory.go
	Lines   func(runtime.Line) // receives the output of instances
	Changed func()             // is called when the result of Stopped may have changed; it must not block or use the Executor
	Disk    spool.Disk         // holds the bodies of slow clients
	Metrics *Metrics
	Logger  *slog.Logger
}

// Spec describes a revision.
type Spec struct {
	Revision *perigee.Revision
	Process  bundle.Process    // its Env includes the function's variables and secrets
	Input    string            // the standard input of each serving instance
	Secrets  *strings.Replacer // removes the secrets from log lines; nil if there are none
	Layers   []sandbox.Layer
	Probe    *http.Request // asks a server for its health path, or else for its route

	Egress   *egress.Transport // authorizes DNS queries and TCP connections
	Outbound http.RoundTripper // serves plain HTTP requests, including those to bindings

	// CallContext returns the context of an outbound call. request is the context of the instance's latest request, which
	// may have ended.
	CallContext func(call, request context.Context) context.Context
	// Record receives what an instance has used since the previous call. An error stops the instance.
	Record func(Usage) error

	ChildFiles  fs.FS        // if set, the process is a plain child in a copy of these files
	Attribution *Attribution // nil unless the process says for which request it makes each call

	Proven    bool // the revision has passed its canary run
	Lazy      bool // Load starts no instance, because the revision is known to work
	InAdvance bool // until its first request, a process on V8 is free, takes only spare memory and is evicted first
}

// Usage is what an instance has used, apart from the requests and their bytes.
type Usage struct {
	Time time.Duration // the time for which the instance existed
	CPU  time.Duration
	Fuel uint64 // the computation of its SQL statements
}

// ErrDown means that a revision cannot start on this node at the moment. The request has not run.
var ErrDown = errors.New("the container is not running")

// New returns an Executor. It does not contact the sandbox service.
func New(cfg Config) *Executor {
	cfg.Metrics.budgetBytes.Set(float64(cfg.Memory))
	return &Executor{
		cfg:       cfg,
		bodies:    &spool.Pool{Disk: cfg.Disk, Full: cfg.Metrics.buffersFull.Inc},
		v8Group:   sandbox.NewGroup(int64(cfg.Memory)),
		closing:   make(chan struct{}),
		pools:     map[perigee.RevisionID]*pool{},
		instances: map[*instance]bool{},
	}
}

// Load returns once an instance of the revision is ready. Otherwise the error includes the end of the instance's output.
func (e *Executor) Load(ctx context.Context, spec Spec) error {
	id := spec.Revision.ID
	e.mu.Lock()
	p := e.pools[id]
	if p == nil {
		p = e.newPool(spec)
		e.pools[id] = p
	}
	lacksRoom := spec.InAdvance && e.reservedLocked()+p.startMemory() > e.cfg.Memory/2
	e.mu.Unlock()
	var err error
	if !spec.Lazy && !lacksRoom {
		err = p.awaitReady(ctx)
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	switch {
	case err == nil:
		p.loaded = true
	case !p.loaded && e.pools[id] == p:
		delete(e.pools, id)
		p.closeLocked()
	}
	return err
}

// Reload replaces the instances of a revision, for example to change its secrets. The old ones serve until a new one is
// ready. If it fails, they go on serving, except in a container with secrets, where the change was checked or forced.
func (e *Executor) Reload(ctx context.Context, spec Spec) (err error) {
	id, p := spec.Revision.ID, e.newPool(spec)
	if e.Running(id) {
		err = p.awaitReady(ctx)
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if err != nil && !(FailedToStart(err) && manifest.ChecksSecrets(p.manifest)) {
		p.closeLocked()
		return err
	}
	if old := e.pools[id]; old != nil {
		p.pinned, p.startTime = old.pinned, max(p.startTime, old.startTime)
		p.erasedData = old.writtenFilesLocked().Data
		old.closeLocked()
	}
	e.pools[id], p.loaded = p, true
	return nil
}

// Unload removes a revision. Its instances stop in the background, after their requests have ended.
func (e *Executor) Unload(id perigee.RevisionID) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if p := e.pools[id]; p != nil {
		delete(e.pools, id)
		p.closeLocked()
	}
}

// Wake starts an instance of a loaded revision in the background, unless it has one.
func (e *Executor) Wake(id perigee.RevisionID) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if p := e.pools[id]; p != nil {
		p.usedAt = time.Now()
		p.wakeLocked()
	}
}

// Start is like Wake, but waits until the instance is ready.
func (e *Executor) Start(ctx context.Context, id perigee.RevisionID) error {
	p := e.poolOf(id)
	if p == nil {
		return runtime.ErrNotLoaded
	}
	return p.awaitReady(ctx)
}

// DialInspector connects to the inspector of a revision's child process, which it starts if necessary.
func (e *Executor) DialInspector(ctx context.Context, id perigee.RevisionID) (net.Conn, error) {
	p := e.poolOf(id)
	if p == nil {
		return nil, runtime.ErrNotLoaded
	}
	g := p.acquire(ctx)
	if g.err != nil {
		return nil, g.err
	}
	defer p.release(g.instance)

	c, ok := g.instance.box.(*child)
	if !ok {
		return nil, errors.ErrUnsupported
	}
	return workerd.DialInspector(ctx, c.eventFile())
}

// Stop takes the ready instances of a revision out of service. They finish their requests, and the next request starts another.
func (e *Executor) Stop(id perigee.RevisionID) {
	e.mu.Lock()
	defer e.mu.Unlock()
	p := e.pools[id]
	if p == nil {
		return
	}

	for _, in := range slices.Clone(p.instances) {
		if in.state == ready {
			p.retireLocked(in, stopUnloaded)
		}
	}
}

// Pin sets the revisions that keep one instance running while they are idle.
func (e *Executor) Pin(ids map[perigee.RevisionID]bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for id, p := range e.pools {
		p.pinned = ids[id]
		if p.pinned {
			p.wakeLocked()
		}
	}
}

// Close stops all instances and waits for them. They get their grace period, but requests no longer delay it. Close may
// be called more than once.
func (e *Executor) Close() {
	e.mu.Lock()
	if !e.closed {
		e.closed = true
		close(e.closing)
	}
	for _, p := range e.pools {
		p.closeLocked()
	}
	for in := range e.instances { // commands and reloads have pools of their own
		in.pool.closeLocked()
	}
	clear(e.pools)
	e.mu.Unlock()
	e.goroutines.Wait()
}
