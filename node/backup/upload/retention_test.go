package upload

import (
	"cmp"
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/test/viewtest"
	"github.com/perigee-edge/perigee/node/backup"
	"github.com/perigee-edge/perigee/node/backup/backuptest"
	"github.com/perigee-edge/perigee/storage/blob"
	"github.com/perigee-edge/perigee/storage/group"
)

// skewedBucket is a service whose clock is ahead of the node's.
type skewedBucket struct {
	*backuptest.Bucket
	ahead time.Duration
}

func (b skewedBucket) List(ctx context.Context, dir, after string, limit int) ([]blob.BucketEntry, error) {
	entries, err := b.Bucket.List(ctx, dir, after, limit)
	for i := range entries {
		entries[i].Modified = entries[i].Modified.Add(b.ahead)
	}
	return entries, err
}

func TestCutoffNeedsEveryWitness(t *testing.T) {
	const day, never = 24 * time.Hour, 0
	for name, c := range map[string]struct {
		serviceAhead, delay, wantAge time.Duration
		outvoted, forked             bool
	}{
		"all agree":                      {wantAge: day},
		"node is ahead":                  {serviceAhead: -2 * day, wantAge: 3 * day},
		"service is ahead":               {serviceAhead: 2 * day, wantAge: day},
		"peers disagree":                 {outvoted: true, wantAge: never},
		"period was just shortened":      {delay: time.Hour, wantAge: never},
		"delay is over only on the node": {delay: -day, serviceAhead: -2 * day, wantAge: never},
		"choice is pending":              {forked: true, wantAge: never},
	} {
		synctest.Test(t, func(t *testing.T) {
			site, err := backup.NewSite(skewedBucket{backuptest.NewBucket(), c.serviceAhead}, backuptest.NewCluster(t).Genesis)
			if err != nil {
				t.Fatal(err)
			}
			d := &destination{
				Service:  &Service{cfg: Config{Self: "fra", ClockTrusted: func() bool { return !c.outvoted }}},
				settings: gossip.Backup{Retention: day, PruneFrom: time.Now().Add(cmp.Or(c.delay, -10*day))},
				site:     site,
			}
			d.records.setComplete(true)
			d.histories.d = d
			if c.forked {
				d.histories.forks = backup.Forks{{Stream: site.Group("shop").In(2)}}
			}
			var want time.Time
			if c.wantAge != never {
				want = time.Now().Add(-c.wantAge)
			}
			if got, err := d.cutoff(t.Context()); err != nil || !got.Equal(want) {
				t.Errorf("%s: the cutoff is %v (%v), want %v", name, got, err, want)
			}
		})
	}
}

func TestBackupOfDeletedGroupExpiresAlthoughItsNameIsReused(t *testing.T) {
	cluster := viewtest.New(perigee.Manifest{Name: "shop"})
	wantInUse := func(when string, wantMain, wantCell bool) {
		t.Helper()
		for name, want := range map[string]bool{"shop": wantMain, "shop@1": wantCell} {
			if got := isInUse(cluster.View(), group.KeyNamed(name)); got != want {
				t.Errorf("%s: isInUse(%s) = %v, want %v", when, name, got, want)
			}
		}
	}
	wantInUse("before any record", true, true)

	cluster.Claim("shop", &perigee.Primary{Node: "fra", Number: 1 << 44, ClosedAt: 9})
	wantInUse("without a new group", false, false)

	cluster.Claim("shop", &perigee.Primary{Node: "fra", Number: 3 << 44})
	wantInUse("with a new group", true, false)
}
