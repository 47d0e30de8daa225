package flow

import (
	"crypto/tls"
	"encoding/binary"
	"errors"
	"net"
	"slices"
	"sync"
	"time"

	"golang.org/x/net/http2"
)

// Receive windows for uploads from clients. Only what exceeds InitialConnWindow counts against a Budget.
const (
	InitialStreamWindow = 256 << 10
	InitialConnWindow   = 1 << 20
	MaxStreamWindow     = 8 << 20 // 400 Mbit/s at 160 ms
	MaxConnWindow       = 32 << 20
)

const (
	// growthPeriod stands in for the round-trip time, which a load balancer would hide. A stream's window doubles when
	// its handler reads half of it within this time.
	growthPeriod = 500 * time.Millisecond

	spareConnWindow = InitialStreamWindow // stays free for further uploads
	maxUploads      = 1000                // tracked per connection; far above the server's stream limit

	defaultHTTP2Window = 65535
)

var errWindowExceeded = errors.New("the client exceeded the HTTP/2 flow control window")

// http2Conn gives an HTTP/2 server, whose windows are fixed, windows that grow on demand. The server runs with the maximum
// windows. http2Conn lowers them in the server's first frames, and later adds WINDOW_UPDATE frames of its own.
type http2Conn struct {
	net.Conn
	account *Account
	in      FrameParser // belongs to the reader

	writeMu       sync.Mutex // held during a write; guards the next three fields
	out           FrameParser
	lowered       bool // the server's initial windows have been replaced
	inHeaderBlock bool // no other frame may be sent now

	mu      sync.Mutex // guards the rest
	window  int64      // size of the connection's window
	credit  int64      // the part of it that holds no unread data
	uploads map[uint32]*upload
	grants  []byte // WINDOW_UPDATE frames that wait to be sent
}

// upload is a stream on which the client may still send.
type upload struct {
	window, unread int64
	since          time.Time
	readSince      int64
}

type http2TLSConn struct {
	*http2Conn
	tlsStater
}

type tlsStater interface{ ConnectionState() tls.ConnectionState }

// NewHTTP2Conn wraps the connection of an HTTP/2 server that is configured with MaxStreamWindow and MaxConnWindow. It
// closes the account when the connection is closed. prefaced means that the client preface has already been read.
func NewHTTP2Conn(c net.Conn, account *Account, prefaced bool) net.Conn {
	h := &http2Conn{
		Conn:    c,
		account: account,
		window:  InitialConnWindow,
		credit:  InitialConnWindow,
		uploads: map[uint32]*upload{},
	}
	if !prefaced {
		h.in.SkipClientPreface()
	}
	if state, ok := c.(tlsStater); ok {
		return http2TLSConn{h, state}
	}
	return h
}

// Read enforces the connection's window, which the server cannot do because it believes in a larger one.
func (c *http2Conn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.mu.Lock()
	defer c.mu.Unlock()
	waiting := len(c.grants) > 0
	c.in.Parse(p[:n], c.received)
	if c.credit < 0 {
		return 0, errWindowExceeded
	}
	if !waiting && len(c.grants) > 0 {
		go func() { _, _ = c.Write(nil) }() // a write may block, and the server's next one reports any error
	}
	return n, err
}

// received handles a frame from the client. The caller must hold mu.
func (c *http2Conn) received(f http2.FrameHeader, _ uint32) {
	if f.Type == http2.FrameData {
		c.credit -= int64(f.Length)
		if c.credit < 0 {
			return
		}
		if u := c.uploads[f.StreamID]; u != nil {
			u.unread += int64(f.Length)
		}
		if c.credit < spareConnWindow { // uploads whose handlers do not read must not block the others
			c.widen(spareConnWindow, c.account.Take)
		}
	}
	switch carriesEnd := f.Type == http2.FrameData || f.Type == http2.FrameHeaders; {
	case f.Type == http2.FrameRSTStream, carriesEnd && f.Flags.Has(http2.FlagDataEndStream):
		delete(c.uploads, f.StreamID)
	case f.Type == http2.FrameHeaders && len(c.uploads) < maxUploads:
		c.uploads[f.StreamID] = &upload{window: InitialStreamWindow, since: time.Now()}
	}
}

