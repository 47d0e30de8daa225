package bundle

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// checkPlacement checks the syntax and names in a placement table. Package placement detects contradictory rules.
func (c *manifestChecker) checkPlacement(p *perigee.Policy) {
	c.checkPlacementTerms("placement.residency", p.Residency)
	c.checkPlacementTerms("placement.pin", p.Pin)
	c.checkPinExempt(p)
	c.checkPlacementTerms("placement.forbid", p.Forbid)
	c.checkPlacementTerms("placement.prefer", p.Prefer)
	c.checkWarmReplicaCounts(p.Warm)
	if p.Max < 0 || p.Max > maxReplicas {
		c.addProblem("placement.max", "%d is out of range: use 1 to %d, or 0 for no limit", p.Max, maxReplicas)
	}
	c.checkCallerRules(p.Callers)
	if _, err := perigee.ParseNear(p.Near); err != nil {
		c.addProblem("placement.near", "%v", err)
	}
	c.checkEmptyOrOneOf("placement.survive", p.Survive, perigee.SurviveNode, perigee.SurviveZone, perigee.SurviveRegion)
	c.checkEmptyOrOneOf("placement.on_unsatisfiable", p.OnUnsatisfiable, perigee.OnReject, perigee.OnDegrade)
}

func (c *manifestChecker) checkPinExempt(p *perigee.Policy) {
	const key = "placement.pin_exempt"
	if len(p.PinExempt) > 0 && len(p.Pin) == 0 {
		c.addProblem(key, "there is no pin to be exempt from: set placement.pin, or remove this key")
	}
	kinds := []string{perigee.ExemptFiles, perigee.ExemptCache}
	for i, kind := range p.PinExempt {
		switch {
		case !slices.Contains(kinds, kind):
			c.addProblem(key, "%s is not a valid value: use %s%s", quote(kind), formatChoices(kinds), didYouMean(kind, kinds))
			return
		case slices.Index(p.PinExempt, kind) < i:
			c.addProblem(key, "%q is named twice: remove one", kind)
			return
		}
	}
}

// checkCallerRules checks the caller rules. An empty from would match nothing, and an empty run would forbid
// everything.
func (c *manifestChecker) checkCallerRules(rules []perigee.CallerRule) {
	if len(rules) > maxPlacementCallerRules {
		c.addProblem("placement.callers", "there are %d rules: use at most %d, or groups that cover several places", len(rules), maxPlacementCallerRules)
		return
	}
	for i, r := range rules {
		key := fmt.Sprintf("placement.callers[%d]", i)
		if len(r.From) == 0 {
			c.addProblem(key+".from", "the list is empty: list the caller locations to which this rule applies")
		}
		if len(r.Run) == 0 {
			c.addProblem(key+".run", "the list is empty: list the locations where matching requests may run")
		}
		c.checkPlacementTerms(key+".from", r.From)
		c.checkPlacementTerms(key+".run", r.Run)
	}
}

func (c *manifestChecker) checkPlacementTerms(key string, list []string) {
	if len(list) > maxPlacementTerms {
		c.addProblem(key, "there are %d places: use at most %d, or a group or label that covers several", len(list), maxPlacementTerms)
		return
	}
	for i, s := range list {
		key := fmt.Sprintf("%s[%d]", key, i)
		term, err := perigee.ParseTerm(s)
		switch {
		case err != nil:
			c.addProblem(key, "%v: a place is a region, a group, node:<id> or label:<key>=<value>", err)
		case slices.Index(list, s) < i:
			c.addProblem(key, "%q is named twice: remove one", s)
		case term.Place != "":
			c.checkRegionOrGroupExists(key, term.Place)
		}
	}
}

func (c *manifestChecker) checkWarmReplicaCounts(warm map[string]int) {
	if len(warm) > maxPlacementTerms {
		c.addProblem("placement.warm", "there are %d places: use at most %d, or a group that covers several", len(warm), maxPlacementTerms)
		return
	}
	for _, place := range slices.Sorted(maps.Keys(warm)) {
		key := "placement.warm." + place
		if err := perigee.CheckLabel(place); err != nil {
			c.addProblem(key, "%v: each key of placement.warm must be a region or a group", err)
		} else {
			c.checkRegionOrGroupExists(key, place)
		}
		if n := warm[place]; n < 0 || n > maxReplicas {
			c.addProblem(key, "%d is out of range: use 0 to %d", n, maxReplicas)
		}
	}
}

// checkRegionOrGroupExists checks that a region or group exists in the cluster.
func (c *manifestChecker) checkRegionOrGroupExists(key, place string) {
	if c.regions == nil || c.regions.Known(place) {
		return
	}
	var names []string
	for _, info := range c.regions.All() {
		names = append(append(names, string(info.Code)), info.Groups...)
	}
	c.addProblem(key, "this cluster has no region or group %q%s: perigee region ls lists them, perigee region add adds one", place, didYouMean(place, names))
}

// didYouMean returns a spelling suggestion for word, or "".
func didYouMean(word string, known []string) string {
	if near := strict.ClosestMatch(word, known); near != "" {
		return fmt.Sprintf(" (did you mean %q?)", near)
	}
	return ""
}

// formatChoices formats choices as "a", "b" or "c".
func formatChoices(choices []string) string {
	quoted := make([]string, len(choices))
	for i, s := range choices {
		quoted[i] = strconv.Quote(s)
	}
	last := len(quoted) - 1
	if last == 0 {
		return quoted[0]
	}
	return strings.Join(quoted[:last], ", ") + " or " + quoted[last]
}

// quote truncates and quotes user input for an error message.
func quote(s string) string { return strconv.Quote(s[:min(len(s), 80)]) }
