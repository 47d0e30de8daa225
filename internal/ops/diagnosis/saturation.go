package diagnosis

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
)

const (
	// saturatedContention is the fraction of the time in which guests must have waited for a CPU. Bursts stay below it.
	saturatedContention = 0.75
	// memoryShortageWindow is how long memory counts as saturated after a refusal.
	memoryShortageWindow = 10 * time.Second
	maxNamedHolders      = 5
)

// saturationWarnings reports the resources that this node is short of, and the functions that hold them.
func (s *Snapshot) saturationWarnings() []admin.Problem {
	return slices.Concat(s.cpuSaturation(), s.memorySaturation())
}

func (s *Snapshot) cpuSaturation() []admin.Problem {
	if s.CPU.Contention < saturatedContention {
		return nil
	}
	var total time.Duration
	for _, used := range s.CPU.ByFunction {
		total += used
	}
	holders, list := largestHolders(s.CPU.ByFunction, func(used time.Duration) string { return fmt.Sprintf("%d%%", 100*used/total) })
	return s.saturation(admin.ProblemCPUSaturated, holders, fmt.Sprintf(
		"the CPUs of %s are saturated, mostly by %s: look for loops or excess traffic there, set limits.fuel or limits.concurrency, or add a node", s.Self.ID, list))
}

func (s *Snapshot) memorySaturation() []admin.Problem {
	held, refused := map[string]perigee.Bytes{}, false
	for _, u := range s.Memory {
		held[u.Function] = u.Bytes
		refused = refused || s.Now.Sub(u.LastRefusal) < memoryShortageWindow
	}
	if !refused {
		return nil
	}
	holders, list := largestHolders(held, func(b perigee.Bytes) string { return fmt.Sprintf("%d MiB", b/perigee.MiB) })
	return s.saturation(admin.ProblemMemorySaturated, holders, fmt.Sprintf(
		"%s has refused work for lack of memory, which is mostly held by %s: look for slow origins or excess traffic there, set limits.concurrency, raise memory in node.toml, or add a node", s.Self.ID, list))
}

func (s *Snapshot) saturation(kind admin.ProblemKind, holders []string, message string) []admin.Problem {
	if len(holders) == 0 {
		return nil
	}
	problems := s.ownProblems(kind, admin.SeverityWarning, "perigee usage", []string{message})
	problems[0].Functions = slices.Sorted(slices.Values(holders))
	return problems
}

// largestHolders returns the functions that hold more than half as much as the largest, and lists them with their amounts.
func largestHolders[T ~int64](amounts map[string]T, format func(T) string) (holders []string, list string) {
	names := slices.SortedFunc(maps.Keys(amounts), func(a, b string) int {
		return cmp.Or(cmp.Compare(amounts[b], amounts[a]), cmp.Compare(a, b))
	})
	var items []string
	for _, name := range names[:min(len(names), maxNamedHolders)] {
		if amounts[name] > amounts[names[0]]/2 {
			holders, items = append(holders, name), append(items, name+" ("+format(amounts[name])+")")
		}
	}
	return holders, strings.Join(items, ", ")
}

// hideHolders removes the names that a key may not see from the list of largestHolders.
func hideHolders(p *admin.Problem, inScope func(function string) bool) {
	if p.Kind != admin.ProblemCPUSaturated && p.Kind != admin.ProblemMemorySaturated {
		return
	}
	var replacements []string
	for _, name := range p.Functions {
		if !inScope(name) {
			replacements = append(replacements, " "+name+" (", " a function outside your scope (")
		}
	}
	p.Message = strings.NewReplacer(replacements...).Replace(p.Message)
}
