package main

import (
	"context"
	"fmt"
	"io"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/builder/project"
	"github.com/perigee-edge/perigee/internal/cluster/bundle"
	"github.com/perigee-edge/perigee/internal/cluster/defaults"
	"github.com/perigee-edge/perigee/node/admin"
)

// loadForCluster loads a project with the defaults that a deploy to this cluster gives it, and explains them on stderr.
func loadForCluster(ctx context.Context, c *admin.Client, path string, o project.Options, stderr io.Writer) (*perigee.Manifest, error) {
	p, err := project.Load(path, o) // finds the function's name
	if err != nil {
		return nil, err
	}
	inherited, err := c.Compatibility(ctx, p.Manifest)
	if err != nil {
		return nil, err
	}
	m := p.Manifest
	if p.AssumesCompatibility {
		if inherited.Assumed {
			fmt.Fprintf(stderr, "warning: no upgraded node could tell whether release %s or %s deployed %s, so %s is assumed: if that is wrong, set compatibility in %s\n",
				defaults.Oldest, defaults.LastUnrecorded, inherited.From, inherited.Release, bundle.ManifestName)
		}
		o.Compatibility = inherited.Release
		if m, err = loadProject(path, o); err != nil {
			return nil, err
		}
	}
	if inherited.From != "" {
		printChangedDefaults(stderr, defaults.Between(m, inherited.Release, m.Compatibility),
			fmt.Sprintf("raising the compatibility of %s from %s to %s changes these defaults:", m.Name, inherited.Release, m.Compatibility))
	}
	return m, nil
}

// printNewerDefaults lists the changed defaults that a function has not adopted.
func printNewerDefaults(w io.Writer, m *perigee.Manifest) {
	printChangedDefaults(w, defaults.Between(m, m.Compatibility, defaults.Current),
		fmt.Sprintf("hint: %s has the defaults of release %s; compatibility = %q in %s would change these:", m.Name, m.Compatibility, defaults.Current, bundle.ManifestName))
}

func printChangedDefaults(w io.Writer, changes []*defaults.Change, heading string) {
	if len(changes) > 0 {
		fmt.Fprintln(w, heading)
	}
	for _, c := range changes {
		fmt.Fprintf(w, "  %s: %s.\n", c.Release, c.Now)
	}
}
