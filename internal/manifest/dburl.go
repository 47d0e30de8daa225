package manifest

import (
	"cmp"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/origin"
)

// This file compares the database URLs in a function's variables with its outbound rules. It does no I/O, and its
// results never contain more of a URL than a host and a port.

// defaultPorts has the schemes of database URLs, without a driver's name as in postgresql+psycopg.
var defaultPorts = map[string]string{
	"postgres": "5432", "postgresql": "5432", "postgis": "5432",
	"mysql": "3306", "mysql2": "3306", "mariadb": "3306",
	"mssql": "1433", "sqlserver": "1433",
	"redis": "6379", "rediss": "6379", "valkey": "6379", "valkeys": "6379",
	"mongodb": "27017",
	"amqp":    "5672", "amqps": "5671",
	"libsql": "443",
}

// MissingDatabaseRules maps the name of each value that is the URL of an unreachable database to the rules that m lacks for it. The
// list is empty if the host cannot be told from the credentials.
func MissingDatabaseRules(m *perigee.Manifest, values map[string]string) map[string][]string {
	allowed := outsideRules(m)
	missing := map[string][]string{}
	for name, value := range values {
		needed, ok := parse(value)
		if !ok {
			continue
		}
		if len(needed) == 0 && !slices.ContainsFunc(allowed, func(r origin.Rule) bool { return r.Scheme == origin.TCP }) {
			missing[name] = []string{}
		}

		for _, rule := range needed {
			staysInContainer := m.Container != nil && rule.IsLoopback()
			if !staysInContainer && !covers(allowed, rule) && !slices.Contains(missing[name], rule.String()) {
				missing[name] = append(missing[name], rule.String())
			}
		}
	}
	return missing
}

// AllowsOutsideHost reports whether a function may connect to anything but other functions.
func AllowsOutsideHost(m *perigee.Manifest) bool { return len(outsideRules(m)) > 0 }

func outsideRules(m *perigee.Manifest) (rules []origin.Rule) {
	for _, entry := range m.Outbound {
		if rule, err := origin.ParseRule(entry); err == nil && rule.Scheme != origin.Function {
			rules = append(rules, rule)
		}
	}
	return rules
}

// covers accepts any host of the domain for a wildcard, because only DNS knows which ones a driver will use.
func covers(allowed []origin.Rule, needed origin.Rule) bool {
	return slices.ContainsFunc(allowed, func(r origin.Rule) bool {
		if needed.MatchSubdomains {
			isInDomain := r.Scheme == origin.TCP && strings.HasSuffix("."+r.Host, "."+needed.Host)
			return isInDomain || r.Allows(origin.Origin{Scheme: origin.TCP, Host: "any." + needed.Host, Port: needed.Port})
		}
		return r.Allows(needed.Origin)
	})
}

// parse returns the rules that a URL needs, or none if its hosts are unclear. ok is false unless the value is the URL of a
// database on the network. Package url would refuse a list of hosts, and the unescaped passwords that drivers accept.
func parse(value string) (needed []origin.Rule, ok bool) {
	fullScheme, rest, _ := strings.Cut(strings.TrimSpace(value), "://")
	scheme, driver, _ := strings.Cut(strings.TrimPrefix(strings.ToLower(fullScheme), "jdbc:"), "+")
	port := defaultPorts[scheme]
	if port == "" || rest == "" || driver == "unix" || driver == "socket" {
		return nil, false
	}

	delimiters := "/?#"
	if scheme == "sqlserver" {
		delimiters += ";"
	}
	authority, tail := rest, ""
	if i := strings.IndexAny(rest, delimiters); i >= 0 {
		authority, tail = rest[:i], rest[i:]
	}
	if strings.Contains(tail, "@") { // a password may contain a delimiter, so any part could belong to it
		return nil, true
	}

	// As in libpq, parameters take precedence.
	_, rawQuery, _ := strings.Cut(tail, "?")
	query, _ := url.ParseQuery(rawQuery) // it keeps the valid parameters
	hosts := cmp.Or(query.Get("host"), authority[strings.LastIndex(authority, "@")+1:])
	isUnixSocket := strings.HasPrefix(hosts, "/") || strings.HasPrefix(strings.ToUpper(hosts), "%2F") || query.Has("unix_socket") || query.Has("socket")
	if hosts == "" || isUnixSocket {
		return nil, false
	}

	for host := range strings.SplitSeq(hosts, ",") {
		if _, _, err := net.SplitHostPort(host); err != nil {
			host += ":" + cmp.Or(query.Get("port"), port)
		}
		o, err := origin.FromTCPAddress(host)
		if err != nil {
			return nil, true
		}

		rule := origin.Rule{Origin: o}
		switch {
		case scheme == "libsql" && query.Get("tls") == "0":
			return nil, false // such as a function's own database
		case scheme == "libsql":
			rule.Scheme = "https"
		case driver == "srv":
			rule = forSRV(o)
		}
		needed = append(needed, rule)
	}
	return needed, true
}

// forSRV returns the rule for MongoDB's seed list, whose servers must be in the parent domain of its name.
func forSRV(o origin.Origin) origin.Rule {
	_, parent, _ := strings.Cut(o.Host, ".")
	if _, err := netip.ParseAddr(o.Host); err == nil || !strings.Contains(parent, ".") {
		return origin.Rule{Origin: o}
	}
	o.Host = parent
	return origin.Rule{Origin: o, MatchSubdomains: true}
}
