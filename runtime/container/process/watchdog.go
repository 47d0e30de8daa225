package process

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/runtime"
)

const (
	// A server that owes a response and sends none for silenceInterval is probed. It is stalled once the probe has waited
	// for another interval, and may be replaced once it has waited for hangTimeout.
	silenceInterval = 3 * time.Second
	hangTimeout     = 30 * time.Second
)

var (
	errStalled = errors.New("the server answers neither requests nor a probe: it hangs, or all of its workers are busy")
	errHung    = &runtime.GuestError{Kind: runtime.GuestDeadline, Detail: fmt.Sprintf("the server answered neither requests nor a probe for %v", hangTimeout)}
)

// watchdog detects a server that runs but does not respond, as in a deadlock or an endless loop. A server with one thread
// looks the same during a long request, so it counts as hung only after a request has been lost.
type watchdog struct {
	owed  atomic.Bool   // a request was sent after the latest sign of life
	lost  atomic.Bool   // a request has timed out or lost its client after the latest sign of life
	signs atomic.Uint64 // the number of signs of life
}

// alive records a sign of life: a part of a response, or the end of a probe.
func (w *watchdog) alive() {
	w.owed.Store(false)
	w.lost.Store(false)
	w.signs.Add(1)
}

// awaitHang returns true when the server hangs, and false when ctx is done. probe must return when the server reacts.
func (w *watchdog) awaitHang(ctx context.Context, probe func(context.Context), setStalled func(bool)) bool {
	for {
		signs, owed := w.signs.Load(), w.owed.Load() || w.lost.Load()
		if !backoff.Sleep(ctx, silenceInterval) {
			return false
		}
		if owed && w.signs.Load() == signs && w.staysSilent(ctx, probe, setStalled) {
			return true
		}
	}
}

// staysSilent counts intervals instead of reading the clock, so that a pause of the whole machine is not taken for a hang.
func (w *watchdog) staysSilent(ctx context.Context, probe func(context.Context), setStalled func(bool)) bool {
	signs := w.signs.Load()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer setStalled(false)
	go func() {
		defer cancel()
		probe(ctx)
		if ctx.Err() == nil {
			w.alive()
		}
	}()
	for waited := silenceInterval; backoff.Sleep(ctx, silenceInterval) && w.signs.Load() == signs; waited += silenceInterval {
		if waited >= hangTimeout && w.lost.Load() {
			return true
		}
		setStalled(true)
	}
	return false
}

// watch replaces the instance if its server hangs. Its remaining requests get the usual time to finish.
func (s *server) watch() {
	in := s.instance
	if s.watchdog.awaitHang(in.inService, s.probe, in.setStalled) {
		in.pool.fail(in, errHung)
	}
}

// probe returns when the server reacts in any way. Gateways already avoid a replica that responds with errors.
func (s *server) probe(ctx context.Context) {
	if s.instance.pool.manifest.Health != "" {
		_, _ = s.sendProbe(ctx)
		return
	}
	if s.ignoresClose {
		return
	}
	if conn, err := s.instance.box.Dial(ctx, s.port); err == nil {
		_ = awaitClose(ctx, conn)
	}
}

func (in *instance) setStalled(stalled bool) {
	e := in.pool.executor
	e.mu.Lock()
	defer e.mu.Unlock()
	if in.stalled != stalled {
		in.stalled = stalled
		e.cfg.Changed()
	}
}

func (p *pool) isStalledLocked() bool { return len(p.instances) > 0 && p.instances[0].stalled }
