package objectdb

import (
	"bytes"
	"errors"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/store"
)

func (o *object) alarmIn(d time.Duration) {
	o.w.t.Helper()
	o.w.must(o.SetAlarm(time.Now().Add(d).UnixMilli()))
}

// recordAlarms returns a function that lists the seconds after now at which a handler has run.
func (w *world) recordAlarms(handler func(*object, Alarm) error) func() []int {
	var mu sync.Mutex
	var seconds []int
	began := time.Now()
	w.onAlarm(func(o *object, a Alarm) error {
		mu.Lock()
		seconds = append(seconds, int(time.Since(began).Seconds()))
		mu.Unlock()
		return handler(o, a)
	})
	return func() []int {
		mu.Lock()
		defer mu.Unlock()
		return slices.Clone(seconds)
	}
}

func TestAlarmWakesAnIdleGroupAndCanBeSetAgain(t *testing.T) {
	simulate(t, func(w *world) {
		runs := w.recordAlarms(func(o *object, a Alarm) error {
			if at, err := o.Alarm(); at != 0 || err != nil || a.Name != "one" {
				t.Errorf("during %+v, the alarm is %d, %v", a, at, err)
			}
			if value, _ := o.Get(ctx, "again"); value != "" {
				o.alarmIn(time.Minute)
			}
			return o.DeleteAll(ctx, true)
		})
		o := w.open(ID{1}, Options{Name: "one"})
		o.alarmIn(time.Second)
		o.save()
		o.alarmIn(time.Minute)
		o.put("again", "1")
		o.save()
		if time.Sleep(50 * time.Second); !w.group.Status().Asleep {
			t.Error("a pending alarm keeps the group awake")
		}
		if time.Sleep(5 * time.Minute); !slices.Equal(runs(), []int{60, 120}) || w.namespace().Objects != 0 {
			t.Errorf("the alarm ran after %v s, and left %+v", runs(), w.namespace())
		}
	})
}

func TestFailedAlarmIsRetriedSixTimesAcrossARestart(t *testing.T) {
	simulate(t, func(w *world) {
		var retries atomic.Int64
		runs := w.recordAlarms(func(_ *object, a Alarm) error {
			if want := retries.Add(1) - 1; int64(a.Retries) != want {
				t.Errorf("retries = %d, want %d", a.Retries, want)
			}
			return errors.New("failed")
		})
		o := w.object(1)
		o.alarmIn(time.Second)
		o.save()
		if time.Sleep(10 * time.Second); w.dropped.Load() != nil {
			t.Error("an alarm with retries left is reported as dropped")
		}
		w.stop()
		w.start(nil)
		if time.Sleep(10 * time.Minute); !slices.Equal(runs(), []int{1, 3, 7, 15, 31, 63, 127}) || w.namespace().Objects != 0 {
			t.Errorf("the alarm ran after %v s, and left %+v", runs(), w.namespace())
		}
		if dropped := w.dropped.Load(); dropped == nil || *dropped != "6 failed" {
			t.Error("the dropped alarm is not reported with its error")
		}
	})
}

func TestAlarmOutlastsAFullDisk(t *testing.T) {
	simulate(t, func(w *world) {
		runs := w.recordAlarms(func(o *object, _ Alarm) error { return o.Put(ctx, Pair{"rang", "1"}) })
		o := w.object(1)
		o.alarmIn(time.Second)
		o.save()
		w.diskFull.Store(true)
		if time.Sleep(10 * time.Minute); w.namespace().Alarms != 1 || len(runs()) > 20 {
			t.Fatalf("the alarm ran after %v s, and left %+v", runs(), w.namespace())
		}
		w.diskFull.Store(false)
		time.Sleep(time.Minute)
		o.restart()
		o.expect("rang", "1")
		o.Close()
	})
}

func TestAlarmWaitsForTheCorrectedClockAndForItsCode(t *testing.T) {
	simulate(t, func(w *world) {
		o := w.object(1)
		o.alarmIn(time.Second)
		o.save()
		time.Sleep(5 * time.Minute) // every attempt ends with ErrNotRun
		w.ahead.Store(int64(time.Hour))
		time.Sleep(time.Minute)
		runs := w.recordAlarms(func(_ *object, a Alarm) error {
			if a.Retries != 0 {
				t.Errorf("%d attempts were counted", a.Retries)
			}
			return nil
		})
		if time.Sleep(time.Minute); len(runs()) != 0 {
			t.Fatal("the alarm ran early")
		}
		w.ahead.Store(0)
		if time.Sleep(clockCheckInterval + time.Second); len(runs()) != 1 {
			t.Errorf("the alarm ran after %v s", runs())
		}
	})
}

