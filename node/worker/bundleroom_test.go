package worker

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/vfs"
	"github.com/perigee-edge/perigee/internal/test/member"
)

// withRoom gives the node a disk with some bytes beyond the reserve.
func (s *single) withRoom(room perigee.Bytes) {
	fsys := &changingDisk{}
	fsys.free.Store(int64(DefaultReserve + room))
	s.rep.cfg.Disk.Through(func(vfs.FS) vfs.FS { return fsys })
	s.rep.cfg.Disk.Look()
}

func largeRevision(name string, size perigee.Bytes) *perigee.Revision {
	return &perigee.Revision{Manifest: perigee.Manifest{Name: name}, Author: "k1", Bundle: perigee.Digest{1}, Size: size}
}

func TestRefusedBundleAffectsOnlyThePlacementOfLargeBundles(t *testing.T) {
	s := newSingle(t)
	var announced perigee.Bytes
	s.rep.cfg.Disk.NotifyBundleRoom(func(room perigee.Bytes) { announced = room })
	s.withRoom(50 * perigee.MiB)
	needBefore, _ := s.rep.cfg.Disk.Shortage()

	err := s.rep.Room(largeRevision("www", 100*perigee.MiB))
	member.WantErr(t, "a large bundle", err, string(s.rep.cfg.Self().ID), "needs 100MiB", "50MiB is free")
	s.rep.cfg.Disk.Look()
	if need, _ := s.rep.cfg.Disk.Shortage(); need != needBefore || s.rep.cfg.Disk.Full() != nil || announced != 50*perigee.MiB {
		t.Errorf("the shortage went from %d to %d, the disk says %v, and the node announces %s", needBefore, need, s.rep.cfg.Disk.Full(), announced)
	}
	if err := s.rep.Room(largeRevision("fix", 2*perigee.KiB)); err != nil {
		t.Errorf("a small bundle: %v", err)
	}

	s.withRoom(100 * perigee.MiB)
	if announced != 0 {
		t.Errorf("with room, the node still announces %s", announced)
	}
}

func TestRefusedBundleIsNotAdvertisedAsAFullDisk(t *testing.T) {
	s := newSingle(t)
	expect := func(when string, wantFull bool, wantRoom perigee.Bytes) {
		t.Helper()
		if full, room := s.rep.cfg.Disk.Advertised(); full != wantFull || room != wantRoom {
			t.Errorf("%s: full is %t, and the room is %s", when, full, room)
		}
	}

	s.withRoom(50 * perigee.MiB)
	expect("before a refusal", false, 0)

	member.WantErr(t, "a large bundle", s.rep.Room(largeRevision("www", 100*perigee.MiB)), "needs 100MiB")
	s.rep.cfg.Disk.Look()
	expect("after a refusal", false, 50*perigee.MiB)

	s.withRoom(-perigee.MiB)
	expect("within the reserve", true, 50*perigee.MiB)
	s.withRoom(100 * perigee.MiB)
	expect("with room", false, 0)
}

func TestBundleThatFitsOnlyOnceIsCarriedByItsDeploy(t *testing.T) {
	s, rev := newSingle(t), largeRevision("www", 100*perigee.MiB)
	for room, uploads := range map[perigee.Bytes]bool{199: false, 200: true} {
		s.withRoom(room * perigee.MiB)
		offer, err := s.rep.OfferUpload(t.Context(), rev)
		if err != nil || (offer.Node != "") != uploads || s.rep.Room(rev) != nil {
			t.Errorf("%d MiB: offer %+v, error %v, room for the bundle: %v", room, offer, err, s.rep.Room(rev))
		}
	}
}

func TestUploadsGiveWayUnlessTheyAreInUse(t *testing.T) {
	s := newSingle(t)
	for name, idle := range map[string]time.Duration{"abandoned": 2 * abandonedAfter, "running": 2 * abandonedAfter, "waiting": time.Second} {
		upload, unlock, err := s.rep.lockUpload(t.Context(), largeRevision(name, perigee.MiB))
		if err != nil {
			t.Fatal(err)
		}
		if err := s.store.AppendUpload(t.Context(), upload, 0, strings.NewReader("abc")); err != nil {
			t.Fatal(err)
		}
		files, _ := filepath.Glob(filepath.Join(s.dir, "bundles", "*", upload.String()))
		if err := os.Chtimes(files[0], time.Time{}, time.Now().Add(-idle)); err != nil {
			t.Fatal(err)
		}

		if name == "running" {
			t.Cleanup(unlock)
		} else {
			unlock()
		}
	}
	expect := func(when, want string) {
		t.Helper()
		uploads, err := s.store.Uploads()
		var names []string
		for _, u := range uploads {
			names = append(names, u.Function)
		}
		if got := strings.Join(names, " "); got != want || err != nil {
			t.Errorf("%s: the uploads are %q, want %q: %v", when, got, want, err)
		}
	}

	s.rep.DropAbandonedUploads()
	expect("on a short disk", "waiting running")
	s.withRoom(perigee.MiB)
	s.rep.makeRoom(perigee.MiB + 4)
	expect("when a deploy would not fit anyway", "waiting running")
	s.rep.makeRoom(perigee.MiB + 3)
	expect("when a deploy needs the space", "running")
}
