package survive

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"syscall"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/sys/vfs/simdisk"
)

// powerCutsPerNode is the number of power failures per node. Repeating them also interrupts recovery.
const powerCutsPerNode = 4

// PowerCutResult is the result of PowerCuts.
type PowerCutResult struct {
	Cuts     int // power cuts
	Acked    int // acknowledged writes
	Lost     int // acknowledged writes that were lost; a failed start counts as one
	Failures []string
}

// PowerCuts simulates n power failures. In between, nodes record regions, deploys and removals, store and
// delete bundles, and restart. Their disks occasionally fill up or return errors.
func (w *World) PowerCuts(ctx context.Context, seed uint64, n int) (PowerCutResult, error) {
	var sum PowerCutResult
	for i := uint64(0); sum.Cuts < n; i++ {
		t := &powerCutTrial{
			world:     w,
			ctx:       ctx,
			rng:       rand.New(rand.NewPCG(seed, i)),
			disk:      simdisk.New(),
			result:    &sum,
			regions:   map[perigee.Region]allowedValues[float64]{},
			functions: map[string]allowedValues[deployedRevision]{},
			now:       record.HLCAt(w.began),
		}
		for range powerCutsPerNode {
			if err := t.run(); err != nil {
				return sum, fmt.Errorf("seed %d, node %d: %w", seed, i, err)
			}
			if ctx.Err() != nil {
				return sum, ctx.Err()
			}
		}
	}
	return sum, nil
}

// powerCutTrial tracks one node's acknowledged writes. An interrupted or failed write may or may not survive, so it is
// listed as an alternative to the acknowledged value.
type powerCutTrial struct {
	world  *World
	ctx    context.Context
	rng    *rand.Rand
	disk   *simdisk.Disk
	now    record.HLC
	result *PowerCutResult
	gossip *gossip.Gossip
	store  *bundle.Store

	regions   map[perigee.Region]allowedValues[float64] // latitude of each region
	functions map[string]allowedValues[deployedRevision]
}

// allowedValues lists the acceptable values for a key after a crash.
type allowedValues[T any] struct {
	values []T
	acked  bool // if false, the key may also be absent
}

func (b allowedValues[T]) with(x T) allowedValues[T] {
	return allowedValues[T]{append(slices.Clone(b.values), x), b.acked}
}
func ackedValue[T any](x T) allowedValues[T] { return allowedValues[T]{[]T{x}, true} }

// deployedRevision identifies a live revision and its bundle. The zero value means that the function was removed.
type deployedRevision struct {
	record, bundle perigee.Digest
	size           int
}

// run writes until the power fails and then checks the surviving data.
func (t *powerCutTrial) run() error {
	t.disk.PowerFailsAtStep = t.disk.WriteSteps() + 1 + t.rng.IntN(150)
	err := t.start()
	for err == nil {
		err = t.step()
	}
	if !errors.Is(err, simdisk.ErrPowerFailure) {
		return err
	}
	t.result.Cuts++
	t.result.Acked += len(t.regions) + 2*len(t.functions) // a deploy writes both records and a bundle
	t.disk = t.disk.Crash(t.rng)
	return t.check()
}

func (t *powerCutTrial) start() (err error) {
	t.gossip, t.store, err = t.world.open(t.disk)
	return err
}

// step performs one random operation. Injected disk errors are ignored while the power is on.
func (t *powerCutTrial) step() error {
	trouble := t.rng.IntN(8)
	switch trouble {
	case 0: // nearly full
		free := int64(t.rng.IntN(3000))
		used := int64(0)
		for _, name := range t.disk.Files() {
			used += int64(len(t.disk.Get(name)))
		}
		t.disk.SetCapacity(used + free + 1)
	case 1:
		at := t.rng.IntN(12)
		t.disk.SetFail(func(op, _ string) error {
			if op == "open" || op == "read" || op == "readdir" { // read faults are covered by the corruption tests
				return nil
			}
			at--
			if at == 0 {
				return syscall.EIO
			}
			return nil
		})
	}
	err := t.randomOperation()
	t.disk.SetCapacity(0)
	t.disk.SetFail(nil)
	if trouble < 2 && (errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EIO)) && !errors.Is(err, simdisk.ErrPowerFailure) {
		return nil
	}
	return err
}

func (t *powerCutTrial) randomOperation() error {
	switch name := fmt.Sprintf("f%d", t.rng.IntN(4)); t.rng.IntN(11) {
	case 0, 1, 2, 3:
		return t.addRegion(perigee.Region(fmt.Sprintf("r%d", t.rng.IntN(6))))
	case 4, 5, 6:
		return t.deploy(name)
	case 7:
		return t.deleteUnusedBundles()
	case 8:
		return t.remove(name)
	case 9: // a process crash, in which the page cache survives
		return t.start()
	default: // read the stored data back
		return t.readAllBundles()
	}
}

func (t *powerCutTrial) sign(parents []perigee.Digest, p record.Payload) ([]byte, error) {
	t.now += 1 << 16
	_, raw, err := record.Sign(t.world.operator, t.world.cluster, 1, t.now, parents, p)
	return raw, err
}

