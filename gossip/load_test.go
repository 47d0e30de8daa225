package gossip

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/sys/vfs/simdisk"
	"github.com/perigee-edge/perigee/internal/test/need"
)

func TestClusterMetadataSurvivesRepeatedNodeRestarts(t *testing.T) {
	w := newWorld(t)
	n := w.node("fra-1", "fra")
	raws := busy(w)
	_, want := w.fold(raws...)
	for i, raw := range raws {
		n.take([][]byte{raw})
		if i%7 == 0 {
			n = n.again(w)
		}
	}
	n.take(raws) // resend the records that were waiting for their author at the restart
	n = n.again(w)
	if got := describe(n.View().Desired); got != describe(want.desired) {
		t.Errorf("got\n%s\nwant\n%s", got, describe(want.desired))
	}
	if n.Now() <= w.hlc {
		t.Error("the clock is not after what was stored")
	}
}

func TestNewRejectsDirectoryOfAnotherCluster(t *testing.T) {
	w, other := newWorld(t), newWorld(t)
	n := w.node("fra-1", "fra")
	other.net.ports = map[netip.AddrPort]*port{}
	conf := other.node("fra-1", "fra").conf
	conf.FS = n.conf.FS
	if _, err := New(conf); !errors.Is(err, ErrForeign) {
		t.Errorf("New in another cluster's directory: %v, want ErrForeign", err)
	}
	conf = n.conf
	conf.Genesis = other.genesis
	if _, err := New(conf); err == nil {
		t.Error("New with a genesis that does not fit the certificate works")
	}
	forged := w.signAt(1, "mallory", nil, n.Genesis())
	conf.Genesis = forged
	if _, err := New(conf); err == nil || !strings.Contains(err.Error(), "signature") {
		t.Errorf("New with a genesis that its operator did not sign: %v", err)
	}
}

// The power fails before each of the node's disk operations in turn.
func TestSubmittedRecordsSurvivePowerCuts(t *testing.T) {
	need.Long(t)
	alone(t)
	w := newWorld(t)
	people := w.person("dep", record.TokenDeploy, record.Scope{})
	batches := [][][]byte{people}
	for i := range 4 {
		rev, ptr := w.deploy("dep", manifest(fmt.Sprintf("f%d", i)))
		batches = append(batches, [][]byte{rev, ptr})
	}
	first := w.node("fra-1", "fra")
	for cutAt, done := 1, false; !done; cutAt++ {
		sim := simdisk.New()
		sim.PowerFailsAtStep = cutAt
		conf := first.conf
		conf.FS, conf.Logger = sim, slog.New(slog.DiscardHandler)
		var acked [][]byte
		g, err := New(conf)
		if err != nil && !errors.Is(err, simdisk.ErrPowerFailure) {
			t.Fatal(err)
		}
		done = err == nil
		for _, batch := range batches {
			if !done {
				break
			}
			if _, err := g.Submit(t.Context(), batch...); err != nil {
				done = false
				break
			}
			acked = append(acked, batch...)
		}
		for seed := range uint64(5) {
			conf.FS = sim.Crash(rand.New(rand.NewPCG(seed, uint64(cutAt))))
			after, err := New(conf)
			if err != nil {
				t.Fatalf("cut at %d: %v", cutAt, err)
			}
			for _, raw := range acked {
				if !after.core.Holds(record.ID(raw)) {
					t.Fatalf("cut at %d, seed %d: an acknowledged record is lost", cutAt, seed)
				}
			}
			if _, err := after.Submit(t.Context(), slices.Concat(batches...)...); err != nil {
				t.Fatalf("cut at %d, seed %d: submit after the restart: %v", cutAt, seed, err)
			}
		}
	}
}

