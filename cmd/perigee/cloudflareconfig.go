package main

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/builder/pipeline"
	"github.com/perigee-edge/perigee/internal/builder/project"
	"github.com/perigee-edge/perigee/internal/builder/wrangler"
	"github.com/perigee-edge/perigee/internal/cluster/defaults"
	"github.com/perigee-edge/perigee/node/admin"
)

// buildConfiguration builds a project of Cloudflare's tool cf ahead of the deploy's checks, which need its name and bindings.
// It does nothing for other projects.
func (d *deployCommand) buildConfiguration(ctx context.Context, c *admin.UserClient, stderr io.Writer) error {
	p, err := project.Load(d.dir, d.project)
	if err != nil || !p.IsConfiguredByBuild() {
		return err
	}
	if kept, err := d.keepEarlierFunction(ctx, c, p); kept || err != nil {
		return err
	}

	if !d.noBuild {
		if d.project.BuildStarted, err = pipeline.RunBuild(ctx, p, d.project, stderr); err != nil {
			return err
		}
		d.noBuild = true
		if p, err = project.Load(d.dir, d.project); err != nil {
			return err
		}
	}
	if err := p.CheckConfigured(); err != nil {
		return err
	}

	release, err := releaseBeforeCloudflareConfig(ctx, c, p, p.Manifest)
	if release != "" {
		return fmt.Errorf("%s has the defaults of release %s, which ignore %s: set compatibility = %q in perigee.toml",
			p.Manifest.Name, release, wrangler.CFConfigName, defaults.Current)
	}
	return err
}

// keepEarlierFunction selects the defaults of the function that an earlier release has deployed from the project's source,
// and reports whether there is one. That function may be named after its directory.
func (d *deployCommand) keepEarlierFunction(ctx context.Context, c *admin.UserClient, p *project.Project) (bool, error) {
	options := d.project
	options.Compatibility = defaults.Previous(defaults.CloudflareConfig.Release)
	earlier, err := project.Load(d.dir, options)
	if err != nil {
		return false, nil // so that release cannot have deployed it
	}

	m := earlier.Manifest
	release, err := releaseBeforeCloudflareConfig(ctx, c, p, m)
	if release == "" {
		return false, err
	}

	d.project.Compatibility = release
	if earlier.Unnamed && d.name == "" && m.Environment.Name == "" {
		return true, checkDeploySource(c.Cluster, m.Name, d.dir)
	}
	return true, nil
}

// releaseBeforeCloudflareConfig returns the release whose defaults p would inherit as the function m, if those ignore cf's
// configuration. Otherwise it returns "".
func releaseBeforeCloudflareConfig(ctx context.Context, c *admin.UserClient, p *project.Project, m *perigee.Manifest) (string, error) {
	if !p.AssumesCompatibility {
		return "", nil
	}

	inherited, err := c.Compatibility(ctx, m)
	if err != nil || defaults.CloudflareConfig.AppliesTo(&perigee.Manifest{Compatibility: inherited.Release}) {
		return "", err
	}
	return inherited.Release, nil
}

// deployedObjects returns the classes of Durable Objects whose namespaces a deploy has to keep. A new preview may get a copy of
// production's objects, so it takes those.
func deployedObjects(ctx context.Context, c *admin.UserClient, m *perigee.Manifest, live *admin.FunctionStatus) (map[string]perigee.ObjectClass, error) {
	if live == nil && m.Environment.IsPreview() && m.HasObjects() {
		var err error
		if live, _, err = c.Function(ctx, m.Environment.Of); err != nil && !errors.Is(err, admin.ErrNotFound) {
			return nil, err
		}
	}

	if live == nil {
		return nil, nil
	}
	return live.Live.Manifest.Objects, nil
}
