package objectdb

import (
	"context"
	"encoding/json"
	"errors"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

// An alarm stays stored while its handler runs, so the next primary repeats it. The instance deletes it in the transaction in
// which the handler ends. If it is still there after the run, the scheduler counts a failed attempt. Both depend on the
// alarm's token, so neither affects an alarm that the object has set meanwhile.

const (
	alarmTimeout = 15 * time.Minute
	// alarmPause follows an attempt that could not be made or counted.
	alarmPause = time.Second
	// noSpacePause follows an attempt that failed while a disk was full.
	noSpacePause = 30 * time.Second
	// clockCheckInterval bounds a wait for an alarm, because the clock may be set or corrected meanwhile.
	clockCheckInterval = 10 * time.Second
)

// ErrNotRun marks the error of an alarm whose handler could not be started, through no fault of the object.
var ErrNotRun = errors.New("the alarm could not be started")

// Alarm is an attempt at an alarm.
type Alarm struct {
	Ref
	Group   *replica.Group // which this node leads
	Name    string         // see Options.Name
	Time    time.Time
	Retries int
	Token   int64

	// Ready is the time on this node's clock from which the attempt counts as late. By then it was due, this node was the
	// primary, and the object's previous handler had ended.
	Ready time.Time
	// HasInstance lets further alarms start. Call it once the object is awake, and before the attempt returns.
	HasInstance func()
}

// Event returns the JSON that the guest needs to run the alarm.
func (a Alarm) Event() []byte {
	text, _ := json.Marshal(map[string]int64{"scheduledTime": a.Time.UnixMilli(), "retryCount": int64(a.Retries), "token": a.Token}) // numbers can be encoded
	return text
}

// HandleAlarms sets the function that runs an alarm. It must be called before any other method except Register. run returns
// once the handler has ended and its ticket is done. An error counts as a failed attempt, unless it wraps ErrNotRun or an
// error of Owns. With nil, alarms stay stored and do not run.
func (s *Service) HandleAlarms(run func(ctx context.Context, a Alarm) error) { s.runAlarm = run }

// ObserveDroppedAlarms sets the function that learns of an alarm whose last retry has failed. It must be called together with
// HandleAlarms. cause is the result of that attempt, and may be nil.
func (s *Service) ObserveDroppedAlarms(dropped func(a Alarm, cause error)) { s.alarmDropped = dropped }

func (st *Storage) storedAlarm() (store.Alarm, error) {
	if err := st.begin(); err != nil {
		return store.Alarm{}, err
	}
	if st.alarm != nil {
		return *st.alarm, nil
	}
	a, err := st.file.Alarm()
	if err != nil {
		return a, st.broken(err)
	}
	return a, nil
}

// Alarm returns the time of the alarm in Unix milliseconds. It is 0 if there is none, or if its handler is running.
func (st *Storage) Alarm() (int64, error) {
	a, err := st.storedAlarm()
	if a.Token == st.runningAlarm {
		return 0, err
	}
	return a.Time, err
}

// SetAlarm replaces the alarm. The time 0 deletes it.
func (st *Storage) SetAlarm(unixMilli int64) error {
	a, err := st.storedAlarm()
	if err != nil || (a.Time == 0 && unixMilli == 0) {
		return err
	}
	a = newAlarm(unixMilli)
	st.alarm = &a
	st.noteWrite()
	return nil
}

func newAlarm(unixMilli int64) store.Alarm {
	if unixMilli == 0 {
		return store.Alarm{}
	}
	return store.Alarm{Time: unixMilli, Token: 1 + rand.Int64N(1<<53-1)} // a guest's numbers have 53 bits
}

// BeginAlarm reports whether the handler should run, which it should not if the object has changed its alarm.
func (st *Storage) BeginAlarm(token int64) (bool, error) {
	a, err := st.storedAlarm()
	if err != nil || a.Time == 0 || a.Token != token {
		return false, err
	}
	st.runningAlarm = token
	return true, nil
}

// EndAlarm deletes the alarm if its handler has succeeded, unless that has set another one.
func (st *Storage) EndAlarm(token int64, succeeded bool) error {
	if st.runningAlarm == token {
		st.runningAlarm = 0
	}
	if a, err := st.storedAlarm(); err != nil || !succeeded || a.Token != token {
		return err
	}
	return st.SetAlarm(0)
}

// longAgo makes the scheduler look at once.
var longAgo = time.UnixMilli(1)

// alarmTimer holds the time at which the scheduler has to look for alarms.
type alarmTimer struct {
	changed chan struct{}

	mu   sync.Mutex // guards next
	next time.Time  // zero if never
}

// expect makes the scheduler look at a time, or earlier. It ignores the zero time.
func (a *alarmTimer) expect(at time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if at.IsZero() || (!a.next.IsZero() && !at.Before(a.next)) {
		return
	}
	a.next = at
	select {
	case a.changed <- struct{}{}:
	default:
	}
}

// take reports whether the time has come, and then forgets it. Otherwise it returns a channel for the next check.
func (a *alarmTimer) take(now time.Time) (due bool, later <-chan time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	switch {
	case a.next.IsZero():
		return false, nil
	case a.next.After(now):
		return false, time.After(min(a.next.Sub(now), clockCheckInterval))
	}
	a.next = time.Time{}
	return true, nil
}

// attempt runs an alarm, and counts a failure. It reports whether the alarm is known to be deleted or replaced.
func (t *term) attempt(a Alarm) (settled bool) {
	ctx, cancel := context.WithTimeout(t.ctx, alarmTimeout)
	defer cancel()

	noSpace := t.noSpace.Load()
	failure := t.service.runAlarm(ctx, a)
	if failure != nil && t.noSpace.Load() != noSpace { // the retries would be used up long before an operator frees space
		backoff.Sleep(t.ctx, noSpacePause)
		return false
	}

	_, elsewhere := errors.AsType[*ElsewhereError](failure)
	notOwner := elsewhere || errors.Is(failure, ErrMoving) || errors.Is(failure, replica.ErrNotLeader)
	if notOwner || errors.Is(failure, ErrNotRun) { // not the object's fault, so it costs no retry
		backoff.Sleep(t.ctx, alarmPause)
		return false
	}

	// A handler that succeeds deletes or replaces its alarm, so an unchanged token means a failed attempt.
	var stored store.Alarm
	err := t.group.View(func(tx *store.Tx) error { stored = tx.ObjectDetails(tx.Database(a.database())).Alarm; return nil })
	if (err == nil && stored.Token != a.Token) || t.endIfSuperseded() != nil {
		return true
	}

	if err := t.propose(t.ctx, store.Op{Kind: store.OpRetryAlarm, Bucket: a.database(), Delta: a.Token}); err != nil {
		backoff.Sleep(t.ctx, alarmPause)
	} else if a.Retries == store.MaxAlarmRetries {
		t.service.cfg.Logger.Warn("an alarm was dropped after its last retry", "function", a.Function, "namespace", a.Namespace, "object", formatID(a.ID), "err", failure)
		if dropped := t.service.alarmDropped; dropped != nil {
			dropped(a, failure)
		}
	}
	return false
}
