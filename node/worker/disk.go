package worker

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/vfs"
)

const (
	diskCheckInterval  = time.Second      // interval between disk checks
	diskTestWriteBytes = 64 << 10         // size of the test write that must succeed after an out-of-space error
	DefaultReserve     = 64 * perigee.MiB // default for node.Config.DiskReserve
	diskTestFileName   = ".room"          // temporary file for the test write
	diskFullAdvice     = "free some space (remove unused functions with `perigee rm`, delete old files or enlarge the " +
		"disk); the node then recovers automatically"
)

// errNoDiskSpace is returned when there is not enough disk space for a bundle.
var errNoDiskSpace = errors.New("not enough disk space")

// Disk monitors free disk space. The disk counts as full if less than the reserve is free,
// or if a write ran out of space, which can also be caused by inode or quota limits. A full node keeps serving but
// accepts no new bundles. The reserve is for cluster metadata, so that operators can still remove functions. The disk
// is checked every second and recovers automatically. Before it counts as full, expendable bytes are deleted (shortage.go).
type Disk struct {
	dir           string
	reservedBytes perigee.Bytes
	log           *slog.Logger
	onChange      func(full bool) // called after a change
	onBundleRoom  func(perigee.Bytes)
	giveWay       func(missing int64) // may be nil
	relief        diskRelief

	size            atomic.Int64  // of the file system at the last check; 0 if unknown
	writeHitNoSpace atomic.Bool   // a write ran out of space since the last check
	checkNow        chan struct{} // capacity 1; triggers an immediate check

	mu            sync.Mutex // guards the fields below
	fs            vfs.FS
	freeBytes     perigee.Bytes
	fullCause     string // why the disk is full; "" if it is not
	checkErr      error  // error of the last check
	refused       refusedBundle
	announcedRoom perigee.Bytes // the last argument of onBundleRoom
}

// NewDisk returns a monitor for the disk that contains dir. It keeps reserve bytes free for cluster metadata.
func NewDisk(fsys vfs.FS, dir string, reserve perigee.Bytes, log *slog.Logger) *Disk {
	return &Disk{
		dir:           dir,
		reservedBytes: reserve,
		log:           log,
		fs:            fsys,
		onChange:      func(bool) {},
		onBundleRoom:  func(perigee.Bytes) {},
		checkNow:      make(chan struct{}, 1),
	}
}

// Notify sets the callback for when the disk becomes full or recovers.
func (d *Disk) Notify(onChange func(full bool)) { d.onChange = onChange }

// Through wraps the monitored file system. It is intended for tests.
func (d *Disk) Through(wrapFS func(vfs.FS) vfs.FS) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.fs = wrapFS(d.fs)
}

// Note records that a write ran out of space.
func (d *Disk) Note(error) {
	d.writeHitNoSpace.Store(true)
	d.requestCheck()
}

func (d *Disk) requestCheck() {
	select {
	case d.checkNow <- struct{}{}:
	default:
	}
}

// Run checks the disk periodically until ctx is canceled.
func (d *Disk) Run(ctx context.Context) error {
	defer d.relief.work.Wait()
	for {
		interval := diskCheckInterval
		if d.hadLessRoom(fastCheckRoom) && d.Full() == nil {
			interval = fastCheckInterval
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(interval):
		case <-d.checkNow:
		}

		d.relieveShortage(ctx)
		d.Look()
	}
}

// Look checks whether the disk is full and reports any change.
func (d *Disk) Look() {
	size, _ := vfs.DiskSize(d.dir)
	d.size.Store(size)

	d.mu.Lock()
	free, err := d.fs.Free(d.dir)
	was := d.fullCause
	d.freeBytes, d.checkErr = perigee.Bytes(free), err
	d.fullCause = d.fullReason(was != "")
	why := d.fullCause
	d.mu.Unlock()
	d.announceBundleRoom()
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

// fullReason returns why the disk is full, or "". To avoid flapping, a full disk needs somewhat more than the reserve
// to recover. The caller holds mu.
func (d *Disk) fullReason(wasFull bool) string {
	least := d.reservedBytes
	if wasFull {
		least += d.recoveryRoom()
	}
	if d.checkErr == nil && d.freeBytes < least {
		return fmt.Sprintf("%s free in data_dir, and %s is reserved for cluster metadata (disk_reserve)", roundSize(d.freeBytes), d.reservedBytes)
	}

	if d.writeHitNoSpace.Load() {
		if err := d.testWrite(); err != nil {
			return fmt.Sprintf("a write in data_dir ran out of space although %s is free: %v", roundSize(d.freeBytes), err)
		}
		d.writeHitNoSpace.Store(false)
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

// testWrite writes and deletes a small test file.
func (d *Disk) testWrite() error {
	name := filepath.Join(d.dir, diskTestFileName)
	f, err := d.fs.Create(name)
	if err == nil {
		_, err = f.Write(make([]byte, diskTestWriteBytes))
		if err == nil {
			err = f.Sync()
		}
		err = errors.Join(err, f.Close(), d.fs.Remove(name))
	}
	return err
}

// spare returns the directory, and its free bytes beyond the reserve at the last check.
func (d *Disk) spare() (dir string, bytes int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.fullCause != "" || d.checkErr != nil {
		return d.dir, 0
	}
	return d.dir, int64(d.freeBytes) - int64(d.reservedBytes)
}

// Trouble describes a disk problem for the operator, or returns "".
func (d *Disk) Trouble() string {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch {
	case d.fullCause != "":
		return "full: " + d.fullCause + "; the node keeps serving but accepts no new bundles: " + diskFullAdvice
	case d.checkErr != nil:
		return "free space unknown: " + d.checkErr.Error()
	}
	return ""
}

// State returns the free bytes and whether the disk is full, for metrics.
func (d *Disk) State() (free float64, full bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return float64(d.freeBytes), d.fullCause != ""
}

// Room returns the free bytes beyond the reserve. If they are unknown, it assumes that there are enough.
func (d *Disk) Room() int64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	free, err := d.fs.Free(d.dir)
	if err != nil {
		return math.MaxInt64
	}
	return max(0, int64(free)-int64(d.reservedBytes))
}

// Full returns an error if the disk is full.
func (d *Disk) Full() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.fullCause == "" {
		return nil
	}
	return fmt.Errorf("%w: %s", errNoDiskSpace, d.fullCause)
}
