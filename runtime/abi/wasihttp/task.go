package wasihttp

import (
	"context"
	"slices"

	"github.com/tetratelabs/wazero/api"

	"github.com/perigee-edge/perigee/runtime/wasm/component"
)

// task is the state of a WASI 0.3 handler. An instance has one task, so nothing is scheduled: while the guest waits, its
// goroutine advances the host's jobs until there is an event to deliver.
type task struct {
	context   [2]uint64 // the slots of context.get and context.set
	jobs      []job
	openFiles map[*fileInputStream]bool // the files behind streams, which need not be in the handle table
}

// job is work that proceeds without the guest, such as relaying a body. It never calls the guest, not even to allocate.
type job struct {
	ready pollable
	step  func() (done bool) // runs whenever the job is ready
}

// What a handler and its callback return in their lowest four bits. The other bits hold a waitable set.
const (
	callbackExit = iota
	callbackYield
	callbackWait
)

var taskFunctions = slices.Concat(contextFunctions(0), contextFunctions(1), []hostFunction{
	{"task.return", "iiiIiiii:", returnFromTask},
	{"task.cancel", ":", func(c *Call, _ []uint64) { c.Trap("task.cancel was called, but the task was not canceled") }},
	{"thread.yield", ":i", func(c *Call, p []uint64) {
		c.advanceJobs()
		p[0] = 0 // not canceled
	}},

	// Backpressure holds back further tasks, of which there are none.
	{"backpressure.inc", ":", func(*Call, []uint64) {}},
	{"backpressure.dec", ":", func(*Call, []uint64) {}},
})

func contextFunctions(slot int) []hostFunction {
	return []hostFunction{
		{component.NumberedBuiltin("context.get", slot), ":i", func(c *Call, p []uint64) { p[0] = c.task.context[slot] }},
		{component.NumberedBuiltin("context.set", slot), "i:", func(c *Call, p []uint64) { c.task.context[slot] = p[0] }},
	}
}

// runAsyncTask runs a handler that responds with task.return, and delivers events to its callback until it exits.
func (c *Call) runAsyncTask(ctx context.Context, handler api.Function) (err error) {
	defer recoverAbort(&err)
	c.ctx, c.task.context = ctx, [2]uint64{}

	stack := []uint64{c.addResource(c.clientRequest()), 0, 0}
	if err := handler.CallWithStack(ctx, stack); err != nil {
		return err
	}

	callback := c.config.Function(component.CallbackExport)
	for callback != nil {
		e, resume := c.eventForCallback(uint32(stack[0]))
		if !resume {
			break
		}
		stack[0], stack[1], stack[2] = uint64(e.kind), e.handle, e.result
		if err := callback.CallWithStack(ctx, stack); err != nil {
			return err
		}
	}
	return c.finishTask()
}

// eventForCallback waits as a callback's result asks. It returns false if the task is over.
func (c *Call) eventForCallback(code uint32) (e event, resume bool) {
	c.abortIfCanceled()

	switch code & 0xf {
	case callbackExit:
	case callbackYield:
		c.advanceJobs()
		return event{}, true
	case callbackWait:
		set := getResource[*waitableSet](c, uint64(code>>4))
		if c.advanceUntil(set.poll) {
			return set.takeEvent(c), true
		}
		if !c.responseEnded() { // After the response, a task that can never continue has nothing left to do.
			c.trapDeadlock()
		}
	default:
		c.Trap("the handler returned the unknown callback code %d", code&0xf)
	}
	return event{}, false
}

// runSyncTask runs a handler that returns the address of its result<response, error-code>.
func (c *Call) runSyncTask(ctx context.Context, handler api.Function) (err error) {
	defer recoverAbort(&err)
	c.ctx, c.task.context = ctx, [2]uint64{}

	stack := []uint64{c.addResource(c.clientRequest())}
	if err := handler.CallWithStack(ctx, stack); err != nil {
		return err
	}
	if c.mod == nil { // Making a response takes a host call.
		return c.finishTask()
	}

	if result := stack[0]; c.getUint8(result) == 0 {
		c.returnResponse(c.getUint32(result + 8))
	} else {
		code, hasMessage := c.getUint8(result+8), c.getUint8(result+16)
		c.returnError([]uint64{uint64(code), uint64(hasMessage), c.getUint32(result + 20), c.getUint32(result + 24)})
	}
	if post := c.config.Function(component.PostHandleExport); post != nil {
		if err := post.CallWithStack(ctx, stack); err != nil {
			return err
		}
	}
	return c.finishTask()
}

// recoverAbort catches Exchange.Fail where wazero, which does so for host functions, is not on the stack.
func recoverAbort(err *error) {
	switch r := recover().(type) {
	case nil:
	case error:
		*err = r
	default:
		panic(r)
	}
}

func (c *Call) abortIfCanceled() {
	if c.ctx.Err() != nil {
		c.Fail(context.Cause(c.ctx))
	}
}

// startJob adds a job. Jobs own resources that have left the handle table, so they have the same limit.
func (c *Call) startJob(ready pollable, step func() (done bool)) {
	if len(c.task.jobs) >= maxHandles {
		c.Trap("exceeded the limit of %d transfers in progress", maxHandles)
	}
	c.task.jobs = append(c.task.jobs, job{ready, step})
}

// whenReady adds a job of one step.
func (c *Call) whenReady(ready pollable, run func()) {
	c.startJob(ready, func() bool {
		run()
		return true
	})
}

// pollCostInBytes is the fuel for checking one job or waitable, expressed as bytes transferred.
const pollCostInBytes = 16 * bytesPerFuel

// advanceJobs runs jobs until none is ready, and returns the outside events that they wait for.
func (c *Call) advanceJobs() (events []pollEvent) {
	for progress := len(c.task.jobs)+len(c.sendQueue.waiting) > 0; progress; {
		c.abortIfCanceled()
		c.Pay(len(c.task.jobs) * pollCostInBytes)

		progress, events = false, append(events[:0], c.advanceQueue()...)
		for i := 0; i < len(c.task.jobs); i++ { // a step may add jobs
			j := c.task.jobs[i]
			if e := j.ready(); !e.isReady() {
				events = appendOutsideEvent(events, e)
				continue
			}
			progress = true
			if j.step() {
				c.task.jobs[i] = job{}
			}
		}
		c.task.jobs = slices.DeleteFunc(c.task.jobs, func(j job) bool { return j.step == nil })
	}
	return events
}

// condition reports whether it holds, and otherwise which outside events may change that.
type condition func(c *Call) (holds bool, events []pollEvent)

// advanceUntil runs jobs and waits until a condition holds. It returns false if it never can.
func (c *Call) advanceUntil(check condition) bool {
	for {
		jobEvents := c.advanceJobs()
		holds, events := check(c)
		if holds || len(events)+len(jobEvents) == 0 {
			return holds
		}
		c.waitForEvents(append(events, jobEvents...))
	}
}

func (c *Call) trapDeadlock() {
	c.Trap("the handler waits for an event that can never happen, such as the end of a write to a body that it has not sent yet")
}

// never is a channel that is never closed.
var never = make(chan struct{})

// readyIf returns the event for a state that only the guest or a job can change.
func readyIf(ok bool) pollEvent {
	if ok {
		return pollEvent{}
	}
	return pollEvent{done: never}
}

func alwaysReady() pollEvent { return pollEvent{} }

// appendOutsideEvent appends e, unless it comes from readyIf.
func appendOutsideEvent(events []pollEvent, e pollEvent) []pollEvent {
	if e.done == never {
		return events
	}
	return append(events, e)
}
