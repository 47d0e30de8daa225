package edgeproxy

import (
	"errors"
	"strings"

	"github.com/perigee-edge/perigee"
)

var errNoHost = errors.New("the request has no host")

// canonicalHost converts a Host header or SNI name to the form used in routes: lower case, without a port or trailing
// dot. It does not validate labels, since an invalid name matches no route.
func canonicalHost(s string) string {
	s, _ = cutPort(s)
	s = strings.TrimSuffix(s, ".")
	for i := range len(s) {
		if c := s[i]; c >= 'A' && c <= 'Z' {
			return lowerASCII(s)
		}
	}
	return s
}

// cutPort splits a Host header into its host and its port, which is "" if there is none.
func cutPort(s string) (host, port string) {
	if host, port, ok := strings.CutLast(s, ":"); ok && allDigits(port) {
		return host, port
	}
	return s, ""
}

func allDigits(s string) bool {
	for i := range len(s) {
		if !isDigit(s[i]) {
			return false
		}
	}
	return true
}

// lowerASCII lowercases only ASCII letters, so that distinct names cannot collide.
func lowerASCII(s string) string {
	b := []byte(s)
	for i, c := range b {
		if c >= 'A' && c <= 'Z' {
			b[i] = c + 'a' - 'A'
		}
	}
	return string(b)
}

// checkHost validates a canonical host that matched no route. It accepts IPv6 literals, which are legitimate in a Host
// header.
func checkHost(host string) error {
	if host == "" {
		return errNoHost
	}
	if strings.HasPrefix(host, "[") && strings.HasSuffix(host, "]") {
		return nil
	}
	return perigee.CheckHost(host)
}

func isDigit(c byte) bool { return c >= '0' && c <= '9' }
