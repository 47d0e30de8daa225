package edgeproxy

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
)

// A link that works once is a GET, and is often much slower than the function's other routes.
func TestUnusuallySlowRequestRunsOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := near()
		w.change(func(m *perigee.Manifest) { m.Placement.Prefer = []string{"lhr"} })
		hops := newHops().on("lhr-1", respondsAfter(200*time.Millisecond, 200)).on("fra-1", answers("fra"))
		p := newProxy(t, w, "wdc-1", failing(nil), hops)
		for range 200 {
			send(p, request("GET", "/", nil))
		}

		hops.on("lhr-1", respondsAfter(5*time.Second, 201))
		for _, method := range []string{"GET", "POST"} {
			before := len(hops.tried())
			r := request(method, "/", nil)
			r.Header.Set("Idempotency-Key", "once")
			rec, _ := send(p, r)
			equal(t, "status of "+method, rec.Code, 201)
			equal(t, "runs of "+method, len(hops.tried())-before, 1)
		}
	})
}
