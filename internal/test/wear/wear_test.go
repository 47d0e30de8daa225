//go:build linux && amd64

package wear

import (
	"os"
	"strconv"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/internal/test/need"
)

const (
	// patience limits each wait for something that must happen. It is far more than a busy machine needs.
	patience = time.Minute
	// releaseTime is longer than the nodes keep an idle object or an unused revision.
	releaseTime = 15 * time.Second
	// A pool may still grow in the second run, and a new cluster opens connections for a minute. A leak grows in every run.
	maxAttempts = 4
)

// scale multiplies the counts in the full form. It is 0 in the short form.
var scale, _ = strconv.Atoi(os.Getenv("PERIGEE_WEAR"))

func isFullForm() bool { return scale > 0 }

// operation is one row of the test.
type operation struct {
	name  string
	count int                       // repetitions in the first run of the short form
	run   func(t *testing.T, n int) // n is different in each call
	keeps resources                 // what each call may leave on all nodes together
}

func TestNothingRunsOut(t *testing.T) {
	need.VeryLong(t)
	c := startCluster(t)
	whenNew := c.inventory(t)

	for _, group := range []struct {
		name     string
		fullOnly bool
		prepare  func(*testing.T) []operation
	}{
		{"h1", true, c.overHTTP1},
		{"h2", false, c.overHTTP2},
		{"h3", true, c.overHTTP3},
		{"javascript", true, c.inJavaScript},
		{"object", false, c.inOneObject},
		{"v8", true, c.onV8},
		{"python", true, c.inPython},
		{"commands", false, c.commands},
		{"nodes", true, c.membership},
	} {
		if group.fullOnly && !isFullForm() {
			continue
		}
		t.Run(group.name, func(t *testing.T) {
			for _, op := range group.prepare(t) {
				t.Run(op.name, func(t *testing.T) { c.checkOperation(t, op) })
			}
		})
	}

	t.Run("emptied", func(t *testing.T) { c.checkEmptied(t, whenNew) })
}

// checkOperation fails if a resource grows with the number of operations.
func (c *cluster) checkOperation(t *testing.T, op operation) {
	count := op.count * max(1, scale)
	c.repeat(t, op, count)

	for attempt := range maxAttempts {
		before, sites := c.measure(t), liveHeapBySite()
		c.repeat(t, op, 2*count)

		// The short form saves time by repeating the run instead of waiting.
		limit := releaseTime
		if !isFullForm() && attempt == 0 {
			limit = 0
		}
		err := await(limit, func() error { return c.measure(t).checkGrowth(before, 2*count, op.keeps) })
		if err == nil {
			return
		}
		t.Logf("attempt %d: %v\n%s", attempt+1, err, describeHeapGrowth(sites))
	}
	t.Error("resources grew in every attempt")
}

// repeat returns once the nodes have finished all the work.
func (c *cluster) repeat(t *testing.T, op operation, count int) {
	for range count {
		c.operations++
		op.run(t, c.operations)
	}
	must(t, await(patience, func() error { return c.checkZero(t, workGauges) }))
}

// await repeats a check until it passes, and returns its last result. The checks are too costly for package poll.
func await(limit time.Duration, check func() error) error {
	for start := time.Now(); ; {
		err := check()
		if err == nil || time.Since(start) > limit {
			return err
		}
		time.Sleep(100*time.Millisecond + time.Since(start))
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
