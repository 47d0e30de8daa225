package object

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/storage/objectdb"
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
		s.recordFailure("shop", "/Basket/two", failureCrash, "trap")
		expectAfter(0, dropped, "false 1 /Basket/two trap")
		expectAfter(failureMemory, dropped)
		expectAfter(droppedAlarmMemory)
	})
}
