package conn

import (
	"errors"
	"io"
	"net"
	"os"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// pieces is a connection that accepts one whole write each time the test asks for it.
type pieces struct {
	net.Conn
	next chan string
}

func (p pieces) Write(b []byte) (int, error)      { p.next <- string(b); return len(b), nil }
func (p pieces) SetWriteDeadline(time.Time) error { return nil }

// Writes that arrive while another write is in progress are sent together.
func TestBatchWriterCoalescesPendingWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		to := pieces{next: make(chan string)}
		g := newBatchWriter(to, time.Minute)
		for _, part := range []string{"alone", "two ", "in ", "one"} {
			if _, err := g.Write([]byte(part)); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
		}
		closed := make(chan error)
		go func() { closed <- g.Close() }()
		equal(t, "first", <-to.next, "alone")
		equal(t, "second", <-to.next, "two in one")
		if err := <-closed; err != nil {
			t.Error(err)
		}
		if _, err := g.Write([]byte("late")); !errors.Is(err, net.ErrClosed) {
			t.Errorf("write after close: %v", err)
		}
	})
}

// Large queues come from a pool, so one that is released too early would carry another connection's bytes.
func TestBatchWritersKeepTheirDataApart(t *testing.T) {
	var connections sync.WaitGroup
	for _, letter := range []string{"a", "b", "c", "d"} {
		near, far := net.Pipe()
		g := newBatchWriter(near, time.Minute)
		var parts []string
		for range 50 {
			for _, size := range []int{9, maxIdleBufferBytes, maxBatchBytes + 1} {
				parts = append(parts, strings.Repeat(letter, size-1)+".")
			}
		}

		connections.Go(func() {
			defer near.Close()
			defer g.Close()
			for _, part := range parts {
				_, _ = io.WriteString(g, part) // the reader notices a failure
			}
		})
		connections.Go(func() {
			if got, err := io.ReadAll(far); err != nil || string(got) != strings.Join(parts, "") {
				t.Errorf("connection %s got other data: %d bytes, %v", letter, len(got), err)
			}
		})
	}
	connections.Wait()
}

// A large write to a client that does not read must block, and fail after the stall timeout.
func TestBatchWriterBoundsBufferAndTimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		defer far.Close()
		g := newBatchWriter(near, time.Minute)
		defer g.Close()
		began := time.Now()
		n, err := g.Write(make([]byte, 1<<20))
		if !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("write: %v", err)
		}
		equal(t, "bytes held", n <= 2*maxBatchBytes, true)
		equal(t, "wait", time.Since(began), time.Minute)
	})
}

// The data is larger than the writer's buffer, and the client reads it in small parts.
func TestBatchWriterDeliversAllToSlowReader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		g := newBatchWriter(near, time.Minute)
		want := strings.Repeat("0123456789abcdef", 20000)
		go func() {
			if _, err := io.WriteString(g, want); err != nil {
				t.Error(err)
			}
			_ = g.Close()
			near.Close()
		}()
		var got strings.Builder
		for part := make([]byte, 1000); ; {
			n, err := far.Read(part)
			got.Write(part[:n])
			if err != nil {
				break
			}
			time.Sleep(time.Second)
		}
		equal(t, "what came", got.String() == want, true)
	})
}

// The client does not read, so the write is still pending when the connection fails.
func TestBatchWriterAbortsPendingWritesWhenConnectionFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		defer far.Close()
		g := newBatchWriter(near, time.Minute)
		_, _ = io.WriteString(g, "for nobody")
		synctest.Wait()
		began := time.Now()
		g.fail(errFrameBudgetExhausted)
		_ = g.Close()
		equal(t, "wait", time.Since(began), 0)
		if _, err := io.WriteString(g, "more"); !errors.Is(err, errFrameBudgetExhausted) {
			t.Errorf("write: %v", err)
		}
		near.Close()
	})
}
