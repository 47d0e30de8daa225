package domains

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/net/idna"
	"golang.org/x/net/publicsuffix"

	"github.com/perigee-edge/perigee"
)

// This file parses the host names that customers type into forms, and knows which names a function may not
// claim. It does no I/O.

const (
	// maxTextBytes leaves room for the longest name in any script, and bounds the quadratic time of Punycode.
	maxTextBytes = 1024

	remedy = "enter a name such as shop.example.com"
)

// internalSuffixes are the top-level domains that are reserved for special uses, or common in private networks.
var internalSuffixes = []string{"alt", "arpa", "corp", "home", "internal", "intranet", "invalid", "lan", "local", "localdomain", "localhost", "onion", "private", "test"}

// Parse returns a host name in lower case and ASCII, without a trailing dot. Its errors are meant for the person who
// has entered the text.
func Parse(text string) (string, error) {
	if len(text) > maxTextBytes {
		return "", errors.New("the name is too long: a host name has at most 253 characters")
	}

	text = strings.TrimFunc(text, func(r rune) bool { return unicode.IsSpace(r) || r == '\ufeff' })
	if text == "" {
		return "", errors.New("the name is empty: " + remedy)
	}

	host, problem := normalize(text)
	if problem != "" {
		return "", fmt.Errorf("%.80q %s: %s", text, problem, remedy)
	}
	return host, nil
}

func normalize(text string) (host, problem string) {
	_, notAddress := netip.ParseAddr(strings.Trim(text, "[]"))
	switch {
	case notAddress == nil:
		return "", "is an IP address"
	case strings.ContainsAny(text, "/?#"):
		return "", "is a URL"
	case strings.Contains(text, "@"):
		return "", "is an email address"
	case strings.Contains(text, ":"):
		return "", "has a port or a scheme"
	case strings.Contains(text, "*"):
		return "", "is a wildcard"
	}

	// The mapping also turns other scripts' dots and digits into ASCII, so the remaining checks follow it.
	host, err := idna.Lookup.ToASCII(text)
	host = strings.TrimSuffix(host, ".")
	if err != nil || !utf8.ValidString(text) || perigee.CheckHost(host) != nil {
		return "", "is not a valid host name"
	}

	topLevel := host[strings.LastIndexByte(host, '.')+1:]
	suffix, _ := publicsuffix.PublicSuffix(host)
	switch {
	case unicode.IsDigit(rune(topLevel[0])): // browsers read 127.1 and 0x7f.0x1 as addresses
		return "", "ends with a number, like an IP address"
	case slices.Contains(internalSuffixes, topLevel):
		return "", "is an internal name, which cannot have a public certificate"
	case topLevel == host:
		return "", "is not a complete domain"
	case suffix == host:
		return "", "is a public suffix, under which anyone can register a domain"
	}
	return host, ""
}

// Reserved reports whether a host belongs to the registered domain of the cluster or of a route, and returns that
// domain. A wildcard record there may lead any name to the cluster, so DNS proves nothing about such a host.
func Reserved(d *perigee.Desired, host string) (registered string, reserved bool) {
	covers := func(name string) bool {
		registered = Registered(strings.TrimPrefix(name, "*."))
		return host == registered || strings.HasSuffix(host, "."+registered)
	}

	if covers(d.Domain) {
		return registered, true
	}
	for name := range d.Hosts() {
		// A route on a host such as "shop" or "app" must not reserve that top-level domain.
		if suffix, isICANN := publicsuffix.PublicSuffix(name); isICANN && suffix == strings.TrimPrefix(name, "*.") {
			continue
		}
		if covers(name) {
			return registered, true
		}
	}
	return "", false
}

// Registered returns the registered domain of a name. That is name itself if it is a public suffix, as the domain of a
// hosting service can be.
func Registered(name string) string {
	registered, err := publicsuffix.EffectiveTLDPlusOne(name)
	if err != nil {
		return name
	}
	return registered
}

// IsApex reports whether a host is a registered domain, which cannot have a CNAME record.
func IsApex(host string) bool { return Registered(host) == host }
