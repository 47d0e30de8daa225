package diagnosis

import (
	"testing"

	"github.com/perigee-edge/perigee/internal/cluster/peerlink"
)

func TestSlowLinkIsAWarningAndLossAHint(t *testing.T) {
	cluster := threeReplicas()
	cluster.kill("c")

	for name, test := range map[string]struct {
		link peerlink.Quality
		want string
	}{
		"slow without loss": {peerlink.Quality{Peer: "b", Exchanges: 100, Slow: 30}, "warning slow_link"},
		"slow with loss":    {peerlink.Quality{Peer: "b", Slow: 30, PacketsSent: 1000, PacketsLost: 50}, "warning slow_link"},
		"loss alone":        {peerlink.Quality{Peer: "b", Exchanges: 100, PacketsSent: 5000, PacketsLost: 50}, "info packet_loss"},
		"quiet link":        {peerlink.Quality{Peer: "b", Exchanges: 2, Slow: 1, PacketsSent: 50, PacketsLost: 2}, ""},
		"busy link":         {peerlink.Quality{Peer: "b", Exchanges: 1e4, Slow: 9, PacketsSent: 1e6, PacketsLost: 90}, ""},
		"peer is down":      {peerlink.Quality{Peer: "c", Exchanges: 100, Slow: 30}, ""},
	} {
		var s Snapshot
		s.View, s.Links = cluster.View, []peerlink.Quality{test.link}

		got := ""
		for _, p := range s.linkProblems() {
			got += string(p.Severity) + " " + string(p.Kind)
		}
		if got != test.want {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}