// TestNodeRecoversFromCorruptLogThroughPeer flips bits throughout a node's log and starts the node. It must start,
// expose no unsigned data, and recover fully once a peer resends the records. TestLogBitFlipLosesAtMostOneRecord flips
// every bit.
func TestNodeRecoversFromCorruptLogThroughPeer(t *testing.T) {
	need.Long(t)
	alone(t)
	w := newWorld(t)
	n := w.node("fra-1", "fra")
	rev, ptr := w.deploy("dep", manifest("hello"))
	all := append(w.person("dep", record.TokenDeploy, record.Scope{}), rev, ptr)
	if _, _, err := n.take(all); err != nil {
		t.Fatal(err)
	}
	want := describe(n.View().Desired)
	disk := n.conf.FS.(*simdisk.Disk)
	known := maps.Clone(n.core.records.byID)
	log := disk.Get("/state/" + logFileName)
	w.must(n.log.compact(nil))
	snap := disk.Get("/state/" + snapshotFileName)
	for i := 0; i < len(log)+len(snap); i += 13 {
		sim := simdisk.New()
		if i < len(log) { // all records are in the log
			sim.Put("/state/"+logFileName, log)
			sim.FlipBit("/state/"+logFileName, 8*i+i%8)
		} else { // all records are in the snapshot
			sim.Put("/state/"+snapshotFileName, snap)
			sim.FlipBit("/state/"+snapshotFileName, 8*(i-len(log))+i%8)
		}
		conf := n.conf
		conf.FS, conf.Logger = sim, slog.New(slog.DiscardHandler)
		g, err := New(conf)
		if err != nil {
			t.Fatalf("byte %d: %v", i, err)
		}
		for id := range g.core.records.byID {
			if known[id] == nil {
				t.Fatalf("byte %d: record %s was never written", i, id)
			}
		}
		if lost := len(known) - len(g.core.records.byID) - g.core.deferredRecords.len(); lost > 1 {
			t.Errorf("byte %d: %d records lost", i, lost)
		}
		if _, _, err := g.take(all); err != nil {
			t.Fatalf("byte %d: take: %v", i, err)
		}
		if got := describe(g.View().Desired); got != want {
			t.Errorf("byte %d: repaired to\n%s\nwant\n%s", i, got, want)
		}
		again, err := New(conf)
		if err != nil || describe(again.View().Desired) != want {
			t.Fatalf("byte %d: another start: %v", i, err)
		}
	}
}

// The record that introduced an author is corrupted. That author's records must stay deferred indefinitely, also across
// restarts, even if no peer has them.
func TestRecordsOfUnknownAuthorAreKeptUntilAuthorIsKnownAgain(t *testing.T) {
	w := newWorld(t)
	n := w.node("fra-1", "fra")
	people := w.person("dep", record.TokenDeploy, record.Scope{})
	rev, ptr := w.deploy("dep", manifest("hello"))
	n.submit(t, append(slices.Clone(people), rev, ptr)...)
	want := describe(n.View().Desired)
	sim := n.conf.FS.(*simdisk.Disk)
	sim.FlipBit("/state/"+logFileName, 8*(bytes.Index(sim.Get("/state/"+logFileName), people[0])+20))
	n.conf.Logger = slog.New(slog.DiscardHandler)
	for range 3 {
		g, err := New(n.conf)
		w.must(err)
		if got := g.core.deferredRecords.len(); got != 3 || g.View().Desired.Functions["hello"] != nil {
			t.Fatalf("%d records wait, want the redemption, the revision and the pointer", got)
		}
	}
	g, err := New(n.conf)
	w.must(err)
	if _, err := g.Submit(t.Context(), people[0]); err != nil {
		t.Fatal(err)
	}
	if got := describe(g.View().Desired); got != want || g.core.deferredRecords.len() != 0 {
		t.Errorf("with the author back: got\n%s\nwant\n%s", got, want)
	}
}

