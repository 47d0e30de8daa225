package main

import (
	"context"
	"fmt"
	"io/fs"
	"log"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/perigee-edge/perigee/bench/serve"
	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/internal/test/freeport"
	"github.com/perigee-edge/perigee/internal/test/stats"
)

const (
	shortIdle        = time.Second
	shortIdleSetting = `container.idle = "1s"`
)

// deploySmall deploys the functions app0, app1 and so on.
func (m *machine) deploySmall(ctx context.Context, from, to int, settings ...string) error {
	err := small.build(ctx)
	for i := from; i < to && err == nil; i++ {
		err = m.deploy(ctx, small, "app"+strconv.Itoa(i), settings...)
	}
	return err
}

// measureColdStart compares the first response of a stopped container with that of the same program without one.
func measureColdStart(ctx context.Context, m *machine) error {
	if err := m.deploySmall(ctx, 0, 1, shortIdleSetting); err != nil {
		return err
	}
	var cold, own []time.Duration
	for range *rounds {
		time.Sleep(shortIdle * 3 / 2)
		took, err := timeBareStart(ctx)
		if err != nil {
			return err
		}
		began := time.Now()
		receipt, err := m.request(ctx, "app0")
		if err != nil || receipt.Start != edgeproxy.StartCold {
			return fmt.Errorf("the request was no cold start: %q, %v", receipt.Start, err)
		}
		cold, own = append(cold, time.Since(began)), append(own, took)
	}
	fmt.Printf("container_start_overhead_ms %d\n", (stats.Median(cold) - stats.Median(own)).Milliseconds())
	return nil
}

func timeBareStart(ctx context.Context) (time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	addr, err := freeport.Addr("127.0.0.1")
	if err != nil {
		return 0, err
	}
	began := time.Now()
	p, err := small.startBare(ctx, addr)
	if err != nil {
		return 0, err
	}
	defer p.Kill()
	for bare := (&machine{addr: addr}); ; time.Sleep(time.Millisecond) {
		if _, err := bare.request(ctx, "bare"); err == nil || ctx.Err() != nil {
			return time.Since(began), err
		}
	}
}

// withoutApps removes the processes of the small app, and counts them.
func withoutApps(pids []int) (others []int, apps int) {
	others = slices.DeleteFunc(slices.Clone(pids), func(pid int) bool {
		name, _ := os.ReadFile(fmt.Sprintf("/proc/%d/comm", pid))
		return strings.TrimSpace(string(name)) == "server"
	})
	return others, len(pids) - len(others)
}

// measureIdleInstances divides the growth of all processes except the apps by the number of instances.
func measureIdleInstances(ctx context.Context, m *machine) error {
	before := serve.MemoryMiB(m.processes())
	if err := m.deploySmall(ctx, 0, *instances, `container.idle = "1h"`); err != nil {
		return err
	}
	others, apps := withoutApps(m.processes())
	if apps != *instances {
		return fmt.Errorf("%d of %d instances are running", apps, *instances)
	}
	const period = 5 * time.Second
	times := serve.ThreadTimes(others)
	time.Sleep(period)
	fmt.Printf("container_idle_cpu_percent %.1f\n", 100*serve.CPUSince(times, others).Seconds()/period.Seconds())
	fmt.Printf("container_instance_overhead_mib %.1f\n", (serve.MemoryMiB(others)-before)/float64(apps))
	return nil
}

// measureChange deploys Express again after a change to its folder.
func measureChange(ctx context.Context, m *machine) error {
	if err := express.build(ctx); err != nil {
		return err
	}
	if err := m.deploy(ctx, express, "app"); err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(express.filesDir(), "version"), []byte(time.Now().String()), 0o644); err != nil {
		return err
	}
	before, began := bytesRead(m.pid), time.Now()
	if err := m.deploy(ctx, express, "app"); err != nil {
		return err
	}
	fmt.Printf("container_change_live_s %.1f\n", time.Since(began).Seconds())
	read := bytesRead(m.pid) - before
	f, _, err := m.admin.Function(ctx, "app")
	if err != nil {
		return err
	}
	// A layer that is larger than all that the node has read cannot have been sent.
	layers, sent := f.Live.Manifest.Layers(), 0
	for _, base := range layers[:len(layers)-1] {
		if int64(base.Size) <= read {
			sent++
		}
	}
	fmt.Printf("container_change_base_layers_sent %d\n", sent)
	return nil
}

// bytesRead returns how much a process has read from files and sockets.
func bytesRead(pid int) (n int64) {
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/io", pid))
	if _, err := fmt.Sscanf(string(text), "rchar: %d", &n); err != nil {
		log.Printf("this kernel does not count the bytes that a process reads, so ignore the number of layers: %v", err)
	}
	return n
}

// countSurvivors kills the node, and then the service, while an instance runs.
func countSurvivors(ctx context.Context, m *machine) error {
	permanent := m.processes()
	if err := m.deploySmall(ctx, 0, 1); err != nil {
		return err
	}
	left := survivors(slices.DeleteFunc(m.processes(), func(pid int) bool { return slices.Contains(permanent, pid) }), m.killNode)
	if err := m.startNode(ctx); err != nil {
		return err
	}
	if err := serve.Await(ctx, m.addr, "app0.test", "/"); err != nil {
		return err
	}
	left += survivors(serve.ProcessTree(m.service.PID()), func() { _ = syscall.Kill(m.service.PID(), syscall.SIGKILL) })
	fmt.Printf("container_processes_left %d\n", left)
	return nil
}

func survivors(pids []int, kill func()) int {
	kill()
	time.Sleep(2 * time.Second)
	return len(slices.DeleteFunc(pids, func(pid int) bool { return !isRunning(pid) }))
}

// bytesBelow returns the size of the files in a directory tree.
func bytesBelow(dir string) (total int64, _ error) {
	err := filepath.Walk(dir, func(_ string, info fs.FileInfo, err error) error {
		if err == nil && !info.IsDir() {
			total += info.Size()
		}
		return err
	})
	return total, err
}
