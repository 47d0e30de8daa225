package backup

import (
	"context"
	"crypto/md5"
	"crypto/rand"
	"fmt"
	"io"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/node/backup/backuptest"
	"github.com/perigee-edge/perigee/storage/blob"
)

// kmsBucket has ETags that only look like the MD5 digests of its objects.
type kmsBucket struct{ *backuptest.Bucket }

func (b kmsBucket) List(ctx context.Context, dir, after string, limit int) ([]blob.BucketEntry, error) {
	entries, err := b.Bucket.List(ctx, dir, after, limit)
	for i, e := range entries {
		entries[i].ETag = fmt.Sprintf("%x", md5.Sum([]byte(e.ETag)))
	}
	return entries, err
}

func TestAuditFindsEachDamageOfEachObject(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.segment(f.count(1))
		f.segment(f.count(1))
		for name, b := range map[string]Bucket{"md5": f.bucket, "kms": kmsBucket{f.bucket}} {
			st := must(NewSite(b, f.Genesis)).Group("shop")
			head := must(st.Head(t.Context()))
			for _, key := range f.bucket.Keys(groupsDir) {
				for _, kind := range backuptest.Damages {
					check(st.Audit(t.Context(), head))
					original, visible := f.get(key), name == "md5" || kind != "changed"
					f.bucket.Damage(key, kind)
					if err := st.Audit(t.Context(), head); visible && asDamage(err) == nil {
						t.Errorf("%s: %s is %s: %v", name, key, kind, err)
					}
					f.replace(key, original)
				}
			}
		}
	})
}

func TestStreamOfEarlierReleaseIsReadAndGetsNewCopy(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.head.Copy.Parts, f.head.own = tally{}, tally{}
		f.segment(f.count(1))
		f.want(newest, 1)
		if at, due := f.head.CopyDue(f.sealer.Edition, time.Hour); !due || !at.IsZero() {
			t.Errorf("a copy is due at %v: %v", at, due)
		}
		f.adopt(f.copy(), true)
		f.wantRestorableFrom(0)
	})
}

func (f *fixture) wantRestorableFrom(n int) {
	f.t.Helper()
	var from time.Time
	err := f.group.Audit(f.t.Context(), f.head)
	for last := f.head; last != nil && err == nil; {
		from, last, err = f.group.Earlier(f.t.Context(), last)
	}
	if err != nil || from.Sub(f.times[n]).Abs() > time.Second {
		f.t.Errorf("the period begins at %v (%v), want %v", from, err, f.times[n])
	}
	f.want(from, n)
}

func TestRestorablePeriodBeginsAfterDamageAndGaps(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		first := f.segment(f.count(1))
		overlapping := f.copy()
		f.segment(f.count(1))
		f.adopt(overlapping, true)
		f.wantRestorableFrom(0)
		f.replace(first, nil)
		f.wantRestorableFrom(2)
		f.count(1)
		f.adopt(f.copy(), false)
		f.wantRestorableFrom(3)
	})
}

func TestDamagedFileIsFoundAndRepaired(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		ctx, data := t.Context(), make([]byte, PartBytes+2*maxHeaderBytes)
		rand.Read(data[PartBytes:])
		d := digest.Sum(data)
		check(f.putFile(d, data))
		for _, kind := range backuptest.Damages {
			f.bucket.Damage(f.bucket.Keys(filesDir)[1], kind)
			if kind != "changed" { // the others also show after a restart
				f.site = must(NewSite(f.bucket, f.Genesis))
			}
			if err := f.site.AuditFile(ctx, must(f.site.ListFiles(ctx)), d, f.sealer.Edition); asDamage(err) == nil {
				t.Errorf("a part is %s: %v", kind, err)
			}
			check(f.putFile(d, data))
			file, _, err := must(Open(ctx, f.bucket, Options{Key: f.Operator})).File(ctx, d)
			check(err)
			if got, err := io.ReadAll(file); err != nil || digest.Sum(got) != d {
				t.Errorf("after a part was %s, the file differs: %v", kind, err)
			}
			file.Close()
		}
	})
}

func TestPartCannotStandInForAnother(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.replace(partKey(f.group.copyDir(f.head.Copy.ID), 0), f.get(partKey(f.group.copyDir(f.copy().ID), 0)))
		_, _, err := f.read(newest)
		wantError(t, err, "it was written as")
	})
}
