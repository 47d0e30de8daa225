package spintoml

import (
	"errors"
	"fmt"
	"strings"

	"github.com/perigee-edge/perigee/internal/manifest/origin"
)

// OutboundRules converts an entry of allowed_outbound_hosts to entries of outbound. exact is false if they allow other
// ports or protocols than Spin would.
func OutboundRules(entry string) (rules []string, exact bool, _ error) {
	scheme, address, ok := strings.Cut(strings.TrimSuffix(strings.TrimSpace(entry), "/"), "://")
	if !ok {
		return nil, false, errors.New("a scheme is missing")
	}
	address, anyPort := strings.CutSuffix(address, ":*")
	host, _, _ := strings.Cut(address, ":")

	schemes := []string{scheme}
	switch {
	case host == "self" || host == "self.alt" || strings.HasSuffix(host, ".spin.internal"):
		return nil, false, errors.New("requests within a Spin application are not supported, but a function can call http://NAME.internal if it lists fn:NAME")
	case scheme != "*" && scheme != "http" && scheme != "https" && scheme != origin.TCP:
		return nil, false, fmt.Errorf("the Spin interface for %s is not supported, but a client library can connect to tcp://HOST:PORT", scheme)
	case host == "*" && scheme == "https":
		return []string{origin.AnyHTTPSHost}, anyPort, nil
	case host == "*" && scheme != origin.TCP:
		return []string{origin.AnyHost}, false, nil
	case scheme == "*":
		schemes = []string{"http", "https"}
		if _, err := origin.ParseRule(origin.TCP + "://" + address); err == nil { // it needs a port
			schemes = append(schemes, origin.TCP)
		}
	}

	for _, scheme := range schemes {
		rule, err := origin.ParseRule(scheme + "://" + address)
		if err != nil {
			return nil, false, err
		}
		rules = append(rules, rule.String())
	}
	return rules, !anyPort, nil
}
