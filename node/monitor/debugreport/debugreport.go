// Package debugreport collects a node's part of the archive that `perigee debug` writes. It starts no goroutines, and does
// nothing between reports.
//
// A report is meant for the public, so it has only numbers, and text that is part of the program. In particular, it has no
// labels of metrics, which name functions and hosts, no arguments in its stack traces, and no directories.
package debugreport

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"runtime"
	"runtime/pprof"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/node/admin"
)

// MaxCPUTime limits the duration of a CPU profile.
const MaxCPUTime = 2 * time.Minute

// Collector makes the reports of one node.
type Collector struct {
	Build    string         // the version and the commit
	Settings map[string]any // only those that may be published
	Metrics  prometheus.Gatherer
}

// Collect profiles the CPU for the given time, and then returns a report.
func (c *Collector) Collect(ctx context.Context, cpuTime time.Duration) (*admin.DebugReport, error) {
	if cpuTime < 0 || cpuTime > MaxCPUTime {
		return nil, fmt.Errorf("invalid duration %v for a CPU profile: use at most %v", cpuTime, MaxCPUTime)
	}
	cpu := profileCPU(ctx, cpuTime)
	if err := ctx.Err(); err != nil {
		return nil, err
	}

	runtime.GC() // a heap profile describes the last collection

	// Format 1 is text. Format 2 would add the values of arguments.
	var stacks, goroutines, heap bytes.Buffer
	err := errors.Join(
		pprof.Lookup("goroutine").WriteTo(&stacks, 1),
		pprof.Lookup("goroutine").WriteTo(&goroutines, 0),
		pprof.Lookup("heap").WriteTo(&heap, 0),
	)
	if err != nil {
		return nil, err
	}

	report := &admin.DebugReport{
		Process: admin.DebugProcess{
			Build:    c.Build,
			Go:       runtime.Version(),
			System:   runtime.GOOS + "/" + runtime.GOARCH,
			CPUs:     runtime.GOMAXPROCS(0),
			Settings: c.Settings,
		},
		Metrics:    metricTotals(c.Metrics),
		Stacks:     string(withoutDirs(stacks.Bytes())),
		Goroutines: goroutines.Bytes(),
		Heap:       heap.Bytes(),
		CPU:        cpu,
	}
	for _, profile := range []*[]byte{&report.Goroutines, &report.Heap, &report.CPU} {
		if *profile == nil {
			continue
		}
		if *profile, err = profileWithoutDirs(*profile); err != nil {
			return nil, fmt.Errorf("remove the directories from a profile: %w", err)
		}
	}
	return report, nil
}

// profileCPU returns nil if another profile is in progress, because a process can take only one at a time.
func profileCPU(ctx context.Context, d time.Duration) []byte {
	var profile bytes.Buffer
	if d == 0 || pprof.StartCPUProfile(&profile) != nil {
		return nil
	}
	backoff.Sleep(ctx, d)
	pprof.StopCPUProfile()
	return profile.Bytes()
}

// metricTotals adds up each metric over all of its labels.
func metricTotals(metrics prometheus.Gatherer) string {
	families, _ := metrics.Gather() // it returns the others if one fails

	var text strings.Builder
	for _, family := range families {
		var sum float64
		var count uint64
		hasCount := false
		for _, m := range family.GetMetric() {
			// The getters return 0 for the types that the metric does not have.
			sum += m.GetCounter().GetValue() + m.GetGauge().GetValue() + m.GetUntyped().GetValue()
			sum += m.GetHistogram().GetSampleSum() + m.GetSummary().GetSampleSum()
			count += m.GetHistogram().GetSampleCount() + m.GetSummary().GetSampleCount()
			hasCount = m.GetHistogram() != nil || m.GetSummary() != nil
		}

		if hasCount {
			fmt.Fprintf(&text, "%s_sum %g\n%[1]s_count %[3]d\n", family.GetName(), sum, count)
		} else {
			fmt.Fprintf(&text, "%s %g\n", family.GetName(), sum)
		}
	}
	return text.String()
}
