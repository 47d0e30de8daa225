package main

import (
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/project"
	"github.com/perigee-edge/perigee/cmd/perigee/storechange"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/placement"
)

// addStoreChanges adds the data that a function loses when a manifest goes live.
func (e *sideEffects) addStoreChanges(ctx context.Context, p *admin.UserClient, fn *admin.FunctionStatus, next *perigee.Manifest) {
	warnings, loss := storechange.Warnings(ctx, p, &fn.Live.Manifest, next, time.Now())
	warnings = append(warnings, storechange.LostAccess(ctx, p, &fn.Live.Manifest, next)...)
	for _, earlier := range fn.Kept {
		if r := fn.Rollout; r != nil && r.Stage != placement.StageAll && r.Before == earlier.ID { // it still serves
			more, lossOfEarlier := storechange.Warnings(ctx, p, &earlier.Manifest, next, time.Now())
			warnings = append(warnings, more...)
			loss = max(loss, lossOfEarlier)
		}
	}

	slices.Sort(warnings)
	e.warnings = append(e.warnings, slices.Compact(warnings)...)
	e.loss = loss
}

// warnAboutStoreUsers names the functions that use a store of one that is about to be removed.
func warnAboutStoreUsers(cmd *cobra.Command, p *admin.UserClient, live *perigee.Manifest) {
	for _, warning := range storechange.LostAccess(cmd.Context(), p, live, &perigee.Manifest{}) {
		fmt.Fprintf(cmd.ErrOrStderr(), "warning: %s\n", warning)
	}
}

// checkWranglerStores compares a Worker's stores with those of the deployed functions.
func checkWranglerStores(ctx context.Context, stderr io.Writer, p *admin.UserClient, built *project.Project) error {
	isNamespace := func(s manifest.Store) bool { return s.Kind == manifest.Bucket && s.ID != "" }
	if len(built.R2Stores())+len(built.OwnerResidency()) == 0 && !manifest.AnyStore(built.Manifest, isNamespace) {
		return nil
	}
	functions, err := p.Functions(ctx)
	if err != nil && len(built.OwnerResidency()) > 0 { // otherwise the deploy reports a lasting failure
		return fmt.Errorf("check the jurisdiction of the shared stores: %w", err)
	}

	undecided := slices.DeleteFunc(slices.Clone(built.R2Stores()), func(name string) bool { return built.Decides("blob." + name) })
	warnings, err := storechange.UnsharedBuckets(built.Manifest, undecided, functions)
	if err != nil {
		return err
	}
	for _, warning := range append(warnings, storechange.UnsharedNamespaces(built.Manifest, functions)...) {
		fmt.Fprintf(stderr, "warning: %s\n", warning)
	}

	for _, s := range built.OwnerResidency() {
		if err := storechange.CheckJurisdiction(s.Store, s.Group, functions); err != nil {
			return err
		}
	}
	return nil
}
