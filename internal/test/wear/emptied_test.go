//go:build linux && amd64

package wear

import (
	"errors"
	"fmt"
	"maps"
	"regexp"
	"runtime/pprof"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/internal/test/poll"
)

const (
	day = 24 * time.Hour
	// daysPerSkip is short enough for the nodes to renew their certificates in between.
	daysPerSkip = 20
)

// exceptions are the things that a node creates on first use, either once or for each other node.
var exceptions = regexp.MustCompile(`^(` + strings.Join([]string{
	`file [^/]+`,
	`file (buckets|state|hours|web|web/certificates)/[^/]+`,
	`goroutine of storage/group\.\(\*Service\)\.listenForOtherProcess`,

	// These serve the connections and the stream of Raft messages to each peer.
	`goroutine of storage/replica\.\(\*Host\)\.spawn`,
	`goroutine of internal/cluster/peerlink\..*`,
}, "|") + `)$`)

// holdingGauges must be zero in a cluster without functions.
var holdingGauges = []string{
	"perigee_container_instances",
	"perigee_container_memory_reserved_bytes",
	"perigee_egress_connections",
	"perigee_object_instances",
	"perigee_runtime_loaded_revisions",
	"perigee_runtime_memory_bytes",
	"perigee_runtime_resident_instances",
	"perigee_sql_connections",
	"perigee_sql_memory_bytes",
}

// inventory counts, by name, the things that an emptied cluster may have no more of than a new one.
type inventory map[string]int

// checkEmptied removes all functions, lets their retention end, and compares the cluster with the new one.
func (c *cluster) checkEmptied(t *testing.T, whenNew inventory) {
	c.client.CloseIdleConnections()
	must(t, c.WaitInSync(t.Context())) // the gateway may still list a preview that has just been removed
	for name := range c.gateway.View().Desired.Functions {
		_, err := c.Operator().Remove(t.Context(), name)
		must(t, err)
	}
	must(t, c.WaitInSync(t.Context()))

	c.skip(t, time.Hour) // a store's retention begins when upkeep notices its removal

	days := 40
	if isFullForm() {
		days = 460
	}
	for range days / daysPerSkip {
		c.skip(t, daysPerSkip*day)
	}

	// Some deletions take several rounds of periodic upkeep.
	compare := func() error { return errors.Join(c.checkZero(t, holdingGauges), c.inventory(t).checkWithin(whenNew)) }
	for rounds := 8; rounds > 0 && compare() != nil; rounds-- {
		c.skip(t, day)
	}
	must(t, await(patience, compare))
}

// skip lets time pass, and waits until the nodes have recovered from it.
func (c *cluster) skip(t *testing.T, d time.Duration) {
	skipTime(t, d)
	time.Sleep(3 * time.Second) // the nodes first have to notice that their connections have timed out
	must(t, c.WaitInSync(t.Context()))

	poll.Until(t, "renewed certificates", func() bool {
		for _, m := range c.nodes {
			for _, p := range m.View().Observed.Nodes {
				if time.Until(p.Expires) < (daysPerSkip+1)*day {
					return false
				}
			}
		}
		return true
	})
}

var goroutineCreator = regexp.MustCompile(`created by github.com/perigee-edge/perigee/(\S+)`)

func (c *cluster) inventory(t *testing.T) inventory {
	all := inventory{}
	for _, m := range c.nodes {
		for _, path := range listFiles(string(m.Dir)) {
			all["file "+path]++
		}
		for series := range c.metrics(t, m) {
			if _, rest, ok := strings.Cut(series, `function="`); ok {
				function, _, _ := strings.Cut(rest, `"`)
				all["metric series of function "+function]++
			}
		}
	}

	var stacks strings.Builder
	must(t, pprof.Lookup("goroutine").WriteTo(&stacks, 2))
	for _, match := range goroutineCreator.FindAllStringSubmatch(stacks.String(), -1) {
		all["goroutine of "+match[1]]++
	}
	return all
}

func (now inventory) checkWithin(whenNew inventory) error {
	var errs []error
	for _, name := range slices.Sorted(maps.Keys(now)) {
		isRecentBill := !isFullForm() && strings.HasPrefix(name, "file hours/")
		if now[name] > whenNew[name] && !isRecentBill && !exceptions.MatchString(name) {
			errs = append(errs, fmt.Errorf("%s: %d, but %d in the new cluster", name, now[name], whenNew[name]))
		}
	}
	return errors.Join(errs...)
}
