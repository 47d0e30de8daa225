package conn

import (
	"context"
	"net"
	"time"
)

// An HTTP/1 client may upload its entire body before it reads an early response. Closing the connection with unread
// data would send a reset, and the client would lose the response (RFC 9112, section 9.6). These timeouts match nginx's
// lingering close.
const (
	LingerTime  = 30 * time.Second // maximum total duration of a lingering close
	LingerPause = 5 * time.Second  // a lingering close ends if the client sends nothing for this long
)

// lingeringClose half-closes c and discards input until the client closes, a timeout expires or ctx is canceled.
// The caller must close c.
func lingeringClose(ctx context.Context, c net.Conn) {
	if half, ok := c.(interface{ CloseWrite() error }); ok {
		_ = half.CloseWrite() // on failure, Read fails too
	}
	defer context.AfterFunc(ctx, func() { c.Close() })()
	into := make([]byte, 32<<10)
	for end := time.Now().Add(LingerTime); ; {
		until := time.Now().Add(LingerPause)
		if until.After(end) {
			until = end
		}
		_ = c.SetReadDeadline(until) // on failure, Read fails too
		if _, err := c.Read(into); err != nil {
			return
		}
	}
}
