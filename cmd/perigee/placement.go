package main

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
)

func newPlacement(t *clusterTarget) *cobra.Command {
	return newCommandGroup("placement", "Show or change where a function runs", newPlacementShow(t), newPlacementSet(t))
}

func newPlacementShow(t *clusterTarget) *cobra.Command {
	return &cobra.Command{
		Use:     "show FUNCTION",
		Short:   "Show a function's current placement rules",
		Example: "  perigee placement show shop",
		RunE: withClient(t.adminClient, func(cmd *cobra.Command, args []string, p *admin.UserClient) error {
			s, _, err := p.Function(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			return t.printResult(cmd, s.Policy(), "%s", formatPlacementTOML(s.Function))
		}),
	}
}

// formatPlacementTOML formats a function's placement as TOML, with a comment that gives its source.
func formatPlacementTOML(fn *perigee.Function) string {
	source := "from the manifest of revision " + string(fn.Live.ID)
	if fn.Placement != nil {
		source = "placement override; to return to the manifest's placement: perigee placement set " + fn.Name + " --manifest"
	}
	lines := formatPolicy(fn.Policy())
	if len(lines) == 0 {
		lines = []string{"# no rules: two replicas, on any nodes"}
	}
	return "[placement] # " + source + "\n" + strings.Join(lines, "\n") + "\n"
}

// formatPolicy returns one line of TOML for each rule that differs from its default.
func formatPolicy(p *perigee.Policy) (out []string) {
	list := func(key string, places []string) {
		if len(places) > 0 {
			out = append(out, key+" = "+formatTOMLList(places))
		}
	}
	list("residency", p.Residency)
	list("pin", p.Pin)
	list("pin_exempt", p.PinExempt)
	list("forbid", p.Forbid)
	if len(p.Callers) > 0 {
		var rules []string
		for _, c := range p.Callers {
			rules = append(rules, "{ from = "+formatTOMLList(c.From)+", run = "+formatTOMLList(c.Run)+" }")
		}
		out = append(out, "callers = ["+strings.Join(rules, ", ")+"]")
	}
	list("prefer", p.Prefer)
	word := func(key, value, usual string) {
		if value != "" && value != usual {
			out = append(out, key+" = "+strconv.Quote(value))
		}
	}
	word("near", p.Near, "")
	if len(p.Warm) > 0 {
		var items []string
		for _, place := range slices.Sorted(maps.Keys(p.Warm)) {
			items = append(items, fmt.Sprintf("%s = %d", place, p.Warm[place]))
		}
		out = append(out, "warm = { "+strings.Join(items, ", ")+" }")
	}
	word("survive", p.Survive, perigee.SurviveNode)
	if p.Max > 0 {
		out = append(out, fmt.Sprintf("max = %d", p.Max))
	}
	word("on_unsatisfiable", p.OnUnsatisfiable, perigee.OnReject)
	return out
}

func formatTOMLList(items []string) string {
	quoted := make([]string, len(items))
	for i, s := range items {
		quoted[i] = strconv.Quote(s)
	}
	return "[" + strings.Join(quoted, ", ") + "]"
}
