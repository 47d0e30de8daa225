package gossip

import (
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/sys/vfs/simdisk"
	"github.com/perigee-edge/perigee/internal/test/need"
)

// keepInTests is small, so that short histories are collected.
const keepInTests = 2

// crowd is a set of nodes that get deploys, promotions and removals, and that synchronize occasionally. It also keeps
// every record ever written.
type crowd struct {
	*world
	rng     *rand.Rand
	auth    *authState
	parsing *recordParser
	sets    []*recordSet
	all     []*recordEntry
}

func newCrowd(t *testing.T, seed uint64, nodes int) *crowd {
	c := &crowd{world: newWorld(t), rng: rand.New(rand.NewPCG(seed, 7))}
	c.parsing = c.world.parser()
	c.auth = newAuthState(c.parsing.currentEpoch().Genesis, c.geneses(), nil)
	for range nodes {
		c.sets = append(c.sets, c.of(nil))
	}
	return c
}

// of returns a garbage-collected set of the given entries.
func (c *crowd) of(entries []*recordEntry) *recordSet {
	s := newRecordSet()
	s.maxRevisions, s.maxCachePurges = keepInTests, keepInTests
	s.add(entries...)
	collected(s, c.auth)
	return s
}

func (c *crowd) entry(p record.Payload, parents ...perigee.Digest) *recordEntry {
	e, err := c.parsing.parseUnverified(c.sign("operator", parents, p))
	c.must(err)
	e.authorKey = pub("operator")
	c.all = append(c.all, e)
	return e
}

// act performs a random operation on a node.
func (c *crowd) act() {
	s := c.sets[c.rng.IntN(len(c.sets))]
	name := fmt.Sprint("f", c.rng.IntN(2))
	f := reduceRecords(s, c.auth, nil, nil)
	ptr := &record.Pointer{Function: name, Past: f.ancestorIDs(name)}
	var new []*recordEntry
	switch n := c.rng.IntN(20); {
	case n == 0: // a removal
	case n == 1:
		s.add(c.entry(&record.Secret{Function: name, Name: "KEY"}))
		s.add(c.entry(&record.Purge{PurgeMatch: perigee.PurgeMatch{Function: name, Tag: fmt.Sprint(c.rng.IntN(4))}}))
		collected(s, c.auth)
		return
	case n < 4 && f.desired.Functions[name] != nil && len(f.desired.Functions[name].History) > 1: // a rollback
		fn := f.desired.Functions[name]
		ptr.Revision = f.functions[name].digestByRevisionID[fn.History[c.rng.IntN(len(fn.History))]]
	default:
		m := manifest(name)
		if c.rng.IntN(6) > 0 {
			m = manifest(name, "www.example.com")
		}
		rev := c.entry(&record.Revision{Manifest: m, Bundle: perigee.Digest{1}, Size: 5})
		ptr.Revision = rev.id
		new = append(new, rev)
	}
	e := c.entry(ptr, f.latestDeployIDs(name)...)
	s.add(append(new, e)...)
	collected(s, c.auth)
}

// compare synchronizes two nodes.
func (c *crowd) compare(a, b *recordSet) {
	for _, to := range []*recordSet{a, b} {
		from := a
		if to == a {
			from = b
		}
		for _, e := range from.byID {
			to.add(e)
		}
	}
	collected(a, c.auth)
	collected(b, c.auth)
}

// everything folds all records ever written, without garbage collection.
func (c *crowd) everything() *reducedState {
	s := newRecordSet()
	s.add(c.all...)
	f := &reducedState{auth: c.auth, functions: map[string]*functionState{}}
	for name := range s.deployPointers {
		f.functions[name] = reduceFunction(name, s.revisions[name], s.deployPointers[name], s.secrets[name], goodRevisions{}, c.auth)
	}
	domain := c.auth.genesis.Domain
	f.desired = perigee.NewDesired(perigee.Desired{
		Cluster: c.cluster, Domain: domain, Functions: resolveRouteConflicts(f.functions, domain), Regions: reduceRegions(nil, c.auth), Secrets: secretsByFunction(f.functions), Purges: reduceCachePurges(s.cachePurges, keepInTests, c.auth),
	})
	return f
}

// meant describes the result of a fold, omitting revisions that appear only in the history.
func meant(f *reducedState) string {
	var s strings.Builder
	for _, line := range strings.Split(describe(f.desired), "\n")[1:] {
		before, after, ok := strings.Cut(line, " history ")
		if ok {
			_, after, _ = strings.Cut(after, "]")
		}
		fmt.Fprintln(&s, before, after)
	}
	return s.String()
}

