package upload_test

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	mathrand "math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/internal/test/s3test"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/backup"
	"github.com/perigee-edge/perigee/node/backup/backuptest"
	"github.com/perigee-edge/perigee/storage/blob"
	"github.com/perigee-edge/perigee/storage/group"
)

func TestNextPrimaryUploadsWhatItsPredecessorCouldNot(t *testing.T) {
	w, b := newSavedWorld(t, time.Hour, "fra", "ams", "lon")
	first := w.head().Copy.ID
	b.down.Store(true)
	w.put("during the outage", nil)
	w.awaitFailure("out of order")
	w.awaitSleep(true)
	primary := group.LatestPrimary(w.View(), function).Node
	w.stop(primary)
	w.ChangePeer(primary, func(p *perigee.Peer) { p.State = perigee.NodeDead })
	w.put("after the failover", nil)
	b.down.Store(false)
	w.awaitSaved()
	if w.head().Copy.ID != first {
		t.Error("the failover caused a full copy")
	}
}

func TestRestartNeedsNoFullCopyAndLogIsFreedAfterOutage(t *testing.T) {
	w, b := newSavedWorld(t, time.Hour, "fra")
	first := w.head().Copy.ID
	b.down.Store(true)
	w.put("during the outage", nil)
	w.stop("fra")
	w.start("fra")
	w.awaitSleep(true)
	b.down.Store(false)
	w.awaitSaved()
	w.awaitSleep(false)
	if w.head().Copy.ID != first {
		t.Error("the restart caused a full copy")
	}
}

func TestOutageOnFullDiskLeavesNamedGap(t *testing.T) {
	w, b := newSavedWorld(t, time.Hour, "fra")
	w.room.Store(1 << 20)
	b.down.Store(true)
	w.put("during the outage", nil)
	during := time.Now()
	w.awaitFailure("out of order")
	w.awaitSleep(false)
	w.awaitFailure("full copy") // until then, an attempt that has already read the log could succeed
	b.down.Store(false)
	w.awaitSaved()
	if _, err := w.restore(during); err == nil || !strings.Contains(err.Error(), "gap") {
		t.Errorf("a restore within the gap: %v", err)
	}
}

// The two worlds are the sides of a partition, on which each node is the sole voter of a group.
func TestDeposedPrimaryLeavesBackupOfItsSuccessorAlone(t *testing.T) {
	t.Parallel()
	t.Run("conditional", func(t *testing.T) { testDeposedPrimary(t, false) })
	t.Run("unconditional", func(t *testing.T) { testDeposedPrimary(t, true) })
}

func testDeposedPrimary(t *testing.T, unconditional bool) {
	b := backuptest.NewBucket()
	b.Unconditional = unconditional
	old := newWorld(t, b, backuptest.NewCluster(t), "fra")
	old.put("first", nil)
	old.enable(time.Hour)
	old.awaitSaved()
	promoted := newWorld(t, b, old.keys, "ams")
	promoted.replaceGroup("ams")
	promoted.put("promoted", nil)
	promoted.enable(time.Hour)
	for i := range 5 {
		old.put(fmt.Sprint("racing", i), nil)
	}
	promoted.history, old.history = 1, 2
	promoted.awaitSaved()
	old.put("deposed", nil)
	old.awaitForks(1)
	old.awaitSaved()
	promoted.put("later", nil)
	promoted.awaitSaved()

	old.stop("fra")
	promoted.resolve(2)
}

func TestReplacedGroupRemainsAvailableForEarlierTimes(t *testing.T) {
	w, _ := newSavedWorld(t, time.Hour, "fra")
	before := time.Now() // the time of the head may precede the first upload of the records
	want, err := w.restore(before)
	w.must(err)
	w.replaceGroup("fra")
	w.put("second", nil)
	w.awaitSaved()
	if got, err := w.restore(before); got != want || err != nil {
		t.Errorf("the earlier state differs: %v", err)
	}
}

func TestGroupThatIsReplacedDuringOutageLeavesNamedGap(t *testing.T) {
	w, b := newSavedWorld(t, time.Hour, "fra")
	b.down.Store(true)
	w.put("during the outage", nil)
	during := time.Now()
	w.replaceGroup("fra")
	w.stop("fra") // so that the failure is not that of the earlier group
	w.start("fra")
	w.awaitStatus("a failed copy", func(d admin.BackupDestination) bool {
		return len(d.Functions) > 0 && strings.Contains(d.Functions[0].Error, "full copy")
	})
	b.down.Store(false)
	w.awaitSaved()
	if _, err := w.restore(during); err == nil || !strings.Contains(err.Error(), "gap") {
		t.Errorf("a restore to a write that was never saved: %v", err)
	}
}

func TestRetentionDeletesOldCopyOnlyAfterNewOneIsComplete(t *testing.T) {
	w, b := newSavedWorld(t, 5*interval, "fra")
	b.copiesDown.Store(true)
	w.put("second", nil)
	w.awaitStatus("a failed copy", func(d admin.BackupDestination) bool { return strings.Contains(d.Error, "full copy") })
	w.put("third", nil)
	w.awaitSaved()
	old := w.head().Copy.ID
	b.copiesDown.Store(false)
	poll.Within(t, patience, "the old copy to expire", func() bool { return len(b.Keys(old)) == 0 })
	w.awaitSaved()
}

