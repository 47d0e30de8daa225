package dev

import (
	"context"
	"fmt"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/project"
	"github.com/perigee-edge/perigee/cmd/perigee/needs"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/runtime/container/workerd"
)

// warnOfLacks prints the warnings of a deploy about databases and services, unless the previous save has printed them.
func (f *function) warnOfLacks(ctx context.Context, p *project.Project, archive *bundle.Archive) {
	d, m := f.session, p.Manifest
	lacks := slices.Concat(needs.Unset(p, archive), needs.Services(m, d.expectedFunctions(), "give `perigee dev` both directories"))
	if reachesAnyHost := m.RunsOnV8() && workerd.NeedsNetwork(m); !reachesAnyHost {
		lacks = slices.Concat(lacks, needs.InVariables(p, archive), needs.InSecrets(ctx, d.cluster.Operator(), m))
	}

	for _, lack := range lacks {
		if !slices.Contains(f.lacks, lack) {
			fmt.Fprintf(d.Stderr, "%swarning: %s\n", d.label(m.Name), lack.Text)
		}
	}
	f.lacks = lacks
}

// expectedFunctions returns the deployed functions, and those of the session that are still to come.
func (d *session) expectedFunctions() (list []*perigee.Manifest) {
	for _, fn := range d.cluster.Members()[0].View().Desired.Functions {
		list = append(list, &fn.Live.Manifest)
	}
	for _, f := range d.functions {
		list = append(list, &perigee.Manifest{Name: f.name})
	}
	return list
}
