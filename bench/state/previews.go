//go:build linux

package main

import (
	"context"
	"fmt"
	"io/fs"
	"maps"
	"math"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
)

const (
	heapSampleBytes = 16 << 10
	// previewRetention covers the time for which a node keeps a removed preview's code and connections.
	previewRetention = 20 * time.Second
)

// These packages and files hold history and bills.
var (
	historyPackages = []string{"node/monitor/history", "node/billing/usage", "node/billing"}
	historyFiles    = []string{"history.log", "usage", "hours"}
)

// These packages and files hold the cluster's records.
var (
	recordPackages = []string{"gossip", "internal/cluster/record"}
	recordFiles    = []string{"state"}
)

// measureRemovedPreviews measures what 1,000 removed previews keep, and their effect on a restart. The first tenth fills the
// pools and buffers.
func (b *bench) measureRemovedPreviews(ctx context.Context, dir string) error {
	runtime.MemProfileRate = heapSampleBytes

	return b.compareRestarts(ctx, dir, "state_restart_previews", func(c *agingCluster) error {
		if err := c.cyclePreviews(ctx, "first", b.scaled(100)); err != nil {
			return err
		}
		heap, disk := heapByPackage(), c.diskByFile()

		previews := b.scaled(900)
		if err := c.cyclePreviews(ctx, "later", previews); err != nil {
			return err
		}
		heapAfter, diskAfter := heapByPackage(), c.diskByFile()

		if err := c.kill(); err != nil {
			return err
		}
		markerHeap, markerDisk, err := c.measureMarkers(previews)
		if err != nil {
			return err
		}

		replicas := previews * len(c.Members())
		printGrowth("state_preview_heap", heap, heapAfter, historyPackages, recordPackages, markerHeap, replicas)
		printGrowth("state_preview_disk", disk, diskAfter, historyFiles, recordFiles, markerDisk, replicas)
		return nil
	})
}

// cyclePreviews deploys and removes previews, and waits until their groups are deleted.
func (c *agingCluster) cyclePreviews(ctx context.Context, branch string, count int) error {
	err := concurrently(count, func(i int) error {
		e := perigee.Environment{Of: function, Name: perigee.PreviewEnvironment, Branch: fmt.Sprint(branch, i), TTL: perigee.MaxPreviewTTL}
		name, err := e.FunctionName()
		if err != nil {
			return err
		}
		if err := c.deployWithData(ctx, name, e); err != nil {
			return err
		}
		_, err = c.Operator().Remove(ctx, name)
		return err
	})
	if err != nil {
		return err
	}

	err = await(ctx, func() error {
		if groups := len(c.Members()[0].View().Desired.Primaries); groups > 1 {
			return fmt.Errorf("%d removed previews still have a group", groups-1)
		}
		return nil
	})
	if err != nil {
		return err
	}
	return sleep(ctx, previewRetention)
}

// heapByPackage estimates the live bytes that each package has allocated.
func heapByPackage() map[string]float64 {
	collectGarbage()

	var records []runtime.MemProfileRecord
	n, complete := 0, false
	for !complete {
		records = make([]runtime.MemProfileRecord, 2*n)
		n, complete = runtime.MemProfile(records, false)
	}

	bytes := map[string]float64{}
	for _, r := range records[:n] {
		objectSize := float64(r.InUseBytes()) / float64(r.InUseObjects())
		chanceOfSample := 1 - math.Exp(-objectSize/heapSampleBytes)
		bytes[ownerOf(r.Stack())] += float64(r.InUseBytes()) / chanceOfSample
	}
	return bytes
}

// ownerOf returns the one of historyPackages that is on a stack, or else the innermost package of this module.
func ownerOf(stack []uintptr) string {
	const other = "other"

	owner, frames := other, runtime.CallersFrames(stack)
	for more := true; more; {
		var frame runtime.Frame
		frame, more = frames.Next()

		name, isOurs := strings.CutPrefix(frame.Function, "github.com/perigee-edge/perigee/")
		pkg, _, _ := strings.Cut(name, ".")
		if isOurs && (owner == other || slices.Contains(historyPackages, pkg)) {
			owner = pkg
		}
	}
	return owner
}

// diskByFile returns the bytes below each entry of the nodes' data directories.
func (c *agingCluster) diskByFile() map[string]float64 {
	bytes := map[string]float64{}
	for _, m := range c.Members() {
		// The callback returns no error, because files come and go in a running node.
		_ = fs.WalkDir(os.DirFS(string(m.Dir)), ".", func(path string, _ fs.DirEntry, _ error) error {
			if info, err := os.Lstat(filepath.Join(string(m.Dir), path)); err == nil {
				top, _, _ := strings.Cut(path, "/")
				bytes[top] += float64(info.Size())
			}
			return nil
		})
	}
	return bytes
}

// printGrowth prints the KiB that each of count replicas has left, without and with its history and markers.
func printGrowth(name string, before, after map[string]float64, history, records []string, markerKiB float64, count int) {
	for part, bytes := range before {
		after[part] -= bytes
	}

	var own, inRecords, all float64
	for _, part := range slices.Sorted(maps.Keys(after)) {
		kib := after[part] / 1024 / float64(count)
		all += kib
		if !slices.Contains(history, part) {
			own += kib
		}
		if slices.Contains(records, part) {
			inRecords += kib
		}
		if math.Abs(kib) >= 0.1 {
			fmt.Fprintf(os.Stderr, "%s: %.1f KiB in %s\n", name, kib, part)
		}
	}

	printFigure(name+"_kib", own-min(inRecords, markerKiB))
	printFigure(name+"_markers_kib", markerKiB)
	printFigure(name+"_with_history_kib", all)
}
