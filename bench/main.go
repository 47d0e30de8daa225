// Command bench measures the runtime. It compares Perigee with plain wazero and wasmtime, metered guests with
// unmetered ones, and a node with a bare HTTP server. Competitors alternate within one run so that background
// load affects them equally; compare the ratios of medians. It prints "name value" lines; see bench/README.md.
//
// It is in a separate module because it needs cgo, wasmtime's library, Wizer and wrk. `make bench-runtime` sets
// up all but wrk and runs it.
package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/runtime"
)

// benchmarks lists the benchmarks in the order in which they run.
var benchmarks = []struct {
	name    string
	measure func(context.Context, io.Writer) error
}{
	{"isolation", measureIsolation}, {"slots", measureInstantiation}, {"spin", measureInfiniteLoops}, {"reload", measureCodeReload}, {"idle", measureIdleMemory}, {"burst", measureBurst}, {"http", measureHTTPThroughput},
}

func main() {
	var names []string
	for _, p := range benchmarks {
		names = append(names, p.name)
	}
	only := flag.String("only", strings.Join(names, ","), "comma-separated names of the benchmarks to run")
	flag.Parse()
	if err := run(context.Background(), flag.Args(), strings.Split(*only, ",")); err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

// run runs the benchmarks, or acts as one of their child processes if role is set.
func run(ctx context.Context, role, only []string) (err error) {
	if len(role) == 2 {
		switch role[0] {
		case "admit":
			os.Exit(runtime.AdmitMain(os.Stdin, os.Stdout, os.Stderr, role[1:]))
		case "serve-perigee":
			return servePerigee(ctx, role[1])
		case "serve-bare":
			return serveBare()
		}
	}
	if len(role) > 0 {
		return fmt.Errorf("unknown arguments %q", role)
	}
	if cacheDir, err = os.MkdirTemp("", "perigee-bench-code-"); err != nil {
		return err
	}
	defer os.RemoveAll(cacheDir)
	for _, p := range benchmarks {
		if slices.Contains(only, p.name) {
			if err := p.measure(ctx, os.Stdout); err != nil {
				return fmt.Errorf("%s: %w", p.name, err)
			}
		}
	}
	return nil
}
