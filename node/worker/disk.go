package worker

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/vfs"
)

const (
	diskEvery      = time.Second      // between two looks at the disk
	diskProbe      = 64 << 10         // bytes that fit again, before a disk that refused some counts as usable
	DefaultReserve = 64 * perigee.MiB // see Config.DiskReserve
	bigTime        = 10 * time.Minute // how long a node counts as full for a bundle that does not fit
	diskProbeFile  = ".room"          // written and removed to see whether there is room
	diskRemedy     = "free some space (remove unused functions with `perigee rm`, delete old files or enlarge the " +
		"disk); the node then recovers automatically"
)

// errNoRoom is returned for a bundle that this node has no room for.
var errNoRoom = errors.New("not enough disk space")

// Disk is what this node knows of the room on its disk. A node is full when less than the reserve is free,
// when a bundle that was to come lately did not fit, or when a write found no room, whatever the system
// says is free: files may be used up, or a quota. Then
// it serves what it has and takes no new bundle; the reserve is for the cluster's records, which are small
// and by which people make room. It looks again each second, and recovers by itself.
type Disk struct {
	dir     string
	reserve perigee.Bytes
	log     *slog.Logger
	told    func(full bool) // called after a change

	refused atomic.Bool   // a write found no room since the last look
	poke    chan struct{} // room for one: look at once

	mu   sync.Mutex // guards what follows
	fs   vfs.FS
	free perigee.Bytes
	why  string        // it is full; "" = it is not
	bad  error         // why the last look failed; nil = it did not
	big  perigee.Bytes // a bundle that did not fit
	came time.Time     // when it was to come
}

// NewDisk returns what is known of the disk with a directory. The last bytes, so many as reserve says, are for records.
func NewDisk(fsys vfs.FS, dir string, reserve perigee.Bytes, log *slog.Logger) *Disk {
	return &Disk{dir: dir, reserve: reserve, log: log, fs: fsys, told: func(bool) {}, poke: make(chan struct{}, 1)}
}

// Notify has told called after each change from full to not full, and back.
func (d *Disk) Notify(told func(full bool)) { d.told = told }

// Through has the disk looked at through another file system than the machine's, for tests.
func (d *Disk) Through(over func(vfs.FS) vfs.FS) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.fs = over(d.fs)
}

// Note hears of a write that found no room.
func (d *Disk) Note(error) {
	d.refused.Store(true)
	d.wake()
}

func (d *Disk) wake() {
	select {
	case d.poke <- struct{}{}:
	default:
	}
}

// Run looks at the disk until ctx ends.
func (d *Disk) Run(ctx context.Context) error {
	tick := time.NewTicker(diskEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		case <-d.poke:
		}
		d.Look()
	}
}

// Look finds out whether the disk is full, and tells when that changed.
func (d *Disk) Look() {
	d.mu.Lock()
	free, err := d.fs.Free(d.dir)
	was := d.why
	d.free, d.bad = perigee.Bytes(free), err
	d.why = d.reason(was != "")
	why := d.why
	d.mu.Unlock()
	if (why == "") == (was == "") {
		return
	}
	if why != "" {
		d.log.Error("disk full: this node keeps serving but accepts no new bundles", "dir", d.dir, "err", why)
	} else {
		d.log.Info("disk is no longer full", "dir", d.dir, "free", rough(perigee.Bytes(free)).String())
	}
	d.told(why != "")
}

// reason says why the disk is full. One that was needs an eighth more than the reserve, so that it does
// not change its mind all the time; mu is held.
func (d *Disk) reason(was bool) string {
	least := d.reserve
	if was {
		least += d.reserve / 8
	}
	if d.bad == nil && d.free < least {
		return fmt.Sprintf("%s free in data_dir, and %s is reserved for cluster metadata (disk_reserve)", rough(d.free), d.reserve)
	}
	if d.bad == nil && d.big > 0 && time.Since(d.came) < bigTime && d.free < d.reserve+d.big {
		return fmt.Sprintf("%s free in data_dir: a bundle of %s does not fit, because %s is reserved for cluster "+
			"metadata (disk_reserve)", rough(d.free), rough(d.big), d.reserve)
	}
	d.big = 0
	if d.refused.Load() {
		if err := d.probe(); err != nil {
			return fmt.Sprintf("a write in data_dir ran out of space although %s is free: %v", rough(d.free), err)
		}
		d.refused.Store(false)
	}
	return ""
}

// rough returns an amount in whole units, as people read it.
func rough(b perigee.Bytes) perigee.Bytes {
	if b > perigee.MiB {
		return b - b%perigee.MiB
	}
	return b - b%perigee.KiB
}

// probe writes a little and takes it away again.
func (d *Disk) probe() error {
	name := filepath.Join(d.dir, diskProbeFile)
	f, err := d.fs.Create(name)
	if err == nil {
		_, err = f.Write(make([]byte, diskProbe))
		if err == nil {
			err = f.Sync()
		}
		err = errors.Join(err, f.Close(), d.fs.Remove(name))
	}
	return err
}

// room returns an error, which says what to do, unless a new bundle of this size has its place.
func (d *Disk) room(size perigee.Bytes) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch {
	case d.why != "":
		return fmt.Errorf("%w: %s: %s", errNoRoom, d.why, diskRemedy)
	case d.bad == nil && d.free < size+d.reserve:
		d.big, d.came = max(d.big, size), time.Now()
		d.wake()
		return fmt.Errorf("%w: the bundle needs %s, %s is free in data_dir, and %s is reserved for cluster metadata "+
			"(disk_reserve): %s", errNoRoom, rough(size), rough(d.free), d.reserve, diskRemedy)
	}
	return nil
}

// Trouble says what an operator should know of the disk; "" = nothing.
func (d *Disk) Trouble() string {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch {
	case d.why != "":
		return "full: " + d.why + "; the node keeps serving but accepts no new bundles: " + diskRemedy
	case d.bad != nil:
		return "free space unknown: " + d.bad.Error()
	}
	return ""
}

// State returns what metrics show: the bytes that are free, and whether the disk is full.
func (d *Disk) State() (free float64, full bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return float64(d.free), d.why != ""
}

// Full says why there is no room; nil = there is some.
func (d *Disk) Full() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.why == "" {
		return nil
	}
	return fmt.Errorf("%w: %s", errNoRoom, d.why)
}
