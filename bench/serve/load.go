package serve

import (
	"context"
	"fmt"
	"os/exec"
	"regexp"
	"strconv"
	"time"

	"github.com/perigee-edge/perigee/internal/test/stats"
)

// Sample is the result of one wrk run: requests per second, then p50 and p99 latency in ms.
type Sample [3]float64

func (s Sample) PerSecond() float64 { return s[0] }
func (s Sample) P50() float64       { return s[1] }
func (s Sample) P99() float64       { return s[2] }

// Median returns the median of a value extracted from each sample.
func Median(all []Sample, of func(Sample) float64) float64 {
	var list []float64
	for _, s := range all {
		list = append(list, of(s))
	}
	return stats.Median(list)
}

// MedianRatio returns the median of the per-round ratios of a to b.
func MedianRatio(a, b []Sample, of func(Sample) float64) float64 {
	var list []float64
	for i := range a {
		list = append(list, of(a[i])/of(b[i]))
	}
	return stats.Median(list)
}

var (
	wrkErrorPattern   = regexp.MustCompile(`Non-2xx|Socket errors`)
	wrkCountPattern   = regexp.MustCompile(`(\d+) requests in`)
	wrkRatePattern    = regexp.MustCompile(`Requests/sec: +([\d.]+)`)
	wrkLatencyPattern = regexp.MustCompile(`(?m)^ +(?:50|99)% +([\d.]+[mu]?s) *$`)
)

// Load runs wrk against a server for one second.
func Load(ctx context.Context, addr, host, path string, connections int) (Sample, error) {
	return LoadFor(ctx, 1, addr, host, path, connections)
}

// LoadFor is like Load, for the given number of seconds.
func LoadFor(ctx context.Context, seconds int, addr, host, path string, connections int, headers ...string) (Sample, error) {
	s, _, err := CountLoad(ctx, seconds, addr, host, path, connections, headers...)
	return s, err
}

// CountLoad is like LoadFor, and also returns the number of completed requests.
func CountLoad(ctx context.Context, seconds int, addr, host, path string, connections int, headers ...string) (s Sample, requests int, err error) {
	args := []string{"-t1", "-c" + strconv.Itoa(connections), "-d" + strconv.Itoa(seconds), "--timeout", "30s", "--latency", "-H", "Host: " + host}
	for _, line := range headers {
		args = append(args, "-H", line)
	}
	out, err := exec.CommandContext(ctx, "wrk", append(args, "http://"+addr+path)...).CombinedOutput()
	r, t := wrkRatePattern.FindSubmatch(out), wrkLatencyPattern.FindAllSubmatch(out, -1)
	count := wrkCountPattern.FindSubmatch(out)
	if err != nil || count == nil || wrkErrorPattern.Match(out) || r == nil || len(t) != 2 {
		return s, 0, fmt.Errorf("wrk: %v\n%s", err, out)
	}
	if s[0], err = strconv.ParseFloat(string(r[1]), 64); err != nil {
		return s, 0, err
	}
	for i, m := range t {
		d, err := time.ParseDuration(string(m[1]))
		if err != nil {
			return s, 0, err
		}
		s[1+i] = d.Seconds() * 1e3
	}
	requests, err = strconv.Atoi(string(count[1]))
	return s, requests, err
}
