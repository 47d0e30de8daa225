//go:build linux

// Command realtime measures Durable Objects and their WebSockets beside workerd, Workflows, chat streams and the databases of
// tenants; see bench/realtime/README.md.
//
// Its argument names the part to run. SCALE multiplies the number of kills, sockets, objects and rounds, so SCALE=0.1
// gives a quick run. SEED repeats a run. HOST_IP is the loopback address for all servers.
package main

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/perigee-edge/perigee/internal/test/stats"
)

// bench holds the settings of a run.
type bench struct {
	program, host string
	seed          uint64
	scale         float64
	codeDir       string // compiled code; default sharedCodeDir
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx); err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context) (err error) {
	b := &bench{host: cmp.Or(os.Getenv("HOST_IP"), "127.0.0.1")}
	parts := map[string]func(ctx context.Context, dir string) error{
		"move-kills": b.measureMoveKills, "jurisdiction": b.measureJurisdiction, "stop": b.measureStop, "chats": b.measureChats,
		"kills": b.measureKills, "calls": b.measureCalls, "latency": b.measureLatency, "memory": b.measureMemory,
		"broadcast": b.measureBroadcast, "idle": b.measureIdle, "alarms": b.measureAlarms, "large": b.measureLarge,
		"sync": b.measureSync, "local": b.measureLocal, "lone": b.measureLone, "follow": b.measureFollow, "spread": b.measureSpread,
		"tokens": b.measureTokens, "workflow-steps": b.measureWorkflowSteps, "workflow-history": b.measureWorkflowHistory,
		"workflow-deploy": b.measureWorkflowDeploy, "workflow-kills": b.measureWorkflowKills, "workflow-idle": b.measureWorkflowIdle,
		"workflow-unused": b.measureWorkflowUnused, "tenant-cpu": b.measureTenantCPU, "tenant-trips": b.measureTenantTrips,
		"tenant-kills": b.measureTenantKills, "tenant-idle": b.measureIdleTenants,
	}
	if len(os.Args) != 2 || parts[os.Args[1]] == nil {
		return fmt.Errorf("usage: realtime %s", strings.Join(slices.Sorted(maps.Keys(parts)), "|"))
	}
	name := os.Args[1]
	if b.seed, err = strconv.ParseUint(cmp.Or(os.Getenv("SEED"), fmt.Sprint(rand.Uint64())), 10, 64); err != nil {
		return fmt.Errorf("SEED: %w", err)
	}
	if b.scale, err = strconv.ParseFloat(cmp.Or(os.Getenv("SCALE"), "1"), 64); err != nil {
		return fmt.Errorf("SCALE: %w", err)
	}
	if b.program, err = filepath.Abs("bin/perigee"); err != nil {
		return err
	}
	dir, err := os.MkdirTemp("", "perigee-"+name+"-")
	if err != nil {
		return err
	}
	if err := parts[name](ctx, dir); err != nil {
		return fmt.Errorf("%s: %w; data and logs are kept in %s", name, err, dir)
	}
	return os.RemoveAll(dir)
}

// scaled applies SCALE to a count.
func (b *bench) scaled(n int) int { return max(1, int(float64(n)*b.scale)) }

func printFigure(name string, x float64) { fmt.Printf("realtime_%s %.3f\n", name, x) }

// printCount prints a count of bad events.
func printCount(name string, n, trials int) {
	fmt.Printf("realtime_%s %d\nrealtime_%[1]s_trials %[3]d\n", name, n, trials)
}

func printQuantiles(name string, times []time.Duration) {
	printFigure(name+"_p50_ms", stats.Median(times).Seconds()*1000)
	printFigure(name+"_p99_ms", stats.NearestRank(times, 0.99).Seconds()*1000)
}

// await calls try until it succeeds, for up to two minutes.
func await(ctx context.Context, try func() error) error {
	for began := time.Now(); ; time.Sleep(10 * time.Millisecond) {
		if err := try(); err == nil || ctx.Err() != nil || time.Since(began) > 2*time.Minute {
			return err
		}
	}
}

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
