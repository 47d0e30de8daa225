package object

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/runtime/host/mailbox"
	"github.com/perigee-edge/perigee/runtime/host/websocket"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/objectdb"
)

// lateAlarm is the lateness from which Failures reports an alarm. A burst of a few hundred alarms stays below it.
const lateAlarm = 10 * time.Second

// runAlarm delivers an alarm as a call, whose answer is empty or the handler's exception. See objectdb.Service.HandleAlarms.
func (s *Service) runAlarm(ctx context.Context, a objectdb.Alarm) error {
	if feature.TooNew(s.cfg.View().Desired.Functions[group.KeyOf(a.Group).Function]) {
		return fmt.Errorf("%w: the function needs a later release", objectdb.ErrNotRun)
	}

	t, err := s.ledTerm(group.KeyOf(a.Group))
	if err != nil {
		return fmt.Errorf("%w: %w", objectdb.ErrNotRun, err)
	}

	if isWorkflow(a.Ref) {
		err = t.runSteps(ctx, a)
	} else {
		err = t.deliverAlarm(ctx, a)
	}
	if errors.Is(err, mailbox.ErrShortage) {
		backoff.Sleep(ctx, rand.N(maxShortagePause))
	}
	return err
}

func (t *term) deliverAlarm(ctx context.Context, a objectdb.Alarm) error {
	s := t.service
	answer := make(chan mailbox.Frame, 1)
	c := &servedCall{
		head:      &callHead{namespace: a.Namespace, id: a.ID, name: a.Name, requestID: newRequestID()},
		opening:   mailbox.FrameAlarm,
		abandoned: func() {},
		reply: func(f mailbox.Frame) {
			if f.Ends() && len(answer) == 0 { // the mailbox's mutex orders the calls
				answer <- f
			}
		},
		woken: make(chan struct{}, 1),
		taken: make(chan struct{}, 1),
	}

	// admit posts the alarm to the object's mailbox, and sets c.object. It fails if this node's term as the leader has
	// ended, or a handover has begun.
	if !t.admit(c, mailbox.Frame{Kind: mailbox.FrameAlarm, Text: true, Data: a.Event()}) {
		return objectdb.ErrNotRun
	}

	shortages := c.object.shortages.Load()

	// The mailbox calls Woken only for an instance that starts while the alarm is waiting.
	if c.object.mailbox.HasInstance() {
		c.Woken()
	}

	for {
		select {
		case <-c.woken:
			a.HasInstance() // lets the scheduler start further alarms
		case <-c.taken:
			s.observeAlarmStart(a)
		case <-ctx.Done():
			// The call is closed as if its caller had left.
			c.receive(mailbox.CloseFrame(websocket.CloseAbnormal, ""))
			c.object.requestRestart() // a retry must not run beside the handler
			return context.Cause(ctx)
		case f := <-answer:
			if len(c.taken) > 0 { // select may choose the answer although the start was signaled first
				s.observeAlarmStart(a)
			}
			err := s.alarmResult(a, f)
			if err != nil && c.object.shortages.Load() != shortages { // the handler takes that for an exception of its own
				s.recordLateAlarm(a, "it could not run: "+mailbox.ErrShortage.Reason)
				return fmt.Errorf("%w: %w", objectdb.ErrNotRun, mailbox.ErrShortage)
			}
			return err
		}
	}
}

// newRequestID identifies an event that no request has caused.
func newRequestID() string { return fmt.Sprintf("%016x", rand.Uint64()) }

func (s *Service) alarmResult(a objectdb.Alarm, answer mailbox.Frame) error {
	switch {
	case answer.Kind == mailbox.FrameLast && len(answer.Data) == 0:
		return nil
	case answer.Code == websocket.CloseOverloaded:
		s.recordLateAlarm(a, "it could not run: "+string(answer.Data))
	case answer.Kind != mailbox.FrameRefused && answer.Code != websocket.CloseRestart:
		return errors.New(string(answer.Data))
	}
	return fmt.Errorf("%w: %s", objectdb.ErrNotRun, answer.Data)
}

func (s *Service) observeAlarmStart(a objectdb.Alarm) {
	s.cfg.Metrics.alarmLateness.Observe(time.Since(a.Ready).Seconds())
	s.recordLateAlarm(a, "it started")
}

// recordLateAlarm does nothing unless the alarm is late.
func (s *Service) recordLateAlarm(a objectdb.Alarm, state string) {
	if late := time.Since(a.Ready); late >= lateAlarm {
		s.recordFailureOf(a.Ref, s.pathOf(a), failureLateAlarm, fmt.Sprintf("%v after it was due, %s", late.Round(time.Second), state))
	}
}

// Woken implements mailbox.AlarmPeer.
func (c *servedCall) Woken() { signal(c.woken) }

// Taken implements mailbox.AlarmPeer.
func (c *servedCall) Taken() { signal(c.taken) }
