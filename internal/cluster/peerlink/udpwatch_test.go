package peerlink

import (
	"testing"
	"time"

	"github.com/perigee-edge/perigee/internal/test/poll"
)

func TestFallbackEndsOnceUDPWorksWithoutWaitingForBackoff(t *testing.T) {
	m := newMesh(t)
	a, fence, _ := m.fenced("a", func(c *Config) { c.UDPRetryInterval = time.Second })
	m.fenced("b", func(c *Config) { c.UDPRetryInterval = time.Hour })
	fence.up.Store(true)
	hopOK(t, a, "b", request(t, "GET", "http://f/", ""))
	a.tcpFallbacks.mu.Lock()
	for _, q := range a.tcpFallbacks.byAddr {
		q.retryAt = time.Now().Add(time.Hour)
	}
	a.tcpFallbacks.mu.Unlock()
	if on := a.TransportTo("b"); on != "tcp" {
		t.Fatalf("the transport is %q", on)
	}
	fence.up.Store(false)
	poll.Until(t, "UDP is used again", func() bool { return a.TransportTo("b") == "udp" })
}
