package object

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/runtime/host/mailbox"
	"github.com/perigee-edge/perigee/runtime/host/websocket"
	"github.com/perigee-edge/perigee/storage/objectdb"
)

// The steps of a Workflow run during the alarms of its objects. So the node keeps steps from starting by refusing those alarms,
// and lets the running ones finish by restarting their objects, for which the runtime allows mailbox.StepGrace.

// newWorkflow returns nil unless the object belongs to a Workflow.
func (o *object) newWorkflow(name string) *mailbox.Workflow {
	workflow, ok := perigee.WorkflowOfClass(o.ref.Namespace)
	if !ok {
		return nil
	}
	return &mailbox.Workflow{Label: workflow + "/" + name, Failed: o.term.service.cfg.Metrics.failures.WithLabelValues(failureWorkflow).Inc}
}

func isWorkflow(ref objectdb.Ref) bool {
	_, ok := perigee.WorkflowOfClass(ref.Namespace)
	return ok
}

// runSteps delivers the alarm of a Workflow's object. A failure uses up none of its retries, because the instance would never
// continue without it.
func (t *term) runSteps(ctx context.Context, a objectdb.Alarm) error {
	const failurePause = 5 * time.Second
	release, err := t.holdSteps(a.Ref)
	if err != nil {
		return fmt.Errorf("%w: %w", objectdb.ErrNotRun, err)
	}
	err = t.deliverAlarm(ctx, a)
	release()
	if err == nil || errors.Is(err, objectdb.ErrNotRun) {
		return err
	}

	t.service.recordLateAlarm(a, "it failed")
	backoff.Sleep(ctx, failurePause)
	return fmt.Errorf("%w: %w", objectdb.ErrNotRun, err)
}

// holdSteps admits the alarm of a Workflow's object. Until release is called, a handover and FinishSteps wait for it.
func (t *term) holdSteps(ref objectdb.Ref) (release func(), _ error) {
	s := t.service
	s.stepAlarms.Add(1) // before the check, so that FinishSteps either sees the alarm or keeps it out
	if s.stepsStopped.Load() {
		s.stepAlarms.Add(-1)
		return nil, errors.New("the node is stopping")
	}

	releaseGroup, err := t.group.HoldSteps(func() {
		if o := t.find(ref); o != nil {
			o.requestRestart()
		}
	})
	if err != nil {
		s.stepAlarms.Add(-1)
		return nil, err
	}
	return func() { releaseGroup(); s.stepAlarms.Add(-1) }, nil
}

// FinishSteps lets this process start no more steps of Workflows, and waits for the running ones until ctx is done or their
// time is up. Other objects go on as usual, because the steps may call them.
func (s *Service) FinishSteps(ctx context.Context) {
	const pollInterval = 20 * time.Millisecond
	ctx, cancel := context.WithTimeout(ctx, mailbox.StepGrace)
	defer cancel()

	s.stepsStopped.Store(true)
	if s.stepAlarms.Load() > 0 {
		s.cfg.Logger.Info("waiting for the running steps of Workflows", "instances", s.stepAlarms.Load())
	}
	for s.stepAlarms.Load() > 0 {
		s.mu.Lock()
		terms := slices.Collect(maps.Values(s.terms))
		s.mu.Unlock()
		for _, t := range terms {
			t.group.StopSteps()
		}
		if !backoff.Sleep(ctx, pollInterval) {
			return
		}
	}
}

// workflowReset makes the callers of a Workflow's object try again.
func workflowReset(cause error) *mailbox.Reset {
	return &mailbox.Reset{Code: websocket.CloseRestart, Reason: "the Workflow instance was reset: " + cause.Error()}
}

// The keys of leaveNote; see js/workflows/history.ts.
const (
	noteCrash    = "crash"    // it has exceeded a limit, which fails the steps that were running
	noteShortage = "shortage" // the node has lacked memory, which does not even count as an interruption
)

// leaveNote stores why an instance of a Workflow's object has ended, for the next one.
func (o *object) leaveNote(name, key, reason string) {
	t := o.term
	ctx, cancel := context.WithTimeout(t.leading, commitWait)
	defer cancel()
	storage, err := t.service.cfg.Store.Open(t.group, o.ref, objectdb.Options{Name: name})
	if err != nil {
		return // as after the errors below, the step counts as interrupted
	}
	defer storage.Close()

	message, _ := json.Marshal(reason) // a string can be encoded
	if storage.Put(ctx, objectdb.Pair{Key: key, Value: plainJSON + string(message)}) == nil {
		storage.Commit()
		_ = storage.WriteTicket().Wait(ctx)
	}
}
