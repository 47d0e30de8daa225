//go:build linux && amd64

package wear

import (
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/coder/websocket"
)

// largeBody does not compress, and is large enough to move to a lane between nodes.
var largeBody = func() []byte {
	b := make([]byte, 600<<10)
	rand.NewChaCha8([32]byte{}).Read(b)
	return b
}()

// origin is the server behind the proxy function, and the API that the guests call.
type origin struct {
	*httptest.Server
	waiting chan struct{} // receives a value for each request to /wait
}

func startOrigin(t *testing.T) *origin {
	o := &origin{waiting: make(chan struct{})}
	mux := http.NewServeMux()
	mux.HandleFunc("/", func(_ http.ResponseWriter, r *http.Request) { io.Copy(io.Discard, r.Body) })
	mux.HandleFunc("/download/", func(w http.ResponseWriter, _ *http.Request) { w.Write(largeBody) })
	mux.HandleFunc("/wait/", o.serveWait)
	mux.HandleFunc("/events/", serveEvents)
	mux.HandleFunc("/endless/", serveEndless)
	mux.HandleFunc("/broken/", serveBroken)
	mux.HandleFunc("/socket/", serveEcho)

	o.Server = httptest.NewServer(mux)
	t.Cleanup(func() {
		o.CloseClientConnections()
		o.Close()
	})
	return o
}

func (o *origin) serveWait(_ http.ResponseWriter, r *http.Request) {
	select {
	case o.waiting <- struct{}{}:
		<-r.Context().Done()
	case <-r.Context().Done():
	}
}

func serveEvents(w http.ResponseWriter, _ *http.Request) {
	io.WriteString(w, "data: [DONE]\n\n")
	http.NewResponseController(w).Flush()
	time.Sleep(10 * time.Millisecond) // so that the end of the body arrives separately
}

func serveEndless(w http.ResponseWriter, r *http.Request) {
	for r.Context().Err() == nil {
		w.Write(largeBody[:2000])
		http.NewResponseController(w).Flush()
		time.Sleep(50 * time.Millisecond)
	}
}

func serveBroken(w http.ResponseWriter, _ *http.Request) {
	w.Write(largeBody)
	panic(http.ErrAbortHandler)
}

func serveEcho(w http.ResponseWriter, r *http.Request) {
	socket, err := websocket.Accept(w, r, nil)
	if err != nil {
		return
	}
	defer socket.CloseNow()

	for {
		kind, message, err := socket.Read(r.Context())
		if err != nil || socket.Write(r.Context(), kind, message) != nil {
			return
		}
	}
}
