package placement

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/perigee-edge/perigee"
)

// Check validates a policy independently of the current nodes. It reports malformed entries, unknown locations,
// contradictory rules and preferences that the rules make impossible. The error has one line per problem, with the rule
// and a remedy. If regions is nil, checks that need the region catalogue are skipped. Warnings reports redundant
// entries.
//
// Manifest validation, not Check, verifies that this release supports the policy's keys.
func Check(function string, p *perigee.Policy, regions *perigee.Regions) error {
	c := checker{rules: compile(p, regions, nil), names: regions != nil}
	c.policy = c.rules.policy
	p = c.policy
	c.checkList("residency", p.Residency)
	c.checkList("pin", p.Pin)
	c.checkList("forbid", p.Forbid)
	c.checkList("prefer", p.Prefer)
	for i, r := range p.Callers {
		c.checkCallerLists(i, r)
	}
	c.checkWarm()
	switch near, err := perigee.ParseNear(p.Near); {
	case err != nil:
		c.add("near: %w", err)
	case near.Function != "" && near.Function == function:
		c.add("near: %q is the function itself, which is always near to itself: name another one, or remove the key", p.Near)
	}
	if len(c.errs) == 0 && c.names { // the remaining checks assume valid, known entries
		c.checkReachable()
	}
	if len(c.errs) == 0 && c.names {
		c.checkCallers()
		c.checkShadowed()
	}
	if len(c.errs) == 0 {
		c.checkMax()
		c.checkSurvive()
	}
	return errors.Join(c.errs...)
}

type checker struct {
	policy *perigee.Policy
	rules  rules
	names  bool
	errs   []error
}

func (c *checker) add(format string, args ...any) {
	c.errs = append(c.errs, fmt.Errorf(format, args...))
}

// checkList validates the entries of one policy key.
func (c *checker) checkList(key string, entries []string) {
	seen := map[string]bool{}
	for _, s := range entries {
		t, err := perigee.ParseTerm(s)
		switch {
		case err != nil:
			c.add("%s: %w", key, err)
		case seen[s]:
			c.add("%s names %q twice: remove one", key, s)
		case t.Place != "":
			c.checkKnown(key, t.Place)
		}
		seen[s] = true
	}
}

func (c *checker) checkKnown(key, place string) {
	if c.names && !c.rules.regions.Known(place) {
		c.add("%s: %q is not a region or group of this cluster: see perigee region ls, or add it with perigee region add", key, place)
	}
}

func (c *checker) checkWarm() {
	for _, place := range slices.Sorted(maps.Keys(c.policy.Warm)) {
		t, err := perigee.ParseTerm(place)
		switch n := c.policy.Warm[place]; {
		case err != nil:
			c.add("warm: %w", err)
		case t.Place == "":
			c.add("warm counts by region or group, and %q is neither", place)
		case n < 0:
			c.add("%s: use 0 or more", formatWarm(place, n))
		default:
			c.checkKnown("warm", place)
		}
	}
}

// checkReachable checks that the hard rules allow at least one region overall, and one in each location named by pin,
// warm and prefer. Node and label entries depend on the actual nodes and are left to PlanFunction.
func (c *checker) checkReachable() {
	for _, s := range c.policy.Pin {
		t, _ := perigee.ParseTerm(s)
		switch {
		case slices.Contains(c.policy.Forbid, s):
			c.add("pin and forbid both name %q: remove one", s)
		case t.Place == "":
		case !c.rules.anyRegion(t, c.rules.residencyAllows):
			c.add("pin: %q lies outside %s: remove the entry or widen the residency", s, c.rules.text(byResidency))
		case !c.rules.anyRegion(t, c.rules.mayRun):
			c.add("pin: %q has no region left, given %s: remove one of them", s, c.rulesText())
		}
	}
	if len(c.errs) > 0 {
		return
	}
	if !c.rules.empty() && !slices.ContainsFunc(c.rules.regions.All(), func(info perigee.RegionInfo) bool { return c.rules.mayRun(info.Code) }) {
		c.add("no region of this cluster is left, given %s: narrow forbid", c.rulesText())
		return
	}
	for _, place := range slices.Sorted(maps.Keys(c.policy.Warm)) {
		if n := c.policy.Warm[place]; n > 0 && !c.rules.anyRegion(perigee.Term{Place: place}, c.rules.mayRun) {
			c.add("%s can't be kept, given %s: remove the entry", formatWarm(place, n), c.rulesText())
		}
	}
	for _, s := range c.policy.Prefer {
		t, _ := perigee.ParseTerm(s)
		if slices.Contains(c.policy.Forbid, s) || t.Place != "" && !c.rules.anyRegion(t, c.rules.mayRun) {
			c.add("prefer: %q can never be used, given %s: remove the entry", s, c.rulesText())
		}
	}
}

