//go:build linux

package main

import (
	"context"
	"errors"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/internal/test/survive"
)

const idleCostWindow = 4 * time.Minute // two of the garbage collections that Go forces

// measureIdleCost reports all that three nodes with 300 idle functions use. It counts the bytes on the loopback interface,
// so it needs a network namespace of its own.
func (b *bench) measureIdleCost(ctx context.Context, dir string) error {
	return b.withIdleFunctions(ctx, dir, true, func(c *survive.Cluster) error {
		if err := sleep(ctx, idleSettling); err != nil {
			return err
		}
		cpuBefore, sentBefore, errBefore := totalUsage(c)
		errSleep := sleep(ctx, idleCostWindow)
		cpu, sent, errAfter := totalUsage(c)
		if err := errors.Join(errBefore, errSleep, errAfter); err != nil {
			return err
		}
		nodeSeconds := idleNodes * idleCostWindow.Seconds()
		printFigure("state_idle_node_cpu_pct", 100*(cpu-cpuBefore).Seconds()/nodeSeconds)
		printFigure("state_idle_node_bytes_per_s", (sent-sentBefore)/nodeSeconds)
		return nil
	})
}

func totalUsage(c *survive.Cluster) (cpu time.Duration, sentBytes float64, err error) {
	for i := range idleNodes {
		u, err := readUsage(c.PID(i))
		if err != nil {
			return 0, 0, err
		}
		cpu += u.cpu
	}
	interfaces, err := os.ReadFile("/proc/self/net/dev")
	_, counters, found := strings.Cut(string(interfaces), " lo:")
	if !found {
		return 0, 0, errors.Join(err, errors.New("/proc/self/net/dev has no loopback interface"))
	}
	sentBytes, err = strconv.ParseFloat(strings.Fields(counters)[0], 64)
	return cpu, sentBytes, err
}
