package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/manifest/origin"
	"github.com/perigee-edge/perigee/node/admin"
)

// printProductionReach names the production functions that an environment reaches. Its own stores are separate, which makes it
// look isolated.
func printProductionReach(ctx context.Context, w io.Writer, p *admin.UserClient, m *perigee.Manifest) {
	if m.Environment.Name == "" {
		return
	}
	functions, errFunctions := p.BriefFunctions(ctx)
	status, errStatus := p.Status(ctx)
	if err := cmp.Or(errFunctions, errStatus); err != nil {
		fmt.Fprintf(w, "warning: cannot check which production functions %s reaches: %v\n", m.Name, err)
		return
	}

	for _, warning := range productionReach(m, functions, status.Domain) {
		fmt.Fprintf(w, "warning: %s\n", warning)
	}
}

// productionReach also follows the links of the other environments whose code m can run.
func productionReach(m *perigee.Manifest, functions []admin.FunctionStatus, domain string) (warnings []string) {
	seen := map[string]bool{m.Name: true}
	for pending := []*perigee.Manifest{m}; len(pending) > 0; pending = pending[1:] {
		from, through := pending[0], ""
		if from != m {
			through = " through " + from.Name
		}

		for _, fn := range functions {
			links, runsCode := linksTo(fn.Function, from, domain)
			switch {
			case len(links) == 0 || seen[fn.Name]:
			case fn.Live.Manifest.Environment.Name == "":
				warnings = append(warnings, fmt.Sprintf("%s reaches the production function %s%s (%s), and can change its data", m.Name, fn.Name, through, strings.Join(links, ", ")))
			case runsCode:
				seen[fn.Name] = true
				pending = append(pending, &fn.Live.Manifest)
			}
		}
	}
	return warnings
}

// linksTo describes the settings of from that lead to a function, and reports whether any of them runs its code.
func linksTo(fn *perigee.Function, from *perigee.Manifest, domain string) (links []string, runsCode bool) {
	if slices.Contains(manifest.RequestedFunctions(from), fn.Name) && manifest.UserOf(from).MayCall(&fn.Live.Manifest) {
		links = append(links, "calls and queue messages")
	}

	// An entry for any host says nothing about where the code sends its requests.
	for _, entry := range append([]string{from.Next}, from.Outbound...) {
		rule, err := origin.ParseRule(entry)
		if err != nil || rule.IsAnyHost() || rule.Scheme == origin.Function || rule.Scheme == origin.TCP {
			continue
		}
		isAllowed := func(r perigee.Route) bool {
			served := origin.Origin{Scheme: rule.Scheme, Host: manifest.SampleHost(r.Host), Port: rule.Port}
			return rule.Allows(served) || r.Host == manifest.WildcardOf(rule.Host)
		}
		if slices.ContainsFunc(fn.Routes(domain), isAllowed) {
			links = append(links, entry)
		}
	}
	runsCode = len(links) > 0

	for _, s := range manifest.Stores(from) {
		if s.Owner == fn.Name {
			links = append(links, s.String())
			runsCode = runsCode || s.Kind == manifest.Objects
		}
	}
	return links, runsCode
}
