package bundle

import (
	"context"
	"errors"
	"io"
	"time"

	"github.com/perigee-edge/perigee"
)

// Scrub verifies every blob, so that corruption is found before the blob is needed. It reads about rate bytes per
// second, or without limit if rate is 0, and stops when ctx is done. It returns the corrupt blobs, which have been
// quarantined and must be fetched again.
func (s *Store) Scrub(ctx context.Context, rate int64) (corrupted []perigee.Digest, err error) {
	list, err := s.List()
	if err != nil {
		return nil, err
	}
	for _, d := range list {
		switch err := s.scrub(ctx, d, rate); {
		case errors.Is(err, ErrCorrupt):
			corrupted = append(corrupted, d)
		case errors.Is(err, ErrNotFound): // deleted since it was listed
		case err != nil:
			return corrupted, err
		}
	}
	if s.Layers == nil {
		return corrupted, nil
	}
	layers, err := s.Layers.Scrub(ctx, rate)
	return append(corrupted, layers...), err
}

// scrubChunkBytes is the number of bytes read between pauses.
const scrubChunkBytes = 256 << 10

func (s *Store) scrub(ctx context.Context, d perigee.Digest, rate int64) error {
	r, _, err := s.Open(d)
	if err != nil {
		return err
	}
	defer r.Close()
	for {
		n, err := io.CopyN(io.Discard, r, scrubChunkBytes)
		switch {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return err
		}
		var pause time.Duration
		if rate > 0 {
			pause = time.Duration(n) * time.Second / time.Duration(rate)
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(pause):
		}
	}
}
