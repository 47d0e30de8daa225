package sandbox_test

import (
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/internal/test/sandboxtest"
	"github.com/perigee-edge/perigee/runtime/container/sandbox"
)

func TestLimitsStopOnlyTheirOwnContainer(t *testing.T) {
	c, info := newClient(t)
	if !info.Limits {
		t.Skip("lab test: run `make test-systemd`")
	}
	neighbor := sandboxtest.NewProbe(t, c, sandbox.Spec{}, "trap").Ready()
	for _, command := range []string{"allocate 200", "spawn allocate 200", "fill 200"} {
		p := sandboxtest.NewProbe(t, c, sandbox.Spec{Memory: 128 << 20}, "echo started", command, "sleep")
		wantLines(t, p.Run(), "started")
		wantLines(t, p.Exit().String(), "out of memory")
	}

	if info.Runtime != "runsc" { // there the limit counts the threads of gVisor, and not the processes inside
		forking := sandboxtest.NewProbe(t, c, sandbox.Spec{Processes: 100}, "spawn-many 200")
		if output := forking.Run(); !strings.Contains(output, "resource temporarily unavailable") && forking.Exit().Code == 0 {
			t.Errorf("200 processes started despite a limit of 100: %q", output)
		}
	}

	throttled := sandboxtest.NewProbe(t, c, sandbox.Spec{CPU: 0.2}, "echo ready", "spin 600000").Ready()
	began := time.Now()
	before, err := throttled.Usage()
	must(t, err)
	time.Sleep(5 * time.Second)
	after, err := throttled.Usage()
	must(t, err)
	if cores := float64(after.CPU-before.CPU) / float64(time.Since(began)); cores == 0 || cores > 0.3 {
		t.Errorf("a container with a limit of 0.2 cores used %.2f", cores)
	}

	select {
	case <-neighbor.Done():
		t.Errorf("the neighbor ended with %s", neighbor.Exit())
	default:
	}
}

func TestGroupLimitKillsOnlyItsLargestMember(t *testing.T) {
	c, info := newClient(t)
	if !info.Limits {
		t.Skip("lab test: run `make test-systemd`")
	}
	group := sandbox.NewGroup(256 << 20)
	member := sandbox.Spec{Memory: 512 << 20, Group: group}
	outsider := sandboxtest.NewProbe(t, c, sandbox.Spec{Memory: 512 << 20}, "allocate 300", "trap").Ready()
	small := sandboxtest.NewProbe(t, c, member, "allocate 40", "trap").Ready()

	grow := func(when string, spec sandbox.Spec, wantOOM, wantGroupOOM bool) {
		commands := []string{"allocate 230"}
		if wantOOM {
			commands = append(commands, "sleep") // under gVisor, the kill follows a moment later
		}
		p := sandboxtest.NewProbe(t, c, spec, commands...)
		p.Run()
		if exit := p.Exit(); exit.OOM != wantOOM || exit.GroupOOM != wantGroupOOM {
			t.Errorf("%s: %s, and GroupOOM is %v", when, exit, exit.GroupOOM)
		}
		p.Close()
	}
	grow("in a full group", member, true, true)

	group.SetLimit(1 << 30)
	grow("after raising the limit", member, false, false)
	grow("at its own limit", sandbox.Spec{Memory: 128 << 20, Group: group}, true, false)

	// A limit below the members' size must kill none of them.
	group.SetLimit(1 << 20)
	_, err := small.Usage()
	must(t, err)

	group.SetLimit(256 << 20)
	grow("after lowering the limit", member, true, true)

	select {
	case <-outsider.Done():
		t.Errorf("the container outside the group ended with %s", outsider.Exit())
	case <-small.Done():
		t.Errorf("the small member ended with %s", small.Exit())
	default:
	}
}
