package process

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
)

func TestIdleTimeOnV8IsFreeAndHasNoLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &pool{executor: &Executor{}, manifest: &perigee.Manifest{Runtime: "v8", Container: &perigee.Container{}}}
		in := &instance{pool: p, state: ready, reservedMemory: p.memory()}
		p.instances = []*instance{in}

		// Two requests overlap for one of three seconds.
		for range 2 {
			p.acquire(t.Context())
			time.AfterFunc(2*time.Second, func() { p.release(in) })
			time.Sleep(time.Second)
		}

		for _, want := range []Usage{{Time: 3 * time.Second, CPU: time.Millisecond}, {}} {
			time.Sleep(time.Hour)
			if got := in.withoutIdleTime(Usage{Time: time.Hour, CPU: time.Millisecond}); got != want {
				t.Errorf("got %+v, want %+v", got, want)
			}
		}

		p.retireIfIdle(in)
		if in.state != ready {
			t.Error("the idle process was stopped")
		}
	})
}
