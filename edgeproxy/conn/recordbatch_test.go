package conn

import (
	"errors"
	"io"
	"net"
	"os"
	"testing"
	"testing/synctest"
	"time"
)

func writeAll(t *testing.T, c *Conn, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if n, err := io.WriteString(c, part); n != len(part) || err != nil {
			t.Fatalf("write %q: %d, %v", part, n, err)
		}
	}
}

// A write during the send is how TLS closes a connection, which must not wait for the client.
func TestBatchIsOneWriteAndLaterRecordsFollowIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		to := pieces{next: make(chan string)}
		c := &Conn{Conn: to}
		c.BeginBatch()
		writeAll(t, c, "two ", "in ", "one")
		go func() {
			if unsent, err := c.EndBatch(nil); unsent != 0 || err != nil {
				t.Errorf("EndBatch: %d, %v", unsent, err)
			}
			_, _ = io.WriteString(c, "direct")
		}()
		synctest.Wait()
		writeAll(t, c, "alert")

		for _, want := range []string{"two in one", "alert", "direct"} {
			equal(t, "write", <-to.next, want)
		}
	})
}

func TestNothingFollowsFailedBatch(t *testing.T) {
	for name, abort := range map[string]error{"timeout": nil, "abort": os.ErrDeadlineExceeded} {
		synctest.Test(t, func(t *testing.T) {
			near, far := net.Pipe()
			defer far.Close()
			c := &Conn{Conn: near}
			_ = c.SetWriteDeadline(time.Now().Add(time.Minute))
			c.BeginBatch()
			writeAll(t, c, "record")
			if unsent, err := c.EndBatch(abort); unsent != len("record") || !errors.Is(err, os.ErrDeadlineExceeded) {
				t.Errorf("%s: %d bytes unsent, %v", name, unsent, err)
			}

			_ = c.SetWriteDeadline(time.Time{})
			if _, err := io.WriteString(c, "next"); !errors.Is(err, os.ErrDeadlineExceeded) {
				t.Errorf("%s: the next write returns %v", name, err)
			}
		})
	}
}

func TestStalledBatchDoesNotGrow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		defer far.Close()
		c := &Conn{Conn: near}
		c.BeginBatch()
		writeAll(t, c, "record")
		go func() { _, _ = c.EndBatch(nil) }()
		synctest.Wait()

		writeAll(t, c, string(make([]byte, maxLateBytes)))
		if _, err := io.WriteString(c, "x"); !errors.Is(err, errTooManyLateRecords) {
			t.Errorf("write: %v", err)
		}
	})
}
