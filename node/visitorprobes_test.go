package node

import (
	"context"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement/ingress"
)

func TestNodeProbesItsGatewayAsAVisitor(t *testing.T) {
	t.Parallel()

	// The server runs outside the bubble, because a goroutine that waits for a connection would stop the fake time.
	var probes atomic.Int32
	gateway := httptest.NewTLSServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.Path == ingress.ProbePath {
			probes.Add(1)
		}
	}))
	defer gateway.Close()

	// A node without peers probes its own gateway, for the host of a function.
	s := newSingle(t)
	s.declare(s.pack("shop", guest("1"), perigee.Policy{}))
	s.gossip.SetRow(func(r *perigee.Row) {
		r.HTTPS = gateway.Listener.Addr().String()
		r.DNS = "127.0.0.1:0" // without a name server, a gateway on localhost is not probed
	})

	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go func() {
			if err := s.probeAsVisitor(ctx); err != nil {
				t.Error(err)
			}
		}()

		time.Sleep(30 * time.Second)
		synctest.Wait()
		if probes.Load() == 0 {
			t.Error("got no probe within 30 seconds")
		}
	})
}
