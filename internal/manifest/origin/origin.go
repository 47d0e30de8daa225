// Package origin parses outbound destinations: the origins that a function may call or proxy to (Rule), the target of a
// request (FromURL), and an operator's network ranges (Network). It canonicalizes host names, so that the name that is
// checked is also the name that is dialed.
//
// It opens no connections and resolves no names. Package egress checks the resolved addresses.
package origin

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/perigee-edge/perigee"
)

// Function is the scheme for calling another function in the cluster. Its URLs are http://<name>.internal/.
const Function = "fn"

// HTTP2 is the scheme, in both rules and URLs, of origins that use cleartext HTTP/2 (h2c) with prior knowledge.
const HTTP2 = "h2c"

// TCP is the scheme for raw TCP connections, for example to a database. It has no default port.
const TCP = "tcp"

// isCleartextHTTP reports whether scheme is HTTP without TLS.
func isCleartextHTTP(scheme string) bool { return scheme == "http" || scheme == HTTP2 }

// functionHostSuffix is the suffix of the host names that address functions. It is reserved for private use, so no
// public origin has it.
const functionHostSuffix = ".internal"

// maxRuleBytes is the maximum length of a rule, in bytes.
const maxRuleBytes = 1024

// Origin is a connection target: a scheme, a host and a port.
type Origin struct {
	Scheme string // "https", "http", HTTP2, TCP, or Function
	Host   string // function name, canonical IP address, or lowercase ASCII name without a trailing dot
	Port   uint16 // 0 for a Function
}

// Rule is an allowlist entry that matches one origin or all of its subdomains.
type Rule struct {
	Origin
	MatchSubdomains bool // match the subdomains of Host, but not Host itself; without a Host, see IsAnyHost
}

// Entries that allow any public host and port.
const (
	AnyHost      = "*"         // over HTTP or HTTPS
	AnyHTTPSHost = "https://*" // only over HTTPS
)

// AnyTCPHost, followed by a port, allows TCP connections to that port of any public host.
const AnyTCPHost = TCP + "://*:"

// IsAnyHost reports whether the rule is AnyHost, AnyHTTPSHost or AnyTCPHost. Package egress limits these to public
// addresses, whatever else the operator allows.
func (r Rule) IsAnyHost() bool { return r.MatchSubdomains && r.Host == "" }

// ParseRule reads an entry of a manifest: "https://host", "http://host:port", "https://*.host" (one label
// or more in place of "*"), "tcp://host:port", "fn:<name>", AnyHost, AnyHTTPSHost or AnyTCPHost.
func ParseRule(s string) (Rule, error) {
	if len(s) > maxRuleBytes {
		return Rule{}, fmt.Errorf("the origin has %d bytes: use at most %d", len(s), maxRuleBytes)
	}

	switch s {
	case AnyHost:
		return Rule{MatchSubdomains: true}, nil
	case AnyHTTPSHost:
		return Rule{Origin: Origin{Scheme: "https"}, MatchSubdomains: true}, nil
	}
	if port, ok := strings.CutPrefix(s, AnyTCPHost); ok {
		n, err := strconv.ParseUint(port, 10, 16)
		if err != nil || n == 0 {
			return Rule{}, fmt.Errorf("%.80q: invalid port: use 1 to 65535", s)
		}
		return Rule{Origin: Origin{Scheme: TCP, Port: uint16(n)}, MatchSubdomains: true}, nil
	}
	if name, ok := strings.CutPrefix(s, Function+":"); ok {
		if err := perigee.CheckLabel(name); err != nil {
			return Rule{}, fmt.Errorf("%.80q: %w", s, err)
		}
		return Rule{Origin: Origin{Scheme: Function, Host: name}}, nil
	}

	u, err := url.Parse(s)
	switch {
	case err != nil, u.Scheme != "https" && !isCleartextHTTP(u.Scheme) && u.Scheme != TCP, u.Host == "":
		return Rule{}, fmt.Errorf(`invalid origin %.80q: write "https://host", "http://host:port", "tcp://host:port" or "fn:<name>"`, s)
	case u.Path != "" || hasQueryOrFragment(u, s):
		return Rule{}, fmt.Errorf("%.80q has more than scheme, host and port: an origin has no path, not even %q", s, "/")
	}

	below := false
	if rest, ok := strings.CutPrefix(u.Host, "*."); ok {
		below, u.Host = true, rest
	}
	if strings.Contains(u.Host, "*") {
		return Rule{}, fmt.Errorf(`%.80q: a "*" is allowed only as the first label of a host, like "https://*.example.com"; for any public host, write "*", "https://*" or "tcp://*:PORT"`, s)
	}

	o, err := fromURL(u)
	if err != nil {
		return Rule{}, fmt.Errorf("%.80q: %w", s, err)
	}
	if below && !mayFollowWildcard(o) {
		return Rule{}, fmt.Errorf(`%.80q: a "*" must be followed by a domain of two labels or more, like "https://*.example.com"`, s)
	}
	return Rule{Origin: o, MatchSubdomains: below}, nil
}

