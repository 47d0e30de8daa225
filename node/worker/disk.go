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
	diskEvery        = time.Second      // interval between disk checks
	diskProbe        = 64 << 10         // size of the test write that must succeed after an out-of-space error
	DefaultReserve   = 64 * perigee.MiB // default for node.Config.DiskReserve
	oversizeFullTime = 10 * time.Minute // how long the disk counts as full after a bundle did not fit
	diskProbeFile    = ".room"          // temporary file for the test write
	diskRemedy       = "free some space (remove unused functions with `perigee rm`, delete old files or enlarge the " +
		"disk); the node then recovers automatically"
)

// errNoRoom is returned when there is not enough disk space for a bundle.
var errNoRoom = errors.New("not enough disk space")

// Disk monitors free disk space. The disk counts as full if less than the reserve is free, if a bundle recently did not
// fit, or if a write ran out of space, which can also be caused by inode or quota limits. A full node keeps serving but
// accepts no new bundles. The reserve is for cluster metadata, so that operators can still remove functions. The disk
// is checked every second and recovers automatically.
type Disk struct {
	dir      string
	reserve  perigee.Bytes
	log      *slog.Logger
	onChange func(full bool) // called after a change

	refused atomic.Bool   // a write ran out of space since the last check
	poke    chan struct{} // capacity 1; triggers an immediate check

	mu   sync.Mutex // guards the fields below
	fs   vfs.FS
	free perigee.Bytes
	why  string        // why the disk is full; "" if it is not
	bad  error         // error of the last check
	big  perigee.Bytes // size of a bundle that did not fit
	came time.Time     // when that bundle was rejected
}

// NewDisk returns a monitor for the disk that contains dir. It keeps reserve bytes free for cluster metadata.
func NewDisk(fsys vfs.FS, dir string, reserve perigee.Bytes, log *slog.Logger) *Disk {
	return &Disk{dir: dir, reserve: reserve, log: log, fs: fsys, onChange: func(bool) {}, poke: make(chan struct{}, 1)}
}

// Notify sets the callback for when the disk becomes full or recovers.
func (d *Disk) Notify(told func(full bool)) { d.onChange = told }

// Through wraps the monitored file system. It is intended for tests.
func (d *Disk) Through(over func(vfs.FS) vfs.FS) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.fs = over(d.fs)
}

// Note records that a write ran out of space.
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

// Run checks the disk periodically until ctx is canceled.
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

// Look checks whether the disk is full and reports any change.
func (d *Disk) Look() {
	d.mu.Lock()
	free, err := d.fs.Free(d.dir)
	was := d.why
	d.free, d.bad = perigee.Bytes(free), err
	d.why = d.fullReason(was != "")
	why := d.why
	d.mu.Unlock()
	if (why == "") == (was == "") {
		return
	}
	if why != "" {
		d.log.Error("disk full: this node keeps serving but accepts no new bundles", "dir", d.dir, "err", why)
	} else {
		d.log.Info("disk is no longer full", "dir", d.dir, "free", roundSize(perigee.Bytes(free)).String())
	}
	d.onChange(why != "")
}

// fullReason returns why the disk is full, or "". To avoid flapping, a full disk needs an eighth more than the reserve
// to recover. The caller holds mu.
func (d *Disk) fullReason(was bool) string {
	least := d.reserve
	if was {
		least += d.reserve / 8
	}
	if d.bad == nil && d.free < least {
		return fmt.Sprintf("%s free in data_dir, and %s is reserved for cluster metadata (disk_reserve)", roundSize(d.free), d.reserve)
	}
	if d.bad == nil && d.big > 0 && time.Since(d.came) < oversizeFullTime && d.free < d.reserve+d.big {
		return fmt.Sprintf("%s free in data_dir: a bundle of %s does not fit, because %s is reserved for cluster "+
			"metadata (disk_reserve)", roundSize(d.free), roundSize(d.big), d.reserve)
	}
	d.big = 0
	if d.refused.Load() {
		if err := d.probe(); err != nil {
			return fmt.Sprintf("a write in data_dir ran out of space although %s is free: %v", roundSize(d.free), err)
		}
		d.refused.Store(false)
	}
	return ""
}

// roundSize rounds a size down to whole MiB or KiB for display.
func roundSize(b perigee.Bytes) perigee.Bytes {
	if b > perigee.MiB {
		return b - b%perigee.MiB
	}
	return b - b%perigee.KiB
}

// probe writes and deletes a small test file.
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

// checkSpace returns an error with advice if a new bundle of this size does not fit.
func (d *Disk) checkSpace(size perigee.Bytes) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch {
	case d.why != "":
		return fmt.Errorf("%w: %s: %s", errNoRoom, d.why, diskRemedy)
	case d.bad == nil && d.free < size+d.reserve:
		d.big, d.came = max(d.big, size), time.Now()
		d.wake()
		return fmt.Errorf("%w: the bundle needs %s, %s is free in data_dir, and %s is reserved for cluster metadata "+
			"(disk_reserve): %s", errNoRoom, roundSize(size), roundSize(d.free), d.reserve, diskRemedy)
	}
	return nil
}

// Trouble describes a disk problem for the operator, or returns "".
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

// State returns the free bytes and whether the disk is full, for metrics.
func (d *Disk) State() (free float64, full bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return float64(d.free), d.why != ""
}

// Full returns an error if the disk is full.
func (d *Disk) Full() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.why == "" {
		return nil
	}
	return fmt.Errorf("%w: %s", errNoRoom, d.why)
}
