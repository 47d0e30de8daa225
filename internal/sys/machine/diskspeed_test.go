package machine

import (
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

type fakeDisk struct {
	DiskMonitor
	delay atomic.Int64
}

func startDisk(t *testing.T) *fakeDisk {
	d := &fakeDisk{}
	go d.run(t.Context(), func() error {
		select {
		case <-time.After(time.Duration(d.delay.Load())):
		case <-t.Context().Done():
		}
		return nil
	})
	return d
}

func TestSlowOrHungDiskIsReportedUntilItRecovers(t *testing.T) {
	for word, delay := range map[string]time.Duration{"slow": time.Second / 2, "hung": time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			sound, d := startDisk(t), startDisk(t)
			time.Sleep(time.Minute)
			d.delay.Store(int64(delay))
			time.Sleep(30 * time.Second)
			if s := d.Speed(); !strings.HasPrefix(s.Trouble(), word) || !sound.Speed().Outpaces(s) || (DiskSpeed{}).Outpaces(s) {
				t.Errorf("a %s disk: %+v, %q", word, s, s.Trouble())
			}

			d.delay.Store(0)
			time.Sleep(time.Minute)
			if s := d.Speed(); s.Trouble() != "" || !s.Unreliable {
				t.Errorf("a minute after it was %s: %+v", word, s)
			}
			time.Sleep(slowMemory)
			if d.Speed().Unreliable {
				t.Error("the disk stays unreliable")
			}
		})
	}
}

func TestShortSlowdownIsIgnored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := startDisk(t)
		time.Sleep(time.Minute)
		d.delay.Store(int64(3 * time.Second))
		time.Sleep(15 * time.Second)
		d.delay.Store(0)
		time.Sleep(time.Minute)
		if d.Speed().Unreliable {
			t.Error("the disk counted as slow")
		}
	})
}

func TestDisksThatChangeTogetherNeverOutpaceEachOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := startDisk(t)
		time.Sleep(probeInterval - time.Second)
		b := startDisk(t)
		for _, delay := range []time.Duration{0, time.Second / 2, 0, 3 * time.Second, 0} {
			a.delay.Store(int64(delay))
			b.delay.Store(int64(delay))
			for range 600 {
				time.Sleep(100 * time.Millisecond)
				if a.Speed().Outpaces(b.Speed()) || b.Speed().Outpaces(a.Speed()) {
					t.Fatalf("with syncs of %v: %+v and %+v", delay, a.Speed(), b.Speed())
				}
			}
		}
	})
}

func TestStarvedProcessAndFailingDiskAreNeitherSlowNorFast(t *testing.T) {
	var starved, failing DiskMonitor
	for range recentProbes {
		starved.running.waited = 2 * waitStep
		starved.finish(time.Minute, nil)
		failing.finish(time.Millisecond, errors.New("input/output error"))
	}
	for _, s := range []DiskSpeed{starved.Speed(), failing.Speed()} {
		if s.Unreliable || s.Outpaces(DiskSpeed{AtLeast: time.Second}) {
			t.Errorf("%+v", s)
		}
	}
}
