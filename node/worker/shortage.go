package worker

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
)

const (
	// A disk passes three marks before it is full. Each is a share of its size beyond the reserve, up to these limits. At a
	// fifth the status warns and optional copies end, and at a tenth the node deletes expendable bytes.
	maxWarningRoom = 5 * perigee.GiB
	maxSpareRoom   = 2 * perigee.GiB
	maxShortRoom   = perigee.GiB

	// Writers can use up fastCheckRoom between two ordinary checks.
	fastCheckRoom     = 256 * perigee.MiB
	fastCheckInterval = 200 * time.Millisecond

	reliefPatience     = 5 * time.Second // how long a running relief may postpone the verdict that the disk is full
	reliefRetryDelay   = 2 * time.Second // after a relief that has not ended the shortage
	reliefPollInterval = 50 * time.Millisecond
)

// OnShortage sets the function that deletes expendable bytes. Run calls it before it lets the disk count as full.
func (d *Disk) OnShortage(relieve func(context.Context)) { d.relief.relieve = relieve }

// Shortage returns the bytes to free now: need ends the shortage, and want also keeps it from returning at once. The disk is
// short if need is positive.
func (d *Disk) Shortage() (need, want int64) {
	room, known := d.measureRoom()
	if !known {
		return 0, 0
	}

	// Once writes are about to be refused, it is enough to keep them going.
	mark, least := d.mark(10, maxShortRoom), d.recoveryRoom()
	goal := mark + mark/2
	if d.Full() != nil {
		mark, goal = least, max(goal, 2*least)
	} else if room < least {
		mark = min(mark, least)
	}
	return int64(mark - room), int64(goal - room)
}

// HistoryShare returns the bytes of history that stay on a short disk: a tenth of its size.
func (d *Disk) HistoryShare() int64 { return d.size.Load() / 10 }

// measureRoom returns the free bytes beyond the reserve. They may be negative.
func (d *Disk) measureRoom() (room perigee.Bytes, known bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	free, err := d.fs.Free(d.dir)
	return perigee.Bytes(free) - d.reservedBytes, err == nil
}

func (d *Disk) mark(divisor, limit perigee.Bytes) perigee.Bytes {
	return min(max(0, perigee.Bytes(d.size.Load())-d.reservedBytes)/divisor, limit)
}

// recoveryRoom is what a full disk needs beyond the reserve: an eighth of that, unless the disk could hardly ever have so much.
func (d *Disk) recoveryRoom() perigee.Bytes {
	eighth := d.reservedBytes / 8
	return cmp.Or(d.mark(10, eighth), eighth)
}

// hadLessRoom reports whether the last check found less than some bytes beyond the reserve.
func (d *Disk) hadLessRoom(than perigee.Bytes) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.checkErr == nil && d.freeBytes-d.reservedBytes < than
}

// Spare returns an error while the disk has no room for optional copies, such as read replicas.
func (d *Disk) Spare() error {
	if d.hadLessRoom(d.mark(5, maxSpareRoom)) {
		return fmt.Errorf("%w: the disk is almost full", errNoDiskSpace)
	}
	return nil
}

// RoomForLogs returns the bytes by which kept logs may grow, which is negative if they must shrink. They give way a little
// earlier than optional copies.
func (d *Disk) RoomForLogs() int64 {
	room, known := d.measureRoom()
	if !known {
		return math.MaxInt32
	}
	mark := d.mark(5, maxSpareRoom)
	return int64(room - mark - mark/10)
}

// Warning describes a disk that is almost full, or returns "".
func (d *Disk) Warning() string {
	if !d.hadLessRoom(d.mark(5, maxWarningRoom)) {
		return ""
	}
	free, _ := d.State()
	return fmt.Sprintf("little space is left, %s of %s: free some or enlarge the disk, or the node shortens large histories and then refuses writes",
		roundSize(perigee.Bytes(free)), roundSize(perigee.Bytes(d.size.Load())))
}

// diskRelief runs one deletion of expendable bytes at a time. Only Disk.Run uses it.
type diskRelief struct {
	relieve func(context.Context)
	work    sync.WaitGroup
	done    chan struct{} // nil unless an attempt has been started and not yet awaited
	retryAt time.Time
}

// relieveShortage tries to end a shortage. Meanwhile, writes may use half of the reserve.
func (d *Disk) relieveShortage(ctx context.Context) {
	r := &d.relief
	if r.done == nil && d.needsRelief() {
		done := make(chan struct{})
		r.done = done
		r.work.Go(func() {
			defer close(done)
			r.relieve(ctx)
		})
	}

	for began := time.Now(); r.done != nil && time.Since(began) < reliefPatience; {
		select {
		case <-r.done:
			r.done, r.retryAt = nil, time.Time{}
			if need, _ := d.Shortage(); need > 0 {
				r.retryAt = time.Now().Add(reliefRetryDelay)
			}
		case <-time.After(reliefPollInterval):
			if room, _ := d.measureRoom(); room < -d.reservedBytes/2 || d.Full() != nil {
				return
			}
		}
	}
}

func (d *Disk) needsRelief() bool {
	if need, _ := d.Shortage(); need <= 0 || d.relief.relieve == nil {
		return false
	}
	room, _ := d.measureRoom()
	aboutToRefuse := room < d.recoveryRoom() && d.Full() == nil
	return aboutToRefuse || time.Now().After(d.relief.retryAt)
}
