package survive

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"path"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/sys/vfs/simdisk"
)

// BitRotResult is the result of a bit rot test.
type BitRotResult struct {
	Flips         int
	CorruptServed int // flips that caused corrupt data to be returned
	Crashes       int // flips that caused a panic or prevented opening the metadata or bundle store
	Undetected    int // undetected flips
	Failures      []string
}

// FlipBits flips one bit at a time in every 64th byte of a node's metadata and bundles, and reads everything back.
// Data may be missing afterwards, but must never be wrong or truncated.
func (w *World) FlipBits(ctx context.Context) (BitRotResult, error) {
	var sum BitRotResult
	disk := simdisk.New()
	blobs, err := w.populate(ctx, disk)
	if err != nil {
		return sum, err
	}
	for _, name := range disk.Files() {
		if strings.HasSuffix(name, ".bad") {
			continue // kept only for manual inspection
		}
		content := disk.Get(name)
		for at := 0; at < len(content); at += 64 {
			if ctx.Err() != nil {
				return sum, ctx.Err()
			}
			bad := simdisk.New()
			for _, other := range disk.Files() {
				bad.Put(other, disk.Get(other))
			}
			bad.FlipBit(name, 8*at+at/64%8)
			sum.Flips++
			w.checkCorruptedDisk(bad, blobs, fmt.Sprintf("%s, byte %d", name, at), &sum)
		}
	}
	return sum, nil
}

// populate deploys functions so that both the snapshot and the log contain records, and returns the bundles.
func (w *World) populate(ctx context.Context, disk *simdisk.Disk) (blobs map[string][]byte, err error) {
	g, s, err := w.open(disk)
	if err != nil {
		return nil, err
	}
	blobs = map[string][]byte{}
	hlc := record.HLCAt(w.began)
	for i := range 6 {
		name := fmt.Sprintf("f%d", i)
		blob := bytes.Repeat([]byte(name+" "), 1500+500*i)
		d := digest.Sum(blob)
		if err := s.Put(ctx, d, int64(len(blob)), bytes.NewReader(blob)); err != nil {
			return nil, err
		}
		m := bundle.DefaultManifest()
		m.Name, m.Wasm = name, name+".wasm"
		_, rev, err := record.Sign(w.operator, w.cluster, 1, hlc+1, nil, &record.Revision{Manifest: m, Bundle: d, Size: perigee.Bytes(len(blob))})
		if err != nil {
			return nil, err
		}
		_, ptr, err := record.Sign(w.operator, w.cluster, 1, hlc+2, nil, &record.Pointer{Function: name, Revision: record.ID(rev)})
		if err != nil {
			return nil, err
		}
		hlc += 2
		if _, err := g.Submit(ctx, rev, ptr); err != nil {
			return nil, err
		}
		blobs[name] = blob
		if i == 2 { // move the records so far into the snapshot: a damaged log is compacted at startup
			disk.FlipBit(path.Join(stateDir, "state.log"), 0)
			if g, s, err = w.open(disk); err != nil {
				return nil, err
			}
		}
	}
	return blobs, nil
}

// checkCorruptedDisk opens a node's metadata and bundles and compares them with the original data.
func (w *World) checkCorruptedDisk(disk *simdisk.Disk, blobs map[string][]byte, what string, sum *BitRotResult) {
	note := func(count *int, format string, args ...any) {
		*count++
		if len(sum.Failures) < 10 {
			sum.Failures = append(sum.Failures, what+": "+fmt.Sprintf(format, args...))
		}
	}
	defer func() {
		if r := recover(); r != nil {
			note(&sum.Crashes, "panic: %v", r)
		}
	}()
	for _, sub := range []string{"tmp", "corrupt"} {
		_ = disk.MkdirAll(path.Join(bundleDir, sub)) // empty directories were not copied
	}
	before := disk.WriteSteps()
	g, s, err := w.open(disk)
	if err != nil {
		note(&sum.Crashes, "%v", err)
		return
	}
	noticed := disk.WriteSteps() > before // the node rewrote its metadata
	for name, fn := range g.View().Desired.Functions {
		blob := blobs[name]
		if blob == nil || fn.Live.Bundle != digest.Sum(blob) || int(fn.Live.Size) != len(blob) || fn.Live.Manifest.Wasm != name+".wasm" {
			note(&sum.CorruptServed, "function %s differs from the deployed one", name)
		}
	}
	list, err := s.List()
	if err != nil {
		note(&sum.Crashes, "%v", err)
		return
	}
	for _, d := range list {
		r, _, err := s.Open(d)
		if err != nil {
			noticed = true
			continue
		}
		got, err := io.ReadAll(r)
		r.Close()
		if err != nil {
			noticed = true
		} else if !slices.ContainsFunc([]string{"f0", "f1", "f2", "f3", "f4", "f5"}, func(name string) bool { return bytes.Equal(got, blobs[name]) }) {
			note(&sum.CorruptServed, "bundle %s is corrupt", d)
		}
	}
	if !noticed {
		note(&sum.Undetected, "the corruption was not detected")
	}
}
