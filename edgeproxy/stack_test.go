//go:build amd64 && !race

package edgeproxy

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"unsafe"
)

// See serveClient. Before raising the limit, run `make bench-realtime ONLY=memory`.
func TestGatewayKeepsLittleOnTheStackWhileFunctionRuns(t *testing.T) {
	const limit = 3800
	var bottom uintptr
	local := newLocal(func(http.ResponseWriter, *http.Request) { bottom = stackPosition() })
	p := newProxy(t, newWorld("fra-1"), "fra-1", local, newHops())
	for range 100 {
		top := stackPosition()
		p.ServeHTTP(httptest.NewRecorder(), request("GET", "/", nil))
		if top == stackPosition() && top-bottom <= limit { // a stack that has moved spoils the measurement
			return
		}
	}
	t.Errorf("the frames take %d bytes, want at most %d", stackPosition()-bottom, limit)
}

//go:noinline
func stackPosition() uintptr {
	var here byte
	return uintptr(unsafe.Pointer(&here))
}
