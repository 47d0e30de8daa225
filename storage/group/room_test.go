package group

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/replica"
)

// peerWithRoom is a member with that many free bytes.
type peerWithRoom int64

func (p peerWithRoom) RoundTrip(r *http.Request) (*http.Response, error) {
	s := &Service{cfg: Config{Room: func() int64 { return int64(p) }}}
	return s.serveRoom(r, perigee.NodeClaims{})
}

func TestLargeWriteNeedsRoomOnEveryMember(t *testing.T) {
	s := &Service{cfg: Config{
		Self:    perigee.NodeClaims{ID: "fra-1"},
		Room:    func() int64 { return 100 << 20 },
		Control: func(perigee.NodeID) http.RoundTripper { return peerWithRoom(50 << 20) },
	}}
	status := replica.Status{Members: []replica.Member{{Node: "fra-1"}, {Node: "ams-1"}}}
	for size, want := range map[int64]string{40: "<nil>", 60: "ams-1 has room for 50 MiB", 200: "fra-1 has room for 100 MiB"} {
		if err := s.CheckRoom(status, size<<20); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%d MiB: %v, want %s", size, err, want)
		}
	}
}

func TestCopiesThatFitOnlyOneByOneDoNotStartTogether(t *testing.T) {
	room := int64(100 << 20)
	s := &Service{cfg: Config{Self: perigee.NodeClaims{ID: "fra-1"}, Room: func() int64 { return room }}}
	first, err := s.ClaimRoom(30 << 20) // twice as much, with the write-ahead log
	if err != nil {
		t.Fatal(err)
	}

	// What has arrived must not count twice.
	arrived, _ := io.Copy(io.Discard, first.Reader(strings.NewReader(strings.Repeat("x", 1<<20))))
	room -= arrived
	if _, err := s.ClaimRoom(30 << 20); err != (NoRoom{Node: "fra-1", Need: 60 << 20, Room: 40 << 20}) {
		t.Errorf("a second copy: %v", err)
	}

	first.Release()
	if _, err := s.ClaimRoom(30 << 20); err != nil {
		t.Errorf("after the first has ended: %v", err)
	}
}

func TestFullPrimaryTakesWritesOnlyWhileItHandsOver(t *testing.T) {
	s := &Service{cfg: Config{Self: perigee.NodeClaims{ID: "a"}, Full: func() error { return errors.New("full") }}}
	for name, c := range map[string]struct {
		target replica.Target
		takes  bool
	}{
		"a voter takes over":    {replica.Target{Leader: "b", Full: []perigee.NodeID{"a"}}, true},
		"it stays":              {replica.Target{Leader: "a", Full: []perigee.NodeID{"a"}}, false},
		"a new node takes over": {replica.Target{Leader: "d", Full: []perigee.NodeID{"a"}}, false},
		"most disks are full":   {replica.Target{Leader: "b", Full: []perigee.NodeID{"a", "c"}}, false},
	} {
		status := replica.Status{Target: c.target}
		for _, id := range []perigee.NodeID{"a", "b", "c"} {
			status.Members = append(status.Members, replica.Member{Node: id, Voter: true, Current: true})
		}
		if err := s.CheckSpace(status); (err == nil) != c.takes {
			t.Errorf("%s: %v", name, err)
		}
	}
}
