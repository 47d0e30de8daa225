package wasip2

import (
	"context"
	"reflect"
	"time"
)

var pollFunctions = []function{
	{"poll", "iii:", poll},
	{"[method]pollable.block", "i:", func(c *Call, p []uint64) { c.wait(get[pollable](c, p[0])) }},
	{"[method]pollable.ready", "i:i", func(c *Call, p []uint64) {
		e := get[pollable](c, p[0])()
		if p[0] = 0; e.happened() {
			p[0] = 1
		}
	}},
	{"[resource-drop]pollable", "i:", drop},
}

// event is what one can wait for: the closing of a channel, or a time. With neither it has happened. wake only tells
// when it is worth to ask the pollable again.
type event struct {
	done <-chan struct{}
	at   time.Time
	wake <-chan struct{}
}

func (e event) happened() bool {
	if e.wake != nil {
		return false
	}
	if e.done == nil {
		return e.at.IsZero() || !time.Now().Before(e.at)
	}
	select {
	case <-e.done:
		return true
	default:
		return false
	}
}

// pollable returns the event that it waits for next, and begins what leads to it.
type pollable func() event

// poll waits until at least one of a list has happened, and returns the places of those that have.
func poll(c *Call, p []uint64) {
	n := uint32(p[1])
	if n == 0 || n > maxHandles {
		c.Trap("it polls %d pollables", n)
	}
	list := make([]pollable, n)
	for i := range list {
		list[i] = get[pollable](c, c.get32(p[0]+4*uint64(i)))
	}
	ready := c.wait(list...)
	at := c.putArray(p[2], len(ready), 4, 4)
	for i, r := range ready {
		c.put32(at+4*uint64(i), uint64(r))
	}
}

// wait returns the places of those that have happened, of which there is at least one.
func (c *Call) wait(list ...pollable) (ready []int) {
	for {
		events := make([]event, len(list))
		for i, p := range list {
			if events[i] = p(); events[i].happened() {
				ready = append(ready, i)
			}
		}
		if ready != nil {
			return ready
		}
		c.sleep(events)
	}
}

// sleep waits for the first of some events. What the guest has written leaves before.
func (c *Call) sleep(events []event) {
	var first time.Time
	cases := []reflect.SelectCase{{Dir: reflect.SelectRecv, Chan: reflect.ValueOf(c.ctx.Done())}}
	for _, e := range events {
		if e.wake != nil {
			cases = append(cases, reflect.SelectCase{Dir: reflect.SelectRecv, Chan: reflect.ValueOf(e.wake)})
		} else if e.done != nil {
			cases = append(cases, reflect.SelectCase{Dir: reflect.SelectRecv, Chan: reflect.ValueOf(e.done)})
		} else if first.IsZero() || e.at.Before(first) {
			first = e.at
		}
	}
	c.idle()
	c.Await(func() {
		if !first.IsZero() {
			timer := time.NewTimer(time.Until(first))
			defer timer.Stop()
			cases = append(cases, reflect.SelectCase{Dir: reflect.SelectRecv, Chan: reflect.ValueOf(timer.C)})
		}
		reflect.Select(cases)
	})
	if c.ctx.Err() != nil {
		c.Fail(context.Cause(c.ctx))
	}
}

// idle sends what the guest has written so far.
func (c *Call) idle() {
	if c.set && (c.Answer.Waits() || c.engine.flushHead && !c.Answer.Sent()) {
		c.Await(func() { c.Must(c.Answer.Flush()) })
	}
}
