package placement

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
)

// Allowed reports whether the hard rules of p permit the function on node n, regardless of the node's health or load.
// If they do not, rule is the excluding rule in manifest syntax, such as `pin = ["fra"]`.
//
// A rule that cannot be evaluated excludes the node. That happens if the location is unknown, or if it is a group and
// n's region is unknown. A nil Policy allows every node.
//
// Allowed applies to replicas. Use AllowedFrom for requests, which are also subject to caller rules.
func Allowed(p *perigee.Policy, n perigee.NodeClaims, regions *perigee.Regions) (rule string, ok bool) {
	r := compileHardRules(p, regions, make([]perigee.Term, 0, 8))
	ex := r.excludingRule(n)
	return r.formatRule(ex), ex == notExcluded
}

// WithinResidency is like Allowed, but checks only a residency, which binds a function's requests, logs and keys on nodes
// that do not run it. An empty residency allows every node.
func WithinResidency(residency []string, n perigee.NodeClaims, regions *perigee.Regions) (rule string, ok bool) {
	if len(residency) == 0 {
		return "", true
	}
	return Allowed(&perigee.Policy{Residency: residency}, n, regions)
}

// RecentlyAllowed reports whether rules that were replaced within perigee.RuleChangeGrace permitted a function on node n.
// Such a node may finish the work that it has.
func RecentlyAllowed(v *perigee.View, function string, n perigee.NodeClaims, now time.Time) bool {
	for p := range v.RuleChanges.InGrace(function, now) {
		if _, ok := Allowed(p, n, v.Desired.Regions); ok {
			return true
		}
	}
	return false
}

// AllowedFrom is like Allowed, but also applies the caller rules for a client in the given region. If that region is
// unknown, every rule that might cover it applies.
func AllowedFrom(p *perigee.Policy, caller perigee.Region, n perigee.NodeClaims, regions *perigee.Regions) (rule string, ok bool) {
	r := compileHardRules(p, regions, make([]perigee.Term, 0, 8))
	r.addCallerRules(caller)
	ex := r.excludingRule(n)
	return r.formatRule(ex), ex == notExcluded
}

// AllowedForAllCallers is like Allowed, but also applies every caller rule. It is for a node that has to serve all of a
// function's clients.
func AllowedForAllCallers(p *perigee.Policy, n perigee.NodeClaims, regions *perigee.Regions) (rule string, ok bool) {
	r := compileHardRules(p, regions, make([]perigee.Term, 0, 8))
	for i := range r.policy.Callers {
		run, _, _ := parseTerms(r.policy.Callers[i].Run, nil)
		r.callers = append(r.callers, callerRule{i, run})
	}
	ex := r.excludingRule(n)
	return r.formatRule(ex), ex == notExcluded
}

// exclusion is the hard rule that excludes a node.
type exclusion uint8

const (
	notExcluded exclusion = iota
	excludedByResidency
	excludedByPin
	excludedByForbid
	excludedByCallers
	excludedAsUnable
	numExclusions // number of exclusion values
)

// hardRules holds a policy's hard rules, parsed for repeated evaluation.
type hardRules struct {
	policy                  *perigee.Policy
	regions                 *perigee.Regions
	residency, pin, forbid  []perigee.Term
	hasMalformedForbidEntry bool // a forbid entry is malformed, so all nodes are treated as forbidden
	callers                 []callerRule
}

// callerRule is a caller rule that applies to the current request.
type callerRule struct {
	index        int // its index in the policy
	runLocations []perigee.Term
}

// compileHardRules parses the hard rules of p. Terms are appended to buf, so that the caller can avoid heap
// allocation.
func compileHardRules(p *perigee.Policy, regions *perigee.Regions, buf []perigee.Term) hardRules {
	if p == nil {
		p = new(perigee.Policy)
	}
	if regions == nil {
		regions = perigee.NewRegions(nil)
	}
	r := hardRules{policy: p, regions: regions}
	r.residency, buf, _ = parseTerms(p.Residency, buf)
	r.pin, buf, _ = parseTerms(p.Pin, buf)
	r.forbid, _, r.hasMalformedForbidEntry = parseTerms(p.Forbid, buf)
	return r
}

