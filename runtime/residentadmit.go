package runtime

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/perigee-edge/perigee/runtime/host/mailbox"
	"github.com/perigee-edge/perigee/runtime/sandbox"
)

const (
	// handshakeWait is how long a handshake waits for the memory of earlier ones.
	handshakeWait = 10 * time.Second
	handshakePoll = 5 * time.Millisecond
)

// acquireSingleInstance returns an instance that fits into the budget of residents.
func (r *Runtime) acquireSingleInstance(ctx context.Context, rev *revision, w http.ResponseWriter, req *http.Request) (*sandbox.Instance, error) {
	i, err := r.acquireResidentInstance(ctx, rev, w, req, residentBudget.exceeded)
	return i, r.residentRejection(rev, err)
}

// acquireHandshakeInstance returns an instance for one connection. Such instances leave the last eighth of the budget to
// the sockets that are open, and to the objects that those wake.
//
// In a function with objects, an instance usually ends once it has passed its socket on. All clients reconnect at once after a
// deploy or a failover, so their handshakes wait for each other.
func (r *Runtime) acquireHandshakeInstance(ctx context.Context, rev *revision, w http.ResponseWriter, req *http.Request) (*sandbox.Instance, error) {
	i, err := r.acquireResidentInstance(ctx, rev, w, req, residentBudget.crowded)
	if !lacksMemory(err) || rev.spec.Objects == nil || rev.connectionInstances.Load() == 0 {
		return i, r.residentRejection(rev, err)
	}
	waiting, cancel := context.WithTimeout(ctx, handshakeWait)
	defer cancel()
	if done, timedOut := acquireSemaphore(waiting, rev.handshakeQueue); timedOut == nil {
		defer done()
		for lacksMemory(err) && waiting.Err() == nil {
			if i, err = r.acquireResidentInstance(ctx, rev, w, req, residentBudget.crowded); lacksMemory(err) {
				time.Sleep(handshakePoll)
			}
		}
	}
	return i, r.residentRejection(rev, err)
}

// lacksMemory reports whether the budget of residents or that of the node has refused an instance. Waiting instances fill the
// latter for a moment when they all wake, as they do when their sockets close.
func lacksMemory(err error) bool {
	overload, ok := errors.AsType[*Overload](err)
	return err == mailbox.ErrNoMemory || (ok && overload.Limit == LimitNodeMemory)
}

// residentRejection turns the failure of admitResident into an Overload.
func (r *Runtime) residentRejection(rev *revision, err error) error {
	if errors.Is(err, mailbox.ErrNoMemory) {
		return r.asOverload(rev, fmt.Errorf("%w, and all have connections, timers or I/O: clear unneeded timers, or raise the node's memory setting", err))
	}
	return err
}

func (r *Runtime) acquireResidentInstance(ctx context.Context, rev *revision, w http.ResponseWriter, req *http.Request, full func(residentBudget) bool) (*sandbox.Instance, error) {
	i, err := r.acquireInstance(ctx, rev, w, req)
	if err != nil {
		return nil, err
	}
	if r.cpuLimiter != nil {
		r.cpuLimiter.release(rev.function, 0, 0)
	}
	return i, r.admitResident(rev, i, full)
}

// admitResident makes room for an instance. If the budget stays full, it ends the instance and returns mailbox.ErrNoMemory.
func (r *Runtime) admitResident(rev *revision, i *sandbox.Instance, full func(residentBudget) bool) error {
	b, bytes := residentBudget{r, rev}, i.Reserved()
	b.count(bytes)
	for full(b) {
		if !b.makeRoom(nil) {
			b.count(-bytes)
			i.End(true)
			return mailbox.ErrNoMemory
		}
	}
	b.count(-bytes) // newResident counts them from now on
	return nil
}
