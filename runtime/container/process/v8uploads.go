package process

import (
	"context"
	"errors"
	"net/http"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/reqctx/timeline"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
)

const (
	// A lane's size is in parts of the memory that a process can have. The rest is for the program, and for copies and garbage.
	memoryParts       = 1 << 16
	streamedLaneParts = memoryParts / 8
	bufferedLaneParts = memoryParts / 4

	// assumedUploadBytes stands for the size of a body without a length, until it is buffered.
	assumedUploadBytes = 32 << 20

	// maxUploadWait applies even without limits.timeout, because uploads that a function sends to itself can wait for each other.
	maxUploadWait = 5 * time.Minute
)

var errTooManyUploads = errors.New("refused an upload, because others have filled the V8 process for too long: raise limits.memory")

// uploadLanes limits the request bodies in a process on V8, because handlers often read them into memory.
//
// An upload goes straight to the process if the streamed lane has room. Slow clients can fill that lane, so other uploads do
// not wait for it. The node buffers them on disk, and they take turns in a lane that has only complete bodies.
type uploadLanes struct{ streamed, buffered *semaphore.Weighted }

func newUploadLanes() uploadLanes {
	return uploadLanes{semaphore.NewWeighted(streamedLaneParts), semaphore.NewWeighted(bufferedLaneParts)}
}

// admitUpload waits until a process on V8 has room for the request's body. The caller must call leaveLane.
func (x *exchange) admitUpload(in *instance, r *http.Request) error {
	if isSmallUpload(r) || x.endUpload != nil {
		return nil
	}

	p := x.pool
	lane, parts := p.lanes.streamed, min(p.uploadParts(r), streamedLaneParts)
	if !lane.TryAcquire(parts) {
		isComplete, err := x.bufferBody(r)
		if err != nil || isSmallUpload(r) {
			return err
		}
		if isComplete { // otherwise the disk is full, and the rest arrives at the client's speed
			lane, parts = p.lanes.buffered, min(p.uploadParts(r), bufferedLaneParts)
		}
		if err := x.awaitLane(r.Context(), lane, parts); err != nil {
			return err
		}
	}

	ctx, cancel := context.WithCancel(r.Context())
	x.endUpload = cancel
	go func(size int64) {
		defer lane.Release(parts)
		in.awaitPassedOn(ctx, &x.body, size)
	}(r.ContentLength)
	return nil
}

// uploadParts returns the weight of a body in a lane. The node may have less memory than the process's own limit.
func (p *pool) uploadParts(r *http.Request) int64 {
	size := r.ContentLength
	if size < 0 {
		size = assumedUploadBytes
	}
	return size * memoryParts / min(int64(p.memory()), p.executor.v8Group.Limit())
}

func (x *exchange) awaitLane(ctx context.Context, lane *semaphore.Weighted, parts int64) error {
	spent := timeline.From(ctx)
	previous := spent.Enter(timeline.Queue)
	defer spent.Enter(previous)

	ctx, cancel := context.WithTimeoutCause(ctx, x.uploadWait(), errTooManyUploads)
	defer cancel()
	if lane.Acquire(ctx, parts) != nil {
		return context.Cause(ctx)
	}
	return nil
}

// uploadWait leaves the handler half of the timeout, because a 504 does not tell the client whether its upload was stored.
func (x *exchange) uploadWait() time.Duration {
	m := x.pool.manifest
	if m.Limits.Timeout == 0 || manifest.IsPatient(m) {
		return maxUploadWait
	}
	return min(time.Duration(m.Limits.Timeout)/2, maxUploadWait)
}

// awaitPassedOn returns when ctx is done, or when the process has read a whole body and is still small. Its handler has then
// sent the body elsewhere, and may wait a long time for the result.
func (in *instance) awaitPassedOn(ctx context.Context, body *requestBody, size int64) {
	var readAt time.Time
	for backoff.Sleep(ctx, busyMeasureInterval) {
		switch {
		case body.bytes.Load() != size:
		case readAt.IsZero():
			readAt = time.Now()
		case in.wasSmallerSince(readAt, in.pool.memory()/8):
			return
		}
	}
}

func (in *instance) wasSmallerSince(t time.Time, size perigee.Bytes) bool {
	in.pool.executor.mu.Lock()
	defer in.pool.executor.mu.Unlock()
	return in.state == ready && in.memory.measuredAt.After(t) && in.memory.size < size
}

// leaveLane is called as soon as the response begins, because a client may also be slow to read.
func (x *exchange) leaveLane() {
	if x.endUpload != nil {
		x.endUpload()
	}
}

// explainUpload responds to an upload that has waited in vain, and returns any other error. No other node can take the
// request, because its body has been read.
func (x *exchange) explainUpload(in *instance, err error) error {
	if !errors.Is(err, errTooManyUploads) {
		return err
	}

	in.output.report(err.Error())
	x.Header().Set("Retry-After", "10")
	http.Error(x, "the server is busy with other uploads", http.StatusServiceUnavailable)
	return nil
}
