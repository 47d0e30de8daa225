package backup

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/storage/blob"
)

// DefaultPatience is how long a transfer waits for the end of an outage.
const DefaultPatience = 10 * time.Minute

// Patience repeats the requests of one transfer during an outage, so that it need not start again. Until a request has
// succeeded, nothing can be lost and the address may be wrong, so it repeats none. It is safe for concurrent use.
type Patience struct {
	Limit  time.Duration // for each request
	Notify func(error)   // receives each error that is retried, and nil after the recovery

	begun atomic.Bool
}

func (p *Patience) do(ctx context.Context, request func() error) error {
	for failures, began := 0, time.Now(); ; {
		err := request()
		if err == nil {
			p.begun.Store(true)
			if failures > 0 {
				p.Notify(nil)
			}
		}
		if !errors.Is(err, blob.ErrOutage) || !p.begun.Load() || time.Since(began) >= p.Limit {
			return err
		}
		failures++
		p.Notify(err)
		if !backoff.Sleep(ctx, backoff.After(failures, time.Second/2, 10*time.Second)) {
			return context.Cause(ctx)
		}
	}
}

// Reading returns a Bucket whose reads outlast an outage.
func (p *Patience) Reading(b Bucket) Bucket { return patientBucket{b, p} }

type patientBucket struct {
	Bucket
	patience *Patience
}

func (b patientBucket) Get(ctx context.Context, key string, limit int) (data []byte, err error) {
	err = b.patience.do(ctx, func() error {
		data, err = b.Bucket.Get(ctx, key, limit)
		return err
	})
	return data, err
}

func (b patientBucket) List(ctx context.Context, dir, after string, limit int) (entries []blob.BucketEntry, err error) {
	err = b.patience.do(ctx, func() error {
		entries, err = b.Bucket.List(ctx, dir, after, limit)
		return err
	})
	return entries, err
}

type patienceKey struct{}

// Writing returns a context in which the parts of a full copy outlast an outage. Other uploads share the Bucket, and must fail
// promptly.
func (p *Patience) Writing(ctx context.Context) context.Context {
	return context.WithValue(ctx, patienceKey{}, p)
}

func writePatiently(ctx context.Context, write func() error) error {
	if p, ok := ctx.Value(patienceKey{}).(*Patience); ok {
		return p.do(ctx, write)
	}
	return write()
}