// addCallerRules adds the rules that apply to clients in the given region.
func (r *hardRules) addCallerRules(caller perigee.Region) {
	for i := range r.policy.Callers {
		if r.callerRuleApplies(&r.policy.Callers[i], caller) {
			run, _, _ := parseTerms(r.policy.Callers[i].Run, nil)
			r.callers = append(r.callers, callerRule{i, run})
		}
	}
}

// callerRuleApplies reports whether a caller rule covers clients in the region. Malformed or unknown locations are
// assumed to match. Node and label entries never match.
func (r *hardRules) callerRuleApplies(c *perigee.CallerRule, caller perigee.Region) bool {
	for _, s := range c.From {
		t, err := perigee.ParseTerm(s)
		switch {
		case err != nil:
			return true
		case t.Place == "":
		case t.Matches(perigee.NodeClaims{Region: caller}, r.regions) || r.isMembershipUnknown(t.Place, caller):
			return true
		}
	}
	return false
}

// parseTerms parses the valid entries and reports whether any was malformed.
func parseTerms(list []string, buf []perigee.Term) (terms, rest []perigee.Term, unread bool) {
	start := len(buf)
	for _, s := range list {
		t, err := perigee.ParseTerm(s)
		if err != nil {
			unread = true
			continue
		}
		buf = append(buf, t)
	}
	return buf[start:len(buf):len(buf)], buf, unread
}

// isEmpty reports whether there are no hard rules.
func (r *hardRules) isEmpty() bool {
	return len(r.policy.Residency) == 0 && len(r.policy.Pin) == 0 && len(r.policy.Forbid) == 0 && len(r.callers) == 0
}

// excludingRule returns the first rule, in the order residency, pin, forbid, callers, that excludes the node.
func (r *hardRules) excludingRule(n perigee.NodeClaims) exclusion {
	switch {
	case len(r.policy.Residency) > 0 && !r.matchesAny(r.residency, n):
		return excludedByResidency
	case len(r.policy.Pin) > 0 && !r.matchesAny(r.pin, n):
		return excludedByPin
	case r.hasMalformedForbidEntry || r.forbids(n):
		return excludedByForbid
	}
	for i := range r.callers {
		if !r.matchesAny(r.callers[i].runLocations, n) {
			return excludedByCallers
		}
	}
	return notExcluded
}

// dependsOnlyOnRegion reports whether the rules depend only on a node's region, not on its name or labels.
func (r *hardRules) dependsOnlyOnRegion() bool {
	byPlace := func(terms []perigee.Term) bool {
		return !slices.ContainsFunc(terms, func(t perigee.Term) bool { return t.Place == "" })
	}
	return byPlace(r.residency) && byPlace(r.pin) && byPlace(r.forbid) &&
		!slices.ContainsFunc(r.callers, func(c callerRule) bool { return !byPlace(c.runLocations) })
}

func (r *hardRules) matchesAny(terms []perigee.Term, n perigee.NodeClaims) bool {
	for _, t := range terms {
		if t.Matches(n, r.regions) {
			return true
		}
	}
	return false
}

func (r *hardRules) forbids(n perigee.NodeClaims) bool {
	for _, t := range r.forbid {
		if t.Matches(n, r.regions) || (t.Place != "" && r.isMembershipUnknown(t.Place, n.Region)) {
			return true
		}
	}
	return false
}

// isMembershipUnknown reports whether the catalogue cannot tell if region is in place: either place is unknown, or
// it is a group and region is unknown. Region records may arrive after the functions and nodes that use them.
func (r *hardRules) isMembershipUnknown(place string, region perigee.Region) bool {
	if !r.regions.Known(place) {
		return true
	}
	if _, known := r.regions.Lookup(region); known {
		return false
	}
	return slices.ContainsFunc(r.regions.All(), func(info perigee.RegionInfo) bool {
		return slices.Contains(info.Groups, place)
	})
}

