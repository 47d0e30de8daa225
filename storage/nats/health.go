package nats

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
	"time"

	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/internal/sys/vfs"
)

// ErrFault is returned while a bucket rejects writes because the disk is full or the bucket's files are corrupt. The
// engine repairs the bucket automatically as soon as the disk has free space.
var ErrFault = errors.New("the bucket takes no writes until it has been repaired")

// bucketHealth tracks whether a bucket accepts writes.
type bucketHealth struct {
	needsScrub        atomic.Bool  // the bucket's files should be verified immediately
	lastDataLossNanos atomic.Int64 // when corrupt records were last removed, in Unix nanoseconds

	mu            sync.Mutex      // guards the fields below
	healthyCtx    context.Context // canceled on a fault, which aborts pending writes
	cancelHealthy context.CancelCauseFunc
}

func (h *bucketHealth) reset() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.healthyCtx, h.cancelHealthy = context.WithCancelCause(context.Background())
}

func (h *bucketHealth) context() context.Context {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.healthyCtx
}

func (h *bucketHealth) markFaulty(reason string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.cancelHealthy(fmt.Errorf("%w: %s", ErrFault, reason))
}

// faultyBuckets returns the buckets that reject writes.
func (e *Engine) faultyBuckets() []*Bucket {
	return slices.DeleteFunc(e.Buckets(), func(b *Bucket) bool { return b.health.context().Err() == nil })
}

const (
	healthCheckInterval   = 250 * time.Millisecond
	minFreeBytesForRepair = 2 * maxMessageBytes // free disk space needed to rewrite a block
	repairIdleToWorkRatio = 10                  // the pause after a repair, as a multiple of its duration, so that a failing disk can still be read
)

// repairLoop repairs faulty buckets until ctx is canceled.
func (e *Engine) repairLoop(ctx context.Context) {
	for wait := healthCheckInterval; backoff.Sleep(ctx, wait); {
		wait = healthCheckInterval
		for _, b := range e.Buckets() {
			if b.health.needsScrub.Swap(false) {
				b.scrub(ctx, time.Now())
			}
		}
		faulty := e.faultyBuckets()
		if len(faulty) == 0 || !e.hasSpaceForRepair() {
			continue
		}
		began := time.Now()
		if err := e.repair(faulty); err != nil {
			e.cfg.Logger.Error("failed to repair buckets; retrying", "err", err)
		}
		wait += min(repairIdleToWorkRatio*time.Since(began), time.Minute)
	}
}

func (e *Engine) hasSpaceForRepair() bool {
	free, err := vfs.OS{}.Free(e.cfg.Dir)
	return err != nil || free >= minFreeBytesForRepair
}

// repair makes the given buckets writable again.
func (e *Engine) repair(buckets []*Bucket) error {
	if err := e.restart(buckets); err != nil {
		return err
	}
	for _, b := range buckets {
		if _, err := b.Size(); err != nil {
			return err
		}
		b.health.lastDataLossNanos.Store(time.Now().UnixNano()) // the server may have truncated a block
		b.health.reset()
		e.cfg.Logger.Info("bucket repaired and writable again", "bucket", b.id)
	}
	return nil
}

// restart stops the server, salvages the given buckets and starts the server again. Requests block in the meantime.
func (e *Engine) restart(buckets []*Bucket) (err error) {
	e.serverMu.Lock()
	defer e.serverMu.Unlock()
	e.shutdown()
	for _, b := range e.Buckets() {
		err = errors.Join(err, b.restoreConfig())
	}
	for _, b := range buckets {
		err = errors.Join(err, b.salvage(math.MaxInt, false), b.invalidateIndex())
	}
	return errors.Join(err, e.startServer())
}

// serverLogger forwards the server's log to slog. The default logger would exit the process on a fatal message. The log
// is also the only place where the server reports a failed write.
type serverLogger struct{ engine *Engine }

func (l serverLogger) Noticef(format string, v ...any) { l.log(slog.LevelDebug, format, v) }
func (l serverLogger) Warnf(format string, v ...any)   { l.log(slog.LevelInfo, format, v) }
func (l serverLogger) Fatalf(format string, v ...any)  { l.log(slog.LevelError, format, v) }
func (l serverLogger) Errorf(format string, v ...any)  { l.log(slog.LevelError, format, v) }
func (l serverLogger) Debugf(string, ...any)           {}
func (l serverLogger) Tracef(string, ...any)           {}

// faultLogPattern extracts the stream's name from a log line about a failed write or a corrupt block.
var faultLogPattern = regexp.MustCompile(`(?:'\$G > |Filestore \[)([^'\]]+). ([cC]ritical write error.*|indexCacheBuf corrupt.*)`)

func (l serverLogger) log(level slog.Level, format string, v []any) {
	line := fmt.Sprintf("%.500s", fmt.Sprintf(format, v...)) // truncated, because one message contains an entire block
	l.engine.cfg.Logger.Log(context.Background(), level, "state: "+line)
	if m := faultLogPattern.FindStringSubmatch(line); m != nil {
		if b := l.engine.bucketByID(m[1]); b != nil {
			b.health.markFaulty(m[2])
		}
	}
}
