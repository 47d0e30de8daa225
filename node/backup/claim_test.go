package backup

import (
	"context"
	"errors"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee/node/backup/backuptest"
	"github.com/perigee-edge/perigee/storage/blob"
)

func newUnconditionalFixture(t *testing.T) *fixture {
	b := backuptest.NewBucket()
	b.Unconditional = true
	return addCluster(t, b, backuptest.NewCluster(t))
}

// slowBucket is one writer's connection. Some uploads fail, and arrive later all the same.
type slowBucket struct {
	*backuptest.Bucket
	random *rand.Rand
	late   *sync.WaitGroup
}

func (b slowBucket) delay(limit time.Duration) time.Duration {
	return time.Duration(b.random.Int64N(int64(limit >> b.random.IntN(6))))
}

func (b slowBucket) Create(ctx context.Context, key string, data []byte) error {
	if b.random.IntN(3) == 0 && strings.Contains(key, logDir) {
		delay := b.delay(time.Minute)
		b.late.Go(func() { time.Sleep(delay); check(b.Bucket.Create(ctx, key, data)) })
		return errors.New("timeout")
	}
	time.Sleep(b.delay(2 * time.Second))
	return b.Bucket.Create(ctx, key, data)
}

func (b slowBucket) List(ctx context.Context, dir, after string, limit int) ([]blob.BucketEntry, error) {
	time.Sleep(b.delay(time.Second))
	return b.Bucket.List(ctx, dir, after, limit)
}

func TestRivalWritersNeverReplaceASavedSegment(t *testing.T) {
	for seed := range uint64(8) {
		synctest.Test(t, func(t *testing.T) {
			f, ctx := newUnconditionalFixture(t), t.Context()
			var running sync.WaitGroup
			var saved [3][]*Segment
			for i := range saved {
				b := slowBucket{f.bucket, rand.New(rand.NewPCG(seed, uint64(i))), &running}
				st := must(NewSite(b, f.Genesis)).Group("shop")
				running.Go(func() {
					var head *Segment
					for range 40 {
						if head == nil {
							time.Sleep(b.delay(20 * time.Second))
							head = must(st.Head(ctx))
						} else {
							head, _ = st.Append(ctx, f.sealer, head, Segment{}, nil)
						}
						if head != nil && !head.Contested {
							saved[i] = append(saved[i], head)
						}
					}
				})
			}
			running.Wait()
			for _, list := range saved {
				for _, s := range list {
					if got, _, _ := f.group.intactUpTo(ctx, s.Number); got.ID != s.ID {
						t.Errorf("seed %d: segment %d was replaced", seed, s.Number)
					}
				}
			}
			head := must(f.group.Head(ctx))
			if err := f.group.Audit(ctx, head); err != nil || head.Number < 10 {
				t.Errorf("seed %d: the stream has %d segments: %v", seed, head.Number, err)
			}
			f.want(newest, 0)
		})
	}
}

func TestLaterClaimContestsTheHeadUntilTheNextSegment(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, ctx := newUnconditionalFixture(t), t.Context()
		must(f.group.takeOver(ctx, f.head))
		f.group = must(NewSite(f.bucket, f.Genesis)).Group("shop")
		for _, want := range []bool{true, false} {
			if got := must(f.group.Head(ctx)).Contested; got != want {
				t.Errorf("Contested is %v", got)
			}
			f.segment(nil)
		}
	})
}

func TestStreamWithClaimsIsSearchedPrunedAndDeleted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, ctx := newUnconditionalFixture(t), t.Context()
		for range 3 {
			f.segment(f.count(2))
			f.adopt(f.copy(), true)
			f.group = must(NewSite(f.bucket, f.Genesis)).Group("shop") // a failover
		}
		must(f.group.Prune(ctx, f.times[3]))
		for n := 3; n < len(f.times); n++ {
			f.want(f.times[n], n)
		}
		if claims := f.bucket.Keys("shop/" + claimsDir); len(claims) != 1 {
			t.Errorf("the claims are %q", claims)
		}
		check(f.group.delete(ctx))
		if left := f.bucket.Keys(groupsDir); len(left) > 0 {
			t.Errorf("%q are left", left)
		}
	})
}

func TestForkKeepsItsTimesWithoutConditionalWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, first := newUnconditionalFixture(t), time.Now()
		for range 2 {
			fork := Fork{Began: time.Now(), Stream: f.group.In(2)}
			check(errors.Join(fork.Begin(t.Context(), f.sealer), fork.End(t.Context())))
			time.Sleep(time.Hour)
		}
		if got := must(f.site.Forks(t.Context()))[0]; !got.Began.Equal(first) || !got.Ended.Equal(first) {
			t.Errorf("the fork lasted from %v to %v", got.Began, got.Ended)
		}
	})
}
