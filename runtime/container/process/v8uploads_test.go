package process

import (
	"bytes"
	"io"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
)

func TestUploadsWaitForRoomButNotForSlowClients(t *testing.T) {
	onSmallNode(t, func(t *testing.T, n *smallNode) {
		n.busyContainer("container", 948) // the lanes then hold one and two of the files
		in, file := n.busyProcess("shop", 10), make([]byte, 4<<20)
		m := in.pool.manifest
		m.Limits.Timeout = perigee.DefaultTimeout

		var admitted, refused atomic.Int32
		upload := func(body io.Reader, size int) *exchange {
			w, r := httptest.NewRecorder(), httptest.NewRequestWithContext(t.Context(), http.MethodPut, "/", body)
			x := &exchange{ResponseWriter: w, pool: in.pool}
			x.body.Reader, r.ContentLength = body, int64(size)
			t.Cleanup(x.releaseBody)

			go func() {
				if err := x.receiveBody(in, r); err == nil {
					admitted.Add(1)
				} else if x.explainUpload(in, err) == nil && w.Code == http.StatusServiceUnavailable {
					refused.Add(1)
				}
			}()
			synctest.Wait()
			return x
		}
		expect := func(when string, wantAdmitted, wantRefused int32) {
			time.Sleep(time.Second)
			synctest.Wait()
			if admitted.Load() != wantAdmitted || refused.Load() != wantRefused {
				t.Fatalf("%s: %d admitted and %d refused, want %d and %d", when, admitted.Load(), refused.Load(), wantAdmitted, wantRefused)
			}
		}

		stalled, _ := io.Pipe()
		defer stalled.Close()
		for range 5 {
			upload(stalled, len(file))
		}
		expect("with stalled clients", 1, 0)

		var fast []*exchange
		for range 5 {
			fast = append(fast, upload(bytes.NewReader(file), len(file)))
		}
		expect("with fast clients", 3, 0)

		upload(bytes.NewReader(file[:100]), 100)
		expect("with a small form", 4, 0)

		fast[0].WriteHeader(http.StatusOK)
		expect("after a response", 5, 0)

		io.Copy(io.Discard, &fast[1].body)
		expect("after a body was read", 5, 0)
		n.resize(in, 10)
		expect("after the process has stayed small", 6, 0)

		time.Sleep(time.Duration(perigee.DefaultTimeout))
		expect("after the default timeout, which does not limit waiting", 6, 0)
		time.Sleep(maxUploadWait)
		expect("after a long wait", 6, 1)

		m.Limits.Timeout = perigee.Duration(2 * time.Second)
		upload(bytes.NewReader(file), len(file))
		expect("after half of the function's own timeout", 6, 2)
	})
}
