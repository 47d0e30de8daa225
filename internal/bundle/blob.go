package bundle

import (
	"context"
	"errors"
	"fmt"
	"hash"
	"io"
	"syscall"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
)

// copyVerified copies r to w and fails unless the data has the given size and digest.
func copyVerified(ctx context.Context, w io.Writer, d perigee.Digest, size int64, r io.Reader) error {
	h := digest.New()
	n, err := io.Copy(io.MultiWriter(w, h), io.LimitReader(contextReader{ctx, r}, size+1))
	switch {
	case err != nil:
		return err
	case n > size:
		return fmt.Errorf("the bundle data has more than the expected %d bytes", size)
	case n < size:
		return fmt.Errorf("the bundle data ended after %d of %d bytes: %w", n, size, io.ErrUnexpectedEOF)
	case digest.FromHash(h) != d:
		return fmt.Errorf("digest mismatch: the received data has digest %s", digest.FromHash(h))
	}
	return nil
}

// contextReader fails reads once its context is done.
type contextReader struct {
	ctx context.Context
	r   io.Reader
}

func (c contextReader) Read(p []byte) (int, error) {
	if c.ctx.Err() != nil {
		return 0, context.Cause(c.ctx)
	}
	return c.r.Read(p)
}

// blobReader verifies a blob while streaming it. It withholds the final bytes unless the digest matches.
type blobReader struct {
	r          io.Reader
	h          hash.Hash
	remaining  int64 // expected remaining bytes
	wantDigest perigee.Digest
	onCorrupt  func() error // quarantines the blob and returns the error to report
	err        error        // sticky error
}

func (b *blobReader) Read(p []byte) (int, error) {
	if b.err != nil || len(p) == 0 {
		return 0, b.err
	}
	n, err := b.r.Read(p)
	b.h.Write(p[:n])
	b.remaining -= int64(n)
	ended := b.remaining <= 0 || errors.Is(err, io.EOF)
	if isMediaError(err) || (ended && digest.FromHash(b.h) != b.wantDigest) {
		b.err = b.onCorrupt()
		return 0, b.err
	}
	b.err = err
	return n, err
}

// isMediaError reports whether err indicates data loss on the disk, as opposed to a transient failure.
func isMediaError(err error) bool { return errors.Is(err, syscall.EIO) }
