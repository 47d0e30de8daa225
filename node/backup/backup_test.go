package backup

import (
	"bytes"
	"crypto/rand"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/node/backup/backuptest"
)

var newest time.Time

func withFixture(t *testing.T, test func(*testing.T, *fixture)) {
	synctest.Test(t, func(t *testing.T) { test(t, newFixture(t)) })
}

func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want an error with %q", err, text)
	}
}

func TestReadsStateAsOfEachWrite(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.segment(f.count(3))
		early := f.count(1)
		overlapping := f.copy()
		f.segment(append(early, f.count(1)...))
		f.adopt(overlapping, true)
		f.segment(f.count(2))
		for n, at := range f.times {
			f.want(at, n)
			f.want(at.Add(time.Minute), n)
		}
		f.want(newest, 7)
		_, _, err := f.read(f.times[0].Add(-time.Second))
		wantError(t, err, "it begins at "+formatTime(f.times[0]))
	})
}

func TestDamagedSegmentIsNamedWithTheLastGoodTime(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		keys := []string{f.segment(f.count(1)), f.segment(f.count(1)), f.segment(f.count(1))}
		stranger := must(NewSealer(backuptest.NewCluster(t).Node("fra-1"), public(f.Operator), time.Now()))
		for good := 1; good <= 2; good++ {
			key := keys[good]
			original := f.get(key)
			for name, data := range map[string][]byte{
				"missing":        nil,
				"empty":          {},
				"truncated":      original[:len(original)-1],
				"changed header": bytes.Replace(original, []byte(`"time":"2000`), []byte(`"time":"2001`), 1),
				"moved":          f.get(keys[0]),
				"forged":         must(stranger.seal(&must(f.site.parse(key, original)).header, nil)),
			} {
				if data == nil && good == 2 { // that looks like an older backup
					continue
				}
				f.replace(key, data)
				_, _, err := f.read(newest)
				if d := asDamage(err); d == nil || d.Object != key || !d.LastGood.Equal(f.times[good]) {
					t.Errorf("segment %d, %s: %v", good, name, err)
				}
				f.want(f.times[good], good)
			}
			f.replace(key, original)
		}
	})
}

func TestGapIsNamedOnlyForTimesWithinIt(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.segment(f.count(1))
		f.count(2)
		f.adopt(f.copy(), false)
		_, _, err := f.read(f.times[2])
		wantError(t, err, "gap in the backup, which ends at "+formatTime(f.times[3])+": the last good time is "+formatTime(f.times[1]))
		f.want(f.times[1], 1)
		f.want(newest, 3)
	})
}

func TestEarlierCopyStandsInForDamagedOneAndIsKept(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.segment(f.count(1))
		f.adopt(f.copy(), true)
		f.segment(f.count(1))
		part := partKey(f.group.copyDir(f.head.Copy.ID), 0)
		f.replace(part, nil)
		must(f.group.Prune(t.Context(), time.Now()))
		if n, info, err := f.read(newest); n != 2 || err != nil || len(info.Damaged) != 1 || info.Damaged[0].Object != part {
			t.Errorf("read %d, %+v, %v", n, info, err)
		}
		if must(f.group.Head(t.Context())).HasCopy() {
			t.Error("a writer would continue the stream without a new copy")
		}
	})
}

func TestOnlyOneWriterContinuesASegment(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		stale := f.head
		f.segment(f.count(1))
		if _, err := f.group.Append(t.Context(), f.sealer, stale, Segment{}, nil); !errors.Is(err, ErrConflict) {
			t.Errorf("the second writer got %v", err)
		}
		f.want(newest, 1)
	})
}

func TestPruneKeepsThePeriodAndTheNewestCopy(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		for range 3 {
			f.segment(f.count(2))
			f.adopt(f.copy(), true)
		}
		f.segment(f.count(1))
		f.copy() // its upload has not ended with a segment
		if next := must(f.group.Prune(t.Context(), f.times[3])); !next.Equal(f.times[4]) {
			t.Errorf("the next cutoff is %v, want %v", next, f.times[4])
		}
		f.want(f.times[3], 3)
		if _, _, err := f.read(f.times[1]); !errors.Is(err, ErrNoCopy) {
			t.Errorf("before the period: %v", err)
		}
		next := must(f.group.Prune(t.Context(), time.Now().AddDate(50, 0, 0)))
		if left := f.bucket.Keys("/groups/"); len(left) != 4 || !next.IsZero() {
			t.Errorf("%q are left until %v, want two copies and two segments", left, next)
		}
		f.want(newest, 7)
	})
}

func TestCopyFromClockThatIsBehindDoesNotExpireItsPredecessor(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.segment(f.count(1))
		time.Sleep(48 * time.Hour)
		c := f.copy()
		c.Time = f.times[1]
		f.adopt(c, true)
		must(f.group.Prune(t.Context(), time.Now().Add(-time.Hour)))
		f.want(f.times[1], 1)
	})
}

func TestDamagedMarkDoesNotHideHistory(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.replace(f.group.In(2).forkKey(forkBegan), []byte("rotten"))
		_, _, err := f.read(newest)
		wantError(t, err, "choose one with --history")
	})
}

