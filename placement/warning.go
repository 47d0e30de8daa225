package placement

import (
	"fmt"
	"strings"

	"github.com/perigee-edge/perigee"
)

// Warnings returns a message with a remedy for each redundant forbid entry. These are not errors, because an entry may
// be a safeguard in case another rule is removed. The policy must have passed Check. Node and label entries are not
// examined.
func Warnings(p *perigee.Policy, regions *perigee.Regions) []string {
	c := policyChecker{rules: compileHardRules(p, regions, nil), hasRegionCatalogue: true}
	c.policy = c.rules.policy
	others := c.rules
	others.policy = &perigee.Policy{Residency: c.policy.Residency, Pin: c.policy.Pin}
	others.forbid = nil
	if len(p.PinExempt) > 0 { // forbid then also keeps responses from gateways outside the pin
		others.policy.Pin, others.pin = nil, nil
	}

	var out []string
	for i, t := range c.rules.forbid {
		if t.Place == "" {
			continue
		}
		if !others.isEmpty() && !others.anyRegionIn(t, others.mayRunInRegion) {
			out = append(out, fmt.Sprintf("forbid: %q is redundant, because it is already excluded by %s: remove the entry, or keep it for when that changes", t.Place, strings.Join(others.formatAll(), " and ")))
			continue
		}

		for k, wider := range c.rules.forbid {
			covered := k != i && wider.Place != "" && c.isSubsetOf(t, wider)
			if covered && (k < i || !c.isSubsetOf(wider, t)) { // of two equal entries, report only the later one
				out = append(out, fmt.Sprintf("forbid: %q is redundant, because %q covers it: remove one of them", t.Place, wider.Place))
				break
			}
		}
	}
	return out
}