func TestManyDueAlarmsRunOnceWithBoundedConcurrency(t *testing.T) {
	simulate(t, func(w *world) {
		const count = 2*alarmsPerScan + 10
		var running, most atomic.Int64
		runs := w.recordAlarms(func(*object, Alarm) error {
			if n := running.Add(1); n > most.Load() {
				most.Store(n)
			}
			defer running.Add(-1)
			time.Sleep(time.Second)
			return nil
		})
		for i := range count {
			o := w.object(i)
			o.alarmIn(time.Second)
			o.Commit()
		}
		time.Sleep(10 * time.Second)
		if len(runs()) != count || most.Load() > maxStartingAlarms || w.namespace().Alarms != 0 {
			t.Errorf("%d alarms ran, %d at once, and left %+v", len(runs()), most.Load(), w.namespace())
		}
	})
}

func TestWaitingHandlersDelayNoOtherAlarm(t *testing.T) {
	simulate(t, func(w *world) {
		const waiting = alarmsPerScan + 10
		runs := w.recordAlarms(func(o *object, a Alarm) error {
			a.HasInstance()
			o.Commit() // as an instance does before it waits
			time.Sleep(10 * time.Minute)
			return nil
		})
		for i := range waiting + 1 {
			o := w.object(i)
			o.alarmIn(time.Duration(1+4*(i/waiting)) * time.Second)
			o.Commit()
		}
		time.Sleep(11 * time.Minute)
		if want := append(slices.Repeat([]int{1}, waiting), 5); !slices.Equal(runs(), want) || w.namespace().Alarms != 0 {
			t.Errorf("the alarms ran after %v s, and left %+v", runs(), w.namespace())
		}
	})
}

func TestAlarmThatWaitsForItsOwnObjectRunsAndIsNotLate(t *testing.T) {
	simulate(t, func(w *world) {
		var count atomic.Int64
		runs := w.recordAlarms(func(o *object, a Alarm) error {
			if late := time.Since(a.Ready); late > time.Second {
				t.Errorf("the alarm counts as %v late", late)
			}
			if count.Add(1) == 1 {
				o.alarmIn(time.Second)
				o.Commit()
				time.Sleep(time.Minute)
			}
			return nil
		})
		o := w.object(1)
		o.alarmIn(time.Second)
		o.save()
		time.Sleep(5 * time.Minute)
		if !slices.Equal(runs(), []int{1, 61}) {
			t.Errorf("the alarms ran after %v s", runs())
		}
	})
}

func TestObjectsAndAlarmsSurviveEveryKindOfCopy(t *testing.T) {
	salvage := func(from, to *store.DB) error {
		lost, err := store.Salvage(from, to)
		if lost != 0 {
			t.Errorf("%d objects of an intact database are lost", lost)
		}
		return err
	}
	for name, transfer := range map[string]func(from, to *store.DB) error{"snapshot": store.Copy, "salvage": salvage, "archive": nil} {
		t.Run(name, func(t *testing.T) {
			other := tempDir(t)
			simulate(t, func(w *world) {
				w.must(SeedGroup(ctx, w.group, "Cart", 3))
				o := w.open(ID{1}, Options{Name: "one\x00é"})
				o.put("n", "1")
				o.alarmIn(time.Minute)
				o.save()
				var archive bytes.Buffer
				w.must(w.group.View(func(tx *store.Tx) error { return WriteArchive(&archive, tx, tx.Namespace("Cart")) }))
				before := w.namespace()
				w.stop()
				dirs, _ := filepath.Glob(filepath.Join(w.dir, "groups", "*"))
				from := store.Open(dirs[0])
				defer from.Close()
				if w.dir = other; transfer != nil {
					w.start(func(to *store.DB) error { return transfer(from, to) })
				} else {
					w.start(nil)
					_, err := (&importer{Service: w.Service, group: w.group, namespace: "Cart"}).run(ctx, &archive)
					w.must(err)
				}
				if after := w.namespace(); after.Objects != 4 || after.Bytes != before.Bytes || !after.NextAlarm.Equal(before.NextAlarm) {
					t.Fatalf("the copy has %+v, want %+v", after, before)
				}
				runs := w.recordAlarms(func(o *object, a Alarm) error {
					if o.expect("n", "1"); a.Name != "one\x00é" {
						t.Errorf("name = %q", a.Name)
					}
					return nil
				})
				if time.Sleep(2 * time.Minute); len(runs()) != 1 {
					t.Errorf("the alarm ran after %v s", runs())
				}
			})
		})
	}
}

