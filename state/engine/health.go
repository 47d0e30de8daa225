package engine

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"regexp"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/nats-io/nats.go"
)

// ErrFault says that a bucket takes no writes: the disk is full, or has damaged it. The engine mends that by
// itself as soon as the disk has room.
var ErrFault = errors.New("the bucket takes no writes until it is mended")

// health says whether a bucket takes writes.
type health struct {
	suspect atomic.Bool   // its files are to be checked now
	began   atomic.Uint64 // the place of the first write since the server read its files
	lost    atomic.Int64  // when damaged records were taken out last, in Unix nanoseconds

	mu   sync.Mutex      // guards what follows
	well context.Context // ends with a fault, and with it the writes that wait
	end  context.CancelCauseFunc
}

func (h *health) reset() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.well, h.end = context.WithCancelCause(context.Background())
}

func (h *health) context() context.Context {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.well
}

func (h *health) fail(why string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.end(fmt.Errorf("%w: %s", ErrFault, why))
}

// Damaged returns when this process last found that the bucket may have lost entries, in Unix nanoseconds; 0 = never.
func (b *Bucket) Damaged() int64 { return b.health.lost.Load() }

// Began returns the place of the first write since the start or the last repair. Writes that the disk lost may have
// had it, and those after it.
func (b *Bucket) Began() uint64 { return max(b.health.began.Load(), 1) }

// faulty returns the buckets that take no writes.
func (e *Engine) faulty() []*Bucket {
	return slices.DeleteFunc(e.Buckets(), func(b *Bucket) bool { return b.health.context().Err() == nil })
}

const (
	watchEvery = 250 * time.Millisecond
	repairRoom = 2 * maxMessage // bytes that the disk must have free, for a block to be written anew
	repairRest = 10             // times as long as a repair took until the next, so that a dying disk is still read
)

// watch mends buckets that have a fault, until ctx ends.
func (e *Engine) watch(ctx context.Context) {
	for wait := watchEvery; sleep(ctx, wait); {
		wait = watchEvery
		for _, b := range e.Buckets() {
			if b.health.suspect.Swap(false) {
				b.scrub(ctx, time.Now())
			}
		}
		faulty := e.faulty()
		if len(faulty) == 0 || !e.hasRoom() {
			continue
		}
		if slices.ContainsFunc(faulty, (*Bucket).hangs) {
			e.cfg.Logger.Error("the store of state hangs in a damaged bucket: a new process mends that")
			e.stuck.Store(true)
			if e.cfg.Stuck != nil {
				e.cfg.Stuck()
			}
			return
		}
		began := time.Now()
		if err := e.repair(faulty); err != nil {
			e.cfg.Logger.Error("mend state: it is tried again", "err", err)
		}
		wait += min(repairRest*time.Since(began), time.Minute)
	}
}

func (e *Engine) hasRoom() bool {
	var disk syscall.Statfs_t
	return syscall.Statfs(e.cfg.Dir, &disk) != nil || disk.Bavail*uint64(disk.Bsize) >= repairRoom
}

// hangs reports whether the server says nothing about a bucket any more. It could not be ended then.
func (b *Bucket) hangs() bool {
	answer := make(chan error, 1)
	go func() { // even to send the question may take for ever
		_, err := b.Size()
		answer <- err
	}()
	select {
	case err := <-answer:
		return errors.Is(err, nats.ErrTimeout)
	case <-time.After(b.engine.cfg.patience):
		return true
	}
}

// repair has some buckets take writes again.
func (e *Engine) repair(buckets []*Bucket) error {
	if err := e.restart(buckets); err != nil {
		return err
	}
	for _, b := range buckets {
		size, err := b.Size()
		if err != nil {
			return err
		}
		b.health.began.Store(size.Last + 1)
		b.health.lost.Store(time.Now().UnixNano()) // the server may have cut a block short
		b.health.reset()
		e.cfg.Logger.Info("a bucket takes writes again", "bucket", b.id)
	}
	return nil
}

// restart starts the server anew, and salvages some buckets in between. Requests wait meanwhile.
func (e *Engine) restart(buckets []*Bucket) (err error) {
	e.running.Lock()
	defer e.running.Unlock()
	e.shutdown()
	for _, b := range e.Buckets() {
		err = errors.Join(err, b.restoreConfig())
	}
	for _, b := range buckets {
		err = errors.Join(err, b.salvage(math.MaxInt, false), b.outdateIndex())
	}
	return errors.Join(err, e.start())
}

// logger passes on what the server says; the default one ends the process at what it calls fatal. The log is also the
// only place where the server tells that a write has failed.
type logger struct{ engine *Engine }

func (l logger) Noticef(format string, v ...any) { l.log(slog.LevelDebug, format, v) }
func (l logger) Warnf(format string, v ...any)   { l.log(slog.LevelInfo, format, v) }
func (l logger) Fatalf(format string, v ...any)  { l.log(slog.LevelError, format, v) }
func (l logger) Errorf(format string, v ...any)  { l.log(slog.LevelError, format, v) }
func (l logger) Debugf(string, ...any)           {}
func (l logger) Tracef(string, ...any)           {}

// faultLine finds the stream in a line about a write that failed or a block that is damaged.
var faultLine = regexp.MustCompile(`(?:'\$G > |Filestore \[)([^'\]]+). ([cC]ritical write error.*|indexCacheBuf corrupt.*)`)

func (l logger) log(level slog.Level, format string, v []any) {
	line := fmt.Sprintf("%.500s", fmt.Sprintf(format, v...)) // one has all bytes of a block
	l.engine.cfg.Logger.Log(context.Background(), level, "state: "+line)
	if m := faultLine.FindStringSubmatch(line); m != nil {
		if b := l.engine.find(m[1]); b != nil {
			b.health.fail(m[2])
		}
	}
}

// sleep waits for some time; false = ctx ended before.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}
