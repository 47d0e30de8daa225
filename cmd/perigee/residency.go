package main

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/node/admin"
)

// This file keeps an author who means the European Union from getting the continent. Only commands can tell the two
// names of the continent apart (see bundle.ResolvePolicy), and only in rules that have just been written.

const unionGroup = "eu27"

// describeAmbiguousResidency continues a message about a residency that has "eu".
func describeAmbiguousResidency(regions *perigee.Regions) string {
	var cities []string
	for _, r := range regions.All() {
		if slices.Contains(r.Groups, bundle.StoredEurope) && !slices.Contains(r.Groups, unionGroup) {
			cities = append(cities, r.City)
		}
	}
	slices.Sort(cities)

	return fmt.Sprintf("the residency %q is the continent, with cities outside the EU (%s): write %q for the European Union, or %q for the continent",
		bundle.StoredEurope, display.List(slices.Compact(cities)), unionGroup, bundle.WrittenEurope)
}

// checkAmbiguousResidency refuses the residency "eu", unless the function or its production already has it. A function
// that was removed counts, because its data may return.
func checkAmbiguousResidency(ctx context.Context, p *admin.UserClient, m *perigee.Manifest, regions *perigee.Regions) error {
	for _, name := range []string{m.Name, m.Environment.Of} {
		if name == "" {
			continue
		}

		status, _, err := p.Function(ctx, name)
		var fn *perigee.Function
		if err == nil {
			fn = status.Function
		} else if errors.Is(err, admin.ErrNotFound) {
			fn, err = p.Removed(ctx, name)
		}
		if err != nil {
			return err
		}
		if fn != nil && slices.Contains(slices.Concat(fn.Policy().Residency, fn.Live.Manifest.Placement.Residency), bundle.StoredEurope) {
			return nil
		}
	}
	return fmt.Errorf("%s: nothing was changed: %s", m.Name, describeAmbiguousResidency(regions))
}

// ambiguousResidencyWarning is for the commands that have no cluster, and so cannot tell whether a function is new.
func ambiguousResidencyWarning() string {
	return "a deploy is refused unless the function already has this rule, because " + describeAmbiguousResidency(perigee.BuiltinRegions())
}

// resolveScopePlaces gives a key's scope the names that stored rules have.
func resolveScopePlaces(ctx context.Context, p *admin.UserClient, scope *record.Scope) error {
	regions, err := clusterRegions(ctx, p)
	scope.Placements = bundle.ResolvePlaces(scope.Placements, regions)
	return err
}
