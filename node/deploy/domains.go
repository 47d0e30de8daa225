package deploy

import (
	"fmt"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/manifest"
)

// takesDomains reports whether a record may let its routes take the domains of other functions.
func (d *Deployer) takesDomains(key perigee.KeyID, ptr *record.Pointer) bool {
	author, _ := d.cfg.Gossip.Person(key)
	return ptr.TakesDomains && author.Role == record.TokenOperator
}

// checkKeepsDomains returns an error if next has new routes, and they would take the domains of another function.
func checkKeepsDomains(d *perigee.Desired, next *perigee.Function) error {
	m := &next.Live.Manifest
	if live := d.Functions[next.Name]; live != nil && !live.Live.Manifest.Private && slices.Equal(live.Live.Manifest.Routes, m.Routes) {
		return nil
	}
	if reason := domainViolation(m, d); reason != "" {
		return &gossip.RefusedError{Rule: gossip.RuleScope, Text: reason}
	}
	return nil
}

// domainViolation explains which domains of other functions the routes of m would take, or returns "". A route always wins
// over a domain, so this is their only protection.
func domainViolation(m *perigee.Manifest, d *perigee.Desired) string {
	if m.Private || d.Domains == nil {
		return ""
	}

	var taken []string
	consider := func(host string) {
		if domain := d.ServedDomain(host); domain != nil && domain.Function != m.Name {
			taken = append(taken, host)
		}
	}
	for _, r := range m.FullRoutes(d.Domain) {
		consider(r.Host)
		if !manifest.IsWildcard(r.Host) {
			continue
		}
		for domain := range d.Domains.All() {
			if perigee.DirectlyBelow(domain.Host, strings.TrimPrefix(r.Host, "*.")) {
				consider(domain.Host)
			}
		}
	}
	if len(taken) == 0 {
		return ""
	}

	slices.Sort(taken)
	taken = slices.Compact(taken)
	subject := taken[0]
	if len(taken) > 1 {
		subject = fmt.Sprintf("%s and %d more", taken[0], len(taken)-1)
	}
	return fmt.Sprintf("the routes of %s would take %s from the customers' domains of another function: use another host, "+
		"remove the domain with `perigee domain rm`, or deploy with --take-domains and an operator's key", m.Name, subject)
}
