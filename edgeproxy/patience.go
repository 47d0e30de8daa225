package edgeproxy

import (
	"cmp"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle/jobs"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/reqctx"
)

// A function with the default timeout may keep its client waiting, because the runtime stops runaway code by its CPU time. The
// idle timeout then ends a request only if it is the client that stalls, or if nobody may be waiting any more. A hop carries no
// timeout in that case: the gateway cancels it.

// isPatient reports whether the request may wait for as long as its client stays, or a trigger for jobs.MaxWait.
func (v *requestState) isPatient() bool {
	if !manifest.IsPatient(&v.fn.Live.Manifest) {
		return false
	}
	if v.rollout == nil {
		return true
	}
	for _, p := range v.view.Observed.Nodes { // without a deadline, any other revision would limit the whole request
		if fn := v.rollout.On(v.fn, p); fn != nil && !manifest.IsPatient(&fn.Live.Manifest) {
			return false
		}
	}
	return true
}

// triggerTimeout returns how long a trigger's request may be silent, or 0 if there is no limit.
func (v *requestState) triggerTimeout() time.Duration {
	m := &v.fn.Live.Manifest
	limit := jobs.Timeout(m)

	// A container or V8 may have to start first, and its worker counts the timeout from then. V8 gets the default startup time.
	if limit > 0 && m.NeedsSandbox() {
		limit += cmp.Or(m.Container, &perigee.Container{}).StartupTimeout()
	}
	return limit
}

// outlastedTimeout reports whether only patience has kept a request from timing out.
func (v *requestState) outlastedTimeout() bool {
	idle := v.stallGuard.idleCtx
	return idle != nil && idle.wasExcused.Load()
}

// clientIsWaiting reports whether the client is present and has done its part. A trigger has no client. Any goroutine may
// call it.
func (v *requestState) clientIsWaiting() bool {
	if v.isTrigger() || v.stallGuard.writing.Load() || v.isWaitingForClientBody() {
		return false
	}
	if !v.stallGuard.isHTTP1 || v.clientSession == nil {
		return true
	}
	// net/http does not notice a disconnect behind an unread body or a pipelined request.
	if established, known := v.clientSession.Established(); known {
		return established
	}
	return v.body == nil || v.body.bytesRead.Load() == v.clientRequest.ContentLength
}

// isWaitingForClientBody reports whether the client owes a part of its body. A function that waits for the answer to an RPC call
// keeps the body open, but owes nothing.
func (v *requestState) isWaitingForClientBody() bool {
	isSession := v.targetFunction != nil && reqctx.IsRPCSession(v.clientRequest.Header)
	return !isSession && v.stallGuard.waitingForBody()
}

// hasClients reports whether any client waits for the fill. Each of them has its own timeout.
func (f *cacheFill) hasClients() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.clientCount > 0
}
