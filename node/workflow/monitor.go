package workflow

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/objectdb"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

const (
	// failurePeriod is how long the status reports a failed instance.
	failurePeriod = time.Hour
	// surveyWait limits how long the status waits for a survey before it takes the previous one.
	surveyWait  = 500 * time.Millisecond
	readTimeout = time.Minute
	// restFactor limits the cost of a large index: after a read, the next one waits for this multiple of its duration.
	restFactor = 20
)

// Monitor finds the conditions of the Workflows in the cells that this node leads. It works only on request, with at most one
// goroutine, and reads an index again only if that may have another result. All exported fields are required.
type Monitor struct {
	View   func() *perigee.View
	Groups *group.Service
	Store  *objectdb.Service

	indexes map[indexKey]indexState // belongs to the running survey

	mu       sync.Mutex // guards the fields below
	latest   []Condition
	surveyed chan struct{} // closed when the running survey ends; nil if none is running
}

// Condition is what a cell knows about a Workflow. Only the cell with its index has counts.
type Condition struct {
	Function, Workflow string

	// Stranded is set if the live revision lacks the Workflow, although it has unfinished instances or overdue alarms.
	Stranded bool
	admin.WorkflowCounts
	Failures Failures // of the last hour
	Confined bool     // the failures have a jurisdiction, which their IDs and errors must not leave
}

// Unfinished returns the number of instances that have not ended.
func (c *Condition) Unfinished() (count int) {
	for status, n := range c.Counts {
		if status != "complete" && status != "errored" && status != "terminated" {
			count += n
		}
	}
	return count
}

// indexKey has the replica itself, because a restore replaces that.
type indexKey struct {
	cell     *replica.Group
	workflow string
}

type indexState struct {
	Condition
	changes    uint64 // see store.Namespace
	restoredAt int64
	restUntil  time.Time
}

// Conditions returns the conditions, ordered by function. The caller may modify the slice.
func (m *Monitor) Conditions() []Condition {
	select {
	case <-m.startSurvey():
	case <-time.After(surveyWait):
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.latest)
}

func (m *Monitor) startSurvey() (done <-chan struct{}) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.surveyed != nil {
		return m.surveyed
	}

	m.surveyed = make(chan struct{})
	go func() {
		conditions := m.survey(m.View())
		m.mu.Lock()
		defer m.mu.Unlock()
		m.latest = conditions
		close(m.surveyed)
		m.surveyed = nil
	}()
	return m.surveyed
}

func (m *Monitor) survey(v *perigee.View) (conditions []Condition) {
	indexes := map[indexKey]indexState{}
	for _, fn := range v.Desired.ByName() {
		for _, cell := range group.Cells(v, fn.Name) {
			g := m.Groups.CellReplica(v, cell.Key)
			for _, n := range ledNamespaces(g) {
				name, isWorkflow := perigee.WorkflowOfClass(n.Name)
				if !isWorkflow || !n.Removed.IsZero() {
					continue
				}

				key := indexKey{g, name}
				indexes[key] = m.refresh(key, n)
				c := indexes[key].Condition
				c.Function, c.Workflow = fn.Name, name

				// Finished instances have alarms too, which delete them. So alarms that are not due yet mean nothing.
				declared, isDeclared := fn.Live.Manifest.Workflows[name]
				isImplemented := isDeclared && declared.Function == ""
				isOverdue := !n.NextAlarm.IsZero() && time.Now().After(n.NextAlarm)
				c.Stranded = !isImplemented && (isOverdue || c.Unfinished() > 0)
				conditions = append(conditions, c)
			}
		}
	}
	m.indexes = indexes
	return conditions
}

// ledNamespaces returns nothing unless this node leads a group, which may be nil. It does not disturb an idle one.
func ledNamespaces(g *replica.Group) []*store.Namespace {
	if g == nil || !g.Reads() || g.Status().Settings.Uses&store.Objects == 0 {
		return nil
	}
	summary, err := g.Summary()
	if err != nil {
		return nil // the replica reports its own faults
	}
	return summary.Namespaces
}

// refresh returns the state of an index. After an error, that is the previous one.
func (m *Monitor) refresh(key indexKey, n *store.Namespace) indexState {
	began := time.Now()
	state, isKnown := m.indexes[key]
	next := indexState{changes: n.Changes, restoredAt: key.cell.Status().Settings.Restore.At}

	isChanged := !isKnown || state.changes != next.changes || state.restoredAt != next.restoredAt
	hasOldFailure := state.Failures.Count > 0 && began.Sub(state.Failures.First) > failurePeriod
	if (!isChanged && !hasOldFailure) || began.Before(state.restUntil) {
		return state
	}

	if err := m.readIndex(key, &next.Condition); err == nil {
		state = next
	}
	state.restUntil = time.Now().Add(restFactor * time.Since(began))
	return state
}

// readIndex looks in every jurisdiction, because no manifest need have the Workflow.
func (m *Monitor) readIndex(key indexKey, c *Condition) error {
	ctx, cancel := context.WithTimeout(context.Background(), readTimeout)
	defer cancel()

	for _, j := range []objectid.Jurisdiction{objectid.Anywhere, objectid.EU, objectid.FedRAMP} {
		err := m.Store.Read(ctx, key.cell, refOf(group.KeyOf(key.cell).Function, key.workflow, IndexName, j), func(r objectdb.Reader) (err error) {
			c.WorkflowCounts = countInstances(r)
			c.Confined = j != objectid.Anywhere
			c.Failures, err = failuresSince(r, time.Now().Add(-failurePeriod))
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}
