package backup

import (
	"testing"
	"time"

	"github.com/perigee-edge/perigee/internal/cluster/digest"
)

func (f *fixture) wantRivals(want int) {
	f.t.Helper()
	if rivals := must(f.site.Rivals(f.t.Context())); len(rivals) != want {
		f.t.Errorf("epoch %d has the rivals %+v, want %d", f.site.epoch.Number, rivals, want)
	}
}

func TestDrillDoesNotReplaceProductionThatOnlyWroteState(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		drill := addCluster(t, f.bucket, f.Restored(f.Operator))
		drill.wantRivals(0)
		f.segment(f.count(1))
		for _, at := range []time.Time{newest, f.times[1].Add(-time.Minute)} {
			_, _, err := f.read(at)
			wantError(t, err, "until "+formatTime(f.times[1]))
		}
		drill.wantRivals(1)
		f.wantRivals(1)

		check(f.site.Choose(t.Context(), time.Now()))
		f.wantRivals(0)
		f.want(newest, 1)
		heir := addCluster(t, f.bucket, f.Restored(f.Operator))
		heir.segment(heir.count(2))
		f.want(newest, 2)

		drill.writeRecords("fra-1") // the choice does not cover later writes
		heir.wantRivals(1)
		_, _, err := f.read(newest)
		wantError(t, err, "choose one with --fingerprint")
	})
}

func TestEarlierEpochHasWhatItsSuccessorsNeverSaved(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.segment(f.count(1))
		check(f.putFile(digest.Sum(nil), nil))
		last := addCluster(t, f.bucket, f.Restored(f.Operator).Restored(f.Operator))
		check(last.group.delete(t.Context()))
		r := must(Open(t.Context(), f.bucket, Options{Key: f.Operator}))
		if e := must(r.EarlierGroup(t.Context(), "shop")); e == nil || e.Number != 1 || !e.End.Equal(f.times[1]) {
			t.Errorf("the state is in %+v", e)
		}
		if e := must(r.EarlierFile(t.Context(), digest.Sum(nil))); e == nil || e.Number != 1 {
			t.Errorf("the file is in %+v", e)
		}
		if e := must(r.EarlierGroup(t.Context(), "other")); e != nil {
			t.Errorf("an unknown group is in %+v", e)
		}
	})
}

func TestEarlierFingerprintNamesTheLaterEpoch(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.segment(f.count(1))
		time.Sleep(time.Minute)
		heir := addCluster(t, f.bucket, f.Restored(f.Operator))
		heir.segment(heir.count(2))
		first, second := Fingerprint(f.site.epoch.ID), Fingerprint(heir.site.epoch.ID)

		for name, c := range map[string]struct {
			trust, want string
			at          time.Time
			running     []byte
		}{
			"first fingerprint":         {trust: first, want: second},
			"second fingerprint":        {trust: second},
			"a time before the restore": {trust: first, at: f.times[1]},
			"into the restored cluster": {trust: first, running: heir.site.epoch.Raw},
		} {
			r := must(Open(t.Context(), f.bucket, Options{Key: f.Operator, Trust: c.trust, At: c.at}))
			got := ""
			for _, e := range must(r.MissedEpochs(t.Context(), c.running)) {
				got += e.Fingerprint
			}
			if got != c.want {
				t.Errorf("%s: got %q, want %q", name, got, c.want)
			}
		}
	})
}
