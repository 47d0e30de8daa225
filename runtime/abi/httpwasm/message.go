package httpwasm

import (
	"log/slog"
	"net/url"

	"github.com/tetratelabs/wazero/api"

	"github.com/perigee-edge/perigee/runtime/abi"
)

// writeStringIfFits writes b at ptr if it is not longer than limit, and returns its length either way.
func (c *Call) writeStringIfFits(mod api.Module, ptr, limit uint64, b string) uint64 {
	if len(b) <= int(uint32(limit)) {
		c.Write(mod, uint32(ptr), []byte(b))
	}
	return uint64(len(b))
}

// requireRequest traps if the guest is still starting and has no request.
func (c *Call) requireRequest(operation string) {
	if c.Phase == abi.Starting {
		c.Trap("%s was called in a start function: there is no request yet", operation)
	}
}

// requireMutableRequest traps if it is too late to modify the request because the next handler has run.
func (c *Call) requireMutableRequest(operation string) {
	c.requireRequest(operation)
	if c.Phase == abi.Responding {
		c.Trap("%s can't modify the request after the next handler has run", operation)
	}
}

// enableFeatures enables features and returns all features that the host supports.
func (c *Call) enableFeatures(_ api.Module, s []uint64) {
	c.features |= uint32(s[0]) & supportedFeatures
	if c.features&featureBufferResponse != 0 && c.Phase != abi.Responding {
		c.Answer.Keep()
	}
	s[0] = supportedFeatures
}

// getConfig returns nothing: Perigee configures guests by their environment.
func (c *Call) getConfig(mod api.Module, s []uint64) { s[0] = 0 }

// toSlogLevel converts an ABI log level, from -1 (debug) to 2 (error). It returns false for other values.
func toSlogLevel(n uint64) (slog.Level, bool) {
	l := int32(n)
	return slog.Level(l) * 4, l >= -1 && l <= 2
}

func (c *Call) logEnabled(_ api.Module, s []uint64) {
	l, ok := toSlogLevel(s[0])
	s[0] = 0
	if ok && c.Log.Enabled(l) {
		s[0] = 1
	}
}

func (c *Call) log(mod api.Module, s []uint64) {
	msg := c.Read(mod, uint32(s[1]), uint32(s[2]))
	if l, ok := toSlogLevel(s[0]); ok {
		c.Log.Line(l, msg)
	}
}

func (c *Call) getMethod(mod api.Module, s []uint64) {
	c.requireRequest("get_method")
	s[0] = c.writeStringIfFits(mod, s[0], s[1], c.Request.Method)
}

func (c *Call) setMethod(mod api.Module, s []uint64) {
	c.requireMutableRequest("set_method")
	method := c.ReadString(mod, uint32(s[0]), uint32(s[1]))
	if !abi.Token(method) {
		c.Trap("%.40q is not a valid HTTP method name", method)
	}
	c.Request.Method = method
}

func (c *Call) getURI(mod api.Module, s []uint64) {
	c.requireRequest("get_uri")
	s[0] = c.writeStringIfFits(mod, s[0], s[1], c.requestURI())
}

// requestURI is the path and query of the request.
func (c *Call) requestURI() string {
	u := *c.Request.URL
	u.Scheme, u.Host, u.User, u.Opaque = "", "", nil, ""
	return u.RequestURI()
}

func (c *Call) setURI(mod api.Module, s []uint64) {
	c.requireMutableRequest("set_uri")
	uri := c.ReadString(mod, uint32(s[0]), uint32(s[1]))
	if uri == "" {
		uri = "/"
	}
	u, err := url.ParseRequestURI(uri)
	if err != nil || u.Scheme != "" || uri[0] != '/' {
		c.Trap("URI %.80q is not an encoded path and query", uri)
	}
	c.Request.URL, c.Request.RequestURI = u, uri
}

func (c *Call) getProtocolVersion(mod api.Module, s []uint64) {
	c.requireRequest("get_protocol_version")
	s[0] = c.writeStringIfFits(mod, s[0], s[1], c.Request.Proto)
}

func (c *Call) getSourceAddr(mod api.Module, s []uint64) {
	c.requireRequest("get_source_addr")
	s[0] = c.writeStringIfFits(mod, s[0], s[1], c.Request.RemoteAddr)
}

func (c *Call) getStatusCode(_ api.Module, s []uint64) {
	c.requireRequest("get_status_code")
	s[0] = uint64(c.Answer.Status())
}

func (c *Call) setStatusCode(_ api.Module, s []uint64) {
	c.requireMutableResponse("set_status_code")
	c.Must(c.Answer.SetStatus(int(uint32(s[0]))))
}

// requireMutableResponse traps if the next handler has already sent the response.
func (c *Call) requireMutableResponse(operation string) {
	c.requireRequest(operation)
	if c.Phase == abi.Responding && c.features&featureBufferResponse == 0 {
		c.Trap("%s can't modify the response after the next handler has run, unless the feature buffer-response is enabled", operation)
	}
}