// The disk fills up just as the missing author becomes known. The deferred records are already in the log, take effect,
// and survive compaction.
func TestRecordsWaitingForUnknownAuthorTakeEffectEvenIfDiskIsFull(t *testing.T) {
	w := newWorld(t)
	n := w.node("fra-1", "fra")
	people := w.person("dep", record.TokenDeploy, record.Scope{})
	rev, ptr := w.deploy("dep", manifest("hello"))
	n.submit(t, append(slices.Clone(people), rev, ptr)...)
	want := describe(n.View().Desired)
	sim := n.conf.FS.(*simdisk.Disk)
	sim.FlipBit("/state/"+logFileName, 8*(bytes.Index(sim.Get("/state/"+logFileName), people[0])+20))
	n.conf.Logger = slog.New(slog.DiscardHandler)
	g, err := New(n.conf)
	w.must(err)
	appends := 0
	sim.SetFail(func(op, name string) error {
		if op == "append" {
			appends++
		}
		if appends > 1 {
			return syscall.ENOSPC
		}
		return nil
	})
	if _, err := g.Submit(t.Context(), people[0]); err != nil {
		t.Fatal(err)
	}
	if appends < 2 {
		t.Fatal("the disk was not asked again")
	}
	sim.SetFail(nil)
	w.must(g.log.compact(nil))
	for _, g := range []*Gossip{g, func() *Gossip { g, err := New(n.conf); w.must(err); return g }()} {
		if got := describe(g.View().Desired); got != want {
			t.Errorf("got\n%s\nwant\n%s", got, want)
		}
	}
}

// The log was modified deliberately, so its checksums are valid.
func TestTamperedLogRecordsHaveNoEffect(t *testing.T) {
	w := newWorld(t)
	n := w.node("fra-1", "fra")
	rev, ptr := w.deploy("operator", manifest("hello"))
	n.submit(t, rev, ptr)
	evil, evilPtr := w.deploy("mallory", manifest("evil"))
	forged, err := record.Decode(ptr)
	w.must(err)
	forged.HLC++
	forgedRaw, err := record.Marshal(forged)
	w.must(err)
	later := append([]byte{0x89, 0x02}, bytes.Repeat([]byte{1}, 30)...) // a record format of a later release
	file := []byte(logMagic)
	for _, raw := range [][]byte{w.genesis, evil, evilPtr, rev, forgedRaw, later, ptr} {
		file = appendEntry(file, raw)
	}
	sim := simdisk.New()
	sim.Put("/state/"+logFileName, file)
	conf := n.conf
	conf.FS, conf.Logger = sim, slog.New(slog.DiscardHandler)
	for range 2 {
		g, err := New(conf)
		if err != nil {
			t.Fatal(err)
		}
		if got, want := describe(g.View().Desired), describe(n.View().Desired); got != want {
			t.Errorf("got\n%s\nwant\n%s", got, want)
		}
		g.log.needsRewrite = true // forces a compaction
		if _, err := g.Submit(t.Context(), w.sign("operator", nil, &record.Revoke{Node: "x-1"})); err != nil {
			t.Fatal(err)
		}
		w.hlc-- // the same record again, which changes nothing
		if !bytes.Contains(sim.Get("/state/"+logFileName), later) {
			t.Error("the record of a later release is not in the file any more")
		}
		if snap := sim.Get("/state/" + snapshotFileName); !bytes.Contains(snap, ptr) || bytes.Contains(snap, evilPtr) || bytes.Contains(snap, forgedRaw) {
			t.Error("the snapshot has what this node never verified, or not what it did")
		}
		n.submit(t, w.signAt(w.hlc+1, "operator", nil, &record.Revoke{Node: "x-1"}))
		w.hlc++
	}
}

