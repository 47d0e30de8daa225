//go:build linux

// Command journeys measures whole visits to a site on a cluster, beside the same visits to one node in Frankfurt or to an
// earlier release. It prints "name value" lines, and a table of all steps on standard error; see bench/journeys/README.md.
//
// Each scenario has its own lab, so that none teaches or warms the nodes of another. All are set up first, and are then
// measured side by side. Only a busy site is measured alone, because its load would slow down the others.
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
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/perigee-edge/perigee/internal/test/lab"
)

const parallelSetups = 6 // a setup waits for most of its time

// options holds the settings of a run.
type options struct {
	binary, dir string
	release     string        // the binary of an earlier release
	tcp         string        // congestion control on lossy links
	visits      int           // measured visits from each region; 0 = the scenario's default
	pause       time.Duration // before a new site's first visit, and between the visits to a quiet one
	spacing     time.Duration // between the starts of visits, in all labs together
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx); err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context) error {
	var o options
	only := flag.String("only", "", "comma-separated `names` of the parts to run (default: all)")
	parent := flag.String("dir", "/dev/shm", "`directory` for the nodes' data; on a shared disk, they wait for each other's syncs")
	flag.StringVar(&o.binary, "binary", "bin/perigee", "`path` of the perigee binary")
	release := flag.String("release", "", "`version`, commit or binary of the release that apps and club compare with (default: the latest)")
	flag.StringVar(&o.tcp, "tcp", "cubic", "congestion control `algorithm` of TCP on lossy links")
	flag.IntVar(&o.visits, "visits", 0, "`number` of measured visits from each region through each gateway (default: 5, but 2 for gateways and 15 for lossy)")
	flag.DurationVar(&o.pause, "pause", 5*time.Minute, "time before the first visit to a new site, and between the visits to a quiet one")
	flag.DurationVar(&o.spacing, "spacing", time.Second, "time between the starts of any two visits; each takes up to half a second of CPU time")
	flag.Parse()
	if o.visits < 0 || o.spacing <= 0 {
		return errors.New("-visits and -spacing must be positive")
	}
	comparisons, err := selectParts(*only)
	if err := errors.Join(err, lab.Supported()); err != nil {
		return err
	}
	if slices.ContainsFunc(comparisons, func(c comparison) bool { return c.baseline.released }) {
		if o.release, err = releaseBinary(ctx, *release); err != nil {
			return err
		}
	}
	if o.dir, err = os.MkdirTemp(*parent, "journeys-"); err != nil {
		return err
	}
	if err := compare(ctx, o, comparisons); err != nil && ctx.Err() == nil {
		return fmt.Errorf("%w\ndata and logs are kept in %s", err, o.dir)
	}
	return errors.Join(ctx.Err(), os.RemoveAll(o.dir))
}

// compare prints each comparison as soon as it and those before it are complete. A failed one does not stop the others.
func compare(ctx context.Context, o options, comparisons []comparison) error {
	began := time.Now()
	worlds := map[*scenario]*world{}
	setup, setupCtx := errgroup.WithContext(ctx)
	setup.SetLimit(parallelSetups)
	for _, c := range comparisons {
		for _, s := range []*scenario{c.cluster, c.baseline} {
			if worlds[s] != nil {
				continue
			}
			w := &world{scenario: s, dir: filepath.Join(o.dir, strconv.Itoa(len(worlds)))}
			worlds[s] = w
			defer w.close()
			setup.Go(func() error { return w.start(setupCtx, o) })
		}
	}
	if err := setup.Wait(); err != nil {
		return err
	}
	fmt.Fprintf(os.Stderr, "%d clusters are ready after %.0f s\n", len(worlds), time.Since(began).Seconds())

	turns := time.NewTicker(o.spacing)
	defer turns.Stop()
	measurements := map[*scenario]*measurement{}
	for s, w := range worlds {
		measurements[s] = newMeasurement(ctx, w, o, turns.C)
		if !s.busy {
			go measurements[s].wait()
		}
	}
	var failed error
	for _, c := range comparisons {
		cluster, baseline := measurements[c.cluster], measurements[c.baseline]
		if err := errors.Join(cluster.wait(), baseline.wait()); err != nil {
			failed = errors.Join(failed, fmt.Errorf("%s: %w", c.part, err))
			continue
		}
		if c.baseline.released {
			reportBesideRelease(c, cluster, baseline)
		} else {
			report(c, cluster, baseline)
		}
	}
	return failed
}
