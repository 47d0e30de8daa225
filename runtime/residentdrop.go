package runtime

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/perigee-edge/perigee/runtime/host/mailbox"
)

// When memory is short, instances without pending work end first. After that, new instances are refused, because their
// callers can retry, whereas nobody would repeat the work of a lost timer.

// dropTimeout limits how long a request waits for the memory of a dropped instance.
const dropTimeout = time.Second

// answerTimeout is how long an instance has to say that it is idle.
const answerTimeout = 100 * time.Millisecond

// dropIdleResident ends the least recently used instance without pending work, among the eligible ones. Failing that, it ends
// a single instance that clients no longer use, because a periodic timer would keep that forever. A server keeps its
// timers. It reports whether it has freed memory.
// If it runs out of time, the next call continues behind the instances that it has examined.
func (r *Runtime) dropIdleResident(eligible func(*resident) bool) bool {
	var unused *resident
	began := time.Now()
	for n := 0; time.Since(began) < dropTimeout; n++ {
		s, total := r.residents.rotate()
		switch {
		case n >= total:
			return unused != nil && unused.isUnused() && unused.drop()
		case !eligible(s):
		case s.object != nil:
			if s.dropIdleObject() {
				return true
			}
		case s.lease.Kept != nil && s.lease.Kept():
		case s.isIdle():
			return s.drop()
		case s.isServer():
			if s.hasOnlyUnreferencedWork() {
				return s.dropQuietly()
			}
		case unused == nil && s.isUnused():
			unused = s
		}
	}
	return false
}

// isIdle reports whether a single instance has no connections, events, timers or I/O.
func (s *resident) isIdle() bool {
	if s.mailbox.Connections() > 0 {
		return false
	}
	_, hasEvents := s.mailbox.Waiting() // such as the close event of its last socket
	return !hasEvents && s.awaitsOnlyEvents.Load()
}

// hasOnlyUnreferencedWork asks a JavaScript server whether Node.js would exit if it were not listening. Other languages
// cannot mark a timer as dispensable.
func (s *resident) hasOnlyUnreferencedWork() bool {
	if !s.rev.runsJavaScript || s.mailbox.Connections() > 0 || s.runningSince.Load() != 0 {
		return false
	}
	select {
	case idle := <-s.mailbox.AskIdle():
		return idle && s.mailbox.Connections() == 0
	case <-time.After(answerTimeout):
		return false
	}
}

// isUnused reports whether a single instance has had no clients for abandonTimersAfter.
func (s *resident) isUnused() bool {
	return s.mailbox.Connections() == 0 && time.Since(time.Unix(0, s.lastEvent.Load())) >= abandonTimersAfter
}

// pollsOneSource reports whether the guest's event loop waits for nothing but its mailbox. It works alike in all languages.
func (q *invocation) pollsOneSource() bool {
	if q.component != nil {
		return q.component.PollsOneSource()
	}
	return q.wasiPreview1.PollsOneSource()
}

// drop ends an instance at once, and reports whether its memory is free.
func (s *resident) drop() bool {
	if s.object != nil || !s.isIdle() {
		s.droppedWithWork.Store(true)
	}
	return s.dropQuietly()
}

// dropQuietly is drop for an instance that loses no work.
func (s *resident) dropQuietly() bool {
	s.stop(mailbox.ErrShortage.Code, mailbox.ErrShortage.Reason)
	s.kill(mailbox.ErrShortage)
	s.rev.logger.Info("resident instance dropped to free memory")
	return s.awaitEnd()
}

// awaitEnd waits briefly for the memory of an instance that is ending.
func (s *resident) awaitEnd() bool {
	select {
	case <-s.ended:
		return true
	case <-time.After(dropTimeout):
		return false
	}
}

// logLostWork tells the function's author if the host has ended the guest before its work was done. Call it on the guest's
// goroutine.
func (s *resident) logLostWork() {
	var text string
	switch {
	case s.droppedWithWork.Load():
		text = " was ended because the node is short of memory, and has lost its sockets, timers and I/O: raise the node's memory setting"
	case s.object != nil && s.object.Workflow == nil && s.objectHadWork(): // a Workflow repeats its unfinished steps
		text = " was stopped"
		if errors.Is(s.result, mailbox.ErrAsleep) && !s.object.stopped.Load() {
			text = " had no events for too long"
		}
		text += ", and has lost pending timers or I/O: use an alarm for work that must happen"
	case s.object == nil && errors.Is(context.Cause(s.ctx), errResidentStopped):
		text = " was stopped, and did not finish its pending work in time: use a queue for work that must happen"
	default:
		return
	}
	s.q.exchange.Log.Renew() // The guest may have used up its limit.
	s.q.exchange.Log.Line(slog.LevelWarn, []byte(s.logSubject()+text))
}

func (s *resident) logSubject() string {
	if o := s.object; o != nil {
		return "the Durable Object " + o.Class + "/" + cmp.Or(o.Name, o.ID)
	}
	return "the instance"
}

// objectHadWork reports whether an object had timers or I/O when it ended. Only one that goes to sleep has been asked.
func (s *resident) objectHadWork() bool {
	if errors.Is(s.result, mailbox.ErrAsleep) {
		return s.mailbox.ReportedWork() > mailbox.NoWork
	}
	return s.object.awaitedWork
}
