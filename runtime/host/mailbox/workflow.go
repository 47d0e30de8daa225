package mailbox

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee/runtime/host/hostcall"
	"github.com/perigee-edge/perigee/runtime/host/websocket"
)

// StepGrace is how long a deploy, a drain or a move waits for the running steps of a Workflow.
const StepGrace = 30 * time.Second

// Workflow follows the steps of an object that belongs to a Workflow. The guest's side is js/workflows/pass.ts.
type Workflow struct {
	Label  string // names the instance in its log lines
	Failed func() // called when the instance has ended with an error

	hasRun       atomic.Bool
	atCheckpoint atomic.Bool

	hasRead, hasWritten bool // since the last call of IsReplaying; they belong to the guest's goroutine

	mu       sync.Mutex // guards the fields below
	running  int
	stopping bool
	since    time.Time     // when running last left 0
	busy     time.Duration // with running steps, before since
}

// HasRun reports whether the object has come as far as the code of the Workflow.
func (w *Workflow) HasRun() bool { return w.hasRun.Load() }

// AtCheckpoint reports whether the object has written nothing since workflow.checkpoint. Its open transaction then has only
// complete changes, and may be committed within a turn or after a crash.
func (w *Workflow) AtCheckpoint() bool { return w.atCheckpoint.Load() }

// WatchWrites changes the operations of the object's storage so that each write leaves the checkpoint. A read leaves it only
// while it runs, because a commit must not interrupt it.
func (w *Workflow) WatchWrites(storage hostcall.Ops) {
	for name, op := range storage {
		isRead := name == "storage.get" || name == "storage.list"
		storage[name] = func(c *hostcall.Call) (any, error) {
			w.hasRead = w.hasRead || isRead
			w.hasWritten = w.hasWritten || !isRead
			wasAtCheckpoint := w.atCheckpoint.Swap(false)
			defer w.atCheckpoint.Store(wasAtCheckpoint && isRead)
			return op(c)
		}
	}
}

// IsReplaying reports whether the object has read its storage since the last call, and has not written to it.
func (w *Workflow) IsReplaying() bool {
	onlyRead := w.hasRead && !w.hasWritten
	w.hasRead, w.hasWritten = false, false
	return onlyRead
}

// StopSteps lets no further step begin, and reports whether all have ended.
func (w *Workflow) StopSteps() (ended bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.stopping = true
	return w.running == 0
}

// StepTime returns for how long any step has been running.
func (w *Workflow) StepTime() time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.running > 0 {
		return w.busy + time.Since(w.since)
	}
	return w.busy
}

func (m *Mailbox) runsWorkflow() bool { return m.guest.Object != nil && m.guest.Object.Workflow != nil }

// workflowOps are the operations that only the objects of a Workflow may use.
var workflowOps = map[string]func(*Mailbox, *hostcall.Call) (any, error){
	"workflow.beginStep":  (*Mailbox).beginStepOp,
	"workflow.endStep":    (*Mailbox).endStepOp,
	"workflow.checkpoint": (*Mailbox).checkpointOp,
	"workflow.renew":      (*Mailbox).renewOp,
	"workflow.failed":     (*Mailbox).workflowFailedOp,
	"workflow.hibernate":  (*Mailbox).hibernateOp,
	"workflow.reset":      (*Mailbox).resetOp,
}

// beginStepOp implements workflow.beginStep(), which reports whether the step may run. It then counts as a call.
func (m *Mailbox) beginStepOp(*hostcall.Call) (any, error) {
	w := m.guest.Object.Workflow
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.stopping {
		return false, nil
	}

	if w.running == 0 {
		w.since = time.Now()
	}
	w.running++
	m.calls.Add(1)
	return true, nil
}

// endStepOp implements workflow.endStep().
func (m *Mailbox) endStepOp(*hostcall.Call) (any, error) {
	w := m.guest.Object.Workflow
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.running == 1 {
		w.busy += time.Since(w.since)
	}
	w.running = max(0, w.running-1)
	return nil, nil
}

// checkpointOp implements workflow.checkpoint(). See AtCheckpoint.
func (m *Mailbox) checkpointOp(*hostcall.Call) (any, error) {
	m.guest.Object.Workflow.atCheckpoint.Store(true)
	return nil, nil
}

// renewOp implements workflow.renew(). Like a new event, it commits the object's writes and renews its limits.
func (m *Mailbox) renewOp(*hostcall.Call) (any, error) {
	m.guest.Object.Workflow.hasRun.Store(true)
	m.guest.BeginEvent(m.currentRequestID())
	return nil, nil
}

// workflowFailedOp implements workflow.failed(reason). The status takes the reason from the index.
func (m *Mailbox) workflowFailedOp(*hostcall.Call) (any, error) {
	m.guest.Object.Workflow.Failed()
	return nil, nil
}

// hibernateOp implements workflow.hibernate(). The object hibernates without the usual delay, unless it has callers or work.
func (m *Mailbox) hibernateOp(*hostcall.Call) (any, error) {
	m.OfferSleep(NoWork)
	return nil, nil
}

// resetOp implements workflow.reset(). It ends the instance, and does not return. Unlike after object.abort, callers try again.
func (m *Mailbox) resetOp(c *hostcall.Call) (any, error) {
	m.guest.Object.EndTurn()
	m.Abort(c, &Reset{Code: websocket.CloseRestart, Reason: "the steps of the Workflow instance were stopped", Requested: true})
	return nil, nil
}
