package backup

import (
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
)

func TestPinnedReaderIgnoresLaterSegmentsButNotDamage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, ctx := newFixture(t), t.Context()
		pin := func() *Reader {
			return must(must(Open(ctx, f.bucket, Options{Key: f.Operator})).Pin(ctx, []string{"shop", "shop@1"}))
		}
		f.segment(f.count(2))
		r := pin()
		last := f.segment(f.count(1))
		db, info, err := r.Group(ctx, "shop", filepath.Join(t.TempDir(), "db"))
		check(err)
		db.Close()
		if !info.Time.Equal(f.times[2]) {
			t.Errorf("the state is from %v, want %v", info.Time, f.times[2])
		}
		f.replace(last, []byte("damaged"))
		if _, _, err := pin().Group(ctx, "shop", filepath.Join(t.TempDir(), "db")); asDamage(err) == nil {
			t.Errorf("with a damaged last segment: %v", err)
		}
	})
}

func TestGroupLagsIfItsPrimaryIsSilentButNotIfItIsIdle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, began := newFixture(t), time.Now()
		f.writeRecords("syd-1")
		time.Sleep(24 * time.Hour)
		f.writeRecords("wdc-1")
		time.Sleep(Heartbeat)
		f.writeRecords("fra-1")
		uploads := must(Open(t.Context(), f.bucket, Options{Key: f.Operator})).Cluster.Uploads
		for primary, want := range map[*perigee.Primary]bool{
			{Node: "fra-1", Since: began}:      false,
			{Node: "wdc-1", Since: began}:      false,
			{Node: "syd-1", Since: began}:      true,
			{Node: "tok-1", Since: began}:      true, // it has never uploaded
			{Node: "tok-1", Since: time.Now()}: false,
		} {
			if _, lags := uploads.Lag("shop", primary); lags != want {
				t.Errorf("with the primary %+v, lags = %v", primary, lags)
			}
		}
	})
}

func TestClockThatWasAheadDoesNotHideLaterWrites(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.segment(f.count(1))
		for range 5 {
			f.head = must(f.group.Append(t.Context(), f.sealer, f.head, Segment{Time: time.Now().Add(48 * time.Hour)}, nil))
		}
		f.segment(f.count(1))
		f.segment(f.count(2))
		f.adopt(f.copy(), true)
		f.segment(f.count(1))
		time.Sleep(72 * time.Hour)
		f.segment(f.count(1))
		for n, at := range f.times {
			f.want(at.Add(time.Minute), n)
		}
	})
}
