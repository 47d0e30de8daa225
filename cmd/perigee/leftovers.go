package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/storage/kv"
)

// warnOfLeftovers names the data that stays on the nodes which a plan's hard rules exclude. Nodes delete their replicas, but
// never a set-aside copy, which may have the only copy of some writes.
func warnOfLeftovers(ctx context.Context, w io.Writer, p *admin.UserClient, function string, verdicts []placement.Verdict) {
	excluded := excludedNodes(verdicts)
	if len(excluded) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, 2*settleTimeout)
	defer cancel()
	s, err := p.State(ctx, function)
	if err != nil {
		fmt.Fprintf(w, "warning: cannot check the excluded nodes for data of %s: %v; an operator can run `perigee state ls %[1]s`\n", function, err)
		return
	}
	for _, warning := range leftoverWarnings(function, s, excluded) {
		fmt.Fprintf(w, "warning: %s\n", warning)
	}
	if _, hasState := s.Primaries[function]; !hasState {
		return
	}
	previews, err := previewsWithDataOn(ctx, p, function, excluded)
	if err != nil {
		fmt.Fprintf(w, "warning: cannot check the excluded nodes for previews with a copy of the data of %s: %v\n", function, err)
	} else if len(previews) > 0 {
		fmt.Fprintf(w, "warning: previews keep their own rules, and these have data on excluded nodes: %s; if one started with --copy-data, "+
			"which `perigee history %s` shows, delete it with `perigee preview rm`\n", strings.Join(previews, ", "), function)
	}
}

// previewsWithDataOn lists the previews of a function's project that have state on any of the nodes.
func previewsWithDataOn(ctx context.Context, p *admin.UserClient, function string, nodes []perigee.NodeID) (names []string, err error) {
	functions, err := p.BriefFunctions(ctx)
	if err != nil {
		return nil, err
	}
	project := function
	for _, fn := range functions {
		if fn.Name == function {
			project = cmp.Or(fn.Live.Manifest.Environment.Of, function)
		}
	}
	for _, fn := range functions {
		if e := fn.Live.Manifest.Environment; e.IsPreview() && e.Of == project && fn.Name != function {
			names = append(names, fn.Name)
		}
	}
	if len(names) == 0 {
		return nil, nil
	}
	s, err := p.State(ctx, "")
	if err != nil {
		return nil, err
	}
	hasData := map[string]bool{}
	for _, k := range s.All() {
		hasData[k.Function] = hasData[k.Function] || slices.Contains(nodes, k.Node)
	}
	return slices.DeleteFunc(names, func(name string) bool { return !hasData[name] }), nil
}

// leftoverWarnings returns one warning for each set-aside copy on an excluded node, and for each such node that did not answer.
func leftoverWarnings(function string, s admin.State, excluded []perigee.NodeID) (warnings []string) {
	for _, k := range s.All() {
		if k.Role == kv.KeptAside && slices.Contains(excluded, k.Node) {
			warnings = append(warnings, fmt.Sprintf("%s keeps set-aside state of %s, although the hard rules exclude that node: "+
				"save what you need with `perigee state export --id`, then delete it with `perigee state discard %[2]s %[1]s/%[3]s`", k.Node, k.Group(), k.Copy))
		}
	}
	_, hasState := s.Primaries[function]
	for _, id := range excluded {
		if hasState && s.Missing[id] != "" {
			warnings = append(warnings, fmt.Sprintf("the excluded node %s did not answer, and keeps any data of %s until it is back: start it; "+
				"it may have the only copy, so erase its disk only if `perigee state ls %[2]s` shows a primary on an allowed node", id, function))
		}
	}
	slices.Sort(warnings)
	return slices.Compact(warnings) // a copy has an entry for each store
}

// excludedNodes lists the nodes that a plan's hard rules exclude. A node that only cannot run a container may store its data.
func excludedNodes(verdicts []placement.Verdict) (ids []perigee.NodeID) {
	for _, v := range verdicts {
		key, _, _ := strings.Cut(v.Rule, " ")
		if v.Reason == placement.ReasonNotAllowed && slices.Contains([]string{"residency", "pin", "forbid", "callers"}, key) {
			ids = append(ids, v.Node)
		}
	}
	return ids
}