// hasQueryOrFragment also detects empty ones. An empty fragment shows only in the text from which u was parsed.
func hasQueryOrFragment(u *url.URL, text string) bool {
	return u.RawQuery != "" || u.ForceQuery || u.Fragment != "" || strings.HasSuffix(text, "#")
}

// mayFollowWildcard reports whether the host is a domain of two labels or more.
func mayFollowWildcard(o Origin) bool {
	_, err := netip.ParseAddr(o.Host)
	isAddr := err == nil
	return !isAddr && o.Scheme != Function && strings.Contains(o.Host, ".")
}

// Allows reports whether a request to o falls under the rule.
func (r Rule) Allows(o Origin) bool {
	if r.IsAnyHost() && r.Scheme == TCP {
		// These names are never public, and a container reaches its bindings under the second kind.
		return o.Scheme == TCP && o.Port == r.Port && !o.IsLoopback() && !strings.HasSuffix(o.Host, functionHostSuffix)
	}
	if r.IsAnyHost() {
		return o.Scheme == "https" || (o.Scheme == "http" && r.Scheme == "")
	}
	if r.MatchSubdomains {
		return o.Scheme == r.Scheme && o.Port == r.Port && strings.HasSuffix(o.Host, "."+r.Host)
	}
	return o == r.Origin
}

// Named reports whether a rule allows o that is not one for any host. Only then do the operator's exceptions apply.
func Named(rules []Rule, o Origin) bool {
	return slices.ContainsFunc(rules, func(r Rule) bool { return !r.IsAnyHost() && r.Allows(o) })
}

// FromURL returns the origin of u. It rejects URLs whose host is ambiguous between parsers: those with user information, an
// IPv6 zone or a nonstandard IP address notation.
func FromURL(u *url.URL) (Origin, error) {
	if u.Scheme != "https" && !isCleartextHTTP(u.Scheme) {
		return Origin{}, fmt.Errorf("unsupported scheme %.20q: use https or http", u.Scheme)
	}
	return fromURL(u)
}

// FromTCPAddress returns the TCP origin for "host:port".
func FromTCPAddress(address string) (Origin, error) {
	return fromURL(&url.URL{Scheme: TCP, Host: address})
}

func fromURL(u *url.URL) (Origin, error) {
	switch {
	case u.User != nil:
		return Origin{}, errors.New("the URL has user information before an @: send credentials in a header instead")
	case u.Opaque != "":
		return Origin{}, errors.New("the URL has no host")
	}
	o := Origin{Scheme: u.Scheme, Port: 443}
	if isCleartextHTTP(u.Scheme) {
		o.Port = 80
	} else if u.Scheme == TCP && u.Port() == "" {
		return Origin{}, errors.New(`missing port: write "host:port"`)
	}
	if p := u.Port(); p != "" {
		n, err := strconv.ParseUint(p, 10, 16)
		if err != nil || n == 0 {
			return Origin{}, fmt.Errorf("invalid port %.20q: use 1 to 65535", p)
		}
		o.Port = uint16(n)
	} else if strings.HasSuffix(u.Host, ":") {
		return Origin{}, errors.New("missing port after the colon")
	}
	var err error
	if o.Host, err = canonicalHost(u.Hostname()); err != nil {
		return Origin{}, err
	}
	name, internal := strings.CutSuffix(o.Host, functionHostSuffix)
	switch {
	case !internal, o.Scheme == TCP: // functions only serve HTTP, so a TCP .internal name is a private host
		return o, nil
	case o.Scheme != "http" || o.Port != 80 || perigee.CheckLabel(name) != nil:
		return Origin{}, fmt.Errorf("host %.80q: to call another function, use http://<name>.internal, without a port", o.Host)
	}
	return Origin{Scheme: Function, Host: name}, nil
}

// Addr returns the "host:port" to dial.
func (o Origin) Addr() string { return net.JoinHostPort(o.Host, strconv.Itoa(int(o.Port))) }

// Authority returns the host and port for a URL or Host header, omitting the scheme's default port.
func (o Origin) Authority() string {
	host := o.Host
	if strings.Contains(host, ":") {
		host = "[" + host + "]"
	}
	switch {
	case o.Scheme == Function:
		return host + functionHostSuffix
	case o.Scheme == "https" && o.Port == 443, isCleartextHTTP(o.Scheme) && o.Port == 80:
		return host
	}
	return o.Addr()
}

// String formats the origin in manifest syntax.
func (o Origin) String() string {
	if o.Scheme == Function {
		return Function + ":" + o.Host
	}
	return o.Scheme + "://" + o.Authority()
}

// String formats the rule in manifest syntax.
func (r Rule) String() string {
	switch {
	case r.IsAnyHost() && r.Scheme == "":
		return AnyHost
	case r.IsAnyHost() && r.Scheme == TCP:
		return AnyTCPHost + strconv.Itoa(int(r.Port))
	case r.IsAnyHost():
		return AnyHTTPSHost
	case r.MatchSubdomains:
		return r.Scheme + "://*." + r.Authority()
	}
	return r.Origin.String()
}