func (t *powerCutTrial) addRegion(code perigee.Region) error {
	lat := float64(t.rng.IntN(90))
	raw, err := t.sign(nil, &record.Region{Info: perigee.RegionInfo{Code: code, Point: perigee.Point{Lat: lat}}})
	if err != nil {
		return err
	}
	if _, err = t.gossip.Submit(t.ctx, raw); err != nil {
		t.regions[code] = t.regions[code].with(lat)
		return err
	}
	t.regions[code] = ackedValue(lat)
	return nil
}

func (t *powerCutTrial) deploy(name string) error {
	blob := make([]byte, 2048+t.rng.IntN(3000))
	for i := range blob {
		blob[i] = byte(t.rng.Uint32())
	}
	d := deployedRevision{bundle: digest.Sum(blob), size: len(blob)}
	if err := t.store.Put(t.ctx, d.bundle, int64(len(blob)), bytes.NewReader(blob)); err != nil {
		return err
	}
	m := bundle.DefaultManifest()
	m.Name, m.Wasm = name, name+".wasm"
	rev, err := t.sign(nil, &record.Revision{Manifest: m, Bundle: d.bundle, Size: perigee.Bytes(len(blob))})
	if err != nil {
		return err
	}
	d.record = record.ID(rev)
	ptr, err := t.sign(t.gossip.Heads(name), &record.Pointer{Function: name, Revision: d.record, Past: t.gossip.Past(name)})
	if err != nil {
		return err
	}
	if _, err := t.gossip.Submit(t.ctx, rev, ptr); err != nil {
		t.functions[name] = t.functions[name].with(d)
		return err
	}
	t.functions[name] = ackedValue(d)
	return nil
}

// remove removes a function, which makes all its earlier records obsolete.
func (t *powerCutTrial) remove(name string) error {
	raw, err := t.sign(t.gossip.Heads(name), &record.Pointer{Function: name, Past: t.gossip.Past(name)})
	if err != nil {
		return err
	}
	if _, err := t.gossip.Submit(t.ctx, raw); err != nil {
		t.functions[name] = t.functions[name].with(deployedRevision{})
		return err
	}
	t.functions[name] = ackedValue(deployedRevision{})
	return nil
}

// deleteUnusedBundles deletes the bundles that no function needs.
func (t *powerCutTrial) deleteUnusedBundles() error {
	list, err := t.store.List()
	if err != nil {
		return err
	}
	for _, d := range list {
		needed := false
		for _, may := range t.functions {
			needed = needed || slices.ContainsFunc(may.values, func(x deployedRevision) bool { return x.bundle == d })
		}
		if !needed {
			if err := t.store.Delete(d); err != nil {
				return err
			}
		}
	}
	return nil
}

// readAllBundles reads every bundle.
func (t *powerCutTrial) readAllBundles() error {
	list, err := t.store.List()
	if err != nil {
		return err
	}
	for _, d := range list {
		if err := readBundle(t.store, d); err != nil {
			return err
		}
	}
	return nil
}

func readBundle(s *bundle.Store, d perigee.Digest) error {
	r, _, err := s.Open(d)
	if err != nil {
		return err
	}
	defer r.Close()
	_, err = io.Copy(io.Discard, r)
	return err
}

// check restarts the node and verifies its data. The recovered values are durable, so they count as
// acknowledged from now on.
func (t *powerCutTrial) check() error {
	lost := func(format string, args ...any) {
		t.result.Lost++
		if len(t.result.Failures) < 10 {
			t.result.Failures = append(t.result.Failures, fmt.Sprintf("after power failure %d: ", t.result.Cuts)+fmt.Sprintf(format, args...))
		}
	}
	if err := t.start(); err != nil {
		lost("the node failed to start: %v", err)
		return nil
	}
	v := t.gossip.View().Desired
	for code, b := range t.regions {
		info, there := v.Regions.Lookup(code)
		switch {
		case there && slices.Contains(b.values, info.Point.Lat):
			t.regions[code] = ackedValue(info.Point.Lat)
		case there || b.acked:
			lost("region %s has latitude %v, want one of %v", code, info.Point.Lat, b.values)
		default:
			delete(t.regions, code)
		}
	}
	for name, b := range t.functions {
		fn, i := v.Functions[name], -1
		if fn != nil {
			i = slices.IndexFunc(b.values, func(d deployedRevision) bool { return record.RevisionID(d.record) == fn.Live.ID })
		}
		switch {
		case i >= 0:
			if err := readBundle(t.store, b.values[i].bundle); err != nil {
				lost("read the bundle of %s: %v", name, err)
			}
			t.functions[name] = ackedValue(b.values[i])
		case fn == nil && slices.Contains(b.values, deployedRevision{}):
			t.functions[name] = ackedValue(deployedRevision{})
		case fn != nil || b.acked:
			lost("function %s is not at the revision that was deployed", name)
		default:
			delete(t.functions, name)
		}
	}
	return nil
}
