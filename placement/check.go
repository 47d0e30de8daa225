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
	c := policyChecker{rules: compileHardRules(p, regions, nil), hasRegionCatalogue: regions != nil}
	c.policy = c.rules.policy
	p = c.policy
	c.checkList("residency", p.Residency)
	c.checkList("pin", p.Pin)
	c.checkList("forbid", p.Forbid)
	c.checkList("prefer", p.Prefer)
	for i, r := range p.Callers {
		c.checkCallerLists(i, r)
	}
	c.checkWarmReplicaCounts()
	switch near, err := perigee.ParseNear(p.Near); {
	case err != nil:
		c.addError("near: %w", err)
	case near.Function != "" && near.Function == function:
		c.addError("near: %q is the function itself, which is always near to itself: name another one, or remove the key", p.Near)
	}
	if len(c.errs) == 0 && c.hasRegionCatalogue { // the remaining checks assume valid, known entries
		c.checkSatisfiable()
	}
	if len(c.errs) == 0 && c.hasRegionCatalogue {
		c.checkCallers()
		c.checkShadowedPreferences()
	}
	if len(c.errs) == 0 {
		c.checkMaxReplicas()
		c.checkSurviveSetting()
	}
	return errors.Join(c.errs...)
}

type policyChecker struct {
	policy             *perigee.Policy
	rules              hardRules
	hasRegionCatalogue bool
	errs               []error
}

func (c *policyChecker) addError(format string, args ...any) {
	c.errs = append(c.errs, fmt.Errorf(format, args...))
}

// checkList validates the entries of one policy key.
func (c *policyChecker) checkList(key string, entries []string) {
	seen := map[string]bool{}
	for _, s := range entries {
		t, err := perigee.ParseTerm(s)
		switch {
		case err != nil:
			c.addError("%s: %w", key, err)
		case seen[s]:
			c.addError("%s names %q twice: remove one", key, s)
		case t.Place != "":
			c.checkKnownLocation(key, t.Place)
		}
		seen[s] = true
	}
}

func (c *policyChecker) checkKnownLocation(key, place string) {
	if c.hasRegionCatalogue && !c.rules.regions.Known(place) {
		c.addError("%s: %q is not a region or group of this cluster: see perigee region ls, or add it with perigee region add", key, place)
	}
}

func (c *policyChecker) checkWarmReplicaCounts() {
	for _, place := range slices.Sorted(maps.Keys(c.policy.Warm)) {
		t, err := perigee.ParseTerm(place)
		switch n := c.policy.Warm[place]; {
		case err != nil:
			c.addError("warm: %w", err)
		case t.Place == "":
			c.addError("warm: %q is not a region or group: warm replicas can be set only for those", place)
		case n < 0:
			c.addError("%s: the number of warm replicas must be 0 or more", formatWarmSetting(place, n))
		default:
			c.checkKnownLocation("warm", place)
		}
	}
}

// checkSatisfiable checks that the hard rules allow at least one region overall, and one in each location named by
// pin, warm and prefer. Node and label entries depend on the actual nodes and are left to Planner.Plan.
func (c *policyChecker) checkSatisfiable() {
	for _, s := range c.policy.Pin {
		t, _ := perigee.ParseTerm(s)
		switch {
		case slices.Contains(c.policy.Forbid, s):
			c.addError("pin and forbid both name %q: remove one", s)
		case t.Place == "":
		case !c.rules.anyRegionIn(t, c.rules.residencyAllows):
			c.addError("pin: %q lies outside %s: remove the entry or widen the residency", s, c.rules.formatRule(excludedByResidency))
		case !c.rules.anyRegionIn(t, c.rules.mayRunInRegion):
			c.addError("pin: %q contains no allowed region, given %s: remove one of them", s, c.formatHardRules())
		}
	}
	if len(c.errs) > 0 {
		return
	}
	if !c.rules.isEmpty() && !slices.ContainsFunc(c.rules.regions.All(), func(info perigee.RegionInfo) bool { return c.rules.mayRunInRegion(info.Code) }) {
		c.addError("no region of this cluster is allowed, given %s: narrow forbid", c.formatHardRules())
		return
	}
	for _, place := range slices.Sorted(maps.Keys(c.policy.Warm)) {
		if n := c.policy.Warm[place]; n > 0 && !c.rules.anyRegionIn(perigee.Term{Place: place}, c.rules.mayRunInRegion) {
			c.addError("%s cannot be satisfied, given %s: remove the entry", formatWarmSetting(place, n), c.formatHardRules())
		}
	}
	for _, s := range c.policy.Prefer {
		t, _ := perigee.ParseTerm(s)
		if slices.Contains(c.policy.Forbid, s) || (t.Place != "" && !c.rules.anyRegionIn(t, c.rules.mayRunInRegion)) {
			c.addError("prefer: %q can never be used, given %s: remove the entry", s, c.formatHardRules())
		}
	}
}

