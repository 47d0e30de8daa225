package main

import (
	"context"
	"errors"

	"github.com/perigee-edge/perigee/builder/project"
	"github.com/perigee-edge/perigee/node/admin"
)

// confirmAdoptions compares the settings from another platform's files with the live function. A new environment or preview
// is compared with production, for which the same files would be just as new.
func confirmAdoptions(ctx context.Context, c *admin.UserClient, built *project.Project) error {
	for _, name := range []string{built.Manifest.Name, built.Manifest.Environment.Of} {
		if name == "" {
			continue
		}
		live, _, err := c.Function(ctx, name)
		if err == nil {
			return built.ConfirmAdoptions(&live.Live.Manifest)
		}
		if !errors.Is(err, admin.ErrNotFound) {
			return err
		}
	}
	return built.ConfirmAdoptions(nil)
}
