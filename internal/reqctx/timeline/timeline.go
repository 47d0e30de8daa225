// Package timeline divides the duration of a request into parts that do not overlap.
//
// The code that runs the request says which state it is in, such as Compute or Waiting. The services that it calls open
// Spans. Time in the state Waiting is shared equally by the open Spans, so a call costs only what the request has waited
// for it. A wait without an open Span belongs to whatever ends it, or else to the latest call, whose response body may
// still be arriving.
//
// Encode defines the form in which nodes exchange the parts. All methods do nothing on a nil Timeline, and are safe for
// concurrent use. The package starts no goroutines.
package timeline

import (
	"context"
	"strings"
	"sync"
	"time"
)

// maxEntries bounds the memory of a request. Further destinations of one kind share an entry without a name.
const maxEntries = 24

// Timeline is the time of one request on the node that runs it.
type Timeline struct {
	shared *Shared // if this is set, the Timeline only passes calls on to it
	began  time.Time

	mu        sync.Mutex // guards the fields below
	state     Kind
	stopped   bool
	charged   time.Duration // the time since began that is in entries or unclaimed
	unclaimed time.Duration // the part of the current wait in which no Span was open
	latest    int           // the entry of the call that was active last
	entries   []entry
	storage   [5]entry // enough for a request without calls
}

type entry struct {
	name  string
	spent time.Duration
	calls int32
	open  int16
	kind  Kind
}

// New returns a Timeline that begins in the state Other.
func New(began time.Time) *Timeline {
	t := &Timeline{began: began}
	t.entries = t.storage[:1] // Other, which is also the first value of latest
	return t
}

type contextKey struct{}

// With returns a context that carries t, which may be nil.
func With(ctx context.Context, t *Timeline) context.Context {
	return context.WithValue(ctx, contextKey{}, t)
}

// From returns the Timeline of a request, or nil.
func From(ctx context.Context) *Timeline {
	t, _ := ctx.Value(contextKey{}).(*Timeline)
	return t
}

// Enter changes the request's state, and returns the previous one.
func (t *Timeline) Enter(state Kind) (previous Kind) {
	if !t.lock() {
		return Other
	}
	defer t.mu.Unlock()
	t.claim(t.latest)
	previous, t.state = t.state, state
	return previous
}

// Rename moves the time so far from one state to another, for a wait whose cause is known only afterwards.
func (t *Timeline) Rename(from, to Kind) {
	if t.lock() {
		defer t.mu.Unlock()
		i, j := t.find(from, ""), t.find(to, "")
		t.entries[j].spent += t.entries[i].spent
		t.entries[i].spent = 0
	}
}

// Span is something for which a request may wait. The zero value does nothing.
type Span struct {
	timeline *Timeline
	kind     Kind
	name     string
	began    time.Time // only a Shared uses it
}

// Begin opens a Span, which must be ended at most once. name is that of a destination, and never holds a user's data.
func (t *Timeline) Begin(kind Kind, name string) Span {
	if t != nil && t.shared != nil && kind.isCall() {
		return Span{t, kind, name, time.Now()}
	}
	if !t.lock() {
		return Span{}
	}
	defer t.mu.Unlock()
	i := t.find(kind, name)
	t.entries[i].open++
	if kind.isCall() {
		t.entries[i].calls++
		t.claim(i) // the guest may wait before the call's goroutine runs
	}
	return Span{timeline: t, kind: kind, name: name}
}

// End closes the Span.
func (s Span) End() {
	t := s.timeline
	if t != nil && t.shared != nil {
		t.shared.end(s)
	}
	if !t.lock() {
		return
	}
	defer t.mu.Unlock()
	i := t.find(s.kind, s.name)
	t.entries[i].open--
	if s.kind.isCall() {
		t.latest = i
	}
}

// Received reports more data from the Span's destination. It may be called after End.
func (s Span) Received() { s.timeline.wokenBy(s.kind, s.name) }

// Slept reports that the current wait was for a timer.
func (t *Timeline) Slept() { t.wokenBy(Timer, "") }

func (t *Timeline) wokenBy(kind Kind, name string) {
	if t.lock() {
		defer t.mu.Unlock()
		t.claim(t.find(kind, name))
	}
}

// Stop ends the Timeline, so that background work does not count.
func (t *Timeline) Stop() {
	if t.lock() {
		defer t.mu.Unlock()
		t.claim(t.latest)
		t.stopped = true
	}
}

// AppendParts appends the parts so far.
func (t *Timeline) AppendParts(parts []Part) []Part {
	if t == nil {
		return parts
	}
	if !t.lock() {
		t.mu.Lock()
	}
	defer t.mu.Unlock()
	for i, e := range t.entries {
		if i == t.latest {
			e.spent += t.unclaimed
		}
		if e.spent > 0 || e.calls > 0 {
			parts = append(parts, Part{e.kind, e.name, int(e.calls), e.spent})
		}
	}
	return parts
}

// lock locks a running Timeline and brings it up to date. It returns false for any other.
func (t *Timeline) lock() bool {
	if t == nil || t.shared != nil {
		return false
	}
	t.mu.Lock()
	if t.stopped {
		t.mu.Unlock()
		return false
	}
	elapsed := time.Since(t.began) - t.charged
	t.charged += elapsed
	t.charge(elapsed)
	return true
}

func (t *Timeline) charge(elapsed time.Duration) {
	replicating := false
	for i := range t.entries {
		replicating = replicating || (t.entries[i].kind == Replicas && t.entries[i].open > 0)
	}
	pays := func(e *entry) bool {
		switch {
		case e.open == 0:
			return false
		case e.kind == Transaction:
			return t.state == Compute
		case e.kind == Transfer && t.state == Instance:
			return true
		}
		return t.state == Waiting && !(replicating && e.kind.isReplicated())
	}
	var payers time.Duration
	for i := range t.entries {
		if pays(&t.entries[i]) {
			payers++
		}
	}
	switch {
	case payers > 0:
		for i := range t.entries {
			if pays(&t.entries[i]) {
				t.entries[i].spent += elapsed / payers
			}
		}
	case t.state == Waiting:
		t.unclaimed += elapsed
	default:
		i := t.find(t.state, "")
		t.entries[i].spent += elapsed
	}
}

// claim gives the unclaimed time to an entry.
func (t *Timeline) claim(i int) {
	t.entries[i].spent += t.unclaimed
	t.unclaimed = 0
	if t.entries[i].kind.isCall() {
		t.latest = i
	}
}

// find returns the index of an entry, which it adds if necessary.
func (t *Timeline) find(kind Kind, name string) int {
	for i := range t.entries {
		if t.entries[i].kind == kind && t.entries[i].name == name {
			return i
		}
	}
	if name != "" && (len(t.entries) >= maxEntries || !isName(name)) {
		return t.find(kind, "")
	}
	t.entries = append(t.entries, entry{kind: kind, name: strings.Clone(name)}) // name may be a part of a long URL
	return len(t.entries) - 1
}
