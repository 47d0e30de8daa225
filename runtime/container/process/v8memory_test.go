package process

import (
	"log/slog"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/runtime"
	"github.com/perigee-edge/perigee/runtime/container/sandbox"
)

// sizedBox is a process whose size the test sets.
type sizedBox struct {
	box
	size    perigee.Bytes
	garbage perigee.Bytes // the part of size that a collection frees
	killed  bool
}

func (b *sizedBox) Usage() (sandbox.Usage, error) { return sandbox.Usage{Memory: int64(b.size)}, nil }

func (b *sizedBox) Signal(syscall.Signal) error {
	b.killed = true
	return nil
}

// smallNode is an executor with 980 MiB and no real processes. All sizes are in MiB.
type smallNode struct {
	*Executor
	t   *testing.T
	all []*instance
}

func onSmallNode(t *testing.T, test func(*testing.T, *smallNode)) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		test(t, &smallNode{t: t, Executor: New(Config{
			Memory:  980 * perigee.MiB,
			Lines:   func(runtime.Line) {},
			Changed: func() {},
			Disk:    func() (string, int64) { return dir, 1 << 40 },
			Metrics: NewMetrics(prometheus.NewRegistry()),
			Logger:  slog.New(slog.DiscardHandler),
		})})
	})
}

func (n *smallNode) add(name, engine string, limit perigee.Bytes) *instance {
	n.t.Helper()
	m := perigee.Manifest{Name: name, Runtime: engine, Container: &perigee.Container{}}
	m.Limits.Memory = limit * perigee.MiB

	n.mu.Lock()
	defer n.mu.Unlock()
	in, err := n.newPool(Spec{Revision: &perigee.Revision{Manifest: m}}).addInstanceLocked()
	if err != nil {
		n.t.Fatal(err)
	}
	in.box, in.requests = &sizedBox{}, 1
	n.all = append(n.all, in)
	return in
}

func (n *smallNode) busyContainer(name string, limit perigee.Bytes) *instance {
	in := n.add(name, "", limit)
	in.pool.markReady(in)
	return in
}

func (n *smallNode) busyProcess(name string, size perigee.Bytes) *instance {
	in := n.add(name, "v8", 128)
	n.resize(in, 10)
	in.pool.markReady(in)
	n.resize(in, size)
	return in
}

func (n *smallNode) resize(in *instance, size perigee.Bytes) {
	in.box.(*sizedBox).size = size * perigee.MiB
	in.measureMemory()
	n.answerNotice(in)
	synctest.Wait()
}

// answerNotice does the part of the notifier and the process.
func (n *smallNode) answerNotice(in *instance) {
	if b := in.box.(*sizedBox); in.wantsCollection() {
		b.size, b.garbage = b.size-b.garbage, 0
		in.noteCollection()
		in.measureMemory()
	}
}

func (n *smallNode) expectEnded(want ...string) {
	n.t.Helper()
	var got []string
	for _, in := range n.all {
		if in.box.(*sizedBox).killed {
			got = append(got, "killed "+in.pool.manifest.Name)
		} else if in.state == retired {
			got = append(got, "retired "+in.pool.manifest.Name)
		}
	}
	if !slices.Equal(got, want) {
		n.t.Fatalf("got %q, want %q", got, want)
	}
}

func TestPressureEndsIdleProcessesAndThenTheGrowingOne(t *testing.T) {
	onSmallNode(t, func(t *testing.T, n *smallNode) {
		n.busyContainer("container", 400)
		large, idle, leak := n.busyProcess("large", 300), n.busyProcess("idle", 20), n.busyProcess("leak", 10)
		idle.pool.release(idle)
		time.Sleep(time.Hour)
		n.resize(large, 300)
		n.resize(leak, 50)
		n.expectEnded()

		n.resize(leak, 170)
		n.expectEnded("retired idle")

		// Another process takes the last step, but it is not the cause.
		n.resize(large, 310)
		n.expectEnded("retired idle", "retired leak")

		n.resize(leak, 280)
		n.resize(large, 310)
		n.expectEnded("retired idle", "killed leak")

		if got := n.v8Group.Limit(); got != 580<<20 {
			t.Errorf("the kernel's limit is %d MiB, want what the container leaves", got>>20)
		}
	})
}

func TestOutgrownProcessMakesRoomForAStart(t *testing.T) {
	onSmallNode(t, func(_ *testing.T, n *smallNode) {
		n.busyContainer("container", 700)
		n.busyProcess("leak", 260)
		n.expectEnded("retired leak")

		n.busyProcess("other", 10)
		n.expectEnded("killed leak")
	})
}

func TestDeployOnAFullNodeEndsNoV8Process(t *testing.T) {
	onSmallNode(t, func(_ *testing.T, n *smallNode) {
		site := n.busyProcess("site", 100)
		n.busyContainer("container", 700)
		n.busyContainer("container", 700)

		n.resize(site, 110)
		n.expectEnded()
	})
}

func TestSurplusInstancesLeaveV8RoomToGrow(t *testing.T) {
	onSmallNode(t, func(t *testing.T, n *smallNode) {
		site, lambda := n.busyProcess("site", 10), n.busyContainer("lambda", 128).pool
		for range 10 {
			lambda.addInstanceLocked()
		}

		n.resize(site, 200)
		n.expectEnded()
		if len(lambda.instances) != 5 {
			t.Errorf("the function has %d instances, want 5", len(lambda.instances))
		}
	})
}

func TestProcessStartedInAdvanceIsFreeAndEvictedFirstUntilItsFirstRequest(t *testing.T) {
	onSmallNode(t, func(t *testing.T, n *smallNode) {
		old := n.busyProcess("old", 20)
		old.pool.release(old)
		time.Sleep(time.Hour)
		early := n.busyProcess("early", 20)
		early.pool.unused.Store(true)
		early.pool.release(early)

		startup := Usage{CPU: time.Minute}
		if got := early.withoutIdleTime(startup); got != (Usage{}) {
			t.Errorf("its start is billed: %+v", got)
		}
		if got := n.evictionOrderLocked(); !slices.Equal(got, []*instance{early, old}) {
			t.Errorf("%d processes may be evicted, and it is not the first of two", len(got))
		}

		early.pool.inFlight.Store(1 << 20) // the request is refused before it needs a real process
		early.pool.invoke(t.Context(), nil, nil)
		if got := early.withoutIdleTime(startup); got != startup {
			t.Errorf("after a request, it is billed for %+v", got)
		}
	})
}

func TestProcessDoesNotStartInAdvanceOnACrowdedNode(t *testing.T) {
	onSmallNode(t, func(t *testing.T, n *smallNode) {
		n.busyContainer("large", 500)
		rev := &perigee.Revision{ID: "early", Manifest: perigee.Manifest{Name: "early", Runtime: "v8", Container: &perigee.Container{}}}
		if err := n.Load(t.Context(), Spec{Revision: rev, InAdvance: true}); err != nil || len(n.instances) != 1 {
			t.Errorf("the node has %d instances: %v", len(n.instances), err)
		}
	})
}
