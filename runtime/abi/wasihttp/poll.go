package wasihttp

import (
	"reflect"
	"slices"
	"time"

	"github.com/perigee-edge/perigee/internal/reqctx/timeline"
)

var pollFunctions = []hostFunction{
	{"poll", "iii:", poll},
	{"[method]pollable.block", "i:", func(c *Call, p []uint64) { c.waitUntilReady(c.getPollable(p[0])) }},
	{"[method]pollable.ready", "i:i", func(c *Call, p []uint64) {
		c.advanceQueue()
		e := c.getPollable(p[0])()
		p[0] = 0
		if e.isReady() {
			c.noteExpiry(e)
			p[0] = 1
		}
	}},
	{"[resource-drop]pollable", "i:", dropResource},
}

// pollEvent becomes ready when done is closed or the deadline is reached. The zero value is ready. An event with a
// recheck channel is never ready itself: the channel signals when to query the pollable again.
type pollEvent struct {
	done     <-chan struct{}
	deadline time.Time
	recheck  <-chan struct{}
	// internal marks an event that the guest itself causes. It precedes all others, which might end the instance.
	internal bool
}

func (e pollEvent) isReady() bool {
	if e.recheck != nil {
		return false
	}
	if e.done == nil {
		return e.deadline.IsZero() || !time.Now().Before(e.deadline)
	}
	select {
	case <-e.done:
		return true
	default:
		return false
	}
}

// pollable returns the next event to wait for and starts any I/O needed to trigger it.
type pollable func() pollEvent

// stdioPollable is the pollable of a standard stream, which wasi-libc keeps after the first write. It has no state, so its
// handle can be saved with a memory snapshot.
type stdioPollable struct{}

func (c *Call) subscribeToStream(stream interface{ ready() pollEvent }) (handle uint64) {
	if _, ok := stream.(stdio); ok {
		return c.addResource(stdioPollable{})
	}
	if body, ok := stream.(*asyncBodyReader); ok {
		body.readGrace = 0 // this guest waits by itself
	}
	return c.addResource(pollable(stream.ready))
}

func (c *Call) getPollable(handle uint64) pollable {
	if handle-1 < uint64(len(c.handles)) && c.handles[handle-1] == (stdioPollable{}) {
		return alwaysReady
	}
	return getResource[pollable](c, handle)
}

// poll implements wasi:io/poll.poll.
func poll(c *Call, p []uint64) {
	n := uint32(p[1])
	if n == 0 || n > maxHandles {
		c.Trap("invalid number of pollables: %d", n)
	}
	list := make([]pollable, n)
	for i := range list {
		list[i] = c.getPollable(c.getUint32(p[0] + 4*uint64(i)))
	}

	if o := c.config.Object; o != nil { // Only the engine's event loop polls.
		// A replay has a task for each step. A transaction for each would double its time, so one lasts until the guest waits.
		keepsReading := o.Workflow != nil && o.Workflow.IsReplaying() && slices.ContainsFunc(list, func(p pollable) bool { return p().isReady() })
		if !keepsReading {
			o.EndTurn()
		}
	}

	ready := c.waitUntilReady(list...)
	at := c.putArray(p[2], len(ready), 4, 4)
	for i, r := range ready {
		c.putUint32(at+4*uint64(i), uint64(r))
	}
}

// waitUntilReady blocks until at least one pollable is ready and returns the indexes of the ready ones.
func (c *Call) waitUntilReady(list ...pollable) (ready []int) {
	for {
		jobEvents := c.advanceJobs() // A handler of WASI 0.3 may block in a function of 0.2.
		events := make([]pollEvent, len(list))
		for i, p := range list {
			events[i] = p()
			if !events[i].isReady() {
				continue
			}
			if events[i].internal {
				return []int{i}
			}
			c.noteExpiry(events[i])
			ready = append(ready, i)
		}
		if ready != nil {
			return ready
		}
		c.waitForEvents(append(events, jobEvents...))
	}
}

// noteExpiry reports a ready event as an input if it is a timer.
func (c *Call) noteExpiry(e pollEvent) {
	if !e.deadline.IsZero() && c.AfterInput != nil {
		c.AfterInput()
	}
}

// waitForEvents flushes the response and blocks until one of the events fires.
func (c *Call) waitForEvents(events []pollEvent) {
	events = slices.DeleteFunc(events, func(e pollEvent) bool { return e.internal || e.done == never })

	// The cases are the request's cancellation, then the events' channels, and last a timer for the earliest deadline.
	var wakeAt time.Time
	cases := []reflect.SelectCase{{Dir: reflect.SelectRecv, Chan: reflect.ValueOf(c.ctx.Done())}}
	for _, e := range events {
		if e.recheck != nil {
			cases = append(cases, reflect.SelectCase{Dir: reflect.SelectRecv, Chan: reflect.ValueOf(e.recheck)})
		} else if e.done != nil {
			cases = append(cases, reflect.SelectCase{Dir: reflect.SelectRecv, Chan: reflect.ValueOf(e.done)})
		} else if wakeAt.IsZero() || e.deadline.Before(wakeAt) {
			wakeAt = e.deadline
		}
	}
	if c.config.Standalone && !c.sawDisconnect { // A transmission ends when its client leaves.
		cases = append(cases, reflect.SelectCase{Dir: reflect.SelectRecv, Chan: reflect.ValueOf(c.Answer.Client.Gone())})
	}

	if !c.flushIsDelayed() {
		c.flushResponse()
	} else if at := c.jsClientExchange.flushAt; wakeAt.IsZero() || at.Before(wakeAt) {
		wakeAt = at
	}

	hasOneSource := len(cases) == 2 && events[0].recheck != nil
	c.pollsOneSource = hasOneSource && (wakeAt.IsZero() || time.Until(wakeAt) > endlessTimeout)
	c.Await(func() {
		if !wakeAt.IsZero() {
			timer := time.NewTimer(time.Until(wakeAt))
			defer timer.Stop()
			cases = append(cases, reflect.SelectCase{Dir: reflect.SelectRecv, Chan: reflect.ValueOf(timer.C)})
		}
		if chosen, _, _ := reflect.Select(cases); !wakeAt.IsZero() && (chosen == 0 || chosen == len(cases)-1) {
			timeline.From(c.ctx).Slept()
		}
	})
	c.pollsOneSource = false
	c.sawDisconnect = c.Answer.Client.Err() != nil
	c.abortIfCanceled()
}

// endlessTimeout is the length above which a timeout stands for none. Python's event loop always sets one.
const endlessTimeout = 365 * 24 * time.Hour

// PollsOneSource reports, during Exchange.Await, whether the guest polls one source of events without a timeout.
func (c *Call) PollsOneSource() bool { return c.pollsOneSource }

// flushResponse flushes the response written so far.
func (c *Call) flushResponse() {
	if !c.responseSet {
		return
	}

	c.releaseClientAfterUpload()

	streams := c.config.Standalone && !c.responseEnded()
	headersDue := (streams || c.jsClientExchange.flushHeadersOnWait) && !c.Answer.Sent()
	if c.Answer.Waits() || headersDue {
		c.Await(func() { c.Must(c.Answer.Flush()) })
	}
}