// Nodes synchronize rarely, some only after a long time. In the end, all must have the same records, with the same
// effect as all records ever written.
func TestNodesConvergeDespiteGarbageCollection(t *testing.T) {
	need.Long(t)
	alone(t)
	gone, records, longest := 0, 0, 0
	for seed := range uint64(5) {
		c := newCrowd(t, seed, 4)
		for _, s := range c.sets {
			s.collectOrphans = seed%2 == 1
		}
		for range 150 {
			c.act()
			if a, b := c.rng.IntN(4), c.rng.IntN(4); a != b && a*b != 0 && c.rng.IntN(3) == 0 {
				c.compare(c.sets[a], c.sets[b])
			}
			if c.rng.IntN(60) == 0 { // this node stays disconnected for a long time
				c.compare(c.sets[0], c.sets[1])
			}
		}
		for range 3 {
			for _, s := range c.sets[1:] {
				c.compare(c.sets[0], s)
			}
		}
		all := c.everything()
		if c.sets[0].collectOrphans {
			all.desired.Purges = nil
		}
		want := meant(all)
		for i, s := range c.sets {
			if s.merkle.root != c.sets[0].merkle.root {
				t.Fatalf("seed %d: node %d holds other records than node 0", seed, i)
			}
			f := reduceRecords(s, c.auth, nil, nil)
			if s.collectOrphans {
				f.desired.Purges = nil // purges of a removed function are collected
			}
			if got := meant(f); got != want {
				t.Fatalf("seed %d: node %d shows\n%s\nwant\n%s", seed, i, got, want)
			}
		}
		records += len(c.all)
		gone += len(c.all) - len(c.sets[0].byID)
		longest = max(longest, len(c.sets[0].byID))
	}
	t.Logf("%d of %d records collected, at most %d stay", gone, records, longest)
	if gone < records/5 { // most histories merge here, and merge points are kept
		t.Errorf("only %d of %d records were collected", gone, records)
	}
}

func TestGarbageCollectionTimingDoesNotChangeFinalState(t *testing.T) {
	alone(t)
	for seed := range uint64(10) {
		c := newCrowd(t, seed, 2)
		for range 80 {
			c.act()
			if c.rng.IntN(4) == 0 {
				c.compare(c.sets[0], c.sets[1])
			}
		}
		whole := c.of(c.all)
		for range 10 {
			before := c.all[:c.rng.IntN(len(c.all))]
			late := c.of(slices.Concat(c.of(before).entries(), c.sets[0].entries(), c.sets[1].entries()))
			back := c.of(slices.Concat(before, late.entries())) // a peer then resends all collected records
			if late.merkle.root != whole.merkle.root || back.merkle.root != whole.merkle.root {
				t.Fatalf("seed %d, after %d of %d: of those who collected early %d are left, late %d, brought back %d", seed, len(before), len(c.all), len(late.byID), len(whole.byID), len(back.byID))
			}
		}
	}
}

func (s *recordSet) entries() []*recordEntry { return slices.Collect(maps.Values(s.byID)) }

// redeploy deploys a function, replacing its current revision.
func (w *world) redeploy(n *testNode, m perigee.Manifest) [][]byte {
	rev := w.sign("operator", nil, &record.Revision{Manifest: m, Bundle: perigee.Digest{1}, Size: 5})
	return [][]byte{rev, w.sign("operator", n.Heads(m.Name), &record.Pointer{Function: m.Name, Revision: record.ID(rev), Past: n.Past(m.Name)})}
}

// A node returns after a function was deployed many times and removed. Its old records have no effect and are not
// written to disk, except for those that only it had.
func TestReturningNodeCannotResurrectObsoleteRecords(t *testing.T) {
	w := newWorld(t)
	n := w.node("fra-1", "fra")
	n.log.compactThreshold = 4 << 10
	var old [][]byte
	for range 3 * record.MaxPast {
		records := w.redeploy(n, manifest("hello"))
		old = append(old, records...)
		n.submit(t, records...)
	}
	if got := len(n.View().Desired.Functions["hello"].History); got > maxRevisionHistory {
		t.Errorf("%d revisions are listed", got)
	}
	if n.core.records.bytes > 80<<10 {
		t.Errorf("after %d deploys the state has %d bytes", len(old)/2, n.core.records.bytes)
	}
	side := w.redeploy(n, manifest("hello")) // on the other side of a partition
	n.submit(t, w.sign("operator", n.Heads("hello"), &record.Pointer{Function: "hello", Past: n.Past("hello")}))
	if disk := used(n.conf.FS.(*simdisk.Disk)); n.core.records.bytes > 20<<10 || disk > 25<<10 {
		t.Errorf("after the removal the state has %d bytes, the disk %d", n.core.records.bytes, disk)
	}
	disk := n.conf.FS.(*simdisk.Disk)
	before, steps := n.View().Desired.Digest, disk.WriteSteps()
	for at := 0; at < len(old); at += maxItemsPerMessage / 4 {
		if _, _, err := n.take(old[at:min(at+maxItemsPerMessage/4, len(old))]); err != nil {
			t.Fatal(err)
		}
	}
	if n.View().Desired.Digest != before || n.View().Desired.Functions["hello"] != nil {
		t.Error("what was replaced is back")
	}
	if disk.WriteSteps() != steps {
		t.Error("it was written to the disk")
	}
	if _, _, err := n.take(side); err != nil {
		t.Fatal(err)
	}
	if heads := n.Heads("hello"); len(heads) != 2 || (heads[1] != record.ID(side[1]) && heads[0] != record.ID(side[1])) {
		t.Errorf("a deploy that the removal did not know of is lost: heads %v", heads)
	}
}