// checkCallerLists validates the from and run lists of one caller rule.
func (c *checker) checkCallerLists(i int, r perigee.CallerRule) {
	key := fmt.Sprintf("callers[%d]", i)
	c.checkList(key+".from", r.From)
	c.checkList(key+".run", r.Run)
	if len(r.From) == 0 || len(r.Run) == 0 {
		c.add("%s needs both from and run: from lists the clients' locations, and run lists where their requests may run", key)
	}
	for _, s := range r.From {
		if t, err := perigee.ParseTerm(s); err == nil && t.Place == "" {
			c.add("%s.from: %q is not a client location: use regions or groups", key, s)
		}
	}
}

// checkCallers checks that requests from every region can run somewhere, under each caller rule alone and under all
// applicable rules together.
func (c *checker) checkCallers() {
	for i := range c.policy.Callers {
		one := c.rules
		one.callers = nil
		one.policy = &perigee.Policy{Residency: c.policy.Residency, Pin: c.policy.Pin, Forbid: c.policy.Forbid, Callers: c.policy.Callers[i : i+1]}
		rule := &c.policy.Callers[i]
		t, _ := perigee.ParseTerm(rule.From[0])
		for _, info := range c.rules.regions.All() {
			if t.Matches(perigee.NodeClaims{Region: info.Code}, c.rules.regions) {
				one.addCallerRules(info.Code)
				break
			}
		}
		if !one.mayRunSomewhere() {
			c.add("callers[%d]: requests from %s may run nowhere, given %s: change run, or widen the other rules", i, strings.Join(rule.From, ", "), strings.Join(one.formatAll(), " and "))
			return
		}
	}
	for _, info := range c.rules.regions.All() {
		all := c.rules
		all.callers = nil
		all.addCallerRules(info.Code)
		if len(all.callers) > 1 && !all.mayRunSomewhere() {
			c.add("requests from %s may run nowhere: %s contradict each other there: narrow from in one of them, or widen run", info.Code, all.text(byCallers))
			return
		}
	}
}

// checkShadowed reports a prefer entry that has no effect because earlier entries cover all of its allowed regions.
func (c *checker) checkShadowed() {
	var before []perigee.Term
	for _, s := range c.policy.Prefer {
		t, _ := perigee.ParseTerm(s)
		if t.Place == "" {
			continue
		}
		for _, b := range before {
			if c.within(t, b) {
				c.add("prefer: %q is never reached, since %q before it contains it: put %q first, or remove it", s, b.Place, s)
				return
			}
		}
		if !c.rules.anyRegion(t, func(r perigee.Region) bool {
			return c.rules.mayRun(r) && !c.rules.inAny(before, perigee.NodeClaims{Region: r})
		}) {
			c.add("prefer: %q is never reached, since all of it%s is in %s before it: remove the entry", s, c.restrictionClause(), c.describeOverlap(t, before))
			return
		}
		before = append(before, t)
	}
}

// within reports whether every region in t is also in other.
func (c *checker) within(t, other perigee.Term) bool {
	return !c.rules.anyRegion(t, func(r perigee.Region) bool { return !other.Matches(perigee.NodeClaims{Region: r}, c.rules.regions) })
}

// describeOverlap formats the locations that share an allowed region with t.
func (c *checker) describeOverlap(t perigee.Term, places []perigee.Term) string {
	var out []string
	for _, b := range places {
		if c.rules.anyRegion(t, func(r perigee.Region) bool {
			return c.rules.mayRun(r) && b.Matches(perigee.NodeClaims{Region: r}, c.rules.regions)
		}) {
			out = append(out, strconv.Quote(b.Place))
		}
	}
	return strings.Join(out, " and ")
}

// restrictionClause returns a message fragment that names the policy's hard rules, if it has any.
func (c *checker) restrictionClause() string {
	if c.rules.empty() {
		return ""
	}
	return fmt.Sprintf(" that is left, given %s,", c.rulesText())
}

