package placement

import (
	"slices"
	"strconv"
	"strings"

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
	r := compile(p, regions, make([]perigee.Term, 0, 8))
	ex := r.excludes(n)
	return r.text(ex), ex == nothing
}

// AllowedFrom is like Allowed, but also applies the caller rules for a client in the given region. If that region is
// unknown, every rule that might cover it applies.
func AllowedFrom(p *perigee.Policy, caller perigee.Region, n perigee.NodeClaims, regions *perigee.Regions) (rule string, ok bool) {
	r := compile(p, regions, make([]perigee.Term, 0, 8))
	r.addCallerRules(caller)
	ex := r.excludes(n)
	return r.text(ex), ex == nothing
}

// exclusion is the hard rule that excludes a node.
type exclusion uint8

const (
	nothing exclusion = iota
	byResidency
	byPin
	byForbid
	byCallers
	exclusions // number of exclusion values
)

// rules holds a policy's hard rules, parsed for repeated evaluation.
type rules struct {
	policy                 *perigee.Policy
	regions                *perigee.Regions
	residency, pin, forbid []perigee.Term
	unread                 bool // a forbid entry is malformed, so all nodes are treated as forbidden
	callers                []callerRule
}

// callerRule is a caller rule that applies to the current request.
type callerRule struct {
	number int // its index in the policy
	run    []perigee.Term
}

// compile parses the hard rules of p. Terms are appended to buf, so that the caller can avoid heap allocation.
func compile(p *perigee.Policy, regions *perigee.Regions, buf []perigee.Term) rules {
	if p == nil {
		p = new(perigee.Policy)
	}
	if regions == nil {
		regions = perigee.NewRegions(nil)
	}
	r := rules{policy: p, regions: regions}
	r.residency, buf, _ = parseTerms(p.Residency, buf)
	r.pin, buf, _ = parseTerms(p.Pin, buf)
	r.forbid, _, r.unread = parseTerms(p.Forbid, buf)
	return r
}

// addCallerRules adds the rules that apply to clients in the given region.
func (r *rules) addCallerRules(caller perigee.Region) {
	for i := range r.policy.Callers {
		if r.appliesTo(&r.policy.Callers[i], caller) {
			run, _, _ := parseTerms(r.policy.Callers[i].Run, nil)
			r.callers = append(r.callers, callerRule{i, run})
		}
	}
}

