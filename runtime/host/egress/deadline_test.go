package egress

import (
	"io"
	"net/http"
	"testing"
	"time"
)

// slowCallee blocks in a read or a write until its deadline.
type slowCallee struct{ ended chan error }

// ServeFunction applies the deadline as package runtime does.
func (f slowCallee) ServeFunction(_ string, w http.ResponseWriter, r *http.Request) {
	c := http.NewResponseController(w)
	time.AfterFunc(10*time.Millisecond, func() { _ = c.SetReadDeadline(time.Unix(1, 0)) })
	_, err := r.Body.Read(make([]byte, 1))
	f.ended <- err
	time.AfterFunc(10*time.Millisecond, func() { _ = c.SetWriteDeadline(time.Unix(1, 0)) })
	_, err = w.Write(make([]byte, 1<<20))
	f.ended <- err
}

func TestTimeoutUnblocksCalledFunctionThatWaitsForItsCaller(t *testing.T) {
	f := slowCallee{make(chan error, 2)}
	e, err := New(Config{Functions: f})
	if err != nil {
		t.Fatal(err)
	}
	tr, err := e.Transport("caller", []string{"fn:callee"})
	if err != nil {
		t.Fatal(err)
	}
	body, hold := io.Pipe() // the body never arrives
	defer hold.Close()
	r, _ := http.NewRequestWithContext(t.Context(), "POST", "http://callee.internal/", body)
	resp, err := tr.RoundTrip(r)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close() // the body is never read
	for _, what := range []string{"read", "write"} {
		if err := <-f.ended; err == nil {
			t.Errorf("a %s ended well", what)
		}
	}
}
