package httpwasm

import (
	"encoding/binary"
	"slices"

	"github.com/tetratelabs/wazero/api"
)

// Extension is the import module for Perigee's additions to the ABI:
//
//	request_head (ptr, limit: i32) -> i32
//	wait_until (answered: i32) -> ()
//
// request_head returns the request line and headers (see requestHead), and traps during startup. wait_until keeps the
// guest running if its client disconnects. If answered is 1, it also finishes the response and discards later writes.
// The guest may then run for another limits.timeout.
const Extension = "perigee_handler"

var extensionFunctions = []hostFunction{
	{"request_head", "ii:i", (*Call).requestHead},
	{WaitUntil, "i:", (*Call).waitUntil},
}

// WaitUntil names the Extension function that lets a guest keep running after its client disconnects.
const WaitUntil = "wait_until"

// waitUntil implements wait_until. See Extension.
func (c *Call) waitUntil(_ api.Module, s []uint64) {
	c.requireRequest(WaitUntil)
	if c.Linger != nil {
		c.Linger(uint32(s[0]) == 1)
	}
}

// requestHead encodes the request without its body and trailers. It always returns the length, but writes the data only
// if it fits in limit. The encoding is a list of strings, each prefixed with a 4-byte little-endian length: method, URI
// (path and query), protocol, source address, and then a name and value for each header value, sorted by canonical
// name. The headers include Host and, for a body, Content-Length or Transfer-Encoding.
func (c *Call) requestHead(mod api.Module, s []uint64) {
	c.requireRequest("request_head")
	c.Answer.Guess = false
	b := slices.Grow(c.requestHeadBuffer[:0], 512) // enough for the headers that the gateway adds
	for _, part := range [...]string{c.Request.Method, c.requestURI(), c.Request.Proto, c.Request.RemoteAddr} {
		b = appendLengthPrefixed(b, part)
	}
	for _, name := range c.headerNames(kindRequestHeader) {
		for _, value := range c.requestHeaderValues(name) {
			b = appendLengthPrefixed(appendLengthPrefixed(b, name), value)
		}
	}
	c.requestHeadBuffer = b
	if len(b) <= int(uint32(s[1])) {
		c.Write(mod, uint32(s[0]), b)
	}
	s[0] = uint64(len(b))
}

func appendLengthPrefixed(b []byte, s string) []byte {
	return append(binary.LittleEndian.AppendUint32(b, uint32(len(s))), s...)
}