// Every record in a snapshot from another node is verified. A node trusts only snapshots that it sealed itself, which
// makes startup fast.
func TestSnapshotRecordsAreVerifiedUnlessThisNodeWroteTheSnapshot(t *testing.T) {
	w := newWorld(t)
	n := w.node("fra-1", "fra")
	rev, ptr := w.deploy("operator", manifest("hello"))
	n.submit(t, rev, ptr)
	forged, err := record.Decode(ptr)
	w.must(err)
	forged.HLC++
	forgedRaw, err := record.Marshal(forged)
	w.must(err)
	for _, tt := range []struct {
		name  string
		key   []byte
		admit bool
	}{{"another node's", []byte("x"), false}, {"its own", snapshotMACKey(n.conf.Identity.Key()), true}} {
		l := &recordLog{macKey: tt.key}
		body := appendEntry(appendEntry(appendEntry(nil, w.genesis), rev), forgedRaw)
		sim := simdisk.New()
		sim.Put("/state/"+snapshotFileName, slices.Concat([]byte(snapshotMagic), l.mac(body), body))
		conf := n.conf
		conf.FS, conf.Logger = sim, slog.New(slog.DiscardHandler)
		g, err := New(conf)
		w.must(err)
		if !g.core.Holds(record.ID(rev)) || g.core.Holds(record.ID(forgedRaw)) != tt.admit {
			t.Errorf("%s snapshot: holds the revision: %v, the forged record: %v, want true, %v", tt.name, g.core.Holds(record.ID(rev)), g.core.Holds(record.ID(forgedRaw)), tt.admit)
		}
	}
}

// Every removed preview leaves markers that nodes have signed, so verifying them again would slow down each start.
func TestNodeSignaturesAreVerifiedUnlessThisNodeWroteTheSnapshot(t *testing.T) {
	w := newWorld(t)
	n := w.node("fra-1", "fra")
	marker, err := record.Decode(w.sign("fra-1", nil, &record.Primary{Function: "cart", Number: 10, ClosedAt: 7, Chain: w.chain(signerClaims("fra-1"))}))
	w.must(err)
	marker.HLC++
	forged, err := record.Marshal(marker)
	w.must(err)

	body := appendEntry(appendEntry(nil, w.genesis), forged)
	sealedWith := func(key []byte) []byte {
		return slices.Concat([]byte(snapshotMagic), (&recordLog{macKey: key}).mac(body), body)
	}
	for _, tt := range []struct {
		name, file string
		content    []byte
		admit      bool
	}{
		{"the log", logFileName, slices.Concat([]byte(logMagic), body), false},
		{"another node's snapshot", snapshotFileName, sealedWith([]byte("x")), false},
		{"its own snapshot", snapshotFileName, sealedWith(snapshotMACKey(n.conf.Identity.Key())), true},
	} {
		sim := simdisk.New()
		sim.Put("/state/"+tt.file, tt.content)
		conf := n.conf
		conf.FS, conf.Logger = sim, slog.New(slog.DiscardHandler)

		// The second start shows that compaction does not seal a rejected record.
		for start := range 2 {
			g, err := New(conf)
			w.must(err)
			if got := len(g.View().Desired.DeletedGroups) > 0; got != tt.admit {
				t.Errorf("%s, start %d: the forged marker takes effect: %v, want %v", tt.name, start+1, got, tt.admit)
			}
			w.must(g.log.compact(nil))
		}
	}
}

func TestNodeStartsDespiteUnreadableFiles(t *testing.T) {
	w := newWorld(t)
	n := w.node("fra-1", "fra")
	rev, ptr := w.deploy("operator", manifest("hello"))
	n.submit(t, rev, ptr)
	for _, name := range []string{logFileName, snapshotFileName} {
		sim := n.conf.FS.(*simdisk.Disk)
		sim.SetFail(func(op, file string) error {
			if op == "read" && file == "/state/"+name {
				return syscall.EIO
			}
			return nil
		})
		conf := n.conf
		conf.Logger = slog.New(slog.DiscardHandler)
		g, err := New(conf)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		sim.SetFail(nil)
		if _, _, err := g.take([][]byte{rev, ptr}); err != nil || describe(g.View().Desired) != describe(n.View().Desired) {
			t.Errorf("%s: not whole after a peer gave it again: %v", name, err)
		}
	}
}

func TestStartCountsRecordsOfAnUnknownKind(t *testing.T) {
	w := newWorld(t)
	n := w.node("fra-1", "fra")
	rev, ptr := w.deploy("operator", manifest("hello"))
	w.must(n.log.append([][]byte{rev, bytes.Replace(ptr, []byte("pointer"), []byte("painter"), 1)}))

	g, err := New(n.conf)
	w.must(err)
	if got := g.UnknownRecords(); got != 1 {
		t.Errorf("got %d", got)
	}
}

