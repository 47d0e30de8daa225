// Package roundtrip counts the round trips that one request of a function waits for, one after another. It counts
// exchanges and does not time them, so the time that a destination needs to respond is never mistaken for distance.
//
// The worker puts a Trace into the request's context, and the host services report their calls to it. All methods do
// nothing on a nil Trace. The package starts no goroutines.
package roundtrip

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"
)

// Calls beyond these limits are not counted.
const (
	maxDestinations = 16 // the number of bits in a destinationSet
	maxSteps        = 1000
)

// destinationSet has one bit for each entry of Trace.destinations.
type destinationSet uint16

// Trace collects the calls of one request. A call belongs to the step after the last one that was complete when the call
// began, so concurrent calls share a step. The zero value is ready, and it is safe for concurrent use.
type Trace struct {
	shared  *Shared // if this is set, the Trace only passes calls on to it
	counter Counter // the same

	mu           sync.Mutex // guards the fields below
	destinations []string
	steps        []destinationSet
	connects     map[string]time.Duration
	unconnected  destinationSet
	finished     bool
	locked       bool
	objectSocket bool
	onCallee     func(name string)
}

// NewTrace returns a Trace that reports each called function as the call begins, even after Finish. onCallee must not use
// the Trace.
func NewTrace(onCallee func(name string)) *Trace { return &Trace{onCallee: onCallee} }

// Counter receives the calls of an instance that outlives its requests. Its methods must be safe for concurrent use.
type Counter interface {
	// CountTrips reports a call that has ended. Concurrent calls are all reported.
	CountTrips(destination string, roundTrips int)
	// Connected is like Trace.Connected.
	Connected(destination string, took time.Duration)
}

// ToCounter returns a Trace that passes every call on to c.
func ToCounter(c Counter) *Trace { return &Trace{counter: c} }

// Host returns the name of the destination at "host:port". The names have the syntax of placement.near.
func Host(address string) string { return "host:" + address }

// Function returns the name of the destination that is another function.
func Function(name string) string { return "fn:" + name }

type contextKey struct{}

// With returns a context that carries t.
func With(ctx context.Context, t *Trace) context.Context {
	return context.WithValue(ctx, contextKey{}, t)
}

// From returns the Trace of a request, or nil.
func From(ctx context.Context) *Trace {
	switch v := ctx.Value(contextKey{}).(type) {
	case *Trace:
		return v
	case *Pool:
		return v.current.Load()
	}
	return nil
}

// Call is a call that has begun. One that never ends is not counted.
type Call struct {
	trace       *Trace
	step        int // for a Shared, this is its clock
	destination destinationSet
	name        string // only a Shared and a Counter use the name of the destination
}

// Begin starts a call to a destination.
func (t *Trace) Begin(destination string) Call {
	if t == nil {
		return Call{}
	}
	if t.shared != nil {
		return t.shared.begin(destination)
	}
	if t.counter != nil {
		return Call{trace: t, name: destination}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	i := slices.Index(t.destinations, destination)
	if i < 0 {
		if name, ok := strings.CutPrefix(destination, Function("")); ok && t.onCallee != nil {
			t.onCallee(name)
		}
		if i = len(t.destinations); i == maxDestinations {
			return Call{}
		}
		t.destinations = append(t.destinations, destination)
	}
	return Call{trace: t, step: len(t.steps), destination: 1 << i}
}

// End completes a call that took the given number of round trips.
func (c Call) End(roundTrips int) {
	t := c.trace
	if t == nil {
		return
	}
	if t.shared != nil {
		t.shared.end(c, roundTrips)
		return
	}
	if t.counter != nil {
		t.counter.CountTrips(c.name, roundTrips)
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for step := c.step; step < min(c.step+roundTrips, maxSteps); step++ {
		if step == len(t.steps) {
			t.steps = append(t.steps, 0)
		}
		t.steps[step] |= c.destination
	}
}

// NotConnected records that the call's TCP handshake has failed, was abandoned or is taking too long. The call may still end.
func (c Call) NotConnected() {
	t := c.trace
	if t == nil || t.counter != nil {
		return
	}
	if t.shared != nil {
		t.shared.waitingFor(c).Begin(c.name).NotConnected()
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.unconnected |= c.destination
}

// Unconnected returns the destinations of the calls that have reported NotConnected.
func (t *Trace) Unconnected() []string {
	if t == nil {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.unconnected == 0 {
		return nil
	}
	return strings.Fields(t.nameOf(t.unconnected))
}

// ObjectCall is a call to a Durable Object, whose place only the answer reveals.
type ObjectCall struct {
	trace *Trace
	step  int
}

// BeginObjectCall starts such a call. Only a request's own Trace counts it.
func (t *Trace) BeginObjectCall() ObjectCall {
	if t == nil || t.shared != nil || t.counter != nil {
		return ObjectCall{}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return ObjectCall{t, len(t.steps)}
}

// End completes the call, which does not count if its destination is "". socket says that the object has accepted a WebSocket.
func (o ObjectCall) End(destination string, socket bool) {
	t := o.trace
	if t == nil || destination == "" {
		return
	}
	c := t.Begin(destination)
	c.step = o.step
	c.End(1)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.objectSocket = t.objectSocket || socket
}

// HasObjectSocket reports whether an ObjectCall has become a WebSocket.
func (t *Trace) HasObjectSocket() bool {
	if t == nil {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.objectSocket
}

// Connected records how long a TCP handshake with a destination took, which is one round trip and nothing else.
func (t *Trace) Connected(destination string, took time.Duration) {
	t = t.request()
	if t == nil {
		return
	}
	if t.counter != nil {
		t.counter.Connected(destination, took)
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if old, ok := t.connects[destination]; t.finished || (ok && old <= took) || (!ok && len(t.connects) == maxDestinations) {
		return
	}
	if t.connects == nil {
		t.connects = map[string]time.Duration{}
	}
	t.connects[destination] = took
}

// NoteWriteLock records that the request has kept the write lock of its function's database across round trips.
func (t *Trace) NoteWriteLock() {
	t = t.request()
	if t == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.locked = t.locked || !t.finished
}

// WriteLocked reports whether NoteWriteLock was called before Finish.
func (t *Trace) WriteLocked() bool {
	if t == nil {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.locked
}

// Finish ends the trace, so that background work does not count. It returns the number of steps for each set of
// concurrently called destinations, whose names are sorted and joined by spaces, and the fastest handshake with each.
func (t *Trace) Finish() (steps map[string]int, connects map[string]time.Duration) {
	if t == nil {
		return nil, nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.finished = true
	if len(t.steps) == 0 {
		return nil, t.connects
	}
	steps = map[string]int{}
	var name string
	for i, set := range t.steps {
		if i == 0 || set != t.steps[i-1] {
			name = t.nameOf(set)
		}
		steps[name]++
	}
	return steps, t.connects
}

func (t *Trace) nameOf(set destinationSet) string {
	names := make([]string, 0, maxDestinations)
	for i, name := range t.destinations {
		if set&(1<<i) != 0 {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return strings.Join(names, " ")
}
