//go:build linux

package main

import (
	"bytes"
	"fmt"
	"runtime"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/sys/vfs"
)

// measureMarkers returns the heap and disk, in KiB, of the two records that mark a preview and its group as removed. It loads a
// node's records with and without them. The nodes must have stopped, because they share the heap.
func (c *agingCluster) measureMarkers(previews int) (heap, disk float64, err error) {
	dir := c.Members()[0].Dir
	key, err := identity.LoadKey(dir.Path("node.key"))
	if err != nil {
		return 0, 0, err
	}
	all, err := gossip.StoredRecords(c.Genesis(), vfs.OS{}, dir.Path("state"), key, acceptManifest)
	if err != nil {
		return 0, 0, err
	}

	others := slices.DeleteFunc(slices.Clone(all), isMarker)
	if markers := len(all) - len(others); markers < 2*previews {
		return 0, 0, fmt.Errorf("%d removed previews have only %d markers", previews, markers)
	}

	with, err := heapOfRecords(c.Genesis(), all)
	if err != nil {
		return 0, 0, err
	}
	without, err := heapOfRecords(c.Genesis(), others)

	pairs := float64(len(all)-len(others)) / 2
	size := len(slices.Concat(all...)) - len(slices.Concat(others...))
	return (with - without) / 1024 / pairs, float64(size) / 1024 / pairs, err
}

func acceptManifest(*perigee.Manifest) error { return nil }

func isMarker(encoded []byte) bool {
	r, err := record.Decode(encoded)
	if err != nil {
		return false
	}

	payload, _ := r.Open() // an invalid record is no marker
	switch p := payload.(type) {
	case *record.Pointer:
		return p.EndsPreview
	case *record.Primary:
		return p.ClosedAt != 0
	}
	return false
}

// heapOfRecords returns the bytes that records take once they are decoded and indexed.
func heapOfRecords(genesis []byte, records [][]byte) (float64, error) {
	var copies [][]byte
	for _, r := range records {
		copies = append(copies, bytes.Clone(r))
	}
	loaded, err := gossip.OpenPast(genesis, copies, acceptManifest)

	inUse := liveHeap()
	runtime.KeepAlive(loaded)
	return inUse - liveHeap(), err
}

func liveHeap() float64 {
	collectGarbage()

	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return float64(m.HeapAlloc)
}

func collectGarbage() {
	for range 3 { // pools and the profile lag by two collections
		runtime.GC()
	}
}
