package gossip

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"
)

// driver feeds events to the Core one at a time and performs the resulting I/O.
type driver struct {
	mu   sync.Mutex    // guards the core
	poke chan struct{} // signals that the tick time changed; capacity 1, never closed

	stateMu sync.Mutex // guards the fields below
	at      time.Time  // when the next Tick is due; zero if none is
	asked   uint64     // number of the latest request to the Core
	replies map[uint64]chan<- Reply
	results map[uint64]chan<- Outcome
	spawn   func(func(context.Context)) // nil unless Run is running
}

// step passes an event to the Core and performs the effects. It waits for disk writes, but sends messages
// asynchronously.
func (g *Gossip) step(e Event) { g.perform(g.stepCore(e)) }

// stepCore passes an event to the Core and publishes the new state under the same lock, so that Views appear in order.
func (g *Gossip) stepCore(e Event) Effects {
	g.mu.Lock()
	defer g.mu.Unlock()
	start := time.Now()
	out := g.core.Step(start, e)
	if out.Desired {
		g.metrics.Held.Set(float64(g.core.set.len()))
		g.metrics.State.Set(float64(g.core.set.bytes))
		g.publishDesired(g.core.state)
	}
	g.metrics.Waiting.Set(float64(g.core.pending.len()))
	g.metrics.Step.Observe(time.Since(start).Seconds())
	return out
}

func (g *Gossip) perform(out Effects) {
	g.metrics.count(out.Counts)
	for _, err := range out.Refused {
		g.logger.Debug("peer status rejected or synchronization failed", "err", err)
	}
	for _, a := range out.Aside {
		g.saveQuarantined(a)
	}
	if out.Observed {
		g.wakeObserver()
	}
	if out.Outrun.Node != "" {
		g.own.supersede(&out.Outrun, time.Now())
	}
	g.wakeAt(out.Wake)
	for _, r := range out.Replies {
		deliver(&g.driver, g.replies, r.Number, r)
	}
	for _, r := range out.Outcomes {
		deliver(&g.driver, g.results, r.Number, r)
	}
	for _, c := range out.Calls {
		g.send(c)
	}
	if len(out.Store) > 0 {
		for _, out := range g.disk.store(out.Store, g.stepCore) {
			g.perform(out)
		}
	}
}

// deliver sends a result to the caller waiting for that request number, if any.
func deliver[T any](r *driver, waiting map[uint64]chan<- T, number uint64, what T) {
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
	g.asked++
	number := g.asked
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

func (g *Gossip) wakeAt(t time.Time) {
	g.stateMu.Lock()
	changed := !g.at.Equal(t)
	g.at = t
	g.stateMu.Unlock()
	if changed {
		select {
		case g.poke <- struct{}{}:
		default:
		}
	}
}

// tickLoop delivers Tick events when the Core requests them.
func (g *Gossip) tickLoop(ctx context.Context) {
	for ctx.Err() == nil {
		g.stateMu.Lock()
		at := g.at
		g.stateMu.Unlock()
		d := time.Hour
		if !at.IsZero() {
			d = time.Until(at)
		}
		timer := time.NewTimer(d)
		select {
		case <-timer.C:
			g.step(Tick{})
		case <-g.poke:
		case <-ctx.Done():
		}
		timer.Stop()
	}
}

// setSpawner sets the function that starts goroutines for outgoing calls. Passing nil disables outgoing calls.
func (g *Gossip) setSpawner(spawn func(func(context.Context))) {
	g.stateMu.Lock()
	g.spawn = spawn
	g.stateMu.Unlock()
}

// send calls a peer asynchronously and passes the result to the Core.
func (g *Gossip) send(c Call) {
	g.stateMu.Lock()
	defer g.stateMu.Unlock()
	if g.spawn == nil {
		go g.step(Failed{c.Number, errors.New("gossip is not running")})
		return
	}
	g.spawn(func(ctx context.Context) {
		tell, err := g.post(ctx, c)
		if err != nil {
			g.step(Failed{c.Number, err})
		} else {
			g.step(Answered{c.Number, tell})
		}
	})
}

// post sends a request to a peer, decodes the response and updates the peer's liveness.
func (g *Gossip) post(ctx context.Context, c Call) (Message, error) {
	body, err := encode(c.Message)
	if err != nil {
		return nil, err
	}
	callCtx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	path, began := pathOf(c.Message), time.Now()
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
	return tell, decode(reply, tell)
}

func (p Peer) name() string {
	if p.ID != "" {
		return string(p.ID)
	}
	return p.Addr.String()
}
