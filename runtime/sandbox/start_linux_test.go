package sandbox

import (
	"runtime"
	"testing"
	"testing/synctest"

	"github.com/perigee-edge/perigee/internal/sys/timeslice"
)

func TestNewInstanceStartsWithinTimeSlice(t *testing.T) {
	withBudget(t, func(s *budgetTest) {
		m, _ := s.load("a")
		turns := make([]timeslice.Turn, runtime.GOMAXPROCS(0))
		for n := range turns {
			turns[n].Share.Scheduler = s.engine.scheduler
			turns[n].Next(s.Context(), 0)
		}
		i, err := m.New()
		if err != nil {
			s.Fatal(err)
		}
		defer i.End(false)
		started := make(chan error, 1)
		go func() { started <- i.Start(i.Begin(s.Context(), 0)) }()
		synctest.Wait()
		if len(started) > 0 {
			s.Error("the instance started while other functions had all CPUs")
		}
		for n := range turns {
			turns[n].End()
		}
		if err := <-started; err != nil {
			s.Error(err)
		}
	})
}