func BenchmarkStart(b *testing.B) {
	for _, sealed := range []bool{true, false} {
		b.Run(fmt.Sprintf("sealed=%v", sealed), func(b *testing.B) {
			w := newWorld(b)
			n := w.node("fra-1", "fra")
			var raws [][]byte
			for i := range 5000 {
				rev, ptr := w.deploy("operator", manifest(fmt.Sprintf("f%d", i)))
				raws = append(raws, rev, ptr)
			}
			if _, _, err := n.take(raws); err != nil {
				b.Fatal(err)
			}
			w.must(n.log.compact(nil))
			if !sealed {
				n.conf.FS.(*simdisk.Disk).FlipBit("/state/"+snapshotFileName, 8*len(snapshotMagic))
			}
			snap := n.conf.FS.(*simdisk.Disk).Get("/state/" + snapshotFileName)
			n.conf.Logger = slog.New(slog.DiscardHandler)
			for b.Loop() {
				n.conf.FS = simdisk.New()
				n.conf.FS.(*simdisk.Disk).Put("/state/"+snapshotFileName, snap)
				if _, err := New(n.conf); err != nil {
					b.Fatal(err)
				}
			}
			b.ReportMetric(float64(len(raws)), "records")
		})
	}
}

// BenchmarkLogins starts a node whose cluster has had many logins.
func BenchmarkLogins(b *testing.B) {
	const logins, perChain = 10_000, 140
	w := newWorld(b)
	n := w.node("fra-1", "fra")
	var raws [][]byte
	var chain [][]byte
	for i := range logins {
		if i%perChain == 0 {
			chain = w.chain(signerClaims("fra-1"))
		}
		name := fmt.Sprint("p", i)
		raws = append(raws, w.token("t"+name, record.TokenDeploy), w.redeem("t"+name, name, func(r *record.Redeem) { r.Chain = chain }))
	}
	if _, _, err := n.take(raws); err != nil {
		b.Fatal(err)
	}
	w.must(n.log.compact(nil))
	disk := n.conf.FS.(*simdisk.Disk)
	snap, log := disk.Get("/state/"+snapshotFileName), disk.Get("/state/"+logFileName)
	n.conf.Logger = slog.New(slog.DiscardHandler)
	b.ReportAllocs()
	for b.Loop() {
		n.conf.FS = simdisk.New()
		n.conf.FS.(*simdisk.Disk).Put("/state/"+snapshotFileName, snap)
		n.conf.FS.(*simdisk.Disk).Put("/state/"+logFileName, log)
		if _, err := New(n.conf); err != nil {
			b.Fatal(err)
		}
	}
	b.ReportMetric(float64(len(raws)), "records")
	b.ReportMetric(float64(len(snap)), "bytes")
}

func TestScrubRepairsCorruptFiles(t *testing.T) {
	w := newWorld(t)
	n := w.node("fra-1", "fra")
	rev, ptr := w.deploy("operator", manifest("hello"))
	n.submit(t, rev, ptr)
	sim := n.conf.FS.(*simdisk.Disk)
	if damaged, err := n.Scrub(); damaged || err != nil {
		t.Errorf("nothing rotted: %v, %v", damaged, err)
	}
	for _, name := range []string{logFileName, snapshotFileName} {
		for at := 0; at < len(sim.Get("/state/"+name)); at += 64 {
			sim.FlipBit("/state/"+name, 8*at+at/64%8)
			if damaged, err := n.Scrub(); !damaged || err != nil {
				t.Errorf("%s, byte %d: %v, %v", name, at, damaged, err)
			}
			if damaged, err := n.Scrub(); damaged || err != nil {
				t.Errorf("%s, byte %d, after the repair: %v, %v", name, at, damaged, err)
			}
		}
	}
	if got, want := describe(n.again(w).View().Desired), describe(n.View().Desired); got != want {
		t.Errorf("after a restart\n%s\nwant\n%s", got, want)
	}
}
