package worker

import (
	"context"
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee/node/billing/usage"
)

const (
	tunnelMeteringInterval = 10 * time.Second // metering interval for an open WebSocket
	tunnelCloseDelay       = 2 * time.Second  // time for the origin's remaining data after the client closes
)

// tunnelWebSocket copies data between the client and the origin after a WebSocket upgrade, until either side closes or ctx is
// canceled. The guest has finished, so only bytes and time are billed. It returns immediately if there was no upgrade.
func (m *meteredWriter) tunnelWebSocket(ctx context.Context, client io.Reader) error {
	if m.upgrade == nil || m.status != http.StatusSwitchingProtocols {
		return nil
	}
	conn := m.upgrade.TakeConn()
	if conn == nil {
		return nil
	}

	closing := sync.OnceFunc(func() { _ = conn.Close() }) // unread data is no longer needed
	defer closing()
	defer context.AfterFunc(ctx, closing)()

	var t tunnelCounters
	var billing sync.WaitGroup
	done := make(chan struct{})
	billing.Go(func() { t.recordUsage(&m.requestUsage, done) })
	defer billing.Wait()
	defer close(done)

	var clientLeft atomic.Bool
	go func() { // exits when the caller closes the client's stream
		_, _ = io.Copy(countingWriter{conn, &t.bytesIn}, client) // the read loop below detects origin errors
		clientLeft.Store(true)
		time.AfterFunc(tunnelCloseDelay, closing)
	}()

	buf := make([]byte, 32<<10)
	for {
		n, err := conn.Read(buf)
		if n > 0 {
			t.bytesOut.Add(int64(n))
			if _, err := m.ResponseWriter.Write(buf[:n]); err != nil {
				return context.Canceled // the client has disconnected
			}
		}

		switch {
		case err == nil:
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case err == io.EOF, clientLeft.Load():
			return nil
		default:
			return err
		}
	}
}

// closeUnusedUpgrade closes an upgraded origin connection that is unused because the guest sent a different response.
func (m *meteredWriter) closeUnusedUpgrade() {
	if m.upgrade == nil {
		return
	}
	if conn := m.upgrade.TakeConn(); conn != nil {
		_ = conn.Close()
	}
}

// tunnelCounters counts the bytes that pass through a tunnel.
type tunnelCounters struct{ bytesIn, bytesOut atomic.Int64 }

// recordUsage records the tunnel's usage periodically and when it closes.
func (t *tunnelCounters) recordUsage(b *requestUsage, done <-chan struct{}) {
	tick := time.NewTicker(tunnelMeteringInterval)
	defer tick.Stop()
	last, in, out := time.Now(), int64(0), int64(0)
	for open := true; open; {
		select {
		case <-tick.C:
		case <-done:
			open = false
		}
		now, i, o := time.Now(), t.bytesIn.Load(), t.bytesOut.Load()
		b.add(&usage.Counts{Wall: uint64(now.Sub(last)), BytesIn: uint64(i - in), BytesOut: uint64(o - out)}, now)
		last, in, out = now, i, o
	}
}

// countingWriter is a Writer that counts bytes.
type countingWriter struct {
	io.Writer
	bytes *atomic.Int64
}

func (c countingWriter) Write(p []byte) (int, error) {
	c.bytes.Add(int64(len(p))) // count first, because the write may close the tunnel
	return c.Writer.Write(p)
}