func TestNamespaceIsRetiredOnlyWhenItsClassIsDeleted(t *testing.T) {
	now := time.Now()
	manifest := func(class string, c perigee.ObjectClass) *perigee.Manifest {
		return &perigee.Manifest{Objects: map[string]perigee.ObjectClass{class: c}}
	}
	live, deleted := manifest("Renamed", perigee.ObjectClass{Namespace: "Cart"}), manifest("Cart", perigee.ObjectClass{Deleted: true})
	for name, c := range map[string]struct {
		declarations
		removed time.Time
		want    store.OpKind
	}{
		"renamed":          {declarations: declarations{live: live}},
		"rolled back":      {declarations: declarations{live: &perigee.Manifest{}}},
		"during a rollout": {declarations: declarations{live: deleted, fallback: live}},
		"deleted":          {declarations: declarations{live: deleted}, want: store.OpRetireNamespace},
		"function removed": {want: store.OpRetireNamespace},
		"preview ended":    {declarations: declarations{previewEnded: now}, want: store.OpDropNamespace},
		"still kept":       {declarations{live: deleted}, now.Add(-time.Hour), 0},
		"declared again":   {declarations{live: live}, now.Add(-time.Hour), store.OpDeclareNamespace},
		"expired":          {declarations{live: deleted}, now.Add(-RemovedRetention - time.Hour), store.OpDropNamespace},
	} {
		ops := append(c.changes([]*store.Namespace{{Name: "Cart", Created: now.Add(-time.Hour), Removed: c.removed}}, now), store.Op{})
		if ops[0].Kind != c.want {
			t.Errorf("%s: operation %d, want %d", name, ops[0].Kind, c.want)
		}
	}
}

func TestDroppedNamespaceIsGoneAtOnceAndSweptLater(t *testing.T) {
	simulate(t, func(w *world) {
		w.must(SeedGroup(ctx, w.group, "Cart", 400))
		o := w.object(1)
		o.put("n", "1")
		o.alarmIn(time.Hour)
		o.save()
		w.must(o.term.propose(ctx, store.Op{Kind: store.OpDropNamespace, Bucket: "Cart"}))
		o.restart()
		o.expect("n", "")
		o.put("n", "2")
		o.save()
		for sweeps := 0; ; sweeps++ {
			summary, err := w.group.Summary()
			if w.must(err); summary.NextSweep.IsZero() {
				if sweeps < 2 || summary.Size != 2*store.PageSize || w.namespace().Objects != 1 || w.namespace().Alarms != 0 {
					t.Errorf("after %d sweeps: %+v, %+v", sweeps, summary, w.namespace())
				}
				break
			}
			w.must(o.term.propose(ctx, store.Op{Kind: store.OpSweep}))
		}
		o.restart()
		o.expect("n", "2")
		o.Close()
		synctest.Wait()
	})
}

// Run it with -benchtime 100000x.
func BenchmarkAlarmsThatAreAllDue(b *testing.B) {
	w := newWorld(b, tempDir(b))
	w.ahead.Store(int64(time.Hour))
	for i := range b.N {
		o := w.open(ID{byte(i >> 16), byte(i >> 8), byte(i)}, Options{})
		o.alarmIn(0)
		if o.Commit(); i%100 == 0 || i == b.N-1 {
			o.save()
		}
	}
	var ran sync.WaitGroup
	ran.Add(b.N)
	w.onAlarm(func(*object, Alarm) error { ran.Done(); return nil })
	w.ahead.Store(0)
	t, err := w.termOf(w.group)
	w.must(err)
	b.ResetTimer()
	t.alarms.expect(longAgo)
	ran.Wait()
	for w.namespace().Alarms > 0 {
		time.Sleep(time.Millisecond)
	}
}

func TestAlarmIsNotLateForTheTimeWithoutItsClass(t *testing.T) {
	simulate(t, func(w *world) {
		lateness := make(chan time.Duration, 1)
		w.onAlarm(func(_ *object, a Alarm) error {
			lateness <- time.Since(a.Ready)
			return nil
		})
		o := w.open(ID{1}, Options{Name: "one"})
		o.alarmIn(time.Minute)
		o.save()

		term, namespace := o.term, w.namespace().Name
		w.must(term.propose(ctx, store.Op{Kind: store.OpRetireNamespace, Bucket: namespace}))
		time.Sleep(time.Hour)
		w.must(term.propose(ctx, store.Op{Kind: store.OpDeclareNamespace, Bucket: namespace}))
		term.alarms.expect(longAgo) // as the upkeep does
		if late := <-lateness; late > time.Second {
			t.Errorf("the alarm counts as %v late", late)
		}
	})
}
