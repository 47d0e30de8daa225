//go:build linux

// Command state measures the durability and speed of functions' state, including SQL and blobs; see bench/state/README.md.
//
// Its argument names the part to run. SEED repeats a run. SCALE multiplies the number of faults, keys, functions and
// messages, so SCALE=0.1 gives a quick run. HOST_IP is the loopback address for all servers. With PAUSE=1, a part with
// a long preparation waits for Enter before it measures, so that the machine needs to be idle only from then on.
// BINARY replaces bin/perigee, and BASELINE names the binary with which some parts compare it. KEEP names a directory in
// which the parts previews and restart keep their clusters, so that later runs only repeat the restarts.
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

	"github.com/perigee-edge/perigee/internal/test/survive"
)

// bench holds the settings of a run.
type bench struct {
	program, host string
	seed          uint64
	scale         float64
	writes        []survive.WriteKind // during faults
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
	b := &bench{host: cmp.Or(os.Getenv("HOST_IP"), "127.0.0.1"), writes: survive.BucketWrites}
	parts := map[string]func(ctx context.Context, dir string) error{
		"kills": b.measureKills, "power": b.measurePowerCuts, "upgrades": b.measureUpgrades, "latency": b.measureLatency,
		"throughput": b.measureThroughput, "keys": b.measureManyKeys, "idle": b.measureIdle, "drain": b.measureDrain,
		"flips": b.measureFlips, "cost": b.measureCost, "idle-cost": b.measureIdleCost, "far": b.measureFar, "groups": b.measureGroups,
		"previews": b.measureRemovedPreviews, "restart": b.measureRestartBesideIdle,
		"sql-kills": b.measureSQLKills, "sql-power": b.measureSQLPowerCuts, "sql-upgrades": b.measureSQLUpgrades, "sql-latency": b.measureCommitLatency,
		"sql-throughput": b.measureInserts, "sql-query": b.measureQueries, "sql-runaway": b.measureRunaways, "sql-blobs": b.measureBlobs,
		"sql-backup-loss": withS3(b.backupLoss("backup")), "sql-backup-rate": withS3(b.measureBackupRate), "sql-backup-idle": withS3(b.measureBackupIdle),
		"sql-backup-size": withS3(b.measureBackupSize), "sql-backup-leaks": withS3(b.measureBackupLeaks),
		"sql-backup-garage": withGarage(b.backupLoss("backup_garage")), "sql-backup-requests": withS3(b.measureBackupRequests),
	}
	if len(os.Args) != 2 || parts[os.Args[1]] == nil {
		return fmt.Errorf("usage: state %s", strings.Join(slices.Sorted(maps.Keys(parts)), "|"))
	}
	name := os.Args[1]
	if strings.HasPrefix(name, "sql-") {
		b.writes = []survive.WriteKind{survive.Transaction, survive.Blob}
	}
	if b.seed, err = strconv.ParseUint(cmp.Or(os.Getenv("SEED"), fmt.Sprint(rand.Uint64())), 10, 64); err != nil {
		return fmt.Errorf("SEED: %w", err)
	}
	if b.scale, err = strconv.ParseFloat(cmp.Or(os.Getenv("SCALE"), "1"), 64); err != nil {
		return fmt.Errorf("SCALE: %w", err)
	}
	if b.program, err = filepath.Abs(cmp.Or(os.Getenv("BINARY"), "bin/perigee")); err != nil {
		return err
	}
	fmt.Fprintln(os.Stderr, "SEED", b.seed)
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

// prepared is called between the preparation and the measurement of a part.
func prepared() {
	if os.Getenv("PAUSE") != "" {
		fmt.Fprintln(os.Stderr, "prepared; press Enter to measure")
		_, _ = fmt.Scanln() // an empty line is an error
	}
}

// withCluster calls use with the configuration of a cluster in a new directory, which also receives its log.
func (b *bench) withCluster(dir string, nodes int, use func(survive.ClusterConfig) error) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	log, err := os.Create(filepath.Join(dir, "log"))
	if err != nil {
		return err
	}
	defer log.Close()
	return use(survive.ClusterConfig{Program: b.program, Dir: dir, Host: b.host, Nodes: nodes, Log: log, Writes: b.writes})
}

func printCount(name string, n int)      { fmt.Println(name, n) }
func printFigure(name string, x float64) { fmt.Printf("%s %.3f\n", name, x) }

func milliseconds(d time.Duration) float64 { return d.Seconds() * 1000 }
