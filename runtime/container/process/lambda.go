package process

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"syscall"
	"time"

	"github.com/perigee-edge/perigee/internal/reqctx/tracing"
	"github.com/perigee-edge/perigee/runtime"
	"github.com/perigee-edge/perigee/runtime/abi"
)

const (
	// The Runtime API has the same address as on Lambda.
	lambdaPort    = 9001
	lambdaAddress = "127.0.0.1:9001"

	lambdaStopGrace  = 2 * time.Second  // a runtime has no request to finish when it is stopped
	nextEventTimeout = 30 * time.Second // a runtime has this long after a response to ask for the next event
)

// invokeLambda serves a request as an event.
func (x *exchange) invokeLambda(r *http.Request) (err error) {
	ctx := r.Context()
	x.event, err = x.pool.lambda.Event(x, r)
	if x.event == nil {
		return err
	}
	in, err := x.acquire(ctx)
	if err != nil {
		return err
	}
	defer in.releaseWhenReady()
	in.calls.enter(ctx)
	defer in.calls.leave(ctx)
	in.output.setRequest(r.Header.Get(abi.RequestID), tracing.From(ctx).TraceID())
	err = in.lambda.Invoke(ctx, x, x.event)
	if x.event.Exception != "" {
		in.output.report(x.event.Exception)
	}
	return err
}

// releaseWhenReady returns an instance to its pool once its runtime asks for the next event, and otherwise kills it.
func (in *instance) releaseWhenReady() {
	p := in.pool
	p.executor.mu.Lock()
	if in.state == ready {
		in.state = finishing
	}
	p.executor.mu.Unlock()
	go func() { // it ends with the instance at the latest
		defer p.release(in)
		ctx, cancel := context.WithTimeout(context.Background(), nextEventTimeout)
		defer cancel()
		err := in.lambda.Ready(ctx)
		guest, _ := errors.AsType[*runtime.GuestError](err)
		switch {
		case err == nil:
			return
		case ctx.Err() != nil:
			p.fail(in, fmt.Errorf("the runtime did not ask for the next event within %v", nextEventTimeout))
		case guest != nil && guest.Kind == runtime.GuestDeadline:
			p.retire(in, stopTimeout)
		default:
			p.fail(in, err)
		}
		_ = in.box.Signal(syscall.SIGKILL) // the process may have exited
	}()
}
