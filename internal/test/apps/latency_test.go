package apps

import (
	"fmt"
	"os"
	"slices"
	"testing"
	"time"
)

// printLatency prints the median time of a request that names a figure, if a benchmark has asked for figures.
func (c *client) printLatency(t *testing.T, r request, side string) {
	if r.Figure == "" || os.Getenv("PERIGEE_FIGURES") == "" {
		return
	}
	r.Mask = nil
	times := make([]time.Duration, 101)
	for i := range times {
		start := time.Now()
		_, err := c.observeOnce(r)
		check(t, err)
		times[i] = time.Since(start)
	}
	slices.Sort(times)
	fmt.Printf("FIGURE %s_%s_ms %.1f\n", r.Figure, side, times[len(times)/2].Seconds()*1000)
}