func TestReplacedOperatorKeyGetsNewCopies(t *testing.T) {
	w, b := newSavedWorld(t, time.Hour, "fra")
	w.operator.Store(new(w.keys.NewKey()))
	w.enable(time.Hour)
	w.awaitSaved()
	if _, err := backup.Open(t.Context(), b, backup.Options{Key: w.keys.Operator}); !errors.Is(err, backup.ErrWrongKey) {
		t.Errorf("with the revoked key: %v", err)
	}
}

func TestDisabledDestinationGetsLastRecords(t *testing.T) {
	w, b := newSavedWorld(t, time.Hour, "fra")
	before, settings := len(b.Keys("nodes/fra/log/")), *w.settings.Load()
	settings.Off = true
	w.settings.Store(&settings)
	w.Change(func(*perigee.Desired, *perigee.Observed) {})
	poll.Within(t, patience, "the uploads to stop", func() bool { return len(w.nodes["fra"].Report()) == 0 })
	if len(b.Keys("nodes/fra/log/")) == before {
		t.Error("the backup does not show that it was switched off")
	}
}

func TestDamagedLastSegmentIsFollowedByNewCopy(t *testing.T) {
	w, b := newSavedWorld(t, time.Hour, "fra")
	w.put("second", nil)
	w.awaitSaved()
	w.stop("fra")
	last := b.Keys(function + "/log/")[0]
	w.must(errors.Join(b.Delete(t.Context(), last), b.Create(t.Context(), last, []byte("rotten"))))
	w.start("fra")
	w.awaitSaved()
}

func TestForbiddenDestinationGetsNeitherCodeNorState(t *testing.T) {
	t.Parallel()
	b, american := backuptest.NewBucket(), perigee.Policy{Residency: []string{"wdc"}}
	w := newWorld(t, b, backuptest.NewCluster(t), "wdc")
	w.place(american)
	w.enable(time.Hour)
	w.put("first", nil)
	s := w.awaitStatus("the records", isCurrent)
	if keys := slices.Concat(b.Keys("/groups/"), b.Keys("/files/")); len(keys) > 0 || !slices.Equal(s.Uncovered, []string{function}) {
		t.Errorf("the destination has %q, and the status is %+v", keys, s)
	}
	w.place(perigee.Policy{})
	w.awaitSaved()
	w.place(american)
	_, applied := w.nodes["wdc"].groups.ReplicaOf(w.View(), function).Progress()
	w.put("second", nil)
	w.awaitSleep(false)
	if w.head().Position.Index > applied {
		t.Error("a write was uploaded after the rules had changed")
	}
	w.awaitStatus("the earlier backup to be named", func(d admin.BackupDestination) bool { return d.Functions[0].Stranded })
}

func TestBackupSurvivesFaultsOfRealS3Server(t *testing.T) {
	t.Parallel()
	proxy := s3test.Start(t).Proxy()
	t.Cleanup(proxy.Close)
	bucket, err := blob.OpenBucket("vault", proxy.S3Config)
	if err != nil {
		t.Fatal(err)
	}
	w, value := newWorld(t, bucket, backuptest.NewCluster(t), "fra"), make([]byte, 1<<20)
	rand.Read(value)
	var requests atomic.Int64
	proxy.Inject(func(r *http.Request, body []byte) s3test.Fault {
		if bytes.Contains(body, value[:32]) || bytes.Contains(body, []byte(code)) {
			t.Errorf("%s is not encrypted", r.URL)
		}
		if n := requests.Add(1); n%3 == 0 && strings.Contains(r.URL.String(), "_backup") {
			// With the faults in a fixed cycle, a retry of nine requests could lose the same response forever.
			kind := mathrand.New(mathrand.NewPCG(uint64(n), 0)).IntN(3)
			return []s3test.Fault{s3test.Refuse, s3test.LoseResponse, s3test.CutResponse}[kind]
		}
		return s3test.Pass
	})
	for i := range 10 {
		w.put(fmt.Sprint(i), value)
		if i == 5 {
			w.enable(time.Hour)
		}
	}
	w.awaitSaved()

	proxy.Set(s3test.Hang)
	w.put("while it hangs", nil)
	w.awaitStatus("a lag", func(d admin.BackupDestination) bool { return time.Duration(d.Lag) > 5*interval })
	during := time.Now()
	w.put("later", nil)
	proxy.Set(s3test.Pass)
	proxy.Disconnect()
	w.awaitSaved()
	earlier, errEarlier := w.restore(during)
	latest, err := w.restore(time.Time{})
	if err := errors.Join(errEarlier, err); err != nil || earlier == latest {
		t.Errorf("a restore as of the outage has the later write, or fails: %v", err)
	}
	poll.Within(t, patience, "a time without requests", func() bool {
		before := proxy.Requests.Load()
		time.Sleep(25 * interval)
		return proxy.Requests.Load() == before
	})

	w.enable(5 * interval)
	poll.Within(t, patience, "the first copy to expire", func() bool {
		time.Sleep(5 * interval)
		_, err := w.restore(during)
		return errors.Is(err, backup.ErrNoCopy)
	})
	w.awaitSaved()
}
