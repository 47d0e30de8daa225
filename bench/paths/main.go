//go:build linux

// Command paths measures requests between real nodes with network delays, each beside the direct path in the same run.
// It prints "name value" lines; see bench/paths/README.md. It needs bin/perigee and the privileges described in package lab.
//
// Each row is a file that calls register. Most take less than a minute, and none more than four. Package paths has the
// shared setup.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"maps"
	"os"
	"os/signal"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/internal/test/lab"
)

// row runs one measurement with the given perigee binary and prints its results.
type row func(ctx context.Context, binary string) error

// rows holds the measurements by name. Only register changes it, during initialization.
var rows = map[string]row{}

func register(name string, r row) { rows[name] = r }

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if err := run(ctx); err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context) error {
	names := slices.Sorted(maps.Keys(rows))
	only := flag.String("only", strings.Join(names, ","), "comma-separated `names` of the rows to run")
	binary := flag.String("binary", "bin/perigee", "`path` of the perigee binary")
	flag.Parse()
	asked := strings.Split(*only, ",")
	for _, name := range asked {
		if rows[name] == nil {
			return fmt.Errorf("-only: unknown row %q: choose from %s", name, strings.Join(names, ", "))
		}
	}
	if err := lab.Supported(); err != nil {
		return err
	}
	var failed error
	for _, name := range asked {
		if err := rows[name](ctx, *binary); err != nil {
			failed = errors.Join(failed, fmt.Errorf("%s: %w", name, err))
		}
	}
	return failed
}

func printResult(name string, value float64) { fmt.Printf("%s %.3f\n", name, value) }

// printCount prints a number of bad events and the number of trials.
func printCount(name string, n, trials int) {
	fmt.Printf("%s %d\n%s_trials %d\n", name, n, name, trials)
}

// printRatio prints a time relative to its reference, and logs both.
func printRatio(name string, took, reference time.Duration) {
	fmt.Fprintf(os.Stderr, "%s: %v against %v\n", name, took.Round(100*time.Microsecond), reference.Round(100*time.Microsecond))
	printResult(name, float64(took)/float64(reference))
}
