package object

import (
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
)

// heldBody delivers nothing before a time, in Unix nanoseconds.
type heldBody struct {
	io.ReadCloser
	until *atomic.Int64
}

func (b heldBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	time.Sleep(time.Until(time.Unix(0, b.until.Load())))
	return n, err
}

// After an outage of three seconds, the next retransmission can be three more away.
func TestCallsOutlastShortOutageOfTheirLink(t *testing.T) {
	var until atomic.Int64
	inWorld(t, []perigee.NodeID{"fra", "ams", "par"}, func(w *world) {
		w.Send = func(next http.RoundTripper, r *http.Request) (*http.Response, error) {
			if !strings.HasSuffix(r.URL.Path, "/calls") {
				return next.RoundTrip(r)
			}
			r.Body = heldBody{r.Body, &until}
			resp, err := next.RoundTrip(r)
			if err == nil {
				resp.Body = heldBody{resp.Body, &until}
			}
			return resp, err
		}
	}, func(w *world) {
		var anywhere objectid.Jurisdiction
		stub := room("lobby", anywhere)
		w.check(w.await(w.send("fra", 1, stub, "first")).err)
		w.check(w.await(w.send("ams", 2, stub, "second")).err)

		until.Store(time.Now().Add(6 * time.Second).UnixNano())
		sent := w.send("ams", 2, stub, "third")
		time.Sleep(2 * time.Second)
		queued := w.send("ams", 2, stub, "fourth")
		w.check(w.await(sent).err)
		w.check(w.await(queued).err)
		if sent.ended.UnixNano() < until.Load() {
			w.t.Error("the call did not cross the link")
		}
	})
}