// checkCallerLists validates the from and run lists of one caller rule.
func (c *policyChecker) checkCallerLists(i int, r perigee.CallerRule) {
	key := fmt.Sprintf("callers[%d]", i)
	c.checkList(key+".from", r.From)
	c.checkList(key+".run", r.Run)
	if len(r.From) == 0 || len(r.Run) == 0 {
		c.addError("%s needs both from and run: from lists the clients' locations, and run lists where their requests may run", key)
	}
	for _, s := range r.From {
		if t, err := perigee.ParseTerm(s); err == nil && t.Place == "" {
			c.addError("%s.from: %q is not a client location: use regions or groups", key, s)
		}
	}
}

// checkCallers checks that requests from every region can run somewhere, under each caller rule alone and under all
// applicable rules together.
func (c *policyChecker) checkCallers() {
	for i := range c.policy.Callers {
		one := c.rules
		one.callers = nil
		one.policy = &perigee.Policy{
			Residency: c.policy.Residency,
			Pin:       c.policy.Pin,
			Forbid:    c.policy.Forbid,
			Callers:   c.policy.Callers[i : i+1],
		}
		rule := &c.policy.Callers[i]
		t, _ := perigee.ParseTerm(rule.From[0])
		for _, info := range c.rules.regions.All() {
			if t.Matches(perigee.NodeClaims{Region: info.Code}, c.rules.regions) {
				one.addCallerRules(info.Code)
				break
			}
		}
		if !one.mayRunSomewhere() {
			c.addError("callers[%d]: requests from %s cannot run in any region, given %s: change run, or widen the other rules", i, strings.Join(rule.From, ", "), strings.Join(one.formatAll(), " and "))
			return
		}
	}
	for _, info := range c.rules.regions.All() {
		all := c.rules
		all.callers = nil
		all.addCallerRules(info.Code)
		if len(all.callers) > 1 && !all.mayRunSomewhere() {
			c.addError("requests from %s cannot run in any region: the rules %s conflict for these clients: narrow from in one of them, or widen run", info.Code, all.formatRule(excludedByCallers))
			return
		}
	}
}

// checkShadowedPreferences reports a prefer entry that has no effect because earlier entries cover all of its
// allowed regions.
func (c *policyChecker) checkShadowedPreferences() {
	var before []perigee.Term
	for _, s := range c.policy.Prefer {
		t, _ := perigee.ParseTerm(s)
		if t.Place == "" {
			continue
		}
		for _, b := range before {
			if c.isSubsetOf(t, b) {
				c.addError("prefer: %q has no effect, because %q comes earlier and contains it: put %q first, or remove it", s, b.Place, s)
				return
			}
		}
		if !c.rules.anyRegionIn(t, func(r perigee.Region) bool {
			return c.rules.mayRunInRegion(r) && !c.rules.matchesAny(before, perigee.NodeClaims{Region: r})
		}) {
			c.addError("prefer: %q has no effect, because all of it%s is in %s before it: remove the entry", s, c.hardRulesClause(), c.describeOverlap(t, before))
			return
		}
		before = append(before, t)
	}
}

// isSubsetOf reports whether every region in t is also in other.
func (c *policyChecker) isSubsetOf(t, other perigee.Term) bool {
	return !c.rules.anyRegionIn(t, func(r perigee.Region) bool { return !other.Matches(perigee.NodeClaims{Region: r}, c.rules.regions) })
}

// describeOverlap formats the locations that share an allowed region with t.
func (c *policyChecker) describeOverlap(t perigee.Term, places []perigee.Term) string {
	var out []string
	for _, b := range places {
		if c.rules.anyRegionIn(t, func(r perigee.Region) bool {
			return c.rules.mayRunInRegion(r) && b.Matches(perigee.NodeClaims{Region: r}, c.rules.regions)
		}) {
			out = append(out, strconv.Quote(b.Place))
		}
	}
	return strings.Join(out, " and ")
}

// hardRulesClause returns a message fragment that names the policy's hard rules, if it has any.
func (c *policyChecker) hardRulesClause() string {
	if c.rules.isEmpty() {
		return ""
	}
	return fmt.Sprintf(" that is allowed, given %s,", c.formatHardRules())
}

