package group

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/storage/replica"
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
