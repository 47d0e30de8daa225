package origin

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"

	"golang.org/x/net/idna"
)

// canonicalHost validates a host and returns its canonical form.
func canonicalHost(host string) (string, error) {
	if strings.ContainsAny(host, ":%") {
		a, err := netip.ParseAddr(host)
		if err != nil || a.Zone() != "" {
			return "", fmt.Errorf("invalid host %.80q: expected an IPv6 address without a zone ID", host)
		}
		return a.String(), nil
	}
	for _, c := range []byte(host) {
		if c >= 0x80 {
			ascii, err := idna.Lookup.ToASCII(host)
			if err != nil {
				return "", fmt.Errorf("invalid internationalized host name %.80q: %w", host, err)
			}
			host = ascii
			break
		}
	}
	host = strings.ToLower(strings.TrimSuffix(host, "."))
	if a, err := netip.ParseAddr(host); err == nil {
		return a.String(), nil
	}
	if err := checkDNSName(host); err != nil {
		return "", err
	}
	return host, nil
}

// checkDNSName validates a DNS name. It rejects a numeric last label, because some programs parse such names as IP
// addresses (127.1, 0x7f000001, 2130706433).
func checkDNSName(host string) error {
	if len(host) == 0 || len(host) > 253 {
		return errors.New("the host is empty, or longer than 253 bytes")
	}

	last := ""
	for label := range strings.SplitSeq(host, ".") {
		if len(label) == 0 || len(label) > 63 {
			return fmt.Errorf("host %.80q has a label that is empty or longer than 63 bytes", host)
		}
		for _, c := range []byte(label) {
			alphanumeric := ('a' <= c && c <= 'z') || ('0' <= c && c <= '9')
			if !alphanumeric && c != '-' && c != '_' {
				return fmt.Errorf("host %.80q contains %q: use letters, digits, '-' and '.'", host, c)
			}
		}
		last = label
	}

	if strings.Trim(last, "0123456789") == "" || (strings.HasPrefix(last, "0x") && strings.Trim(last[2:], "0123456789abcdef") == "") {
		return fmt.Errorf("host %.80q ends in a number but is not a valid IP address: use dotted decimal, such as 192.0.2.1", host)
	}
	return nil
}