// The power fails during repeated compactions. Acknowledged records must survive, removed ones must stay removed, and
// the files must not grow with the history.
func TestLogCompactionSurvivesPowerCuts(t *testing.T) {
	need.Long(t)
	alone(t)
	w := newWorld(t)
	for cut := 1; cut < 120; cut += 3 {
		n := w.node("fra-1", "fra")
		disk := n.conf.FS.(*simdisk.Disk)
		n.log.compactThreshold = 2 << 10
		live, may := "", ""
		deploy := func(i int) error {
			records := w.redeploy(n, manifest("hello"))
			may = string(record.RevisionID(record.ID(records[0])))
			if i%7 == 6 {
				records, may = [][]byte{w.sign("operator", n.Heads("hello"), &record.Pointer{Function: "hello", Past: n.Past("hello")})}, ""
			}
			_, err := n.Submit(t.Context(), records...)
			if err == nil {
				live = may
			}
			return err
		}
		for i := range 40 {
			w.must(deploy(i))
		}
		if got := used(disk); got > 64<<10 {
			t.Fatalf("the files have %d bytes, the state %d", got, n.core.records.bytes)
		}
		disk.PowerFailsAtStep = disk.WriteSteps() + cut
		for i := 0; deploy(i) == nil; i++ {
		}
		conf := n.conf
		conf.FS, conf.Logger = disk.Crash(rand.New(rand.NewPCG(uint64(cut), 1))), slog.New(slog.DiscardHandler)
		g, err := New(conf)
		w.must(err)
		got := ""
		if fn := g.View().Desired.Functions["hello"]; fn != nil {
			got = string(fn.Live.ID)
		}
		if got != live && got != may {
			t.Errorf("cut at step %d: %q is live, want %q or %q", cut, got, live, may)
		}
	}
}

// Users deploy, remove and roll back on three nodes while operators revoke some of their keys. The nodes synchronize
// occasionally, so revocations arrive both before and after the records they affect. In the end, all nodes must have
// the same records and View, and the records must load as a backup.
func TestNodesConvergeWhetherRevocationsArriveEarlyOrLate(t *testing.T) {
	alone(t)
	for seed := range uint64(5) {
		w := newWorld(t)
		chance := rand.New(rand.NewPCG(seed, 1))
		var nodes []*testNode
		for _, id := range []perigee.NodeID{"fra-1", "fra-2", "fra-3"} {
			n := w.node(id, "fra")
			n.core.records.maxRevisions = 2
			nodes = append(nodes, n)
		}
		exchange := func(a, b *testNode) {
			if _, _, err := a.compare(direct(handlerOf(b))); err != nil {
				t.Fatal(err)
			}
		}
		people := []string{"operator"}
		for _, who := range []string{"ann", "ben", "cid", "dot"} {
			raws := w.person(who, record.TokenDeploy, record.Scope{})
			for _, n := range nodes {
				n.submit(t, raws...)
			}
			people = append(people, who)
		}
		for range 50 {
			n, who := nodes[chance.IntN(len(nodes))], people[chance.IntN(len(people))]
			var raws [][]byte
			switch chance.IntN(8) {
			case 0:
				if who != "operator" {
					raws = [][]byte{w.sign("operator", nil, &record.Revoke{Key: keyID(who)})}
				}
			case 1, 2:
				exchange(n, nodes[chance.IntN(len(nodes))])
			case 3:
				raws = [][]byte{w.sign(who, n.Heads("f"), &record.Pointer{Function: "f", Past: n.Past("f")})}
			default:
				rev := w.sign(who, nil, &record.Revision{Manifest: manifest("f"), Bundle: perigee.Digest{byte(1 + chance.IntN(200))}, Size: 5})
				raws = [][]byte{rev, w.sign(who, n.Heads("f"), &record.Pointer{Function: "f", Revision: record.ID(rev), Past: n.Past("f")})}
			}
			if len(raws) > 0 {
				if _, err := n.Submit(t.Context(), raws...); err != nil && RuleOf(err) != RuleRevoked {
					t.Fatalf("seed %d: %v", seed, err)
				}
			}
		}
		for round := 0; nodes[0].core.Root() != nodes[1].core.Root() || nodes[1].core.Root() != nodes[2].core.Root(); round++ {
			if round == 20 {
				t.Fatalf("seed %d: the nodes do not come to hold the same", seed)
			}
			for i, n := range nodes {
				clear(n.core.obsoleteIDs) // these entries expire over time
				exchange(n, nodes[(i+1)%len(nodes)])
			}
		}
		past, err := OpenPast(w.genesis, nodes[0].Records(), checkTestManifest)
		if err != nil {
			t.Fatalf("seed %d: what a node holds is no backup: %v", seed, err)
		}
		for _, d := range []*perigee.Desired{nodes[1].View().Desired, past.Desired()} {
			if want, got := nodes[0].View().Desired.Functions["f"], d.Functions["f"]; (want == nil) != (got == nil) || (want != nil && want.Head != got.Head) {
				t.Errorf("seed %d: one shows %+v, another %+v", seed, want, got)
			}
		}
	}
}
