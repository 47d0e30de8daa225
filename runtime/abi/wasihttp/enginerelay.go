package wasihttp

import (
	"net/http"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/runtime/host/hostcall"
)

// A program that returns a fetched response waits for each chunk, and waiting normally flushes. A gateway takes a flushed body for
// a stream, which it compresses again for every client. So the chunks of a file are flushed only if the next one is this late.
const (
	ownFileFlushDelay      = 10 * time.Second // the node reads it from the bundle
	internalFileFlushDelay = 10 * time.Millisecond
)

// relayFlushDelay returns the delay for a response from a host, which is 0 unless it is a file from within the cluster.
func relayFlushDelay(host string, resp *http.Response) time.Duration {
	switch {
	case !strings.HasSuffix(host, ".internal") || !looksLikeFile(resp):
		return 0
	case host == "files.assets.internal":
		return ownFileFlushDelay
	}
	return internalFileFlushDelay
}

func looksLikeFile(resp *http.Response) bool {
	return resp.ContentLength > 0 && resp.Header["Etag"] != nil && resp.Header["Last-Modified"] != nil
}

// relayChunk sends the client a chunk that was read from s.
func (c *Call) relayChunk(s *asyncBodyReader, chunk []byte) {
	c.Pay(len(chunk))
	c.writeResponse(chunk)
	s.recycle(chunk)
	if s.flushDelay > 0 {
		c.jsClientExchange.flushAt = time.Now().Add(s.flushDelay)
	}
}

// relayUntilEnd returns the event of a program that waits to relay the next chunk. The event relays the chunks itself, because a
// turn of the program's event loop costs more than a chunk. It occurs when http.read has something else to report.
func (c *Call) relayUntilEnd(s *asyncBodyReader) hostcall.Event {
	readable := hostEventOf(s.ready)
	return func() <-chan struct{} {
		if wake := readable(); wake != nil {
			return wake
		}
		if !s.relays || len(s.buf) == 0 || c.responseBody.isComplete() || c.Answer.Left() {
			return nil
		}

		chunk, err := s.read(c, maxChunkBytes)
		if err != nil {
			s.buf, s.err = nil, err
			return nil
		}
		c.relayChunk(s, chunk)
		return readable()
	}
}

// flushIsDelayed reports whether the next chunk of a relayed file is still expected in time.
func (c *Call) flushIsDelayed() bool {
	at := c.jsClientExchange.flushAt
	return !at.IsZero() && !c.responseBody.isComplete() && time.Now().Before(at)
}
