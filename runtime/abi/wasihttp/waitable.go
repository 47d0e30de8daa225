package wasihttp

import (
	"slices"

	"github.com/tetratelabs/wazero/api"

	"github.com/perigee-edge/perigee/runtime/wasm/component"
)

// waitable is a subtask, or one end of a stream or future. It has at most one operation at a time.
type waitable struct {
	kind   waitableKind
	handle uint64
	set    *waitableSet // may be nil

	pending   *operation // nil unless an operation is incomplete
	result    uint64
	hasResult bool // an operation is complete, but the guest has not been told

	source source // set for a readable end
	pipe   *pipe  // set for a writable end
}

// waitableKind is the number that the canonical ABI gives to the events of a waitable.
type waitableKind uint64

const (
	subtask waitableKind = iota + 1
	streamReader
	streamWriter
	futureReader
	futureWriter
)

func (k waitableKind) String() string {
	return [...]string{"nothing", "subtask", "readable stream", "writable stream", "readable future", "writable future"}[k]
}

// operation is a read, write or call that the guest has started. The host completes it only when the guest asks for the
// result. A canceled read therefore loses no data, and unrelated host calls never run the guest's allocator.
type operation struct {
	ready    pollable
	complete func() (result uint64)
	cancel   func() // may be nil
	realloc  uint64 // the allocator of the import that started the operation
}

// event tells the guest that an operation is complete. The zero value means that none is.
type event struct {
	kind           waitableKind
	handle, result uint64
}

func (c *Call) addWaitable(w *waitable) uint64 {
	w.handle = c.addResource(w)
	return w.handle
}

func (c *Call) getWaitable(handle uint64, kind waitableKind) *waitable {
	w := getResource[*waitable](c, handle)
	if w.kind != kind {
		c.Trap("handle %d is a %v, expected a %v", handle, w.kind, kind)
	}
	return w
}

// getIdleWaitable is like getWaitable, but requires that the guest has received the result of the last operation.
func (c *Call) getIdleWaitable(handle uint64, kind waitableKind) *waitable {
	w := c.getWaitable(handle, kind)
	if w.pending != nil || w.hasResult {
		c.Trap("the %v with handle %d has an operation in progress", kind, handle)
	}
	return w
}

// takeWaitable removes an idle waitable from the handle table and from its set.
func (c *Call) takeWaitable(handle uint64, kind waitableKind) *waitable {
	c.getIdleWaitable(handle, kind).join(c, nil)
	return takeResource[*waitable](c, handle)
}

// reallocSelector returns the global that selects the guest's allocator, or nil if the guest has only one.
func (c *Call) reallocSelector() api.MutableGlobal {
	selector, _ := c.mod.ExportedGlobal(component.ReallocSelectorExport).(api.MutableGlobal)
	return selector
}

func (w *waitable) start(c *Call, op operation) {
	if selector := c.reallocSelector(); selector != nil {
		op.realloc = selector.Get()
	}
	w.pending = &op
}

// poll completes the pending operation if it is ready. It is the condition that w has a result.
func (w *waitable) poll(c *Call) (bool, []pollEvent) {
	op := w.pending
	if op == nil {
		return w.hasResult, nil
	}
	e := op.ready()
	if !e.isReady() {
		return false, appendOutsideEvent(nil, e)
	}

	c.noteExpiry(e)
	if selector := c.reallocSelector(); selector != nil {
		selector.Set(op.realloc)
	}
	w.finish(op.complete())
	return true, nil
}

func (w *waitable) finish(result uint64) { w.pending, w.result, w.hasResult = nil, result, true }

func (w *waitable) takeResult() uint64 {
	w.hasResult = false
	return w.result
}

// await advances the jobs and reports whether a condition holds. If block is set, it waits until it does.
func (c *Call) await(check condition, block bool) bool {
	if !block {
		c.advanceJobs()
		holds, _ := check(c)
		return holds
	}
	if !c.advanceUntil(check) {
		c.trapDeadlock()
	}
	return true
}

// cancelFunction returns the built-in that ends an operation with the result canceled, unless it is already complete.
func cancelFunction(name string, kind waitableKind, canceled uint64) hostFunction {
	return hostFunction{name, "i:i", func(c *Call, p []uint64) {
		w := c.getWaitable(p[0], kind)
		if op := w.pending; op != nil {
			if op.cancel != nil {
				op.cancel()
			}
			w.finish(canceled)
		}
		if !w.hasResult {
			c.Trap("%s was called without an operation in progress", name)
		}
		p[0] = w.takeResult()
	}}
}

// join moves w to the end of a set, or out of its set if that is nil.
func (w *waitable) join(c *Call, set *waitableSet) {
	if old := w.set; old != nil {
		c.Pay(len(old.members) * bytesPerFuel)
		old.members = slices.DeleteFunc(old.members, func(m *waitable) bool { return m == w })
	}

	w.set = set
	if set != nil {
		set.members = append(set.members, w)
	}
}

// waitableSet lets the guest wait for the first of several operations.
type waitableSet struct{ members []*waitable }

var waitableSetFunctions = []hostFunction{
	{"waitable-set.new", ":i", func(c *Call, p []uint64) { p[0] = c.addResource(&waitableSet{}) }},
	{"waitable-set.wait", "ii:i", func(c *Call, p []uint64) { nextEvent(c, p, true) }},
	{"waitable-set.poll", "ii:i", func(c *Call, p []uint64) { nextEvent(c, p, false) }},
	{"waitable-set.drop", "i:", func(c *Call, p []uint64) {
		if len(takeResource[*waitableSet](c, p[0]).members) > 0 {
			c.Trap("a waitable set was dropped while it had members")
		}
	}},
	{"waitable.join", "ii:", func(c *Call, p []uint64) {
		var set *waitableSet
		if p[1] != 0 {
			set = getResource[*waitableSet](c, p[1])
		}
		getResource[*waitable](c, p[0]).join(c, set)
	}},
}

// nextEvent implements waitable-set.wait and waitable-set.poll (set, address for the event's handle and result).
func nextEvent(c *Call, p []uint64, block bool) {
	var e event
	if set := getResource[*waitableSet](c, p[0]); c.await(set.poll, block) {
		e = set.takeEvent(c)
	}
	c.putUint32(p[1], e.handle)
	c.putUint32(p[1]+4, e.result)
	p[0] = uint64(e.kind)
}

// poll is the condition that a member has a result.
func (s *waitableSet) poll(c *Call) (holds bool, events []pollEvent) {
	c.Pay(len(s.members) * pollCostInBytes)
	for _, w := range s.members {
		hasResult, awaited := w.poll(c)
		if hasResult {
			return true, nil
		}
		events = append(events, awaited...)
	}
	return false, events
}

// takeEvent returns the event of the first member that has a result.
func (s *waitableSet) takeEvent(c *Call) event {
	for _, w := range s.members {
		if w.hasResult {
			w.join(c, s) // It goes last, so that a busy member starves no other.
			return event{w.kind, w.handle, w.takeResult()}
		}
	}
	return event{}
}
