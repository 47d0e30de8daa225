package object

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/runtime/host/mailbox"
	"github.com/perigee-edge/perigee/runtime/host/websocket"
	"github.com/perigee-edge/perigee/storage/objectdb"
)

type renamedClass struct{ Runner }

func (renamedClass) ObjectRevision(string, string) (*perigee.Revision, string, error) {
	return nil, "Basket", nil
}

func TestDroppedAlarmIsReportedBesideOtherFailuresAndForLonger(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &Service{cfg: Config{Metrics: NewMetrics(nil)}, runner: renamedClass{}}
		expectAfter := func(d time.Duration, want ...string) {
			t.Helper()
			time.Sleep(d)
			var got []string
			for _, f := range s.Failures() {
				got = append(got, fmt.Sprintf("%v %d %s %s", f.DroppedAlarm, f.Count, f.Object, f.Reason))
			}
			if !slices.Equal(got, want) {
				t.Errorf("got %q, want %q", got, want)
			}
		}
		a := objectdb.Alarm{Ref: objectdb.Ref{Function: "shop", Namespace: "Cart"}, Name: "one"}
		s.recordDroppedAlarm(a, nil)
		s.recordDroppedAlarm(a, errors.New("no stock"))
		const dropped = "true 2 /Basket/one no stock"
		expectAfter(time.Second, dropped)
		s.recordFailure(failureKey{function: "shop"}, "/Basket/two", failureCrash, "trap")
		expectAfter(0, dropped, "false 1 /Basket/two trap")
		expectAfter(failureMemory, dropped)
		expectAfter(droppedAlarmMemory)
	})
}

func TestLateAlarmIsReportedWhetherItStartsOrNot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &Service{cfg: Config{Metrics: NewMetrics(nil)}, runner: renamedClass{}}
		a := objectdb.Alarm{Ref: objectdb.Ref{Function: "shop", Namespace: "Cart"}, Name: "one", Ready: time.Now()}
		expect := func(want string) {
			t.Helper()
			var got string
			for _, f := range s.Failures() {
				got += fmt.Sprintf("%v %d %s %s", f.LateAlarm, f.Count, f.Object, f.Reason)
			}
			if got != want {
				t.Errorf("got %q, want %q", got, want)
			}
		}
		s.observeAlarmStart(a)
		expect("")
		time.Sleep(lateAlarm)
		if err := s.alarmResult(a, mailbox.CloseFrame(websocket.CloseOverloaded, "no memory")); !errors.Is(err, objectdb.ErrNotRun) {
			t.Errorf("an overload counts as an attempt: %v", err)
		}
		expect("true 1 /Basket/one 10s after it was due, it could not run: no memory")
		time.Sleep(time.Second)
		s.observeAlarmStart(a)
		expect("true 2 /Basket/one 11s after it was due, it started")
	})
}
