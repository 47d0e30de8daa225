package upload

import (
	"context"
	"sync"
	"time"

	"github.com/perigee-edge/perigee/storage/blob"
)

const (
	// rateWarmup leaves out the requests of a start, which do not recur. It is also the shortest time that gives a rate.
	rateWarmup = time.Minute
	rateHours  = 24
	month      = 30 * 24 * time.Hour
	listPage   = 1000 // the keys in one response
)

// requestRate counts the requests of the last day. It is safe for concurrent use.
type requestRate struct {
	start time.Time

	mu     sync.Mutex // guards the fields below
	hour   int        // since start
	counts [rateHours]int
}

func (r *requestRate) add(n int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.advance() >= 0 {
		r.counts[r.hour%rateHours] += n
	}
}

// advance forgets old hours, and returns the time that the counts cover.
func (r *requestRate) advance() time.Duration {
	elapsed := time.Since(r.start)
	for r.hour < int(elapsed/time.Hour) {
		r.hour++
		r.counts[r.hour%rateHours] = 0
	}
	return min(elapsed, (rateHours-1)*time.Hour+elapsed%time.Hour)
}

// perMonth returns nil until there is a rate.
func (r *requestRate) perMonth() *int64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	covered, sum := r.advance(), 0
	if covered < rateWarmup {
		return nil
	}
	for _, n := range r.counts {
		sum += n
	}
	return new(int64(float64(sum) * month.Seconds() / covered.Seconds()))
}

type countedBucket struct {
	Bucket
	rate *requestRate
}

func (b countedBucket) Create(ctx context.Context, key string, data []byte) error {
	b.rate.add(1)
	return b.Bucket.Create(ctx, key, data)
}

func (b countedBucket) Get(ctx context.Context, key string, limit int) ([]byte, error) {
	b.rate.add(1)
	return b.Bucket.Get(ctx, key, limit)
}

func (b countedBucket) List(ctx context.Context, dir, after string, limit int) ([]blob.BucketEntry, error) {
	return b.countPages(b.Bucket.List(ctx, dir, after, limit))
}

func (b countedBucket) Walk(ctx context.Context, dir string) ([]blob.BucketEntry, error) {
	return b.countPages(b.Bucket.Walk(ctx, dir))
}

func (b countedBucket) countPages(entries []blob.BucketEntry, err error) ([]blob.BucketEntry, error) {
	b.rate.add(1 + (len(entries)-1)/listPage)
	return entries, err
}

func (b countedBucket) Delete(ctx context.Context, keys ...string) error {
	b.rate.add(1)
	return b.Bucket.Delete(ctx, keys...)
}
