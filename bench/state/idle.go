//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/internal/test/survive"
)

const (
	idleNodes = 3
	// idleSettling includes the garbage collection that Go forces every two minutes.
	idleSettling = 150 * time.Second
	idleWindow   = time.Minute
)

// measureIdle compares two clusters whose functions differ only in having state.
func (b *bench) measureIdle(ctx context.Context, dir string) error {
	return b.withIdleFunctions(ctx, filepath.Join(dir, "stateless"), false, func(stateless *survive.Cluster) error {
		return b.withIdleFunctions(ctx, filepath.Join(dir, "stateful"), true, func(stateful *survive.Cluster) error {
			if err := sleep(ctx, idleSettling); err != nil {
				return err
			}
			prepared()
			before, errBefore := extraUsage(stateful, stateless)
			errSleep := sleep(ctx, idleWindow)
			after, errAfter := extraUsage(stateful, stateless)
			if err := errors.Join(errBefore, errSleep, errAfter); err != nil {
				return err
			}
			cpu, memory := math.Inf(-1), math.Inf(-1) // the highest values among the nodes
			for i := range after {
				cpu, memory = max(cpu, (after[i].cpu-before[i].cpu).Seconds()), max(memory, after[i].residentMiB)
			}
			printFigure("state_idle_cpu_pct", 100*cpu/idleWindow.Seconds())
			printFigure("state_idle_mib", memory)
			return nil
		})
	})
}

// withIdleFunctions calls use with a cluster that has 300 functions. Each stateful one has a key on all three nodes.
func (b *bench) withIdleFunctions(ctx context.Context, dir string, stateful bool, use func(*survive.Cluster) error) error {
	return b.withCluster(dir, idleNodes, func(cfg survive.ClusterConfig) error {
		c, err := cfg.Start(ctx)
		if err != nil {
			return err
		}
		defer c.Kill()
		settings, client := "", newClient(c.DataDir(0))
		if stateful {
			settings = manifest
		}
		for i := range b.scaled(300) {
			if err := c.Deploy(ctx, fmt.Sprint("f", i), settings); err != nil {
				return err
			}
		}
		for i := 0; stateful && i < b.scaled(300); i++ {
			_, err := c.WaitReplicated(ctx, fmt.Sprint("f", i))
			if err := errors.Join(err, client.put(ctx, fmt.Sprint("f", i), "key")); err != nil {
				return err
			}
		}
		return use(c)
	})
}

// extraUsage returns what each node of a cluster has used beyond its counterpart in another.
func extraUsage(c, baseline *survive.Cluster) (extra [idleNodes]usage, err error) {
	for i := range extra {
		u, errUsage := readUsage(c.PID(i))
		base, errBase := readUsage(baseline.PID(i))
		extra[i], err = usage{u.cpu - base.cpu, u.residentMiB - base.residentMiB}, errors.Join(err, errUsage, errBase)
	}
	return extra, err
}

// usage is a process's CPU time so far and its present memory.
type usage struct {
	cpu         time.Duration
	residentMiB float64
}

func readUsage(pid int) (usage, error) {
	const clockTick = 10 * time.Millisecond
	const userTicks, systemTicks, residentPages = 11, 12, 21 // positions after the command name; see proc_pid_stat(5)
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return usage{}, err
	}
	_, rest, _ := strings.Cut(string(stat), ") ")
	field := func(i int) int {
		n, _ := strconv.Atoi(strings.Fields(rest)[i]) // the kernel writes a number
		return n
	}
	return usage{time.Duration(field(userTicks)+field(systemTicks)) * clockTick, float64(field(residentPages)*os.Getpagesize()) / (1 << 20)}, nil
}
