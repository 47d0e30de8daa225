package dev

import (
	"context"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
)

// needsAllRegions reports whether the first deploy must wait for all nodes. Otherwise the first node serves alone, and the
// others join afterwards, as they can in a real cluster.
func (d *session) needsAllRegions() bool {
	if d.Tour || len(d.functions) == 0 || !d.DefaultRegions {
		return true
	}
	return slices.ContainsFunc(d.functions, func(f *function) bool {
		m := f.project.Manifest
		placesObjects := m.UsesCells() && d.Command == nil // a saved object may have a jurisdiction
		return placesObjects || !reflect.DeepEqual(m.Placement, bundle.DefaultManifest().Placement)
	})
}

// addRemainingRegions starts the nodes that the first deploy did not wait for.
func (d *session) addRemainingRegions(ctx context.Context) error {
	remaining := d.Regions[len(d.cluster.Members()):]
	if len(remaining) == 0 {
		return nil
	}
	fmt.Fprintf(d.Stderr, "serving at %s; adding %s\n", d.functions[0].proxy.address, strings.Join(remaining, ", "))
	if err := d.cluster.Grow(ctx, toRegions(remaining)); err != nil {
		return err
	}
	for _, f := range d.functions {
		f.proxy.reconnectLogs()
	}
	_, err := d.writeContext()
	return err
}

func toRegions(codes []string) (regions []perigee.Region) {
	for _, code := range codes {
		regions = append(regions, perigee.Region(code))
	}
	return regions
}
