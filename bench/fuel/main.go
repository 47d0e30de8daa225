// Command fuel measures the slowdown that fuel metering causes, by running the original and the instrumented form of
// each module in turns. It prints "name value" lines, which bench/README.md explains. Run it with `make bench-fuel`.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/internal/test/stats"
)

// parts lists the benchmarks in the order in which they run.
var parts = []struct {
	name    string
	measure func(context.Context) error
}{
	{"compiled", measureCompiledPrograms}, {"quickjs", measureQuickJS}, {"spidermonkey", measureSpiderMonkey}, {"cpython", measureCPython},
}

func main() {
	log.SetFlags(0)
	only := flag.String("only", "compiled,quickjs,spidermonkey,cpython", "comma-separated names of the benchmarks to run")
	flag.Parse()
	for _, p := range parts {
		if !slices.Contains(strings.Split(*only, ","), p.name) {
			continue
		}
		if err := p.measure(context.Background()); err != nil {
			log.Fatalf("%s: %v", p.name, err)
		}
	}
}

// The two forms of a module.
const (
	original = iota
	instrumented
)

// slowdown runs both forms in turns and returns the median ratio of their times. The forms must give the same result.
func slowdown(rounds int, run func(form int) (result string, took time.Duration, err error)) (float64, error) {
	var ratios []float64
	for round := range rounds {
		var took [2]time.Duration
		var results [2]string
		for k := range 2 {
			form := (round + k) % 2
			var err error
			if results[form], took[form], err = run(form); err != nil {
				return 0, err
			}
		}
		if results[original] != results[instrumented] {
			return 0, fmt.Errorf("the original module returned %q, but the instrumented one returned %q", results[original], results[instrumented])
		}
		ratios = append(ratios, float64(took[instrumented])/float64(took[original]))
	}
	return stats.Median(ratios), nil
}
