package gossip

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/sys/vfs/simdisk"
)

// breaks is a manifest checker that panics on a function named poison.
func breaks(_ *perigee.Desired, functions []string) {
	if slices.Contains(functions, "poison") {
		panic("poison")
	}
}

// A record that crashes every reader is submitted to one of four nodes. Only that node sees it. The node keeps running,
// reports the record and can restart.
func TestRecordThatCausesPanicIsQuarantinedAndNotReplicated(t *testing.T) {
	w := newWorld(t)
	nodes := []*testNode{w.node("fra-1", "fra", func(c *Config) { c.Read = breaks })}
	for _, id := range []perigee.NodeID{"fra-2", "wdc-1", "syd-1"} {
		nodes = append(nodes, w.node(id, perigee.Region(id[:3]), func(c *Config) { c.Read = breaks }, seeds(nodes[0].conf.Advertise)))
	}
	for _, n := range nodes {
		n.start()
		defer func() { n.stop(t) }()
	}
	poisonRev, poisonPtr := w.deploy("operator", manifest("poison"))
	first := nodes[0]
	_, err := first.Submit(t.Context(), poisonRev, poisonPtr)
	if RuleOf(err) != RuleShape || !strings.Contains(err.Error(), "will not apply or replicate it") {
		t.Fatalf("the poison was taken: %v", err)
	}
	if _, err := first.Submit(t.Context(), poisonRev); RuleOf(err) != RuleShape {
		t.Errorf("once more: %v", err)
	}
	rev, ptr := w.deploy("operator", manifest("good"))
	if _, err := first.Submit(t.Context(), rev, ptr); err != nil {
		t.Fatalf("a good one after it: %v", err)
	}
	poisoned := 0
	for _, n := range nodes {
		deadline := time.Now().Add(10 * time.Second)
		for n.View().Desired.Functions["good"] == nil {
			if time.Now().After(deadline) {
				t.Fatalf("%s does not know the good function", n.self)
			}
			time.Sleep(10 * time.Millisecond) // poll interval
		}
		if len(n.Asides()) > 0 {
			poisoned++
		}
		if n.View().Desired.Functions["poison"] != nil {
			t.Errorf("%s has the poison", n.self)
		}
	}
	if poisoned > 1 {
		t.Errorf("poisoned_nodes %d, want 1 at most", poisoned)
	}
	if first.conf.FS.(*simdisk.Disk).Get("/state/aside/"+hexOf(poisonRev)+".rec") == nil {
		t.Error("it is not kept for a person to look at")
	}
}

func hexOf(raw []byte) string { return strings.TrimPrefix(record.ID(raw).String(), "b3:") }

// A sealed snapshot contains one record that crashes this release. A later release that can read the record applies it.
func TestStoredRecordThatCausesPanicIsQuarantinedAtStart(t *testing.T) {
	w := newWorld(t)
	n := w.node("fra-1", "fra")
	var raws [][]byte
	for _, name := range []string{"a", "poison", "b"} {
		rev, ptr := w.deploy("operator", manifest(name))
		raws = append(raws, rev, ptr)
	}
	n.take(raws)
	n.conf.Read = breaks
	for range 2 {
		n = n.again(w)
		if f := n.View().Desired.Functions; f["a"] == nil || f["b"] == nil || f["poison"] != nil {
			t.Fatalf("functions: %v", f)
		}
		if got := n.Asides(); len(got) != 2 || !strings.Contains(got[0].Why, "poison") {
			t.Errorf("set aside: %v", got)
		}
		rev, ptr := w.deploy("operator", manifest("c"))
		n.log.needsRewrite = true // the next append rewrites all stored records
		n.take([][]byte{rev, ptr})
	}
	n.conf.Read = nil
	if n = n.again(w); n.View().Desired.Functions["poison"] == nil || len(n.Asides()) != 0 {
		t.Errorf("a release that can read it: %v", n.Asides())
	}
}

// The record kills the process in a way that cannot be recovered. The second start dies too. The third skips the record
// and has everything else.
func TestRecordThatKillsProcessIsQuarantined(t *testing.T) {
	w := newWorld(t)
	var died *simdisk.Disk // the disk at the moment the process died
	var conf Config
	n := w.node("fra-1", "fra", func(c *Config) {
		c.Boot = "1"
		sim := c.FS.(*simdisk.Disk)
		c.Read = func(_ *perigee.Desired, functions []string) {
			if slices.Contains(functions, "poison") && died == nil {
				died = simdisk.New()
				for _, name := range sim.Files() {
					died.Put(name, sim.Get(name))
				}
			}
		}
	})
	rev, ptr := w.deploy("operator", manifest("good"))
	n.take([][]byte{rev, ptr})
	rev, ptr = w.deploy("operator", manifest("poison"))
	n.take([][]byte{rev, ptr})
	for life := 2; ; life++ {
		if died == nil {
			t.Fatal("the reader did not meet the poison")
		}
		sim := died
		died = nil
		conf = n.conf
		conf.FS = sim
		conf.Read = func(_ *perigee.Desired, functions []string) {
			if slices.Contains(functions, "poison") && died == nil {
				died = simdisk.New()
				for _, name := range sim.Files() {
					died.Put(name, sim.Get(name))
				}
			}
		}
		g, err := New(conf)
		if err != nil {
			t.Fatal(err)
		}
		if died != nil {
			if life > 4 {
				t.Fatalf("start %d dies of the record again", life)
			}
			continue
		}
		if g.View().Desired.Functions["good"] == nil || len(g.Asides()) == 0 || !strings.Contains(g.Asides()[0].Why, "crashed") {
			t.Errorf("start %d: functions %v, set aside %v", life, g.View().Desired.Functions, g.Asides())
		}
		return
	}
}
