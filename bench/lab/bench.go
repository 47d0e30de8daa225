//go:build linux

// Command lab benchmarks real clusters in network namespaces and prints "name value" lines; see bench/README.md.
// It needs bin/perigee and the privileges described in package lab. Use -only to select benchmarks.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/lab"
	"github.com/perigee-edge/perigee/internal/test/lab/cluster"
)

// benchmarks lists the measurements in the order in which they run.
var benchmarks = []struct {
	name string
	run  func(ctx context.Context, b *benchEnv) error
}{
	{"converge", measureConvergence},
	{"heal", measurePartitionRecovery},
	{"bundle", measureBundleDistribution},
	{"join", measureJoin},
	{"hundred", measureHundredNodes},
	{"detect", measureFailureDetection},
	{"rtt", measureLatencyOverRTT},
	{"kill", measureReplicaKill},
	{"scaleout", measureScaleOut},
	{"blocked", measureBlockedUDP},
	{"site", withLaptop(measureSiteRedeploy)},
	{"django", withLaptop(measureDjangoRedeploy)},
	{"go", withLaptop(measureGoRedeploy)},
	{"small", withLaptop(measureSmallDeploy)},
	{"reload", measureDevReload},
	{"first", withLaptop(measureFirstDeploy)},
}

// benchEnv holds the settings shared by all measurements.
type benchEnv struct {
	binary, dir       string
	partitionDuration time.Duration // duration of each partition
}

// sixRegions lists the regions of the six-node cluster.
var sixRegions = []perigee.Region{"fra", "wdc", "syd", "tok", "sao", "mad"}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if err := run(ctx); err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context) (err error) {
	var names []string
	for _, r := range benchmarks {
		names = append(names, r.name)
	}
	only := flag.String("only", strings.Join(names, ","), "comma-separated `names` of the benchmarks to run")
	binary := flag.String("binary", "bin/perigee", "`path` of the perigee binary")
	split := flag.Duration("partition", time.Minute, "how long partitions last")
	flag.Parse()
	if err := lab.Supported(); err != nil {
		return err
	}
	b := &benchEnv{binary: *binary, partitionDuration: *split}
	if b.dir, err = os.MkdirTemp("", "perigee-lab-bench-"); err != nil {
		return err
	}
	defer os.RemoveAll(b.dir)
	asked := strings.Split(*only, ",")
	for _, name := range asked {
		if !slices.Contains(names, name) {
			return fmt.Errorf("-only: unknown benchmark %q: choose from %s", name, strings.Join(names, ", "))
		}
	}
	var failed error
	for _, r := range benchmarks {
		if slices.Contains(asked, r.name) {
			if err := r.run(ctx, b); err != nil {
				failed = errors.Join(failed, fmt.Errorf("%s: %w", r.name, err))
			}
		}
	}
	return failed
}

// startCluster starts a cluster with nodes in the given regions and waits for it to converge.
func (b *benchEnv) startCluster(ctx context.Context, cfg lab.Config, regions ...perigee.Region) (*cluster.Cluster, error) {
	cfg.Binary = b.binary
	l, err := lab.New(cfg)
	if err != nil {
		return nil, err
	}
	c, err := cluster.Create(ctx, l, nodeID(0, regions), regions[0])
	for i := 1; err == nil && i < len(regions); i++ {
		_, err = c.Join(ctx, nodeID(i, regions), regions[i], lab.NodeConfig{})
	}
	if err == nil {
		err = cluster.WaitInSync(ctx, time.Minute, c.Members()...)
	}
	if err != nil {
		return nil, errors.Join(err, l.Close())
	}
	return c, nil
}

// nodeID returns the ID of the i-th node. Nodes are numbered within their region.
func nodeID(i int, regions []perigee.Region) perigee.NodeID {
	n := 0
	for _, r := range regions[:i+1] {
		if r == regions[i] {
			n++
		}
	}
	return perigee.NodeID(fmt.Sprintf("%s-%d", regions[i], n))
}

// packFunction packs a module, a manifest and static files into a deployable function.
func (b *benchEnv) packFunction(name string, wasm []byte, manifest string, files map[string][]byte) (*cluster.Function, error) {
	return cluster.NewFunction(filepath.Join(b.dir, name), name, wasm, manifest, files)
}

func printResult(name string, value float64) { fmt.Printf("%s %.3f\n", name, value) }

func printCount(name string, n, trials int) {
	fmt.Printf("%s %d\n%s_trials %d\n", name, n, name, trials)
}

func ms(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }

// logf prints progress and diagnostics to standard error.
func logf(format string, args ...any) { fmt.Fprintf(os.Stderr, format+"\n", args...) }