// Write sends the server's frames, followed by any pending grants.
func (c *http2Conn) Write(p []byte) (n int, err error) {
	c.writeMu.Lock()
	defer c.writeMu.Unlock()
	initial := !c.lowered
	if initial {
		p = slices.Clone(p)
		c.lowerInitialWindows(p)
	}
	var grants []byte
	c.mu.Lock()
	c.out.Parse(p, func(f http2.FrameHeader, increment uint32) {
		if initial && f.Type == http2.FrameWindowUpdate {
			initial = false // credit includes this one from the start
			return
		}
		c.sent(f, int64(increment))
	})
	if c.lowered && c.out.atBoundary() && !c.inHeaderBlock {
		grants, c.grants = c.grants, nil
	}
	c.mu.Unlock()
	if len(p) > 0 {
		n, err = c.Conn.Write(p)
	}
	if err == nil && len(grants) > 0 {
		_, err = c.Conn.Write(grants)
	}
	return n, err
}

// lowerInitialWindows rewrites the server's SETTINGS and first WINDOW_UPDATE. They precede any response, so the server's
// write buffer never splits them.
func (c *http2Conn) lowerInitialWindows(p []byte) {
	for len(p) >= frameHeaderBytes && !c.lowered {
		f := parseFrameHeader(p)
		payload := p[frameHeaderBytes:min(len(p), frameHeaderBytes+int(f.Length))]
		switch f.Type {
		case http2.FrameSettings:
			for s := payload; len(s) >= 6; s = s[6:] {
				if http2.SettingID(binary.BigEndian.Uint16(s)) == http2.SettingInitialWindowSize {
					binary.BigEndian.PutUint32(s[2:], InitialStreamWindow)
				}
			}
		case http2.FrameWindowUpdate:
			binary.BigEndian.PutUint32(payload, InitialConnWindow-defaultHTTP2Window)
			c.lowered = true
		}
		p = p[frameHeaderBytes+len(payload):]
	}
}

// sent handles a frame from the server, whose window updates show how much the handlers have read. The caller must hold
// mu and writeMu.
func (c *http2Conn) sent(f http2.FrameHeader, increment int64) {
	switch f.Type {
	case http2.FrameHeaders, http2.FrameContinuation, http2.FramePushPromise:
		c.inHeaderBlock = !f.Flags.Has(http2.FlagHeadersEndHeaders)
	case http2.FrameRSTStream:
		delete(c.uploads, f.StreamID)
	case http2.FrameWindowUpdate:
		if f.StreamID == 0 {
			c.credit += increment
		} else if u := c.uploads[f.StreamID]; u != nil {
			u.unread -= increment
			u.readSince += increment
			c.growIfLimiting(f.StreamID, u)
		}
	}
}

// growIfLimiting doubles the window of a stream whose client is fast and whose handler keeps up.
func (c *http2Conn) growIfLimiting(id uint32, u *upload) {
	if u.readSince < u.window/2 {
		return
	}
	now := time.Now()
	limiting := now.Sub(u.since) < growthPeriod && u.unread < u.window/2 && u.window < MaxStreamWindow
	u.since, u.readSince = now, 0
	if !limiting {
		return
	}
	needed := u.window + spareConnWindow
	for _, o := range c.uploads {
		needed += o.window
	}
	if missing := min(needed, MaxConnWindow) - c.window; missing <= 0 || c.widen(missing, c.account.Grow) {
		c.grant(id, u.window)
		u.window *= 2
	}
}

// widen enlarges the connection's window if reserve provides the memory.
func (c *http2Conn) widen(n int64, reserve func(int64) bool) bool {
	if c.window+n > MaxConnWindow || !reserve(n) {
		return false
	}
	c.window += n
	c.credit += n
	c.grant(0, n)
	return true
}

func (c *http2Conn) grant(id uint32, n int64) {
	c.grants = append(c.grants, 0, 0, 4, byte(http2.FrameWindowUpdate), 0)
	c.grants = binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(c.grants, id), uint32(n))
}

// Close closes the connection and its account.
func (c *http2Conn) Close() error {
	c.account.Close()
	return c.Conn.Close()
}
