package cgi

import (
	"maps"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/perigee-edge/perigee"
)

// metaVariables lists the CGI variables that are set from the request, apart from HTTP_*.
var metaVariables = []string{
	"AUTH_TYPE", "CONTENT_LENGTH", "CONTENT_TYPE", "GATEWAY_INTERFACE", "HTTPS", "PATH_INFO", "PATH_TRANSLATED", "QUERY_STRING",
	"REMOTE_ADDR", "REMOTE_HOST", "REMOTE_IDENT", "REMOTE_PORT", "REMOTE_USER", "REQUEST_METHOD", "REQUEST_URI", "SCRIPT_NAME",
	"SERVER_NAME", "SERVER_PORT", "SERVER_PROTOCOL", "SERVER_SOFTWARE",
}

// Reserved reports whether name is a CGI meta-variable. A function's environment cannot set these, because the program
// would mistake them for request data.
func Reserved(name string) bool {
	return strings.HasPrefix(name, "HTTP_") || slices.Contains(metaVariables, name)
}

// Env returns the program's environment as NAME=value strings: the unreserved variables of base in sorted order,
// followed by the request's meta-variables (RFC 3875, section 4.1).
//
// Headers become HTTP_* variables, with repeated values joined. Content-Type and Content-Length have their own
// variables. Proxy is omitted, because programs treat HTTP_PROXY as configuration (httpoxy). Names with characters
// other than letters, digits and '-' are omitted, so that X_Forwarded_For cannot spoof X-Forwarded-For. Authorization
// is included despite the RFC's advice, because the program has to check it and no other user can read its environment.
//
// CONTENT_LENGTH is unset if the body is empty, or its length is unknown. PATH_INFO, the only value that can contain
// a NUL byte, is truncated there.
func (c *Call) Env(base map[string]string) []string {
	r := c.Request
	env := make([]string, 0, len(base)+len(r.Header)+20) // 20 is room for the meta-variables
	for _, name := range slices.Sorted(maps.Keys(base)) {
		if !Reserved(name) {
			env = append(env, name+"="+base[name])
		}
	}
	set := func(name, value string) { env = append(env, name+"="+value) }

	secure := r.TLS != nil
	if p := r.Header.Get("X-Forwarded-Proto"); p != "" { // set by the gateway that terminated TLS
		secure = p == "https"
	}
	host, port := splitHost(r.Host, secure)
	pathInfo, _, _ := strings.Cut(r.URL.Path, "\x00")

	set("GATEWAY_INTERFACE", "CGI/1.1")
	set("SERVER_SOFTWARE", "Perigee/"+perigee.Version)
	set("SERVER_NAME", host)
	set("SERVER_PORT", port)
	set("SERVER_PROTOCOL", protocolOrDefault(r.Proto))
	set("REQUEST_METHOD", methodOrDefault(r.Method))
	set("REQUEST_URI", requestURI(r))
	set("SCRIPT_NAME", "") // the program is at the root, so the whole path is PATH_INFO
	set("PATH_INFO", pathInfo)
	set("QUERY_STRING", r.URL.RawQuery)

	addr, remotePort := splitRemoteAddr(r.RemoteAddr)
	set("REMOTE_ADDR", addr)
	set("REMOTE_HOST", addr)
	if remotePort != "" {
		set("REMOTE_PORT", remotePort)
	}
	if secure {
		set("HTTPS", "on")
	}

	if r.ContentLength > 0 {
		set("CONTENT_LENGTH", strconv.FormatInt(r.ContentLength, 10))
	}
	if t := r.Header.Get("Content-Type"); t != "" {
		set("CONTENT_TYPE", t)
	}
	if r.Host != "" {
		set("HTTP_HOST", r.Host)
	}

	for _, name := range slices.Sorted(maps.Keys(r.Header)) {
		if v, ok := envNameForHeader(name); ok {
			separator := ", "
			if v == "HTTP_COOKIE" {
				separator = "; "
			}
			set(v, strings.Join(r.Header[name], separator))
		}
	}
	return env
}

// envNameForHeader returns the environment variable for a header, or false if the header is omitted.
func envNameForHeader(field string) (string, bool) {
	b := make([]byte, 0, len("HTTP_")+len(field))
	b = append(b, "HTTP_"...)
	for _, c := range []byte(field) {
		switch {
		case c >= 'a' && c <= 'z':
			c -= 'a' - 'A'
		case c == '-':
			c = '_'
		case c >= 'A' && c <= 'Z', c >= '0' && c <= '9':
		default:
			return "", false
		}
		b = append(b, c)
	}

	switch v := string(b); v {
	case "HTTP_", "HTTP_PROXY", "HTTP_CONTENT_TYPE", "HTTP_CONTENT_LENGTH", "HTTP_HOST":
		return "", false
	default:
		return v, true
	}
}

// splitHost splits a Host header, using the scheme's default port if it has none.
func splitHost(host string, secure bool) (name, port string) {
	port = "80"
	if secure {
		port = "443"
	}
	name = host
	if i := strings.LastIndexByte(host, ':'); i >= 0 && !strings.HasSuffix(host, "]") { // the colons of an IPv6 address are in brackets
		name = host[:i]
		if host[i+1:] != "" {
			port = host[i+1:]
		}
	}
	if name == "" {
		name = "localhost"
	}
	return name, port
}

// splitRemoteAddr splits a client address. Port 0 means unknown and is returned as "".
func splitRemoteAddr(addr string) (host, port string) {
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return addr, ""
	}
	if port == "0" {
		port = ""
	}
	host, _, _ = strings.Cut(host, "%") // an IPv6 zone is meaningless to the guest
	return host, port
}

func requestURI(r *http.Request) string {
	u := *r.URL
	u.Scheme, u.Host, u.User, u.Opaque = "", "", nil, ""
	return u.RequestURI()
}

// protocolOrDefault and methodOrDefault supply defaults for requests that were constructed in code.
func protocolOrDefault(p string) string {
	if p == "" {
		return "HTTP/1.1"
	}
	return p
}

func methodOrDefault(m string) string {
	if m == "" {
		return http.MethodGet
	}
	return m
}
