package httpwasm

import (
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/tetratelabs/wazero/api"

	"github.com/perigee-edge/perigee/runtime/abi"
)

// Values of the ABI's header kind parameter.
const (
	kindRequestHeader = iota
	kindResponseHeader
	kindRequestTrailer
	kindResponseTrailer
)

// mutableHeaders returns the headers or trailers of the given kind for modification. Those of the request are copied
// first, because the caller owns them.
func (c *Call) mutableHeaders(kind uint64, operation string) *abi.Fields {
	switch uint32(kind) {
	case kindRequestHeader:
		c.requireMutableRequest(operation)
		if !c.headerCopied {
			c.headerCopied, c.requestHeader = true, abi.NewFields(c.Request.Header, c.Limits)
		}
		return &c.requestHeader
	case kindResponseHeader:
		c.requireMutableResponse(operation)
		return c.Answer.Header()
	case kindRequestTrailer:
		c.requireMutableRequest(operation)
		if !c.trailerCopied {
			c.trailerCopied, c.requestTrailer = true, abi.NewFields(c.Request.Trailer, c.Limits)
		}
		return &c.requestTrailer
	case kindResponseTrailer:
		c.requireMutableResponse(operation)
		return c.Answer.Trailer()
	}
	c.Trap("header kind %d is unknown; use 0 to 3", uint32(kind))
	return nil
}

// headerValues returns the values of a header or trailer. Request headers include Host, Content-Length and
// Transfer-Encoding, which net/http stores separately.
func (c *Call) headerValues(kind uint64, name string) []string {
	switch uint32(kind) {
	case kindRequestHeader:
		return c.requestHeaderValues(http.CanonicalHeaderKey(name))
	case kindResponseHeader:
		return c.Answer.Header().Values(name)
	case kindRequestTrailer:
		if c.trailerCopied {
			return c.requestTrailer.Values(name)
		}
		return c.Request.Trailer.Values(name)
	case kindResponseTrailer:
		return c.Answer.Trailer().Values(name)
	}
	c.Trap("header kind %d is unknown; use 0 to 3", uint32(kind))
	return nil
}

func (c *Call) requestHeaderValues(name string) []string {
	r := c.Request
	switch {
	case name == "Host":
		return []string{r.Host}
	case name == "Content-Length" && c.requestDeclaresLength():
		return []string{strconv.FormatInt(r.ContentLength, 10)}
	case name == "Transfer-Encoding" && r.ContentLength < 0:
		return []string{"chunked"}
	case c.headerCopied:
		return c.requestHeader.Values(name)
	}
	return r.Header[name]
}

// requestDeclaresLength reports whether the request's length is known and, if it is zero, worth stating.
func (c *Call) requestDeclaresLength() bool {
	r := c.Request
	return r.ContentLength > 0 || (r.ContentLength == 0 && methodExpectsBody(r.Method))
}

// methodExpectsBody reports whether an empty request with this method carries Content-Length: 0.
func methodExpectsBody(method string) bool {
	return method == http.MethodPost || method == http.MethodPut || method == http.MethodPatch
}

func (c *Call) headerNames(kind uint64) []string {
	var h http.Header
	switch uint32(kind) {
	case kindRequestHeader:
		h = c.Request.Header
		if c.headerCopied {
			h = c.requestHeader.Map()
		}
	case kindResponseHeader:
		return c.Answer.Header().Names()
	case kindRequestTrailer:
		h = c.Request.Trailer
		if c.trailerCopied {
			h = c.requestTrailer.Map()
		}
	case kindResponseTrailer:
		return c.Answer.Trailer().Names()
	default:
		c.Trap("header kind %d is unknown; use 0 to 3", uint32(kind))
	}
	names := make([]string, 0, len(h)+2)
	for name := range h {
		names = append(names, name)
	}
	if uint32(kind) == kindRequestHeader {
		for _, name := range []string{"Host", "Content-Length", "Transfer-Encoding"} {
			if !slices.Contains(names, name) && len(c.requestHeaderValues(name)) > 0 {
				names = append(names, name)
			}
		}
	}
	slices.Sort(names)
	return names
}

// writeStringListIfFits writes a list of NUL-terminated strings to guest memory if their total length does not exceed
// limit. It always returns count<<32 | length.
func (c *Call) writeStringListIfFits(mod api.Module, ptr, limit uint64, list []string) uint64 {
	n := 0
	for _, s := range list {
		n += len(s) + 1
	}
	if n > 0 && n <= int(uint32(limit)) {
		c.Write(mod, uint32(ptr), []byte(strings.Join(list, "\x00")+"\x00"))
	}
	return uint64(len(list))<<32 | uint64(n)
}

func (c *Call) getHeaderNames(mod api.Module, s []uint64) {
	c.requireRequest("get_header_names")
	names := c.headerNames(s[0])
	for i, name := range names {
		names[i] = strings.ToLower(name)
	}
	s[0] = c.writeStringListIfFits(mod, s[1], s[2], names)
}

func (c *Call) getHeaderValues(mod api.Module, s []uint64) {
	c.requireRequest("get_header_values")
	name := c.readHeaderName(mod, s[1], s[2])
	s[0] = c.writeStringListIfFits(mod, s[3], s[4], c.headerValues(s[0], name))
}

func (c *Call) setHeaderValue(mod api.Module, s []uint64) {
	f := c.mutableHeaders(s[0], "set_header_value")
	name, value := c.readHeaderName(mod, s[1], s[2]), c.ReadString(mod, uint32(s[3]), uint32(s[4]))
	if uint32(s[0]) == kindRequestHeader && http.CanonicalHeaderKey(name) == "Host" {
		c.Request.Host = value
		return
	}
	c.Must(f.Set(name, value))
}

func (c *Call) addHeaderValue(mod api.Module, s []uint64) {
	f := c.mutableHeaders(s[0], "add_header_value")
	name, value := c.readHeaderName(mod, s[1], s[2]), c.ReadString(mod, uint32(s[3]), uint32(s[4]))
	c.Must(f.Add(name, value))
}

func (c *Call) removeHeader(mod api.Module, s []uint64) {
	f := c.mutableHeaders(s[0], "remove_header")
	f.Remove(c.readHeaderName(mod, s[1], s[2]))
}

func (c *Call) readHeaderName(mod api.Module, ptr, n uint64) string {
	if uint32(n) == 0 {
		c.Trap("a header name is empty")
	}
	return c.ReadString(mod, uint32(ptr), uint32(n))
}