// anyRegionIn reports whether test is true for any known region in place.
func (r *hardRules) anyRegionIn(place perigee.Term, test func(perigee.Region) bool) bool {
	return slices.ContainsFunc(r.regions.All(), func(info perigee.RegionInfo) bool {
		return place.Matches(perigee.NodeClaims{Region: info.Code}, r.regions) && test(info.Code)
	})
}

// mayRunInRegion reports whether the rules could allow some node in the region. Node and label entries are assumed
// to match.
func (r *hardRules) mayRunInRegion(region perigee.Region) bool {
	n := perigee.NodeClaims{Region: region}
	return r.residencyAllows(region) && r.mayMatch(r.policy.Pin, r.pin, n) && !r.forbids(n)
}

// mayRunSomewhere reports whether any region satisfies both mayRunInRegion and the caller rules.
func (r *hardRules) mayRunSomewhere() bool {
	return slices.ContainsFunc(r.regions.All(), func(info perigee.RegionInfo) bool {
		n := perigee.NodeClaims{Region: info.Code}
		for i, c := range r.callers {
			if !r.mayMatch(r.policy.Callers[c.index].Run, r.callers[i].runLocations, n) {
				return false
			}
		}
		return r.mayRunInRegion(info.Code)
	})
}

// residencyAllows is like mayRunInRegion, but checks only the residency rule.
func (r *hardRules) residencyAllows(region perigee.Region) bool {
	return r.mayMatch(r.policy.Residency, r.residency, perigee.NodeClaims{Region: region})
}

func (r *hardRules) mayMatch(list []string, terms []perigee.Term, n perigee.NodeClaims) bool {
	return len(list) == 0 || r.matchesAny(terms, n) ||
		slices.ContainsFunc(terms, func(t perigee.Term) bool { return t.Place == "" })
}

// formatRule formats a rule in manifest syntax.
func (r *hardRules) formatRule(ex exclusion) string {
	switch ex {
	case excludedByResidency:
		return formatList("residency", r.policy.Residency)
	case excludedByPin:
		return formatList("pin", r.policy.Pin)
	case excludedByForbid:
		return formatList("forbid", r.policy.Forbid)
	case excludedAsUnable:
		return containerRule
	case excludedByCallers:
		var list []string
		for _, c := range r.callers {
			list = append(list, formatCallerRule(&r.policy.Callers[c.index]))
		}
		return "callers = [" + strings.Join(list, ", ") + "]"
	}
	return ""
}

// maxItemsInMessage limits the number of list entries shown in a message.
const maxItemsInMessage = 8

// formatCallerRule formats a caller rule in manifest syntax.
func formatCallerRule(c *perigee.CallerRule) string {
	return "{ " + formatList("from", c.From) + ", " + formatList("run", c.Run) + " }"
}

// formatList formats a list in manifest syntax, such as `pin = ["fra", "ams"]`.
func formatList(key string, list []string) string {
	var b strings.Builder
	b.WriteString(key + " = [")
	for i, s := range list {
		if i > 0 {
			b.WriteString(", ")
		}
		if i == maxItemsInMessage {
			b.WriteString("and " + strconv.Itoa(len(list)-i) + " more")
			break
		}
		b.WriteString(strconv.Quote(s))
	}
	b.WriteString("]")
	return b.String()
}

// formatAll returns each of the policy's hard rules in manifest syntax.
func (r *hardRules) formatAll() []string {
	var out []string
	if len(r.policy.Residency) > 0 {
		out = append(out, r.formatRule(excludedByResidency))
	}
	if len(r.policy.Pin) > 0 {
		out = append(out, r.formatRule(excludedByPin))
	}
	if len(r.policy.Forbid) > 0 {
		out = append(out, r.formatRule(excludedByForbid))
	}
	if len(r.callers) > 0 {
		out = append(out, r.formatRule(excludedByCallers))
	}
	return out
}
