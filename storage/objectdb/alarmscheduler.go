package objectdb

import (
	"sync"
	"time"

	"github.com/perigee-edge/perigee/storage/store"
)

const (
	// maxStartingAlarms limits the alarms of a function that wait for an instance. A handler that has one does not count,
	// because it may wait for minutes. Only the memory for instances limits those.
	maxStartingAlarms = 64
	alarmsPerScan     = 128 // per namespace
)

// alarmScheduler starts the alarms of a term. It belongs to the goroutine that calls run.
type alarmScheduler struct {
	term      *term
	began     time.Time
	queue     []Alarm // due, and not attempted yet
	attempts  map[Ref]*alarmAttempt
	starting  int
	freed     map[Ref]time.Time    // when a handler ended that had held up its object's next alarm
	classless map[string]bool      // the namespaces that the last scan has skipped
	regained  map[string]time.Time // when such a namespace got its class back

	handlers       sync.WaitGroup
	started, ended chan *alarmAttempt
}

type alarmAttempt struct {
	Alarm
	hasInstance bool
	holdsUpNext bool // the object's next alarm is due already
	settled     bool // the alarm was deleted or replaced; set before the attempt is sent to ended
}

// run starts alarms until the term ends. It does not read the database or wake the group before one is due.
func (t *term) run() {
	s := &alarmScheduler{
		term:      t,
		began:     time.Now(),
		attempts:  map[Ref]*alarmAttempt{},
		freed:     map[Ref]time.Time{},
		classless: map[string]bool{},
		regained:  map[string]time.Time{},
		started:   make(chan *alarmAttempt, maxStartingAlarms),
		ended:     make(chan *alarmAttempt, maxStartingAlarms),
	}
	defer s.handlers.Wait()

	// An earlier primary may have left alarms, so the term starts with a scan.
	t.alarms.expect(longAgo)
	for {
		leaderChanged := t.group.LeaderChanged() // before the check, so that no change is missed
		if t.endIfSuperseded() != nil {
			return
		}

		for ; len(s.queue) > 0 && s.starting < maxStartingAlarms; s.queue = s.queue[1:] {
			s.start(s.queue[0])
		}

		// If there is room to start more alarms, the queue is empty by now.
		// A term is read-only while the disk is too full for an election.
		var later <-chan time.Time
		if s.starting < maxStartingAlarms && t.service.runAlarm != nil && !t.isReadOnly() {
			now, due := t.service.cfg.Now(), false

			// t.alarms holds no alarms, only the time of the next scan. take clears that time once it has come, and scan sets
			// the next one.
			if due, later = t.alarms.take(now); due {
				s.scan(now)
				continue
			}
		}

		select {
		case a := <-s.started:
			s.noteStart(a)
		case a := <-s.ended:
			s.noteEnd(a)
		case <-later:
		case <-t.alarms.changed:
		case <-leaderChanged:
		case <-t.group.Stopped():
			t.end(errTermEnded)
		case <-t.ctx.Done():
		}
	}
}

// scan queues the first alarms of each namespace that are due and not running, and sets the timer for the others.
func (s *alarmScheduler) scan(now time.Time) {
	t, complete := s.term, true
	err := t.group.View(func(tx *store.Tx) error {
		if tx.Ownership().Forked { // the end of the reconciliation starts another scan
			return nil
		}
		if tx.Settings().Restore.Pending { // so does the upkeep that follows a restore
			return nil
		}
		for _, n := range tx.Namespaces() {
			if !t.service.runsAlarms(t.key.Function, n) {
				s.classless[n.Name] = true
				continue
			}
			if s.classless[n.Name] {
				delete(s.classless, n.Name)
				s.regained[n.Name] = time.Now()
			}

			limit := len(s.queue) + alarmsPerScan
			for o := range tx.Alarms(n) {
				if o.Due.After(now) || len(s.queue) == limit {
					complete = complete && o.Due.After(now)
					t.alarms.expect(o.Due)
					break
				}
				s.enqueue(Ref{t.key.Function, n.Name, o.ID}, o, now.Sub(o.Due))
			}
		}
		return nil
	})
	if err != nil { // the replica reports its own faults
		s.queue = nil
		t.alarms.expect(now.Add(alarmPause))
	} else if complete {
		clear(s.freed)
	}
}

func (s *alarmScheduler) enqueue(ref Ref, o store.ObjectDetails, overdue time.Duration) {
	if running := s.attempts[ref]; running != nil {
		running.holdsUpNext = running.holdsUpNext || running.Token != o.Alarm.Token
		return
	}
	overdue = min(overdue, time.Since(s.began), time.Since(s.regained[ref.Namespace]))
	if freed, ok := s.freed[ref]; ok {
		overdue = min(overdue, time.Since(freed))
		delete(s.freed, ref)
	}
	s.queue = append(s.queue, Alarm{
		Ref:     ref,
		Group:   s.term.group,
		Name:    o.Name,
		Time:    o.Alarm.At(),
		Retries: o.Retries,
		Token:   o.Alarm.Token,
		Ready:   time.Now().Add(-overdue),
	})
}

func (s *alarmScheduler) start(alarm Alarm) {
	a := &alarmAttempt{Alarm: alarm}
	s.attempts[a.Ref] = a
	s.starting++
	report := func(to chan *alarmAttempt) {
		select {
		case to <- a:
		case <-s.term.ctx.Done():
		}
	}
	alarm.HasInstance = func() { report(s.started) }
	s.handlers.Go(func() {
		a.settled = s.term.attempt(alarm)
		report(s.ended)
	})
}

func (s *alarmScheduler) noteStart(a *alarmAttempt) {
	if !a.hasInstance {
		a.hasInstance = true
		s.starting--
	}
}

// noteEnd scans again only if it has to, because a scan passes over every alarm that is running.
func (s *alarmScheduler) noteEnd(a *alarmAttempt) {
	s.noteStart(a)
	delete(s.attempts, a.Ref)
	if a.holdsUpNext {
		s.freed[a.Ref] = time.Now()
	}
	if a.holdsUpNext || !a.settled {
		s.term.alarms.expect(longAgo)
	}
}