// appliesTo reports whether a caller rule covers clients in the region. Malformed or unknown locations are assumed to
// match. Node and label entries never match.
func (r *rules) appliesTo(c *perigee.CallerRule, caller perigee.Region) bool {
	for _, s := range c.From {
		t, err := perigee.ParseTerm(s)
		switch {
		case err != nil:
			return true
		case t.Place == "":
		case t.Matches(perigee.NodeClaims{Region: caller}, r.regions) || r.undecidable(t.Place, caller):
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

// empty reports whether there are no hard rules.
func (r *rules) empty() bool {
	return len(r.policy.Residency) == 0 && len(r.policy.Pin) == 0 && len(r.policy.Forbid) == 0 && len(r.callers) == 0
}

// excludes returns the first rule, in the order residency, pin, forbid, callers, that excludes the node.
func (r *rules) excludes(n perigee.NodeClaims) exclusion {
	switch {
	case len(r.policy.Residency) > 0 && !r.inAny(r.residency, n):
		return byResidency
	case len(r.policy.Pin) > 0 && !r.inAny(r.pin, n):
		return byPin
	case r.unread || r.forbids(n):
		return byForbid
	}
	for i := range r.callers {
		if !r.inAny(r.callers[i].run, n) {
			return byCallers
		}
	}
	return nothing
}

// regional reports whether the rules depend only on a node's region, not on its name or labels.
func (r *rules) regional() bool {
	byPlace := func(terms []perigee.Term) bool {
		return !slices.ContainsFunc(terms, func(t perigee.Term) bool { return t.Place == "" })
	}
	return byPlace(r.residency) && byPlace(r.pin) && byPlace(r.forbid) &&
		!slices.ContainsFunc(r.callers, func(c callerRule) bool { return !byPlace(c.run) })
}

func (r *rules) inAny(terms []perigee.Term, n perigee.NodeClaims) bool {
	for _, t := range terms {
		if t.Matches(n, r.regions) {
			return true
		}
	}
	return false
}

func (r *rules) forbids(n perigee.NodeClaims) bool {
	for _, t := range r.forbid {
		if t.Matches(n, r.regions) || t.Place != "" && r.undecidable(t.Place, n.Region) {
			return true
		}
	}
	return false
}

// undecidable reports whether the catalogue cannot tell if region is in place: either place is unknown, or it is a
// group and region is unknown. Region records may arrive after the functions and nodes that use them.
func (r *rules) undecidable(place string, region perigee.Region) bool {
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

// anyRegion reports whether test is true for any known region in place.
func (r *rules) anyRegion(place perigee.Term, test func(perigee.Region) bool) bool {
	return slices.ContainsFunc(r.regions.All(), func(info perigee.RegionInfo) bool {
		return place.Matches(perigee.NodeClaims{Region: info.Code}, r.regions) && test(info.Code)
	})
}

// mayRun reports whether the rules could allow some node in the region. Node and label entries are assumed to match.
func (r *rules) mayRun(region perigee.Region) bool {
	n := perigee.NodeClaims{Region: region}
	return r.residencyAllows(region) && r.mayMatch(r.policy.Pin, r.pin, n) && !r.forbids(n)
}

// mayRunSomewhere reports whether any region satisfies both mayRun and the caller rules.
func (r *rules) mayRunSomewhere() bool {
	return slices.ContainsFunc(r.regions.All(), func(info perigee.RegionInfo) bool {
		n := perigee.NodeClaims{Region: info.Code}
		for i, c := range r.callers {
			if !r.mayMatch(r.policy.Callers[c.number].Run, r.callers[i].run, n) {
				return false
			}
		}
		return r.mayRun(info.Code)
	})
}

// residencyAllows is like mayRun, but checks only the residency rule.
func (r *rules) residencyAllows(region perigee.Region) bool {
	return r.mayMatch(r.policy.Residency, r.residency, perigee.NodeClaims{Region: region})
}

func (r *rules) mayMatch(list []string, terms []perigee.Term, n perigee.NodeClaims) bool {
	return len(list) == 0 || r.inAny(terms, n) ||
		slices.ContainsFunc(terms, func(t perigee.Term) bool { return t.Place == "" })
}

// text formats a rule in manifest syntax.
func (r *rules) text(ex exclusion) string {
	switch ex {
	case byResidency:
		return formatList("residency", r.policy.Residency)
	case byPin:
		return formatList("pin", r.policy.Pin)
	case byForbid:
		return formatList("forbid", r.policy.Forbid)
	case byCallers:
		var list []string
		for _, c := range r.callers {
			list = append(list, formatCallerRule(&r.policy.Callers[c.number]))
		}
		return "callers = [" + strings.Join(list, ", ") + "]"
	}
	return ""
}

// maxListedItems limits the number of list entries shown in a message.
const maxListedItems = 8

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
		if i == maxListedItems {
			b.WriteString("and " + strconv.Itoa(len(list)-i) + " more")
			break
		}
		b.WriteString(strconv.Quote(s))
	}
	b.WriteString("]")
	return b.String()
}

// formatAll returns each of the policy's hard rules in manifest syntax.
func (r *rules) formatAll() []string {
	var out []string
	if len(r.policy.Residency) > 0 {
		out = append(out, r.text(byResidency))
	}
	if len(r.policy.Pin) > 0 {
		out = append(out, r.text(byPin))
	}
	if len(r.policy.Forbid) > 0 {
		out = append(out, r.text(byForbid))
	}
	if len(r.callers) > 0 {
		out = append(out, r.text(byCallers))
	}
	return out
}
