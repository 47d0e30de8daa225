package manifest

import (
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
)

// This file reads from manifests which functions a function can call. It does no I/O.

const functionPrefix = "fn:"

// MakesCalls reports whether a revision can make other code run, in a function or in a Durable Object. It is cheap enough
// for every request.
func MakesCalls(m *perigee.Manifest) bool {
	return len(m.Objects) > 0 || isFunction(m.Next) || slices.ContainsFunc(m.Outbound, isFunction)
}

// UsesOthers reports whether a revision can send requests to a function or use another function's store, apart from
// its objects. It is cheap enough for every request.
func UsesOthers(m *perigee.Manifest) bool {
	isShared := func(s Store) bool { return s.Owner != "" && s.Kind != Objects }
	return AnyStore(m, isShared) || isFunction(m.Next) || slices.ContainsFunc(m.Outbound, isFunction)
}

func isFunction(origin string) bool { return strings.HasPrefix(origin, functionPrefix) }

// RequestedFunctions returns the functions to which a revision may send requests. Service bindings are among them.
func RequestedFunctions(m *perigee.Manifest) (names []string) {
	for _, origin := range m.Outbound {
		if name, ok := strings.CutPrefix(origin, functionPrefix); ok {
			names = append(names, name)
		}
	}
	if name, ok := strings.CutPrefix(m.Next, functionPrefix); ok {
		names = append(names, name)
	}
	return names
}

// StateOwners returns the other functions whose stores a revision binds, sorted by name.
func StateOwners(m *perigee.Manifest) []string {
	var names []string
	for _, k := range StoreKinds {
		names = append(names, k.Owners(m)...)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// CallerRules returns the callers rules of all functions that fn can reach through any number of calls. It follows the
// calls of every revision that may be serving.
func CallerRules(d *perigee.Desired, fn *perigee.Function) (rules []perigee.CallerRule) {
	seen := map[string]bool{}
	for pending := appendCallees(nil, fn); len(pending) > 0; {
		callee := d.Functions[pending[0]]
		pending = pending[1:]
		if callee != nil && !seen[callee.Name] {
			seen[callee.Name] = true
			rules = append(rules, callee.Policy().Callers...)
			pending = appendCallees(pending, callee)
		}
	}
	return rules
}

func appendCallees(names []string, fn *perigee.Function) []string {
	add := func(rev *perigee.Revision) {
		names = append(append(names, RequestedFunctions(&rev.Manifest)...), Objects.Owners(&rev.Manifest)...)
	}
	add(fn.Live)
	for _, rev := range fn.Kept {
		add(rev)
	}
	if fn.Split != nil {
		add(fn.Split.Candidate)
	}
	return names
}