// checkSurviveSetting checks that the hard rules and max permit replicas in two failure domains.
func (c *policyChecker) checkSurviveSetting() {
	goal := c.policy.Survive
	if goal != perigee.SurviveZone && goal != perigee.SurviveRegion {
		return
	}
	if m := c.policy.Max; m > 0 && m < BaseReplicas {
		c.addError("survive = %q needs %d replicas and max = %d: raise max or remove survive", goal, BaseReplicas, m)
		return
	}
	if goal != perigee.SurviveRegion || !c.hasRegionCatalogue || c.rules.isEmpty() {
		return
	}
	var left []string
	for _, info := range c.rules.regions.All() {
		if c.rules.mayRunInRegion(info.Code) {
			left = append(left, string(info.Code))
		}
	}
	if len(left) == 1 {
		c.addError("survive = %q needs replicas in two regions, and %s allow only %s: allow another region, or use survive = %q", goal, c.formatHardRules(), left[0], perigee.SurviveZone)
	}
}

func (c *policyChecker) formatHardRules() string { return strings.Join(c.rules.formatAll(), " and ") }

// checkMaxReplicas checks that max permits the replicas that pin, warm and callers require.
func (c *policyChecker) checkMaxReplicas() {
	p := c.policy
	switch {
	case p.Max < 0:
		c.addError("max = %d: use 1 or more replicas, or 0 for no limit", p.Max)
	case p.Max == 0:
	case p.Max < len(p.Pin):
		c.addError("max = %d is less than the %d locations in %s, each of which needs a replica: raise max or pin fewer locations", p.Max, len(p.Pin), c.rules.formatRule(excludedByPin))
	default:
		if n := c.minReplicas(); n > p.Max {
			if len(p.Callers) > 0 {
				c.addError("max = %d is less than the %d replicas that warm, pin and callers require: raise max, lower the warm counts, or use one run location for the caller rules", p.Max, n)
				return
			}
			c.addError("max = %d is less than the %d replicas that warm and pin require: raise max or lower the warm counts", p.Max, n)
		}
	}
}

// minReplicas returns a lower bound on the replicas that warm, pin and callers require; each caller rule needs one.
// Disjoint locations add up. For nested locations, the larger requirement counts. Of partially overlapping locations
// only one is counted, and Planner.Plan detects any remaining shortfall.
func (c *policyChecker) minReplicas() int {
	need := map[string]int{}
	maps.Copy(need, c.policy.Warm)
	for _, s := range c.policy.Pin {
		if t, err := perigee.ParseTerm(s); err == nil && t.Place != "" {
			need[s] = max(need[s], 1)
		}
	}
	most := slices.Max(append(slices.Collect(maps.Values(need)), 0))
	if !c.hasRegionCatalogue {
		return most
	}
	var areas []regionRequirement
	for _, place := range slices.Sorted(maps.Keys(need)) {
		areas = append(areas, regionRequirement{c.regionsOf(place), need[place]})
	}
	for _, rule := range c.policy.Callers {
		if run := c.regionsInRunList(rule.Run); run != nil {
			areas = append(areas, regionRequirement{run, 1})
		}
	}
	slices.SortStableFunc(areas, func(a, b regionRequirement) int { return cmp.Compare(len(a.regions), len(b.regions)) })
	var disjoint []regionRequirement
	for _, a := range areas {
		inside := 0
		for _, b := range disjoint {
			if a.countSharedRegions(b) == len(b.regions) {
				inside += b.replicas
			}
		}
		disjoint = slices.DeleteFunc(disjoint, func(b regionRequirement) bool { return a.countSharedRegions(b) > 0 })
		disjoint = append(disjoint, regionRequirement{a.regions, max(a.replicas, inside)})
	}
	sum := 0
	for _, a := range disjoint {
		sum += a.replicas
	}
	return max(sum, most)
}

// regionsInRunList returns the regions in a run list, or nil if it names nodes or labels, which may be anywhere.
func (c *policyChecker) regionsInRunList(run []string) map[perigee.Region]bool {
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

// regionRequirement is a set of regions and the number of replicas required there.
type regionRequirement struct {
	regions  map[perigee.Region]bool
	replicas int
}

func (a regionRequirement) countSharedRegions(b regionRequirement) (n int) {
	for r := range b.regions {
		if a.regions[r] {
			n++
		}
	}
	return n
}

// regionsOf returns the regions of a location. An unknown location is treated as a single region.
func (c *policyChecker) regionsOf(place string) map[perigee.Region]bool {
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
