package flow

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/http2"
)

// pipeListener hands out the server side of one connection.
type pipeListener struct {
	net.Listener
	conns chan net.Conn
}

func (l pipeListener) Close() error { close(l.conns); return nil }

func (l pipeListener) Accept() (net.Conn, error) {
	if c, ok := <-l.conns; ok {
		return c, nil
	}
	return nil, net.ErrClosed
}

// serve returns a client with one connection to a server that reads as many bytes as the path says, and then stalls.
func serve(t *testing.T, budget *Budget, reads map[string]int64) *http.Client {
	near, far := net.Pipe()
	var protocols http.Protocols
	protocols.SetUnencryptedHTTP2(true)
	server := &http.Server{
		Protocols: &protocols,
		HTTP2:     &http.HTTP2Config{MaxReceiveBufferPerStream: MaxStreamWindow, MaxReceiveBufferPerConnection: MaxConnWindow, MaxReadFrameSize: 16 << 10},
		Handler: http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			if _, err := io.CopyN(io.Discard, r.Body, reads[r.URL.Path]); err == nil {
				<-r.Context().Done()
			}
		}),
	}
	l := pipeListener{conns: make(chan net.Conn, 1)}
	l.conns <- NewHTTP2Conn(far, budget.Open(), false)
	go func() { _ = server.Serve(l) }()
	t.Cleanup(func() {
		_ = server.Close()
		if synctest.Wait(); budget.Used() != 0 {
			t.Errorf("the closed connection keeps %d bytes of the budget", budget.Used())
		}
	})
	return &http.Client{Transport: &http.Transport{
		Protocols: &protocols, MaxConnsPerHost: 1,
		DialContext: func(context.Context, string, string) (net.Conn, error) { return near, nil },
	}}
}

// endless is a request body that counts its bytes, and pauses before each piece.
type endless struct {
	sent  atomic.Int64
	pause time.Duration
}

func (e *endless) Read(p []byte) (int, error) {
	time.Sleep(e.pause)
	e.sent.Add(int64(len(p)))
	return len(p), nil
}

func (e *endless) post(t *testing.T, c *http.Client, path string) *endless {
	r, _ := http.NewRequestWithContext(t.Context(), "POST", "http://f"+path, e)
	go func() { _, _ = c.Do(r) }() // ends with the test
	return e
}

func TestUploadWindowGrowsOnlyForFastClientsWithinTheBudget(t *testing.T) {
	const piece = 16 << 10
	for _, c := range []struct {
		name         string
		budget, read int64
		pause        time.Duration
		least, most  int64
	}{
		{"unread", 64 << 20, 0, time.Millisecond, InitialStreamWindow, InitialStreamWindow},
		{"slow client", 64 << 20, 1 << 20, 300 * time.Millisecond, InitialStreamWindow, InitialStreamWindow},
		{"fast client", 64 << 20, 5 << 20, time.Millisecond, MaxStreamWindow, MaxStreamWindow},
		{"small budget", 3 << 20, 5 << 20, time.Millisecond, 2 << 20, 2 << 20},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				body := (&endless{pause: c.pause}).post(t, serve(t, NewBudget(c.budget), map[string]int64{"/": c.read}), "/")
				time.Sleep(time.Minute)
				if unread := body.sent.Load() - c.read; unread < c.least-piece || unread > c.most+2*piece {
					t.Errorf("the client sent %d bytes beyond what was read, want %d to %d", unread, c.least, c.most)
				}
			})
		})
	}
}

func TestStalledUploadsDoNotBlockTheirConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := serve(t, NewBudget(64<<20), map[string]int64{"/all": 1 << 40})
		for range 20 {
			new(endless).post(t, c, "/stall")
			synctest.Wait()
		}
		c.Timeout = time.Second
		resp, err := c.Post("http://f/all", "", bytes.NewReader(make([]byte, 1<<20)))
		if err != nil {
			t.Fatal(err)
		}
		_ = resp.Body.Close()
	})
}

type recordedConn struct {
	net.Conn
	io.Reader
}

func (c recordedConn) Read(p []byte) (int, error) { return c.Reader.Read(p) }

func TestClientExceedingLoweredHTTP2WindowGetsError(t *testing.T) {
	var sent bytes.Buffer
	framer := http2.NewFramer(&sent, nil)
	for range InitialConnWindow>>14 + 1 {
		_ = framer.WriteData(1, false, make([]byte, 1<<14))
	}
	c := NewHTTP2Conn(recordedConn{Reader: &sent}, NewBudget(0).Open(), true)
	if _, err := io.Copy(io.Discard, c); !errors.Is(err, errWindowExceeded) {
		t.Errorf("got %v", err)
	}
}

// FuzzFrameParser checks that the frames found do not depend on how the bytes are split.
func FuzzFrameParser(f *testing.F) {
	f.Add([]byte("\x00\x00\x04\x08\x00\x00\x00\x00\x01\x00\x00\x10\x00\x00\x00\x01\x00\x01\x00\x00\x00\x01x"), uint8(3))
	f.Fuzz(func(t *testing.T, b []byte, size uint8) {
		find := func(size int) (found []uint32) {
			var r FrameParser
			for piece := range slices.Chunk(b, size) {
				r.Parse(piece, func(f http2.FrameHeader, increment uint32) { found = append(found, f.Length, f.StreamID, increment) })
			}
			return found
		}
		if whole, split := find(len(b)+1), find(int(size)+1); !slices.Equal(whole, split) {
			t.Errorf("found %v in one piece and %v in several", whole, split)
		}
	})
}

func TestFrameParserFindsSameFramesAtAnyChunkSize(t *testing.T) {
	stream := "\x00\x00\x02\x00\x01\x00\x00\x00\x01ab" + "\x00\x00\x00\x04\x00\x00\x00\x00\x00" + "\x00\x00\x08\x06\x00\x00\x00\x00\x0012345678"
	for size := 1; size <= len(stream); size++ {
		var w FrameParser
		var kinds []http2.FrameType
		for at := 0; at < len(stream); at += size {
			w.Parse([]byte(stream[at:min(len(stream), at+size)]), func(f http2.FrameHeader, _ uint32) { kinds = append(kinds, f.Type) })
		}
		if len(kinds) != 3 || kinds[0] != http2.FrameData || kinds[1] != http2.FrameSettings || kinds[2] != http2.FramePing {
			t.Errorf("in pieces of %d: %v", size, kinds)
		}
	}
}
