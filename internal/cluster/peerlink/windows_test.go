package peerlink

import (
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
)

// quic-go discovers the MTU only on real sockets, so the simulated network cannot show this.
func TestNoConnectionDiscoversThePathMTU(t *testing.T) {
	l, _ := newMesh(t).node("a", nil)
	outbound := l.outboundQUICConfig(poolKey{proto: protoPeer, node: "b"})
	if !outbound.DisablePathMTUDiscovery || !l.laneConfig(true, nil).DisablePathMTUDiscovery {
		t.Error("a connection would hang when its path's MTU shrinks")
	}
	if outbound.InitialPacketSize != 0 {
		t.Error("handshakes would fail on an interface with an MTU of 1,280")
	}
}

func TestTrafficRecoversWhenFullPacketsStopFitting(t *testing.T) {
	for _, perSecond := range []int{1, 20} {
		t.Run(strconv.Itoa(perSecond), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWAN(t)
				a, _ := w.start("a")
				w.start("b", servesBytes)
				pages := traffic{perSecond: perSecond, down: 12_000}
				pages.run(a, 2*time.Second)

				const payload = 1280 - 28 // less the IPv4 and UDP headers
				w.locked(func() { w.drop = func(_ perigee.NodeID, size int) bool { return size > payload } })
				pages.run(a, 10*time.Second)
				times, failed := pages.run(a, 3*time.Second)
				expectMedian(t, times, failed, 2*roundTrip)
			})
		})
	}
}
