package peerlink

import (
	"errors"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quic-go/quic-go/testutils/simnet"

	"github.com/perigee-edge/perigee"
)

// lossyWorld returns a network that can drop the packets that b sends.
type lossyWorld struct {
	*world
	deaf atomic.Bool
}

func (w *lossyWorld) SendPacket(p simnet.Packet) error {
	if w.deaf.Load() && strings.HasPrefix(p.From.String(), "10.0.0.2") {
		return nil
	}
	return w.world.SendPacket(p)
}

// If the worker's accept is lost, the gateway may send the request to another node, so this worker must not start it. A
// request without a body may have run.
func TestWorkerDoesNotRunRequestWithBodyIfItsAcceptReplyIsLost(t *testing.T) {
	for _, c := range []struct {
		name, body string
		code       perigee.RefuseCode
		ran        int32
	}{{"body", "{}", perigee.RefusedUnreachable, 0}, {"no body", "", perigee.RefusedSilent, 1}} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t)
				ow := &lossyWorld{world: w}
				w.net.Router = ow
				var ran atomic.Int32
				a, _ := w.pair(t, func(rw http.ResponseWriter, r *http.Request) {
					ow.deaf.Store(r.URL.Path == "/lost")
					rw.(Responder).Accept(perigee.Load{Slots: 1})
					if r.Context().Err() == nil {
						ran.Add(1) // without reading the body
					}
				})
				ask := func(path string) perigee.RefuseCode {
					r := request(t, "POST", "http://f"+path, c.body)
					r.GetBody = nil // makes it an exchange in two steps
					if c.body == "" {
						r.Body = http.NoBody
					}
					resp, err := a.RoundTripHop("b", r)
					if err != nil {
						var he *perigee.HopError
						if !errors.As(err, &he) {
							t.Fatal(err)
						}
						return he.Code
					}
					_ = resp.Body.Close()
					return ""
				}
				if code := ask("/"); code != "" || ran.Swap(0) != 1 {
					t.Fatalf("a request that arrives: %q", code)
				}
				code := ask("/lost")
				ow.deaf.Store(false)
				time.Sleep(2 * time.Second)
				if code != c.code || ran.Load() != c.ran {
					t.Errorf("the hop says %q, and the guest ran %d times; want %q and %d", code, ran.Load(), c.code, c.ran)
				}
			})
		})
	}
}