func (f *fixture) putFile(d perigee.Digest, data []byte) error {
	return f.site.PutFile(f.t.Context(), f.sealer, d, func() (io.ReadCloser, int64, error) {
		return io.NopCloser(bytes.NewReader(data)), int64(len(data)), nil
	})
}

func TestFilesOfAnySizeAreReadBack(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		for _, size := range []int{0, PartBytes, PartBytes + 1} {
			data := make([]byte, size)
			rand.Read(data)
			wantError(t, f.putFile(digest.Sum(data), []byte("rotten")), "damaged")
			check(f.putFile(digest.Sum(data), data))
			file, n, err := must(Open(t.Context(), f.bucket, Options{Key: f.Operator})).File(t.Context(), digest.Sum(data))
			if err != nil || n != int64(size) || !bytes.Equal(must(io.ReadAll(file)), data) {
				t.Fatalf("a file of %d bytes differs: %d bytes, %v", size, n, err)
			}
			file.Close()
		}
	})
}

func TestFileWhoseUploadWasInterruptedCountsAsAbsent(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		data := make([]byte, PartBytes+1)
		check(f.putFile(digest.Sum(data), data))
		f.replace(f.bucket.Keys(filesDir)[0], nil)
		for _, want := range []bool{false, true} {
			if must(Open(t.Context(), f.bucket, Options{Key: f.Operator})).HasFile(digest.Sum(data)) != want {
				t.Errorf("HasFile is not %v", want)
			}
			check(f.putFile(digest.Sum(data), data))
		}
	})
}

func TestSweepDeletesOnlyWhatWasUnusedForTheWholePeriod(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		check(f.putFile(digest.Sum(nil), nil))
		for day, used := range []bool{false, false, true, false, false, false} {
			check(f.site.Sweep(t.Context(), Needs{
				Node:  func(perigee.NodeID) bool { return true },
				Group: func(string) bool { return used },
				File:  func(perigee.Digest, string) bool { return used },
			}, time.Now().Add(-36*time.Hour)))
			for _, dir := range []string{groupsDir, filesDir} {
				if left := f.bucket.Keys(dir); (len(left) == 0) != (day == 5) {
					t.Errorf("on day %d, %s has %q", day, dir, left)
				}
			}
			time.Sleep(24 * time.Hour)
		}
	})
}

func TestIsolatedNodeHidesNoRecords(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		time.Sleep(time.Minute)
		revocation := f.Sign(&record.Revoke{Node: "syd-1"})
		f.writeRecords("fra-1", revocation)
		time.Sleep(time.Minute)
		f.writeRecords("syd-1")
		records := must(Open(t.Context(), f.bucket, Options{Key: f.Operator})).Cluster.Records
		if !slices.ContainsFunc(records, func(raw []byte) bool { return bytes.Equal(raw, revocation) }) {
			t.Error("the revocation is missing")
		}
	})
}

func TestClusterOfAnotherKeyNeedsItsFingerprint(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		addCluster(t, f.bucket, backuptest.NewCluster(t))
		f.want(newest, 0)
		if _, err := Open(t.Context(), f.bucket, Options{Key: f.NewKey()}); !errors.Is(err, ErrWrongKey) {
			t.Errorf("with a stranger's key: %v", err)
		}
		planted := addCluster(t, f.bucket, f.Restored(f.NewKey()), f.Operator)
		_, _, err := f.read(newest)
		wantError(t, err, "cannot tell whether the backup is genuine")
		for _, c := range []*fixture{f, planted} {
			r := must(Open(t.Context(), f.bucket, Options{Key: f.Operator, Trust: strings.ToUpper(Fingerprint(record.ID(c.Genesis)))}))
			if !bytes.Equal(r.Cluster.Genesis, c.Genesis) {
				t.Errorf("the fingerprint selects epoch %d", r.Cluster.Epoch)
			}
		}
	})
}

func TestTimeSelectsTheEpochUnlessBothWentOn(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.segment(f.count(1))
		next := addCluster(t, f.bucket, f.Restored(f.Operator))
		next.segment(next.count(2))
		f.want(f.times[1], 1)
		f.want(newest, 2)
		f.writeRecords("fra-1")
		_, _, err := f.read(newest)
		wantError(t, err, "several clusters")
	})
}

func FuzzOnlySignedHeadersAreAccepted(f *testing.F) {
	c := backuptest.NewCluster(f)
	site, h := must(NewSite(nil, c.Genesis)), &header{Key: "key", Size: 5}
	f.Add(must(must(NewSealer(c.Node("fra-1"), public(c.Operator), time.Now())).seal(h, []byte("hello"))))
	f.Fuzz(func(t *testing.T, raw []byte) {
		if o, err := site.parse("key", raw); err == nil && (o.Body != h.Body || o.Size != h.Size) {
			t.Errorf("accepted %+v", o.header)
		}
		if _, _, rest, err := cutCommand(raw); err == nil && len(rest) >= len(raw) {
			t.Error("a command has no bytes")
		}
	})
}
