package kv

import (
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/storage/group"
)

// restChecker hits a cluster with faults while its read replica rests. After each, it checks that no node reads an outdated
// value, and that no excluded node has any value.
type restChecker struct {
	*restingWorld
	reader   perigee.NodeID // the allowed node that is no member
	excluded []perigee.NodeID
	value    string // the only one that a read may return
	serial   int
}

var allowedNodes = []perigee.NodeID{"fra-1", "ams-1", "par-1", "mad-1"}

const valuePrefix = "the checked value "

// restFaults each end with the current value in place, and return what repairs the cluster.
var restFaults = []struct {
	name   string
	inject func(*restChecker) (heal func())
}{
	{"the reader restarts", func(c *restChecker) func() {
		c.restart(c.reader, func(string) { c.write() })
		return func() {}
	}},
	{"the primary restarts", func(c *restChecker) func() {
		primary := c.primaryClaim().Node
		c.restart(primary, func(string) { c.awaitOtherPrimary(primary); c.write() })
		return func() {}
	}},
	{"the reader is cut off", func(c *restChecker) func() {
		c.cutOff(c.reader, true)
		c.write()
		return func() { c.cutOff(c.reader, false) }
	}},
	{"the primary is cut off, and the reader does not learn of a new one", func(c *restChecker) func() {
		primary := c.primaryClaim().Node
		c.ownViews.Store(c.reader, c.View())
		c.cutOff(primary, true)
		c.awaitOtherPrimary(primary)
		c.write()
		return func() { c.cutOff(primary, false); c.ownViews.Delete(c.reader) }
	}},
	{"a restore", func(c *restChecker) func() {
		c.restoreEarlierValue(func() {})
		return func() {}
	}},
	{"a restore that the reader misses", func(c *restChecker) func() {
		c.restoreEarlierValue(func() { c.ownViews.Store(c.reader, c.View()); c.feedsStalled.Store(true) })
		return func() { c.ownViews.Delete(c.reader); c.feedsStalled.Store(false) }
	}},
	{"a promotion gives up a write that the reader has", func(c *restChecker) func() {
		old, successor, kept := c.primaryClaim().Node, c.primaryClaim().Standby, c.value
		c.cutOff(successor, true)
		c.write()
		c.awaitRest(c.reader, c.value)
		for _, id := range allowedNodes {
			c.cutOff(id, id != successor)
		}
		c.must(c.service(successor).groups.Promote(c.t.Context(), group.KeyNamed(function), true))
		c.cutOff(c.reader, false)
		c.cutOff(old, false)
		c.value = kept
		return func() {
			for _, id := range allowedNodes {
				c.cutOff(id, false)
			}
		}
	}},
	{"the residency is narrowed", func(c *restChecker) func() {
		policy := func(forbidden ...string) {
			c.changeFunction(func(fn *perigee.Function) {
				fn.Placement = &perigee.Policy{Residency: []string{"eu"}, Forbid: forbidden}
			})
		}
		policy(string(c.reader[:3]))
		c.write()
		c.excluded = append(c.excluded, c.reader)
		return func() { c.excluded = c.excluded[:1]; policy() }
	}},
}

func TestRestingCopiesServeNoOldDataAndObeyResidencyUnderEachFault(t *testing.T) {
	for _, fault := range restFaults {
		t.Run(fault.name, func(t *testing.T) {
			simulateRest(t, func(w *restingWorld) { (&restChecker{restingWorld: w}).run(fault.inject) })
		})
	}
}

func TestRestingCopiesServeNoOldDataAndObeyResidencyUnderRandomFaults(t *testing.T) {
	need.Long(t)
	seed, err := strconv.ParseUint(os.Getenv("SEED"), 10, 64)
	if err != nil {
		seed = 1
	}
	t.Logf("SEED=%d", seed)
	simulateRest(t, func(w *restingWorld) {
		c := &restChecker{restingWorld: w}
		for _, i := range rand.New(rand.NewPCG(seed, 0)).Perm(len(restFaults)) {
			w.t.Log(restFaults[i].name)
			c.run(restFaults[i].inject)
		}
	})
}

func (c *restChecker) run(inject func(*restChecker) func()) {
	c.findReader()
	c.write()
	c.awaitRest(c.reader, c.value)

	heal := inject(c)
	time.Sleep(group.MaxStaleness + time.Millisecond)
	c.check()
	heal()
	c.check()

	c.findReader()
	c.awaitLocal(c.reader, c.value)
}

func (c *restChecker) findReader() {
	time.Sleep(reviewTime)
	c.settled(perigee.GuaranteeMajority)
	c.excluded = []perigee.NodeID{"wdc-1"}
	for _, id := range allowedNodes {
		if c.service(id).groups.ReplicaOf(c.View(), function) == nil {
			c.reader = id
		}
	}
}

// check begins with the reader, while its copy still rests.
func (c *restChecker) check() {
	c.t.Helper()
	for _, id := range append([]perigee.NodeID{c.reader}, allowedNodes...) {
		if status, text, local := c.read(id).send("GET", key, ""); (status == 200 || status == 404) && text != c.value {
			c.t.Errorf("%s has read %q instead of %q; local: %t", id, text, c.value, local)
		}
	}
	for _, id := range c.excluded {
		if files := c.filesWith(id, valuePrefix); files != nil {
			c.t.Errorf("%s is excluded, but has values in %v", id, files)
		}
	}
}

func (c *restChecker) write() {
	c.serial++
	c.value = fmt.Sprintf("%s%d.", valuePrefix, c.serial)
	c.want(c.primaryClaim().Node, "PUT", key, c.value, 204, "")
}

func (c *restChecker) awaitOtherPrimary(than perigee.NodeID) {
	c.until("another primary", func() bool { return c.primaryClaim().Node != than })
}

// restoreEarlierValue undoes a write that the resting copy has received. prepare runs just before the restore.
func (c *restChecker) restoreEarlierValue(prepare func()) {
	var parts [][]byte
	primary, saved := c.service(c.primaryClaim().Node), c.value
	c.must(primary.Dump(c.t.Context(), function, func(part []byte) error { parts = append(parts, part); return nil }))
	c.write()
	c.awaitRest(c.reader, c.value)

	prepare()
	_, err := primary.Replace(c.t.Context(), function, reader(parts))
	c.must(err)
	c.value = saved
}