// checkSurvive checks that the hard rules and max permit replicas in two failure domains.
func (c *checker) checkSurvive() {
	goal := c.policy.Survive
	if goal != perigee.SurviveZone && goal != perigee.SurviveRegion {
		return
	}
	if m := c.policy.Max; m > 0 && m < BaseHolders {
		c.add("survive = %q needs %d replicas and max = %d: raise max or remove survive", goal, BaseHolders, m)
		return
	}
	if goal != perigee.SurviveRegion || !c.names || c.rules.empty() {
		return
	}
	var left []string
	for _, info := range c.rules.regions.All() {
		if c.rules.mayRun(info.Code) {
			left = append(left, string(info.Code))
		}
	}
	if len(left) == 1 {
		c.add("survive = %q needs replicas in two regions, and %s allow only %s: allow another region, or use survive = %q", goal, c.rulesText(), left[0], perigee.SurviveZone)
	}
}

func (c *checker) rulesText() string { return strings.Join(c.rules.formatAll(), " and ") }

// checkMax checks that max permits the replicas that pin, warm and callers require.
func (c *checker) checkMax() {
	p := c.policy
	switch {
	case p.Max < 0:
		c.add("max = %d: use 1 or more, or 0 for no limit", p.Max)
	case p.Max == 0:
	case p.Max < len(p.Pin):
		c.add("max = %d is less than the %d places of %s, each of which needs a replica: raise max or pin fewer", p.Max, len(p.Pin), c.rules.text(byPin))
	default:
		if n := c.minReplicas(); n > p.Max {
			if len(p.Callers) > 0 {
				c.add("max = %d is less than the %d replicas that warm, pin and callers ask for: raise max, keep fewer warm, or run callers in one place", p.Max, n)
				return
			}
			c.add("max = %d is less than the %d replicas that warm and pin ask for: raise max or keep fewer warm", p.Max, n)
		}
	}
}

// minReplicas returns a lower bound on the replicas that warm, pin and callers require; each caller rule needs one.
// Disjoint locations add up. For nested locations, the larger requirement counts. Of partially overlapping locations
// only one is counted, and PlanFunction detects any remaining shortfall.
func (c *checker) minReplicas() int {
	need := map[string]int{}
	maps.Copy(need, c.policy.Warm)
	for _, s := range c.policy.Pin {
		if t, err := perigee.ParseTerm(s); err == nil && t.Place != "" {
			need[s] = max(need[s], 1)
		}
	}
	most := slices.Max(append(slices.Collect(maps.Values(need)), 0))
	if !c.names {
		return most
	}
	var areas []area
	for _, place := range slices.Sorted(maps.Keys(need)) {
		areas = append(areas, area{c.regionsOf(place), need[place]})
	}
	for _, rule := range c.policy.Callers {
		if run := c.runRegions(rule.Run); run != nil {
			areas = append(areas, area{run, 1})
		}
	}
	slices.SortStableFunc(areas, func(a, b area) int { return cmp.Compare(len(a.regions), len(b.regions)) })
	var disjoint []area
	for _, a := range areas {
		inside := 0
		for _, b := range disjoint {
			if a.overlap(b) == len(b.regions) {
				inside += b.need
			}
		}
		disjoint = slices.DeleteFunc(disjoint, func(b area) bool { return a.overlap(b) > 0 })
		disjoint = append(disjoint, area{a.regions, max(a.need, inside)})
	}
	sum := 0
	for _, a := range disjoint {
		sum += a.need
	}
	return max(sum, most)
}

// runRegions returns the regions in a run list, or nil if it names nodes or labels, which may be anywhere.
func (c *checker) runRegions(run []string) map[perigee.Region]bool {
	set := map[perigee.Region]bool{}
	for _, s := range run {
		t, _ := perigee.ParseTerm(s)
		if t.Place == "" {
			return nil
		}
		maps.Copy(set, c.regionsOf(s))
	}
	return set
}

// area is a set of regions and the number of replicas required there.
type area struct {
	regions map[perigee.Region]bool
	need    int
}

func (a area) overlap(b area) (n int) {
	for r := range b.regions {
		if a.regions[r] {
			n++
		}
	}
	return n
}

// regionsOf returns the regions of a location. An unknown location is treated as a single region.
func (c *checker) regionsOf(place string) map[perigee.Region]bool {
	t := perigee.Term{Place: place}
	set := map[perigee.Region]bool{}
	for _, info := range c.rules.regions.All() {
		if t.Matches(perigee.NodeClaims{Region: info.Code}, c.rules.regions) {
			set[info.Code] = true
		}
	}
	if len(set) == 0 {
		set[perigee.Region(place)] = true
	}
	return set
}
