package process

import (
	"cmp"
	"context"
	"fmt"
	"syscall"
	"time"

	"github.com/perigee-edge/perigee/runtime"
)

const (
	v8CheckInterval = 500 * time.Millisecond

	// After v8StallTime without a sign of life, gateways prefer other replicas. It is also the shortest silence for which a
	// process is killed, because a busy machine could cause a shorter one.
	v8StallTime = 2 * time.Second
)

// v8Watch enforces the limits of a process on V8, because workerd has none. Its requests share one thread, so a loop in one of
// them blocks all. Unlike other servers, workerd answers a notice whenever it is not computing.
type v8Watch struct {
	instance *instance

	signs      uint64        // watchdog.signs at the previous check
	wasWaiting bool          // a notice had no answer at the previous check
	silence    time.Duration // it counts checks, so that a pause of the whole machine is not taken for a hang
}

// run returns when the process has ended. It goes on after the instance is retired, whose last requests may hang too.
func (w *v8Watch) run() {
	in := w.instance
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	ticker := time.NewTicker(v8CheckInterval)
	defer ticker.Stop()
	in.pool.executor.goroutines.Go(func() { in.attribution.notifier.run(ctx) })

	for {
		if err := w.checkProgress(); err != nil {
			in.kill(err)
			return
		}

		select {
		case <-ticker.C:
		case <-in.box.Done():
			return
		}
	}
}

// checkProgress returns an error once the process has computed for limits.timeout without a pause.
func (w *v8Watch) checkProgress() *runtime.GuestError {
	in := w.instance
	signs := in.server.watchdog.signs.Load()
	isWaiting := in.attribution.notifier.waiting.Load()
	if signs == w.signs && isWaiting && w.wasWaiting {
		w.silence += v8CheckInterval
	} else {
		w.silence = 0
	}
	w.signs, w.wasWaiting = signs, isWaiting
	in.setStalled(w.silence >= v8StallTime)

	timeout := time.Duration(in.pool.manifest.Limits.Timeout)
	limit := max(cmp.Or(timeout, hangTimeout), v8StallTime)
	mayGoOn := timeout == 0 && !in.server.watchdog.lost.Load() // without a limit, the clients decide how long to wait
	if w.silence < limit || mayGoOn {
		return nil
	}
	return &runtime.GuestError{Kind: runtime.GuestDeadline, Detail: fmt.Sprintf(
		"the V8 process was killed after it had computed for %v without a pause: look for an endless loop, or raise limits.timeout", limit)}
}

func (in *instance) wasUsedSince(t time.Time) bool {
	in.pool.executor.mu.Lock()
	defer in.pool.executor.mu.Unlock()
	return in.requests+in.sockets > 0 || in.usedAt.After(t)
}

// kill replaces an instance without waiting for its requests, which fail with the given cause.
func (in *instance) kill(cause *runtime.GuestError) {
	in.killedFor.Store(cause)
	in.pool.fail(in, cause)
	_ = in.box.Signal(syscall.SIGKILL) // it fails only if the process has ended
}
