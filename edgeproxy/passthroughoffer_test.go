package edgeproxy

import (
	"context"
	"io"
	"net/http"
	"sync/atomic"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/reqctx"
)

// earlyMesh sends copies of bodies, as peerlink does. The first gateway stays silent after it has got the ClientHello, and
// the first connection to the second one fails.
type earlyMesh struct {
	Hops
	t           *testing.T
	calls       atomic.Int32
	redialEarly bool // the second connection also gets a copy, instead of the original
}

func (m *earlyMesh) RoundTrip(ctx context.Context, to perigee.NodeID, r *http.Request) (*http.Response, perigee.Load, error) {
	lost, _ := r.GetBody()
	hello := make([]byte, 64<<10)
	if n, _ := lost.Read(hello); n == 0 || hello[0] != 22 || !reqctx.IsIdempotent(r) {
		m.t.Errorf("%s with %d early bytes, want a repeatable request with a ClientHello", r.Method, n)
	}
	go io.Copy(io.Discard, lost)
	lost.Close()
	if m.calls.Add(1) == 1 {
		return refuses(to, perigee.RefusedSilent)(r)
	}
	if m.redialEarly {
		r.Body.Close()
		r.Body, _ = r.GetBody()
	}
	return m.Hops.RoundTrip(ctx, to, r)
}

func TestPassthroughSendsClientHelloEarlyAndStillFailsOver(t *testing.T) {
	for _, redialEarly := range []bool{false, true} {
		mesh := &earlyMesh{t: t, redialEarly: redialEarly}
		w := newPassWorld(t, newLocal(greet), func(c *Config) {
			if c.Self == "wdc-1" {
				mesh.Hops, c.Hops = c.Hops, mesh
			}
		})
		resp, _ := do(t, client(t, w.outside, w.ca, false), newRequest(t, "GET", "https://"+testHost+"/", nil))
		equal(t, "status", resp.StatusCode, 200)
		equal(t, "gateways tried", mesh.calls.Load(), 2)
	}
}
