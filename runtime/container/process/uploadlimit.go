package process

import (
	"context"
	"errors"
	"io"
	"net/http"
	"sync"
	"sync/atomic"

	"github.com/perigee-edge/perigee/internal/manifest"
)

const (
	// A body of up to smallUploadBytes is never refused, so that users can still log in and delete files.
	smallUploadBytes = 64 << 10

	// uploadChecks is how often an instance's files are measured while it receives as much as its container.disk.
	uploadChecks = 16
)

var errNoRoomForUpload = errors.New("refused an upload, because the container's files are near their limit: raise container.disk")

// uploadRoom decides whether an instance can take more of its large uploads. Many servers save a body before they look at
// the request, and the sandbox service kills an instance whose files exceed the limit, so any visitor could end it.
type uploadRoom struct {
	mu       sync.Mutex // guards received
	received int64      // the bytes since the files last had room
}

// admits counts n bytes. A server that does not store what it receives can take any amount.
func (u *uploadRoom) admits(n, limit int64, measure func() int64) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.received += n
	if u.received < limit/uploadChecks {
		return true
	}
	if measure() > limit/4*3 {
		return false
	}
	u.received = 0
	return true
}

// limitedUpload is a request body that fails once its instance has no room for it.
type limitedUpload struct {
	io.ReadCloser
	ctx      context.Context
	instance *instance
	read     int64
	counted  int64 // the part of read that the instance's uploadRoom knows
	refused  atomic.Bool
}

func isSmallUpload(r *http.Request) bool {
	return r.ContentLength >= 0 && r.ContentLength <= smallUploadBytes
}

// limitUpload returns the request with a limitedUpload, if it needs one.
func (in *instance) limitUpload(r *http.Request) *http.Request {
	if r.Body == nil || r.Body == http.NoBody || isSmallUpload(r) || manifest.ContainerDisk(in.pool.manifest) == 0 {
		return r
	}
	limited := *r
	limited.Body = &limitedUpload{ReadCloser: r.Body, ctx: r.Context(), instance: in}
	return &limited
}

func (b *limitedUpload) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.read += int64(n)
	if b.read <= smallUploadBytes {
		return n, err
	}
	in, added := b.instance, b.read-b.counted
	b.counted = b.read
	if !in.uploads.admits(added, int64(manifest.ContainerDisk(in.pool.manifest)), b.measure) {
		b.refused.Store(true)
		in.output.report(errNoRoomForUpload.Error())
		return 0, errNoRoomForUpload
	}
	return n, err
}

func (b *limitedUpload) measure() int64 {
	size, _ := b.instance.box.FileBytes(b.ctx) // without an answer, the upload goes on
	return size
}

func isRefusedUpload(r *http.Request) bool {
	b, ok := r.Body.(*limitedUpload)
	return ok && b.refused.Load()
}
