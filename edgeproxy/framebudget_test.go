package edgeproxy

import (
	"io"
	"net/http"
	"testing"
	"time"

	"golang.org/x/net/http2"
)

// The client uploads a body one byte at a time, and downloads a long response with a window update for each part. Both
// need far more frames than the budget allows for frames that do no useful work.
func TestHTTP2FloodLimitAllowsLegitimateSmallFrames(t *testing.T) {
	const parts, answers = 4800, 600 // the budget allows 300 frames that do no useful work
	ca, got := newCA(t), make(chan struct{})
	p := newProxy(t, newWorld("fra-1"), "fra-1", newLocal(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet {
			for range answers {
				_, _ = io.WriteString(w, "part")
			}
			return
		}
		for {
			if _, err := r.Body.Read(make([]byte, 1)); err != nil {
				return
			}
			select {
			case got <- struct{}{}:
			case <-r.Context().Done():
				return
			}
		}
	}), newHops(), withTLS(t, ca), quiet)
	run(t, p)

	c := dialH2(t, p, ca, true)
	_ = c.conn.SetDeadline(time.Now().Add(5 * time.Minute)) // enough for thousands of round trips on a slow machine
	post := append([]byte{0x83}, c.head[1:]...)             // POST has an entry in the static table, as GET has
	if err := c.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: post, EndHeaders: true}); err != nil {
		t.Fatal(err)
	}
	for i := range parts {
		if err := c.WriteData(1, false, []byte("a")); err != nil {
			t.Fatalf("part %d: %v", i, err)
		}
		select {
		case <-got:
		case <-c.ended:
			t.Fatalf("the connection ended after %d parts of a body", i)
		case <-time.After(time.Minute):
			t.Fatalf("part %d of a body was not read", i)
		}
	}

	c = dialH2(t, p, ca, false)
	_ = c.conn.SetDeadline(time.Now().Add(5 * time.Minute))
	if err := c.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: c.head, EndHeaders: true, EndStream: true}); err != nil {
		t.Fatal(err)
	}
	for n := 0; n < answers; {
		f, err := c.ReadFrame()
		if err != nil {
			t.Fatalf("after %d parts: %v", n, err)
		}
		if f.Header().Type != http2.FrameData {
			continue
		}
		for range 2 {
			if err := c.WriteWindowUpdate(f.Header().StreamID&uint32(n%2), 4); err != nil {
				t.Fatalf("after %d parts: %v", n, err)
			}
		}
		n++
	}
}
