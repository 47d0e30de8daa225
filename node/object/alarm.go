package object

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"

	"github.com/perigee-edge/perigee/internal/host/mailbox"
	"github.com/perigee-edge/perigee/internal/host/socket"
	"github.com/perigee-edge/perigee/internal/storage/objectdb"
)

// runAlarm delivers an alarm as a call, whose answer is empty or the handler's exception. See objectdb.Service.HandleAlarms.
func (s *Service) runAlarm(ctx context.Context, a objectdb.Alarm) error {
	g := s.cfg.Groups.ReplicaOf(s.cfg.View(), a.Function)
	if g == nil {
		return objectdb.ErrNotRun
	}
	t, err := s.termOf(a.Function, g)
	if err != nil {
		return fmt.Errorf("%w: %w", objectdb.ErrNotRun, err)
	}
	answer := make(chan mailbox.Frame, 1)
	c := &servedCall{
		head:    &callHead{namespace: a.Namespace, id: a.ID, name: a.Name, requestID: fmt.Sprintf("%016x", rand.Uint64())},
		opening: mailbox.FrameAlarm, abandoned: func() {},
		reply: func(f mailbox.Frame) {
			if f.Ends() && len(answer) == 0 { // the mailbox's mutex orders the calls
				answer <- f
			}
		},
	}
	if !t.admit(c, mailbox.Frame{Kind: mailbox.FrameAlarm, Text: true, Data: a.Event()}) {
		return objectdb.ErrNotRun
	}
	select {
	case <-ctx.Done():
		c.receive(mailbox.CloseFrame(socket.CloseAbnormal, ""))
		c.object.restart() // a retry must not run beside the handler
		return context.Cause(ctx)
	case f := <-answer:
		switch {
		case f.Kind == mailbox.FrameLast && len(f.Data) == 0:
			return nil
		case f.Kind == mailbox.FrameRefused || f.Code == socket.CloseRestart || f.Code == socket.CloseOverloaded:
			return fmt.Errorf("%w: %s", objectdb.ErrNotRun, f.Data)
		}
		return errors.New(string(f.Data))
	}
}
