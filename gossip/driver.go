package gossip

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"
)

// coreDriver feeds events to the Core one at a time and performs the resulting I/O.
type coreDriver struct {
	mu              sync.Mutex    // guards the core
	nextTickChanged chan struct{} // signals that the tick time changed; capacity 1, never closed

	stateMu        sync.Mutex // guards the fields below
	nextTick       time.Time  // when the next Tick is due; zero if none is
	lastRequestID  uint64     // number of the latest request to the Core
	replyChans     map[uint64]chan<- Reply
	outcomeChans   map[uint64]chan<- Outcome
	startGoroutine func(func(context.Context)) // nil unless Run is running
}

// step passes an event to the Core and performs the effects. It waits for disk writes, but sends messages
// asynchronously.
func (g *Gossip) step(e Event) { g.performEffects(g.stepCore(e)) }

// stepCore passes an event to the Core and publishes the new state under the same lock, so that Views appear in order.
func (g *Gossip) stepCore(e Event) Effects {
	g.mu.Lock()
	defer g.mu.Unlock()
	start := time.Now()
	out := g.core.Step(start, e)
	g.scheduleTick(out.Wake) // under the lock, so that an earlier step cannot overwrite the time
	if out.Desired {
		g.metrics.Held.Set(float64(g.core.records.len()))
		g.metrics.State.Set(float64(g.core.records.bytes))
		g.publishDesired(g.core.state)
	}
	g.metrics.Waiting.Set(float64(g.core.deferredRecords.len()))
	g.metrics.Step.Observe(time.Since(start).Seconds())
	return out
}

func (g *Gossip) performEffects(out Effects) {
	g.metrics.addCounts(out.Counts)
	for _, err := range out.Refused {
		g.logger.Debug("rejected a peer's status update or failed to synchronize with a peer", "err", err)
	}
	for _, a := range out.Aside {
		g.saveQuarantined(a)
	}
	if out.Observed {
		g.requestObservedRefresh()
	}
	if out.Outrun.Node != "" {
		g.localStatus.raiseIncarnation(&out.Outrun, time.Now())
	}
	for _, r := range out.Replies {
		deliverResult(&g.coreDriver, g.replyChans, r.Number, r)
	}
	for _, r := range out.Outcomes {
		deliverResult(&g.coreDriver, g.outcomeChans, r.Number, r)
	}
	for _, c := range out.Calls {
		g.startCall(c)
	}
	if len(out.Store) > 0 {
		for _, out := range g.diskWriter.store(out.Store, g.stepCore) {
			g.performEffects(out)
		}
	}
}

// deliverResult sends a result to the caller waiting for that request number, if any.
func deliverResult[T any](r *coreDriver, waiting map[uint64]chan<- T, number uint64, what T) {
	r.stateMu.Lock()
	ch := waiting[number]
	delete(waiting, number)
	r.stateMu.Unlock()
	if ch != nil {
		ch <- what
	}
}

// stepAndWait passes a numbered event to the Core and waits until its result arrives or ctx is done.
func stepAndWait[T any](ctx context.Context, g *Gossip, waiting map[uint64]chan<- T, event func(number uint64) Event) (answer T, err error) {
	ch := make(chan T, 1)
	g.stateMu.Lock()
	g.lastRequestID++
	number := g.lastRequestID
	waiting[number] = ch
	g.stateMu.Unlock()
	g.step(event(number))
	select {
	case answer = <-ch:
		return answer, nil
	case <-ctx.Done():
		g.stateMu.Lock()
		delete(waiting, number)
		g.stateMu.Unlock()
		return answer, context.Cause(ctx)
	}
}

func (g *Gossip) scheduleTick(t time.Time) {
	g.stateMu.Lock()
	changed := !g.nextTick.Equal(t)
	g.nextTick = t
	g.stateMu.Unlock()
	if changed {
		select {
		case g.nextTickChanged <- struct{}{}:
		default:
		}
	}
}

// coreTimersLoop delivers Tick events when the Core requests them.
func (g *Gossip) coreTimersLoop(ctx context.Context) {
	for ctx.Err() == nil {
		g.stateMu.Lock()
		at := g.nextTick
		g.stateMu.Unlock()
		d := time.Hour
		if !at.IsZero() {
			d = time.Until(at)
		}
		timer := time.NewTimer(d)
		select {
		case <-timer.C:
			g.step(Tick{})
		case <-g.nextTickChanged:
		case <-ctx.Done():
		}
		timer.Stop()
	}
}

// setGoroutineStarter sets the function that starts goroutines for outgoing calls. Passing nil disables outgoing calls.
func (g *Gossip) setGoroutineStarter(spawn func(func(context.Context))) {
	g.stateMu.Lock()
	g.startGoroutine = spawn
	g.stateMu.Unlock()
}

// startCall calls a peer asynchronously and passes the result to the Core.
func (g *Gossip) startCall(c Call) {
	g.stateMu.Lock()
	defer g.stateMu.Unlock()
	if g.startGoroutine == nil {
		go g.step(Failed{c.Number, errors.New("gossip is not running")})
		return
	}
	g.startGoroutine(func(ctx context.Context) {
		tell, err := g.postToPeer(ctx, c)
		if err != nil {
			g.step(Failed{c.Number, err})
		} else {
			g.step(Answered{c.Number, tell})
		}
	})
}

// postToPeer sends a request to a peer, decodes the response and updates the peer's liveness.
func (g *Gossip) postToPeer(ctx context.Context, c Call) (Message, error) {
	body, err := encodeMessage(c.Message)
	if err != nil {
		return nil, err
	}
	callCtx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	path, began := requestPath(c.Message), time.Now()
	var reply []byte
	if c.To.Addr.IsValid() {
		reply, err = g.conf.Mesh.CallAddr(callCtx, c.To.Addr, path, body)
	} else {
		reply, err = g.conf.Mesh.Call(callCtx, c.To.ID, path, body)
	}
	switch {
	case err != nil && ctx.Err() == nil && c.To.ID != "":
		g.members.recordFailure(c.To.ID, began)
	case err == nil && !c.To.Addr.IsValid():
		g.members.recordContact(c.To.ID, time.Now())
	}
	if err != nil {
		return nil, fmt.Errorf("call %s of %s: %w", path, c.To.name(), err)
	}
	tell := newResponse(path)
	return tell, decodeMessage(reply, tell)
}

func (p Peer) name() string {
	if p.ID != "" {
		return string(p.ID)
	}
	return p.Addr.String()
}
